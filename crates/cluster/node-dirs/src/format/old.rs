//! Migrates the directories of a ZooKeeper-mode broker. The logs are kept, and the old `meta.properties` is saved next
//! to the new one.

use std::collections::BTreeMap;
use std::fmt;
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

/// The name of the saved ZooKeeper-mode `meta.properties`.
pub const OLD_META: &str = "meta.properties.zookeeper";

/// The metadata of an old cluster. Records may contain secrets, which `Debug` must not print.
pub trait OldMetadata: fmt::Debug + Send + Sync {
    fn records(&self) -> &[MetadataRecord];
}

/// How to migrate the directories of a ZooKeeper-mode broker.
#[derive(Clone, Debug, Default)]
pub struct OldBroker {
    /// The old cluster's metadata, which bootstraps the first controllers. Nodes that join later get it from them.
    pub metadata: Option<Arc<dyn OldMetadata>>,
    /// Whether the topic id is written to each log. Apache Kafka 4 treats logs without one as stray.
    pub writes_topic_ids: bool,
}

pub(super) fn save_old_meta(disk: &dyn Disk, dir: &Path) -> Result<(), Fault> {
    let path = dir.join(meta_properties::FILE);
    let save = || match read_all(disk, &path, BYTES_MAX)? {
        Some(bytes) => replace(disk, &dir.join(OLD_META), &bytes),
        None => Ok(()),
    };
    save().map_err(|error| Fault::io(path.display().to_string(), error))
}

/// Writes the topic id into each log's directory.
pub(super) fn write_topic_ids(
    disk: &dyn Disk,
    dir: &Path,
    metadata: &dyn OldMetadata,
) -> Result<(), Fault> {
    let topics = metadata.records().iter().filter_map(|record| match record {
        MetadataRecord::Topic(topic) => Some((&topic.name, topic.topic_id)),
        _ => None,
    });
    let topics: BTreeMap<&Str, Uuid> = topics.collect();
    let write = || -> io::Result<()> {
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
        // One file system sync covers all files.
        system.map_or(Ok(()), |system| system.sync())
    };
    write().map_err(|error| Fault::io(dir.display().to_string(), error))
}
