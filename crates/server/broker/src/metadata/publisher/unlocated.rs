//! Keeps a replica offline if its log may be in a failed directory, although the metadata does not say so.
//!
//! The metadata names no directories after a migration from ZooKeeper, after a restore, and below `metadata.version`
//! 3.7-IV2. A replica is *unlocated* if the broker has had it since before its start, without such a name, and has not
//! opened its log yet. If no online directory has that log, a failed one may. A new log would then be served without
//! records, and would displace the real one when the directory returns.
//!
//! The same applies to any replica whose log was found, until it is open. Its directory may fail meanwhile, and the
//! metadata may name another one, or none yet. It also applies to a replica with an unfinished move, for which the
//! metadata may name the directory of the copy.
//!
//! A replica that is assigned after the start has no log yet, so it gets an online directory.

use std::collections::BTreeMap;

use milena_base::{TopicIdPartition, Uuid};
use milena_metadata::Delta;

use super::Publisher;
use super::directories::enables_assignments;
use crate::events::reply::Outbox;
use crate::partitions::dirs::Dirs;

/// The unlocated replicas. One that is kept offline has the id of the failed directory that may hold its log.
#[derive(Default)]
pub(super) struct UnlocatedReplicas(BTreeMap<TopicIdPartition, Option<Uuid>>);

impl UnlocatedReplicas {
    pub(super) fn insert(&mut self, id: TopicIdPartition) {
        self.0.insert(id, None);
    }

    pub(super) fn remove(&mut self, id: TopicIdPartition) {
        self.0.remove(&id);
    }

    /// Handles a replica whose log is in no online directory. Returns `false` if the log may be created.
    pub(super) fn keep_offline(&mut self, id: TopicIdPartition, dirs: &Dirs) -> bool {
        let Some(failed_dir) = self.0.get_mut(&id) else {
            return false;
        };
        let offline = Vec::from_iter(dirs.all().iter().filter(|dir| dir.is_offline()));
        *failed_dir = match offline[..] {
            [] => None,
            [dir] => Some(dir.id),
            // The metadata would keep a wrong guess, and the log would be created there after that directory's repair.
            _ => Some(Uuid::DIRECTORY_LOST),
        };
        failed_dir.is_some()
    }
}

impl Publisher {
    /// `delta` is the complete metadata at startup.
    pub(super) fn find_unlocated_replicas(&mut self, delta: &Delta) {
        if self.broker.partitions.dirs.all().len() == 1 {
            return;
        }
        for change in delta.partitions() {
            // `LOST` is what an earlier process has reported if it did not know the failed directory's id.
            let recorded = change.new.and_then(|it| it.directory(self.node_id()));
            if matches!(
                recorded,
                Some(Uuid::DIRECTORY_MIGRATING | Uuid::DIRECTORY_LOST)
            ) {
                let id = TopicIdPartition::new(change.topic_id, change.partition);
                self.unlocated.insert(id);
            }
        }
    }

    /// Assigns the replicas that are kept offline to the failed directory, so that the controller elects others. Until
    /// the metadata shows that, each change of such a partition repeats the request.
    pub(super) fn report_unlocated_replicas(&mut self, delta: &Delta, out: &mut Outbox) {
        if self.unlocated.0.is_empty() {
            return;
        }
        let ids: Vec<TopicIdPartition> = if enables_assignments(delta) {
            self.unlocated.0.keys().copied().collect()
        } else {
            let changes = delta.partitions();
            changes
                .map(|it| TopicIdPartition::new(it.topic_id, it.partition))
                .collect()
        };

        let dirs = &self.broker.partitions.dirs;
        let counts_as_online = |recorded| match recorded {
            Uuid::DIRECTORY_MIGRATING | Uuid::DIRECTORY_UNASSIGNED => true,
            _ => dirs
                .index_of(recorded)
                .is_some_and(|it| !dirs.get(it).is_offline()),
        };
        let mut offline = Vec::new();
        for id in ids {
            let partition = delta.image().topics.partition(id.topic_id, id.partition);
            let recorded = partition.and_then(|it| it.directory(self.node_id()));
            match (recorded, self.unlocated.0.get(&id)) {
                (None, _) => self.unlocated.remove(id),
                (Some(recorded), Some(Some(dir))) if counts_as_online(recorded) => {
                    offline.push((id, *dir))
                }
                _ => {}
            }
        }
        self.broker.partitions.report_directory_ids(offline, out);
    }
}
