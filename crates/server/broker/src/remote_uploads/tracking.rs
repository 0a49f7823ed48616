//! Follows the roles and the configuration of the partitions that have or may get remote segments.
//!
//! Such a partition is *tracked*. Its [`TieringMode`] follows from the cluster metadata, and decides what an inspection
//! does (`inspection.rs`).
//!
//! # Steps
//!
//! 1. `track_partitions` derives the mode. A new mode, which includes a new leader epoch, replaces the partition's
//!    state and requests a barrier. The partition is now *loading*, and is not inspected.
//! 2. When the barrier is reached, `finish_loading` publishes the remote log of a tiered replica to the readers, and
//!    schedules the first inspection.
//! 3. `run_due_inspections` inspects it every `remote.log.manager.task.interval.ms`, and earlier to retry a job or
//!    after a change of the store. An inspection only fills the queues, from which `jobs.rs` takes the work.
//! 4. Between inspections, `on_segments_changed` applies each replayed record, so the limit of local retention follows
//!    an upload at once.
//!
//! For example, broker 2 is elected just after broker 1 has recorded the upload of offsets 100 to 199. If it acted on
//! what it had replayed as a follower, it might upload them again. The barrier of step 1 makes it replay that record
//! first.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use milena_base::{Epoch, Instant, Now, Offset, Plant, TopicIdPartition, Uuid, planted};
use milena_config::TopicSettings;
use milena_metadata::{ConfigResource, Image, Topic};
use milena_tiered::catalog::Entry;
use milena_tiered::plan::{CopyLag, Retention};
use milena_tiered::{RemoteLog, SegmentState};

use super::RemoteLogManager;
use super::options::Backoff;
use crate::events::reply::Outbox;

/// What this broker does for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TieringMode {
    Follower,
    Leader(Epoch),
    /// This broker leads, and tiering was disabled with `remote.log.delete.on.disable` (KIP-950).
    Disabled(Epoch),
    /// The topic is deleted. The metadata topic has recorded that, or this broker has seen it (`deleted.rs`).
    Deleted,
}

/// The state of a partition in one mode.
pub(super) struct TrackedPartition {
    pub topic: Arc<str>,
    pub mode: TieringMode,
    /// `None` if copying is disabled.
    pub copy_lag: Option<CopyLag>,
    pub retention: Retention,
    /// The barrier that must be reached before the partition's metadata is current for its mode.
    barrier_id: Option<u64>,
    /// The time of the next inspection, which is also its key in `inspection_timers`.
    pub inspect_at: Instant,
    /// When the mode or the remote log last changed.
    pub changed_at: Instant,
    /// The start offset, id and size of each segment to delete, and their total size.
    pub expired_segments: VecDeque<(Offset, Uuid, u32)>,
    pub expired_bytes: u64,
    /// The segments whose deletion was recorded with a time in the future, and when this broker found that.
    future_deletions: BTreeMap<Uuid, Instant>,
    pub upload_backoff: Backoff,
    pub delete_backoff: Backoff,
    /// Delays the next search of the store for segments without records.
    pub listing_backoff: Backoff,
    /// The segments that existed when this broker found tiering disabled.
    pub segments_to_purge: Option<BTreeSet<Uuid>>,
    /// How long the last evaluation of retention took.
    pub size_computation_time: Duration,
}

impl TrackedPartition {
    pub fn is_tiered(&self) -> bool {
        matches!(self.mode, TieringMode::Follower | TieringMode::Leader(_))
    }

    pub fn is_metadata_current(&self) -> bool {
        self.barrier_id.is_none()
    }

    /// How long a recorded deletion has waited at least, whatever its time is.
    pub fn deletion_wait(&self, segment: Uuid, now: Instant) -> Duration {
        let found_at = self.future_deletions.get(&segment);
        found_at.map_or(Duration::ZERO, |at| now.since(*at))
    }

    /// Notes when each deletion with a time in the future was first seen. Its delay counts from then, so that a wrong
    /// clock cannot postpone it indefinitely.
    pub fn find_future_deletions(&mut self, entries: &[&Entry], now: Now) {
        let known = std::mem::take(&mut self.future_deletions);
        for entry in entries
            .iter()
            .filter(|it| it.state == SegmentState::DeleteStarted)
        {
            let found_now = (entry.event_timestamp > now.wall).then_some(now.mono);
            if let Some(found_at) = known.get(&entry.id).copied().or(found_now) {
                self.future_deletions.insert(entry.id, found_at);
            }
        }
    }
}

