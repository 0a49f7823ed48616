//! Topic deletions that this broker has seen in the cluster metadata, until `__remote_log_metadata` records them too.
//!
//! The cluster metadata forgets a deletion with its next snapshot, so the list is kept in a file: the version, the
//! cluster id, and one line with the topic id and the index of each partition.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use milena_base::TopicIdPartition;
use milena_disk::{Disk, read_all, replace};
use tracing::warn;

pub(super) const CHECKPOINT_FILE_NAME: &str = "remote-log-deletion-checkpoint";
const FORMAT_VERSION: u32 = 0;
const FILE_BYTES_MAX: u64 = 64 << 20;

pub(super) struct PendingDeletions {
    path: PathBuf,
    header: String,
    pub partitions: BTreeSet<TopicIdPartition>,
    /// Whether the file lists any partition.
    has_entries: bool,
}

impl PendingDeletions {
    pub fn new(path: PathBuf, cluster_id: &str) -> PendingDeletions {
        PendingDeletions {
            path,
            header: format!("{FORMAT_VERSION}\n{cluster_id}\n"),
            partitions: BTreeSet::new(),
            has_entries: false,
        }
    }

    /// Adds the partitions in the file.
    pub fn load(&mut self, disk: &dyn Disk) {
        match self.read(disk) {
            Ok(stored) => {
                self.has_entries = !stored.is_empty();
                self.partitions.extend(stored);
            }
            Err(error) => warn!(file = %self.path.display(),
                "Ignoring the list of deleted topics, whose remote segments may therefore remain: {error}"),
        }
    }

    fn read(&self, disk: &dyn Disk) -> io::Result<Vec<TopicIdPartition>> {
        let Some(bytes) = read_all(disk, &self.path, FILE_BYTES_MAX)? else {
            return Ok(Vec::new());
        };
        let parse = |line: &str| {
            let (id, index) = line.split_once(' ')?;
            Some(TopicIdPartition::new(id.parse().ok()?, index.parse().ok()?))
        };
        let text = String::from_utf8_lossy(&bytes);
        let lines = text.strip_prefix(&self.header).map(str::lines);
        let stored = lines.and_then(|lines| lines.map(parse).collect());
        stored.ok_or_else(|| io::Error::other("it is damaged or belongs to another cluster"))
    }

    pub fn save(&mut self, disk: &dyn Disk) {
        if self.partitions.is_empty() && !self.has_entries {
            return;
        }
        let line = |id: &TopicIdPartition| format!("{} {}\n", id.topic_id, id.partition);
        let text = self.header.clone() + &self.partitions.iter().map(line).collect::<String>();
        match replace(disk, &self.path, text.as_bytes()) {
            Ok(()) => self.has_entries = !self.partitions.is_empty(),
            Err(error) => warn!("Cannot save the list of deleted topics: {error}"),
        }
    }

    /// A stale line is harmless, so the file is rewritten only when the list becomes empty.
    pub fn remove(&mut self, id: TopicIdPartition, disk: &dyn Disk) {
        if self.partitions.remove(&id) && self.partitions.is_empty() {
            self.save(disk);
        }
    }
}

#[cfg(test)]
mod tests {
    use milena_base::Uuid;
    use milena_disk::SimDisk;

    use super::*;

    #[test]
    fn the_list_survives_a_restart_of_the_same_cluster_only() {
        let disk = SimDisk::new(1);
        disk.create_dir_all("/data".as_ref()).unwrap();
        let loaded = |cluster| {
            let mut list = PendingDeletions::new("/data/list".into(), cluster);
            list.load(&disk);
            list
        };
        let id = TopicIdPartition::new(Uuid([3; 16]), 4);
        let mut list = loaded("a");
        list.partitions.insert(id);
        list.save(&disk);
        assert_eq!(loaded("a").partitions, [id].into());
        assert!(loaded("b").partitions.is_empty());
        loaded("a").remove(id, &disk);
        assert!(loaded("a").partitions.is_empty());
    }
}
