//! Retries opening logs that failed for lack of space, so that a briefly full disk needs no restart. Changes to
//! partitions in an unresponsive directory are retried in the same way.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use milena_base::{Instant, Now, TopicIdPartition, TopicPartition, reached};
use milena_metadata::PartitionDelta;

use super::Publisher;
use super::opening::OpenedLog;
use crate::dir_index::DirIndex;
use crate::events::reply::Outbox;
use crate::partitions::dir_calls::LateResult;

const RETRY_BACKOFF: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct PendingRetries {
    /// The replicas whose metadata has to be applied again.
    pending: BTreeSet<TopicIdPartition>,
    /// Those of them that may have been elected while they could not lead.
    late_elections: BTreeSet<TopicIdPartition>,
    /// The directories in which a log has failed to open, or is still being opened. It must not be created elsewhere.
    open_dirs: BTreeMap<TopicIdPartition, DirIndex>,
    pub late_opens: BTreeMap<TopicIdPartition, LateResult<OpenedLog>>,
    /// The replicas whose conflict with the name of another topic has been logged.
    pub name_conflicts: BTreeSet<TopicIdPartition>,
    /// The replicas that are still to be removed, with their log directories.
    removals: BTreeMap<TopicIdPartition, (TopicPartition, DirIndex)>,
    dirs_with_removals: BTreeSet<DirIndex>,
    retry_at: Instant,
}

impl PendingRetries {
    /// `dir` is the directory in which opening was attempted, if any.
    pub(super) fn retry_open(&mut self, id: TopicIdPartition, dir: Option<DirIndex>, now: Now) {
        reached("a log is to be opened again later");
        self.open_dirs.extend(dir.map(|dir| (id, dir)));
        self.defer_election(id, true, now);
    }

    pub(super) fn open_dir(&self, id: TopicIdPartition) -> Option<DirIndex> {
        self.open_dirs.get(&id).copied()
    }

    pub(super) fn end_open(&mut self, id: TopicIdPartition) {
        self.open_dirs.remove(&id);
        self.late_opens.remove(&id);
        self.name_conflicts.remove(&id);
    }

    pub(super) fn defer_role_change(&mut self, id: TopicIdPartition, now: Now) {
        if self.retry_at() == Instant::NEVER {
            self.retry_at = now.mono + RETRY_BACKOFF;
        }
        self.pending.insert(id);
    }

    pub(super) fn defer_election(&mut self, id: TopicIdPartition, is_new_epoch: bool, now: Now) {
        self.late_elections.extend(is_new_epoch.then_some(id));
        self.defer_role_change(id, now);
    }

    pub(super) fn apply_role_now(&mut self, id: TopicIdPartition, now: Now) {
        self.pending.insert(id);
        self.retry_at = now.mono;
    }

    pub(super) fn defer_removal(
        &mut self,
        id: TopicIdPartition,
        name: &TopicPartition,
        dir: DirIndex,
        now: Now,
    ) {
        self.defer_role_change(id, now);
        self.removals.insert(id, (name.clone(), dir));
        self.dirs_with_removals.insert(dir);
    }

    /// Such a directory gets no new log, because a recreated topic would find the files of the deleted one.
    pub(super) fn has_removal_in(&self, dir: DirIndex) -> bool {
        self.dirs_with_removals.contains(&dir)
    }

    /// Drops the retries of a replica. Returns the directory in which they have left files, if any.
    pub(super) fn forget(&mut self, id: TopicIdPartition) -> Option<DirIndex> {
        let removal_dir = self.removals.remove(&id).map(|(_, dir)| dir);
        if self.removals.is_empty() {
            self.dirs_with_removals.clear();
        }
        let dir = self.open_dir(id).or(removal_dir);
        self.end_open(id);
        self.pending.remove(&id);
        self.late_elections.remove(&id);
        dir
    }

    pub(super) fn retry_at(&self) -> Instant {
        if self.pending.is_empty() {
            Instant::NEVER
        } else {
            self.retry_at
        }
    }
}

impl Publisher {
    pub(super) fn on_open_failed(&mut self, id: TopicIdPartition, dir: DirIndex, now: Now) {
        let assigned = self
            .loader
            .image()
            .topics
            .partition(id.topic_id, id.partition);
        if assigned.is_some_and(|assigned| self.is_assigned_here(assigned)) {
            self.retries.retry_open(id, Some(dir), now);
        }
    }

    pub(super) fn retry_due(&mut self, now: Now, out: &mut Outbox) {
        if now.mono < self.retries.retry_at() {
            return;
        }
        let image = self.loader.image().clone();
        let ids = mem::take(&mut self.retries.pending);
        let local = |publisher: &Publisher, id: TopicIdPartition| {
            let assigned = image.topics.partition(id.topic_id, id.partition);
            let assigned = assigned.filter(|assigned| publisher.is_assigned_here(assigned));
            image.topics.get(id.topic_id).zip(assigned)
        };
        // As in a delta, removals come first.
        self.retries.dirs_with_removals.clear();
        for (id, (name, _)) in self.retries.removals.clone() {
            match local(self, id) {
                Some(_) => drop(self.retries.removals.remove(&id)),
                None => self.unassign_replica(id, &name, now, out),
            }
        }
        let mut applied = Vec::new();
        for id in ids {
            let Some((topic, assigned)) = local(self, id) else {
                continue;
            };
            self.reconfigure_partition(&image, id, now, out);
            let name = TopicPartition::new(topic.name.as_str(), id.partition);
            self.assign_replica(&image, id, &name, assigned, now, out);
            if self.retries.pending.contains(&id) || self.broker.partitions.dir_index(id).is_none()
            {
                continue;
            }
            if self.retries.late_elections.remove(&id) {
                Self::reset_coordinator(topic.name.as_str(), id.partition, out);
            }
            applied.push(PartitionDelta {
                topic_id: id.topic_id,
                topic,
                partition: id.partition,
                old: None,
                new: Some(assigned),
            });
        }
        self.partitions_per_dir.clear();
        self.notify_role_changes(applied.into_iter(), now, out);
    }
}