impl RemoteLogManager {
    /// Applies the roles and the configuration of these partitions.
    pub(super) fn track_partitions(&mut self, ids: &[TopicIdPartition], now: Now) {
        let image = self.broker.view.image();
        let mut cached: Option<(Uuid, Option<TopicSettings>)> = None;
        for id in ids {
            let Some(topic) = image.topics.get(id.topic_id) else {
                self.track_unknown_topic(*id, now);
                continue;
            };
            self.pending_deletions
                .remove(*id, &*self.broker.partitions.dirs.disk);

            // A topic's partitions are usually adjacent, so its settings are resolved only once.
            if cached
                .as_ref()
                .is_none_or(|(topic_id, _)| *topic_id != topic.id)
            {
                cached = Some((topic.id, self.remote_settings(&image, topic)));
            }
            let settings = cached.as_ref().and_then(|(_, settings)| settings.as_ref());

            let mode = settings.and_then(|settings| self.mode_of(topic, id.partition, settings));
            let Some((mode, settings)) = mode.zip(settings) else {
                self.untrack(*id, now);
                continue;
            };

            let tracked = self.set_mode(*id, &topic.name, mode, now);
            tracked.copy_lag = CopyLag::of(settings);
            tracked.retention = Retention::of(settings);
        }
    }

    /// The settings of a topic that has any key of tiered storage. Resolving settings is too slow for all topics.
    fn remote_settings(&self, image: &Image, topic: &Topic) -> Option<TopicSettings> {
        let overrides = image.configs.get(&ConfigResource::topic(&topic.name));
        let is_remote = overrides.keys().any(|key| key.starts_with("remote."));
        is_remote.then(|| self.broker.view.topic_settings(image, &topic.name))
    }

    /// Returns `None` if this broker has nothing to do for the partition.
    fn mode_of(&self, topic: &Topic, index: i32, settings: &TopicSettings) -> Option<TieringMode> {
        let assigned = topic.partitions.get(&index)?;
        let node_id = self.broker.view.node();
        let leader_epoch = (assigned.leader == node_id).then_some(Epoch(assigned.leader_epoch));
        if settings.remote_storage_enable {
            let is_hosted = assigned.replicas.contains(&node_id);
            is_hosted.then(|| leader_epoch.map_or(TieringMode::Follower, TieringMode::Leader))
        } else {
            leader_epoch
                .filter(|_| settings.remote_log_delete_on_disable)
                .map(TieringMode::Disabled)
        }
    }

    /// Handles a partition whose topic is not in the cluster metadata. That alone does not prove a deletion.
    fn track_unknown_topic(&mut self, id: TopicIdPartition, now: Now) {
        let name = self.metadata_topic.log(id).map(|log| log.topic().clone());
        if self.is_deletion_recorded(id) || self.pending_deletions.partitions.contains(&id) {
            self.set_mode(id, &name.unwrap_or_default(), TieringMode::Deleted, now);
        } else {
            self.untrack(id, now);
        }
    }

    pub(super) fn is_deletion_recorded(&self, id: TopicIdPartition) -> bool {
        self.metadata_topic.is_deleted(id)
            || self.metadata_topic.log(id).is_some() && planted(Plant::SweepUnknownTopic)
    }

    /// Returns the partition's state, which is new and loading if the mode has changed.
    fn set_mode(
        &mut self,
        id: TopicIdPartition,
        topic: &str,
        mode: TieringMode,
        now: Now,
    ) -> &mut TrackedPartition {
        if self
            .tracked_partitions
            .get(&id)
            .is_none_or(|old| old.mode != mode)
        {
            // Readers keep the segments across a change of leader.
            if matches!(mode, TieringMode::Follower | TieringMode::Leader(_)) {
                self.remove_tracked(id, now);
            } else {
                self.untrack(id, now);
            }

            // Other brokers may have written records that matter for this mode, so wait until those are replayed.
            let index = self.metadata_topic.shard_index_of(id);
            let barrier_id = self.metadata_topic.request_barrier(index);
            self.loading_partitions
                .entry(index)
                .or_default()
                .insert(barrier_id, id);

            let tracked = TrackedPartition {
                topic: topic.into(),
                mode,
                copy_lag: None,
                retention: Retention::default(),
                barrier_id: Some(barrier_id),
                inspect_at: Instant::NEVER,
                changed_at: now.mono,
                expired_segments: VecDeque::new(),
                expired_bytes: 0,
                future_deletions: BTreeMap::new(),
                upload_backoff: Backoff::default(),
                delete_backoff: Backoff::default(),
                listing_backoff: Backoff::default(),
                segments_to_purge: None,
                size_computation_time: Duration::ZERO,
            };
            self.tracked_partitions.insert(id, tracked);
        }

        self.tracked_partitions
            .get_mut(&id)
            .expect("inserted above")
    }

