//! Retries opening logs that failed for lack of space, so that a briefly full disk needs no restart. Changes to
//! partitions in an unresponsive directory are retried in the same way.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_base::{Instant, Now, TopicIdPartition, TopicPartition, Uuid, reached};
use milena_log::names::DirectoryKind;
use milena_metadata::PartitionDelta;

use super::Publisher;
use crate::events::maintenance::HousekeepingTask;
use crate::events::reply::Outbox;

const RETRY_BACKOFF: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct PendingRetries {
    failed_opens: BTreeSet<TopicIdPartition>,
    /// Partitions whose logs are open but whose roles could not be applied.
    deferred: BTreeSet<TopicIdPartition>,
    retry_at: Instant,
}

impl PendingRetries {
    pub(super) fn retry_open(&mut self, id: TopicIdPartition, now: Now) {
        reached("a log is to be opened again later");
        self.failed_opens.insert(id);
        self.retry_at = now.mono + RETRY_BACKOFF;
    }

    pub(super) fn has_failed_open(&self, id: TopicIdPartition) -> bool {
        self.failed_opens.contains(&id)
    }

    pub(super) fn defer_role_change(&mut self, id: TopicIdPartition, now: Now) {
        self.deferred.insert(id);
        self.retry_at = now.mono + RETRY_BACKOFF;
    }

    pub(super) fn retry_at(&self) -> Instant {
        if self.failed_opens.is_empty() && self.deferred.is_empty() {
            Instant::NEVER
        } else {
            self.retry_at
        }
    }
}

impl Publisher {
    /// Removes a replica whose log could not be opened. On a full disk, its deletion is the way to free space.
    pub(super) fn retire_unopened_log(
        &mut self,
        id: TopicIdPartition,
        name: &TopicPartition,
        kind: DirectoryKind,
        now: Now,
        out: &mut Outbox,
    ) {
        let partitions = &self.broker.partitions;
        let Some(dir) = partitions.find_on_disk(id, name) else {
            return;
        };
        let unique_id = Uuid::random(&mut self.prng);
        match partitions
            .dirs
            .retire_partition_dir(dir, name, kind, unique_id)
        {
            Ok(path) if kind == DirectoryKind::Stray => self.stray_dirs.push(path),
            // It has no readers to wait for.
            Ok(path) => out.post(HousekeepingTask::RemoveDir {
                dir,
                path,
                due_at: now.mono,
            }),
            Err(fault) => partitions.on_fault(fault, out),
        }
    }

    /// Retries the role changes that are waiting for disk space.
    pub(super) fn retry_due(&mut self, now: Now, out: &mut Outbox) {
        if now.mono < self.retries.retry_at() {
            return;
        }
        let image = self.loader.image().clone();
        let mut applied = Vec::new();
        let deferred = std::mem::take(&mut self.retries.deferred);
        let ids = std::mem::take(&mut self.retries.failed_opens);
        for id in deferred.union(&ids).copied() {
            let hosted = self.broker.partitions.hosted(id);
            let topic = image.topics.get(id.topic_id);
            let assigned = image.topics.partition(id.topic_id, id.partition);
            let local = assigned.filter(|assigned| self.is_assigned_here(assigned));
            let (Some(topic), Some(assigned)) = (topic, local) else {
                if let Some(hosted) = hosted {
                    self.unassign_replica(id, &hosted.partition.name, now, out);
                }
                continue;
            };
            match &hosted {
                Some(_) if !deferred.contains(&id) => continue,
                Some(hosted) if !self.broker.partitions.is_stalled(hosted) => {
                    self.apply_topic_settings(&image, id, hosted, out);
                }
                _ => {}
            }
            let name = TopicPartition::new(topic.name.as_str(), id.partition);
            self.assign_replica(&image, id, &name, assigned, now, out);
            let was_missing = hosted.is_none();
            let hosted = self.broker.partitions.hosted(id);
            if hosted.is_some_and(|hosted| !self.broker.partitions.is_stalled(&hosted)) {
                if was_missing {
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
        }
        self.partitions_per_dir.clear();
        self.notify_role_changes(applied.into_iter(), now, out);
    }
}
