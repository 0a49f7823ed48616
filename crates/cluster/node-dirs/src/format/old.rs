//! Directories that a broker with ZooKeeper has left: they keep their logs, and the old `meta.properties` lies beside the new one.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use milena_base::Uuid;
use milena_disk::{Disk, OpenMode, read_all, replace};
use milena_log::names::{DirectoryKind, PARTITION_METADATA, parse_directory};
use milena_log::{meta_properties, partition_metadata};
use milena_protocol::{MetadataRecord, Str};
use milena_raft::Fault;

use super::directories::BYTES_MAX;
use crate::takeover::TakenOver;

/// The old `meta.properties`, by which the old broker knows its directory.
pub const OLD_META: &str = "meta.properties.zookeeper";

/// What becomes of directories that a broker with ZooKeeper has left.
#[derive(Clone, Debug, Default)]
pub struct OldBroker {
    /// The old cluster, with which the first controllers begin. A node that joins them is told by them.
    pub metadata: Option<Arc<TakenOver>>,
    /// Whether each log is told its topic's id. Apache Kafka 4 sets logs aside that lack one.
    pub names_topics: bool,
}

pub(super) fn keep_meta(disk: &dyn Disk, dir: &Path) -> Result<(), Fault> {
    let path = dir.join(meta_properties::FILE);
    let keep = || match read_all(disk, &path, BYTES_MAX)? {
        Some(bytes) => replace(disk, &dir.join(OLD_META), &bytes),
        None => Ok(()),
    };
    keep().map_err(|error| Fault::io(path.display().to_string(), error))
}

/// Writes the topics' ids beside their logs.
pub(super) fn name_topics(disk: &dyn Disk, dir: &Path, metadata: &TakenOver) -> Result<(), Fault> {
    let topics = metadata.records.iter().filter_map(|record| match record {
        MetadataRecord::Topic(topic) => Some((&topic.name, topic.topic_id)),
        _ => None,
    });
    let topics: BTreeMap<&Str, Uuid> = topics.collect();
    let name = || -> io::Result<()> {
        let system = disk.file_system(dir)?;
        for entry in disk.list(dir)? {
            let Some((partition, DirectoryKind::Current)) = parse_directory(&entry.name) else {
                continue;
            };
            let path = dir.join(&entry.name).join(PARTITION_METADATA);
            let Some(id) = topics.get(&Str::copy(&partition.topic)) else {
                continue;
            };
            if disk.stat(&path)?.is_some_and(|stat| stat.len > 0) {
                continue;
            }
            let file = disk.open(&path, OpenMode::Create)?;
            file.write_all_at(&[partition_metadata::format(*id).as_bytes()], 0)?;
            if system.is_none() {
                file.sync_all()?;
                disk.sync_dir(&dir.join(&entry.name))?;
            }
        }
        // One sync for all of them.
        system.map_or(Ok(()), |system| system.sync())
    };
    name().map_err(|error| Fault::io(dir.display().to_string(), error))
}