    /// Drops the partition's state, timer and metrics. Readers still find its remote log.
    fn remove_tracked(&mut self, id: TopicIdPartition, now: Now) -> Option<TrackedPartition> {
        let tracked = self.tracked_partitions.remove(&id)?;
        self.outages.remove_partition(id, now.mono);
        self.inspection_timers.remove(&(tracked.inspect_at, id));
        let loading = self
            .loading_partitions
            .get_mut(&self.metadata_topic.shard_index_of(id));
        if let Some((loading, barrier_id)) = loading.zip(tracked.barrier_id) {
            loading.remove(&barrier_id);
        }

        self.counts().partitions.remove(&id);
        Some(tracked)
    }

    /// Like `remove_tracked`, and also withdraws the remote log from the readers.
    pub(super) fn untrack(&mut self, id: TopicIdPartition, now: Now) {
        let Some(tracked) = self.remove_tracked(id, now) else {
            return;
        };
        self.broker.remote.catalog.withdraw(id);

        // A topic's metrics end with its last partition.
        let topic_partitions =
            TopicIdPartition::new(id.topic_id, 0)..=TopicIdPartition::new(id.topic_id, i32::MAX);
        if self
            .tracked_partitions
            .range(topic_partitions)
            .next()
            .is_none()
        {
            self.counts().topics.remove(&tracked.topic);
        }
    }

    /// Starts again after replayed metadata was discarded or replaced.
    pub(super) fn reload_all_partitions(&mut self, now: Now) {
        self.cancel_jobs();
        // The number of shards may have changed.
        self.loading_partitions.clear();

        let mut ids: Vec<TopicIdPartition> = self.tracked_partitions.keys().copied().collect();
        for id in &ids {
            self.untrack(*id, now);
            self.clear_uploaded_offset(*id);
        }

        // Track them again, together with the deleted partitions that still have segments.
        ids.extend(
            self.metadata_topic
                .partitions()
                .filter(|id| self.is_deletion_recorded(*id)),
        );
        self.track_partitions(&ids, now);
    }

    /// Stops local retention, because the metadata may no longer have the segments that it relied on.
    fn clear_uploaded_offset(&self, id: TopicIdPartition) -> Option<()> {
        let hosted = self.broker.partitions.hosted_if_open(id)?;
        self.call_on_replica(&hosted, &mut Outbox::default(), |_, hosted, _| {
            hosted.partition.with_log(|log| log.set_uploaded(None))
        })?
    }

    /// Activates the partitions whose barriers are reached.
    pub(super) fn finish_loading(&mut self, now: Now, out: &mut Outbox) {
        let mut loaded = Vec::new();
        for (index, barrier_ids) in &mut self.loading_partitions {
            while let Some(first) = barrier_ids.first_entry()
                && *first.key() <= self.metadata_topic.reached_barrier(*index)
            {
                loaded.push(first.remove());
            }
        }

        for id in loaded {
            let Some(tracked) = self.tracked_partitions.get_mut(&id) else {
                continue;
            };

            tracked.barrier_id = None;
            if tracked.is_tiered() {
                self.broker.remote.catalog.publish(self.remote_log(id));
                self.refresh_remote_offsets(id, now, out);
                self.broker.waiting.wake(id, out);
            }

            self.schedule_inspection(id, now.mono);
        }
    }

    /// The partition's segments as replayed so far. The result is empty if it has none.
    pub(super) fn remote_log(&self, id: TopicIdPartition) -> RemoteLog {
        self.metadata_topic.log(id).cloned().unwrap_or_else(|| {
            let topic = self
                .tracked_partitions
                .get(&id)
                .map(|tracked| tracked.topic.clone());
            RemoteLog::empty(topic.unwrap_or_default(), id)
        })
    }

    /// Applies the records of a partition that were just replayed.
    pub(super) fn on_segments_changed(&mut self, id: TopicIdPartition, now: Now, out: &mut Outbox) {
        // Any broker may have to clean up after a deleted topic, even one that never had a replica of it.
        if !self.tracked_partitions.contains_key(&id) && self.is_deletion_recorded(id) {
            self.track_partitions(&[id], now);
        }

        // Readers keep a remote log while its partition loads in a new mode, so it is updated in that case too.
        let catalog = &self.broker.remote.catalog;
        if catalog.log(id).is_some() {
            catalog.publish(self.remote_log(id));
        }

        let Some(tracked) = self
            .tracked_partitions
            .get_mut(&id)
            .filter(|t| t.is_metadata_current())
        else {
            return;
        };
        tracked.changed_at = now.mono;

        // In the other modes, the record may allow the next step of the cleanup.
        if tracked.is_tiered() {
            self.refresh_remote_offsets(id, now, out);
        } else if tracked.expired_segments.is_empty() {
            self.schedule_inspection(id, now.mono);
        }
    }
}
