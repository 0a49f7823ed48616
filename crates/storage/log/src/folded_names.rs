//! Keeps two partitions out of one directory on a file system that ignores case, such as the default of macOS.
//!
//! There, the path `Orders-0` opens the directory `orders-0`. Its other topic id would make it look like the leftover of
//! a deleted topic, and it would be set aside while it is in use. So each *folded* name, in lower case, has one owner: the
//! partition whose directory exists, or else the first one that claims it. Topic names have only ASCII characters.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use milena_base::TopicPartition;
use milena_disk::DirEntry;

use crate::names::{self, CLUSTER_METADATA_TOPIC, DirectoryKind};

/// The owners of the folded names in one log directory.
#[derive(Debug, Default)]
pub(crate) struct FoldedNames(Mutex<BTreeMap<String, TopicPartition>>);

impl FoldedNames {
    pub(crate) fn new(entries: &[DirEntry]) -> FoldedNames {
        let mut found = Vec::from_iter(
            entries
                .iter()
                .filter_map(|entry| names::parse_directory(&entry.name)),
        );
        // The metadata log may not have been created yet.
        found.push((
            TopicPartition::new(CLUSTER_METADATA_TOPIC, 0),
            DirectoryKind::Current,
        ));
        found.retain(|(_, kind)| matches!(kind, DirectoryKind::Current | DirectoryKind::Future));
        found.sort_by_key(|(_, kind)| *kind);

        let mut owners = BTreeMap::new();
        for (partition, _) in found {
            owners.entry(fold(&partition)).or_insert(partition);
        }
        FoldedNames(Mutex::new(owners))
    }

    /// The error is the other partition that owns the name.
    pub(crate) fn claim(&self, partition: &TopicPartition) -> Result<(), TopicPartition> {
        let mut owners = self.owners();
        let owner = owners
            .entry(fold(partition))
            .or_insert_with(|| partition.clone());
        if owner == partition {
            Ok(())
        } else {
            Err(owner.clone())
        }
    }

    pub(crate) fn has_other_owner(&self, partition: &TopicPartition) -> bool {
        self.owners()
            .get(&fold(partition))
            .is_some_and(|owner| owner != partition)
    }

    pub(crate) fn release(&self, partition: &TopicPartition) {
        let mut owners = self.owners();
        let name = fold(partition);
        if owners.get(&name) == Some(partition) {
            owners.remove(&name);
        }
    }

    fn owners(&self) -> MutexGuard<'_, BTreeMap<String, TopicPartition>> {
        self.0.lock().expect("no panic while held")
    }
}

fn fold(partition: &TopicPartition) -> String {
    names::directory(partition).to_ascii_lowercase()
}
