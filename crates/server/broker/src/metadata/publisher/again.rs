//! Retries opening logs that failed for lack of space, so that a briefly full disk needs no restart. Changes to
//! partitions in an unresponsive directory are retried in the same way.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_base::{Instant, Now, TopicIdPartition, TopicPartition, Uuid, reached};
use milena_log::names::DirectoryKind;
use milena_metadata::PartitionDelta;

use super::Publisher;
use crate::events::reply::Outbox;
use crate::events::upkeep::HousekeepingTask;

const RETRY_BACKOFF: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Retries {
    ids: BTreeSet<TopicIdPartition>,
    /// Partitions whose logs are open but whose roles could not be applied.
    left: BTreeSet<TopicIdPartition>,
    again_at: Instant,
}

impl Retries {
    pub(super) fn note(&mut self, id: TopicIdPartition, now: Now) {
        reached("a log is to be opened again later");
        self.ids.insert(id);
        self.again_at = now.mono + RETRY_BACKOFF;
    }

    pub(super) fn contains(&self, id: TopicIdPartition) -> bool {
        self.ids.contains(&id)
    }

    pub(super) fn leave(&mut self, id: TopicIdPartition, now: Now) {
        self.left.insert(id);
        self.again_at = now.mono + RETRY_BACKOFF;
    }

    pub(super) fn again_at(&self) -> Instant {
        if self.ids.is_empty() && self.left.is_empty() {
            Instant::NEVER
        } else {
            self.again_at
        }
    }
}

impl Publisher {
    /// Removes a replica whose log could not be opened. On a full disk, its deletion is the way to free space.
    pub(super) fn retire_unopened(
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
        let unique = Uuid::random(&mut self.prng);
        match partitions.dirs.retire(dir, name, kind, unique) {
            Ok(path) if kind == DirectoryKind::Stray => self.strays.push(path),
            // It has no readers to wait for.
            Ok(path) => out.post(HousekeepingTask::RemoveDir {
                dir,
                path,
                due: now.mono,
            }),
            Err(fault) => partitions.on_fault(fault, out),
        }
    }

    /// Retries the role changes that are waiting for disk space.
    pub(super) fn open_again(&mut self, now: Now, out: &mut Outbox) {
        if now.mono < self.unopened.again_at() {
            return;
        }
        let image = self.loader.image().clone();
        let mut taken = Vec::new();
        let left = std::mem::take(&mut self.unopened.left);
        let ids = std::mem::take(&mut self.unopened.ids);
        for id in left.union(&ids).copied() {
            let hosted = self.broker.partitions.hosted(id);
            let topic = image.topics.get(id.topic_id);
            let assigned = image.topics.partition(id.topic_id, id.partition);
            let mine = assigned.filter(|assigned| self.is_mine(assigned));
            let (Some(topic), Some(assigned)) = (topic, mine) else {
                if let Some(hosted) = hosted {
                    self.unassign(id, &hosted.partition.name, now, out);
                }
                continue;
            };
            match &hosted {
                Some(_) if !left.contains(&id) => continue,
                Some(hosted) if !self.broker.partitions.is_silent(hosted) => {
                    self.configure(&image, id, hosted, out);
                }
                _ => {}
            }
            let name = TopicPartition::new(topic.name.as_str(), id.partition);
            self.assign(&image, id, &name, assigned, now, out);
            let was_missing = hosted.is_none();
            let hosted = self.broker.partitions.hosted(id);
            if hosted.is_some_and(|hosted| !self.broker.partitions.is_silent(&hosted)) {
                if was_missing {
                    Self::reset_coordinator(topic.name.as_str(), id.partition, out);
                }
                taken.push(PartitionDelta {
                    topic_id: id.topic_id,
                    topic,
                    partition: id.partition,
                    old: None,
                    new: Some(assigned),
                });
            }
        }
        self.dir_sizes.clear();
        self.notify_role_changes(taken.into_iter(), now, out);
    }
}
