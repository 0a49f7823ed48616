//! Inspects the tracked partitions, which finds their uploads and deletions.
//!
//! | Mode | An inspection |
//! |---|---|
//! | `Follower` | Sets the limit of local retention, and rolls an active segment that is too old |
//! | `Leader` | Does the same, queues an upload, applies retention, and queues the unneeded segments for deletion |
//! | `Disabled` | Queues the segments that existed at the first inspection in this mode for deletion |
//! | `Deleted` | Records the topic's deletion if necessary, and afterwards queues all segments for deletion |
//!
//! # Rules
//!
//! - A replica deletes local segments only if finished segments hold their records in its own leader epochs. It keeps
//!   them until the marker is found, and while the store is known to lack the marker or their objects. An outage of the
//!   store does not stop local retention.
//! - A leader queues expired segments only after it has raised its log start offset above them.
//! - Offsets that are neither local nor in a recorded segment are reported, and retention stops there.
//! - The role of a replica can change during an inspection. So the leader epoch is checked again after the log was
//!   read.

use std::sync::Arc;

use milena_base::{Epoch, Instant, Now, Offset, Timestamp, TopicIdPartition, reached};
use milena_log::{LeaderEpochs, Log, LogStartProof, SegmentSummary, UploadProof};
use milena_tiered::RemoteLog;
use milena_tiered::catalog::{Entry, MetadataRecord};
use milena_tiered::plan::{self, Backlog, ExpiredBelow, LocalLog, Retention};
use tracing::info;

use super::RemoteLogManager;
use super::tracking::TieringMode;
use crate::counters::tiering::{TierStats, TieringActivity};
use crate::events::reply::Outbox;
use crate::partitions::condition::Activity;
use crate::partitions::expiry::describe_newest;
use crate::partitions::hosted::Hosted;

/// The number of partitions that are inspected before the next event is handled.
const INSPECTIONS_PER_STEP_MAX: usize = 256;
/// The leader of a shard cleans up after its deleted topics. Because it may be an Apache Kafka broker, which does not,
/// any broker takes over after this many task intervals without progress.
const CLEANUP_TAKEOVER_INTERVALS: u32 = 4;

/// A leader's log at one moment.
pub(super) struct LeaderView {
    pub hosted: Arc<Hosted>,
    pub local: LocalLog,
    pub highest_remote: Option<Offset>,
    pub segments: Vec<SegmentSummary>,
}

impl RemoteLogManager {
    /// Moves a partition's next inspection forward to `at`.
    pub(super) fn schedule_inspection(&mut self, id: TopicIdPartition, at: Instant) {
        if let Some(tracked) = self.tracked_partitions.get_mut(&id)
            && tracked.is_metadata_current()
            && at < tracked.inspect_at
        {
            self.inspection_timers.remove(&(tracked.inspect_at, id));
            self.inspection_timers.insert((at, id));
            tracked.inspect_at = at;
        }
    }

    /// Inspects the partitions whose timers are due, up to the limit of one step.
    pub(super) fn run_due_inspections(&mut self, now: Now, out: &mut Outbox) {
        for _ in 0..INSPECTIONS_PER_STEP_MAX {
            let Some((at, id)) = self
                .inspection_timers
                .first()
                .copied()
                .filter(|(at, _)| *at <= now.mono)
            else {
                return;
            };
            self.inspection_timers.remove(&(at, id));
            let Some(tracked) = self.tracked_partitions.get_mut(&id) else {
                continue;
            };

            // Schedule the next inspection first, so that this one can return at any point.
            tracked.inspect_at = Instant::NEVER;
            let mode = tracked.mode;
            self.schedule_inspection(id, now.mono + self.options.interval);

            match mode {
                TieringMode::Follower => self.inspect_follower(id, now, out),
                TieringMode::Leader(_) => self.inspect_leader(id, now, out),
                TieringMode::Disabled(_) => self.expire_all_segments(id, now),
                TieringMode::Deleted => self.inspect_deleted(id, now),
            }
        }
    }

    /// The partition's replica, if this broker still leads it in this epoch and may upload it.
    pub(super) fn hosted_as_leader(
        &self,
        id: TopicIdPartition,
        epoch: Epoch,
    ) -> Option<Arc<Hosted>> {
        let hosted = self.hosted(id)?;
        let is_leader = hosted.partition.leader_for(epoch.0).is_ok();
        (is_leader && hosted.may(Activity::Upload)).then_some(hosted)
    }

    /// Sets the highest remote offset of a tiered replica. For a leader, also updates the log start offset and the
    /// metrics, and returns its log. Returns `None` for any other replica, and for a leader that must not upload or
    /// delete now.
    pub(super) fn refresh_remote_offsets(
        &mut self,
        id: TopicIdPartition,
        now: Now,
        out: &mut Outbox,
    ) -> Option<LeaderView> {
        let tracked = self.tracked_partitions.get(&id);
        let mode = tracked.filter(|t| t.is_metadata_current())?.mode;

        // Segments that are about to be deleted still look finished, and must not permit local retention.
        if self.has_unrecorded_purge(id) {
            return None;
        }

        // Every replica limits its local retention to what is uploaded.
        let hosted = self.hosted(id)?;
        let remote = self.remote_log(id);
        let local_start = hosted.partition.reader().local_start();
        let deletable_from = Some(local_start).filter(|it| self.may_delete_local_copies(id, *it));
        let known = remote.clone();
        let (mut local, highest_remote, unknown_epochs_below) =
            self.call_on_replica(&hosted, out, move |_, hosted, _| {
                set_uploaded(hosted, &known, deletable_from)
            })??;
        if let Some(offset) = unknown_epochs_below {
            let error = format!(
                "{}: its leader-epoch-checkpoint was lost, and the remote metadata does not determine the epochs below \
                 offset {offset}. As the leader, this replica neither uploads nor deletes, and cannot read those \
                 records. Stop the broker and copy that file from another replica, or delete the records",
                hosted.partition.name
            );
            self.outages.record_partition_failure(
                TieringActivity::Upload,
                Some(id),
                &error,
                now.mono,
            );
            return None;
        }

        // The rest is for a leader that is still in its epoch.
        let TieringMode::Leader(epoch) = mode else {
            return None;
        };
        self.hosted_as_leader(id, epoch)?;

        // An earlier leader may have deleted segments before this replica learned of the new log start offset.
        let first_retained = plan::after_deletions(&remote, &local);
        // A leader that has not yet seen the deletion of its topic must not take that for retention.
        let has_expired =
            first_retained.log_start() > local.log_start && !self.metadata_topic.is_deleted(id);
        if has_expired && self.raise_log_start(&hosted, first_retained, None, out) {
            reached("a leader raises the log start to its first remote segment");
            local = self.call_on_replica(&hosted, out, |_, hosted, _| {
                hosted.partition.with_log(|log| local_log(hosted, log))
            })??;
        }

        // List the local segments, from which the uploads are chosen.
        let segments = self.call_on_replica(&hosted, out, move |partitions, hosted, out| {
            let segments = hosted.partition.reader().segment_summaries();
            // A replica that has become a follower may have removed the files, which is no fault of the disk.
            hosted.partition.leader_for(epoch.0).ok()?;
            segments
                .map_err(|fault| partitions.on_fault(fault, out))
                .ok()
        })??;
        self.publish_tier_stats(id, plan::backlog(&segments, &local, highest_remote));
        Some(LeaderView {
            hosted,
            local,
            highest_remote,
            segments,
        })
    }

    fn publish_tier_stats(&self, id: TopicIdPartition, copy_lag: Backlog) {
        let Some(tracked) = self.tracked_partitions.get(&id) else {
            return;
        };
        let remote = self.remote_log(id);
        let backlog = |segments: usize, bytes| Backlog {
            segments: segments as u64,
            bytes,
        };
        let tiers = TierStats {
            remote: backlog(remote.len(), remote.size_bytes()),
            copy_lag: tracked.copy_lag.map_or(Backlog::default(), |_| copy_lag),
            delete_lag: backlog(tracked.expired_segments.len(), tracked.expired_bytes),
            size_computation_time: tracked.size_computation_time,
        };
        let mut counts = self.counts();
        counts
            .partitions
            .insert(id, (remote.topic().clone(), tiers));
    }

    /// Returns whether the log start is now at least that of the proof. `newest` is only logged.
    fn raise_log_start(
        &self,
        hosted: &Arc<Hosted>,
        proof: ExpiredBelow,
        newest: Option<Timestamp>,
        out: &mut Outbox,
    ) -> bool {
        let is_raised = self.call_on_replica(hosted, out, move |_, hosted, _| {
            hosted.partition.raise_log_start(&proof).is_ok()
        });
        let is_raised = is_raised == Some(true);
        if is_raised {
            let newest = newest.map(describe_newest).unwrap_or_default();
            info!(partition = %hosted.partition.name, log_start = proof.log_start().0,
                "Raised the log start offset, because earlier remote segments have expired or are deleted{newest}.");
            // Followers learn the log start from their fetches.
            self.broker.waiting.wake(hosted.partition.id, out);
        }
        is_raised
    }

    /// A follower rolls as often as its leader, because local retention deletes only whole segments.
    fn inspect_follower(&mut self, id: TopicIdPartition, now: Now, out: &mut Outbox) {
        self.refresh_remote_offsets(id, now, out);
        if self.tracked_partitions[&id].copy_lag.is_some()
            && self.options.may_upload
            && let Some(hosted) = self.hosted(id)
        {
            self.roll_if_old(&hosted, now, out);
        }
    }

    /// Queues a leader's next upload, applies remote retention, and queues the segments that its log no longer needs.
    fn inspect_leader(&mut self, id: TopicIdPartition, now: Now, out: &mut Outbox) {
        let Some(view) = self.refresh_remote_offsets(id, now, out) else {
            return;
        };

        self.report_missing_offsets(id, &view, now.mono);
        if plan::backlog(&view.segments, &view.local, view.highest_remote).segments == 0 {
            self.outages
                .clear_failure(TieringActivity::Upload, id, now.mono);
        }

        // Queue an upload. Its segment, if there is any, is chosen when the partition gets a slot.
        let tracked = &self.tracked_partitions[&id];
        if tracked.copy_lag.is_some() && self.options.may_upload {
            self.roll_if_old(&view.hosted, now, out);
            self.upload_queue.enqueue(id, tracked.upload_backoff);
        }
        // Find the expired segments. While deletion is disabled, retention has no limits, so their records stay
        // readable.
        let may_delete = self.storage.gate().may_delete();
        let retention = if may_delete {
            tracked.retention
        } else {
            Retention::default()
        };
        let is_not_uploaded = |segment: &&SegmentSummary| Some(segment.base) > view.highest_remote;
        let not_uploaded = view.segments.iter().filter(is_not_uploaded);
        let pending_upload_bytes = not_uploaded.map(|segment| u64::from(segment.size)).sum();
        let remote = self.remote_log(id);
        let started_at = self.storage.runtime().now().mono;
        let mut expiry = plan::expire(
            &remote,
            &view.local,
            pending_upload_bytes,
            retention,
            now.wall,
        );
        if let Some(tracked) = self.tracked_partitions.get_mut(&id) {
            tracked.size_computation_time = self.storage.runtime().now().mono.since(started_at);
        }

        // Raise the log start offset first. If that fails, nothing is queued until the next inspection.
        let newest = newest_timestamp_below(expiry.log_start.log_start(), &remote, &view.local);
        if expiry.log_start.log_start() == view.local.log_start
            || self.raise_log_start(&view.hosted, expiry.log_start, newest, out)
        {
            if let Some(missing) = view.hosted.partition.reader().missing_start() {
                expiry.keep(missing.offsets);
            }
            self.set_expired_segments(id, expiry.segments, now);
            self.publish_tier_stats(
                id,
                plan::backlog(&view.segments, &view.local, view.highest_remote),
            );
        }
    }

    /// Reports offsets of the log that are neither local nor in a known segment. They stay part of the log.
    fn report_missing_offsets(&mut self, id: TopicIdPartition, view: &LeaderView, now: Instant) {
        let local = &view.local;
        let activity = TieringActivity::FindSegments;
        let remote_part = local.log_start..local.local_start;
        let unknown = self
            .remote_log(id)
            .first_unknown(&local.epochs, remote_part);
        let Some(offset) = unknown.filter(|_| self.metadata_topic.is_loaded()) else {
            return self
                .outages
                .record_partition_success(activity, Some(id), now);
        };

        // The store may still have the segment, if only its records were lost.
        self.rebuilds.queued.insert(id);
        let name = &view.hosted.partition.name;
        let error =
            format!("{name}: no recorded segment holds offset {offset}, and retention stops there");
        self.outages
            .record_partition_failure(activity, Some(id), &error, now);
    }

    /// Closes the active segment if its records have waited for `remote.storage.upload.max.age.ms`.
    fn roll_if_old(&self, hosted: &Arc<Hosted>, now: Now, out: &mut Outbox) {
        let Some(age_ms) = self.options.upload_age_ms_max else {
            return;
        };
        self.call_on_replica(hosted, out, move |partitions, hosted, out| {
            let rolled = hosted
                .partition
                .with_log(|log| log.roll_if_older(age_ms, now));
            if let Some(Err(fault)) = rolled {
                partitions.on_fault(fault, out);
            }
        });
    }

    /// Replaces the partition's list of segments to delete, and queues it if there are any.
    fn set_expired_segments(&mut self, id: TopicIdPartition, mut entries: Vec<&Entry>, now: Now) {
        let Some(tracked) = self.tracked_partitions.get_mut(&id) else {
            return;
        };

        // A segment whose deletion is recorded stays until `remote.storage.deletion.delay.ms` has passed.
        let delay_ms = self.options.deletion_delay_ms;
        tracked.find_future_deletions(&entries, now);
        entries.retain(|entry| {
            let waited = tracked.deletion_wait(entry.id, now.mono);
            !entry.is_deletion_delayed(delay_ms, now.wall, waited)
        });

        tracked.expired_segments = entries.iter().map(|e| (e.start, e.id, e.size)).collect();
        tracked.expired_bytes = tracked
            .expired_segments
            .iter()
            .map(|(_, _, size)| u64::from(*size))
            .sum();

        if tracked.expired_segments.is_empty() {
            self.outages
                .clear_failure(TieringActivity::Delete, id, now.mono);
        } else if tracked.delete_backoff.until <= now.mono {
            self.deletion_queue.enqueue(id, tracked.delete_backoff);
        }
    }

    /// Queues all segments of a partition that is deleted or no longer tiered.
    fn expire_all_segments(&mut self, id: TopicIdPartition, now: Now) {
        let remote = self.remote_log(id);
        let mut entries: Vec<&Entry> = remote.entries(Offset::ZERO).collect();
        // A leader that was replaced must not delete the uploads of a successor that has enabled tiering again. Their
        // epochs alone do not show that, because the successor also uploads records of earlier epochs.
        if let Some(tracked) = self.tracked_partitions.get_mut(&id)
            && let TieringMode::Disabled(epoch) = tracked.mode
        {
            let all_ids = || entries.iter().map(|entry| entry.id).collect();
            let purged = tracked.segments_to_purge.get_or_insert_with(all_ids);
            entries.retain(|entry| entry.last_epoch() <= epoch && purged.contains(&entry.id));
        }

        self.set_expired_segments(id, entries, now);
        if remote.is_empty() {
            self.counts().partitions.remove(&id);
        } else {
            self.publish_tier_stats(id, Backlog::default());
        }
    }

    /// Takes the cleanup of a deleted partition one step further.
    fn inspect_deleted(&mut self, id: TopicIdPartition, now: Now) {
        // The local list is needed only until the metadata topic records the deletion, and only if there are segments.
        let topic = self.metadata_topic.log(id).map(|log| log.topic().clone());
        let is_recorded = self.is_deletion_recorded(id);
        if is_recorded || topic.is_none() {
            self.pending_deletions
                .remove(id, &*self.broker.partitions.dirs.disk);
        }
        let Some(topic) = topic else {
            return self.untrack(id, now);
        };

        // Leave the cleanup to the leader of the shard, unless it makes no progress.
        let Some(tracked) = self.tracked_partitions.get_mut(&id) else {
            return;
        };
        tracked.topic = topic.clone();
        let idle_time = now.mono.since(tracked.changed_at);
        if !self.metadata_topic.is_local_leader(id)
            && idle_time
                < self
                    .options
                    .interval
                    .saturating_mul(CLEANUP_TAKEOVER_INTERVALS)
        {
            return;
        }

        if is_recorded {
            reached("the remote segments of a deleted topic are cleaned up");
            return self.expire_all_segments(id, now);
        }

        // Record the deletion. Once that is replayed, the next inspection deletes the segments.
        let record = MetadataRecord::PartitionDeleted {
            topic,
            partition: id,
            broker: self.broker.view.node(),
            event_timestamp: now.wall,
        };
        if let Ok(value) = record.encode() {
            let values = self
                .metadata_topic
                .shards_containing(id)
                .map(|index| (index, value.clone()));
            self.metadata_topic.write(None, values.collect());
        }
    }
}

/// The newest timestamp of the remote segments that the log loses if it starts at `offset`.
fn newest_timestamp_below(
    offset: Offset,
    remote: &RemoteLog,
    local: &LocalLog,
) -> Option<Timestamp> {
    remote
        .lineage_entries(&local.epochs, local.log_end, local.log_start)
        .take_while(|entry| entry.start < offset)
        .filter(|entry| entry.end < offset && entry.max_timestamp != Timestamp::NONE)
        .map(|entry| entry.max_timestamp)
        .max()
}

/// Sets the limit of local retention, unless the log has segments below `deletable_from`. Returns the log, its highest
/// remote offset, and the offset below which its leader epochs are unknown.
fn set_uploaded(
    hosted: &Hosted,
    remote: &RemoteLog,
    deletable_from: Option<Offset>,
) -> Option<(LocalLog, Option<Offset>, Option<Offset>)> {
    // The lock keeps a truncation from coming between the computation and its use.
    hosted.partition.with_log(|log| {
        let unknown_epochs_below = restore_epochs(hosted, log, remote);
        log.cover_with_epochs();
        let local = local_log(hosted, log);

        let uploaded = plan::uploaded(remote, &local);
        let may_delete = deletable_from.is_some_and(|offset| offset <= local.local_start);
        let trusted = uploaded.filter(|_| may_delete);
        log.set_uploaded(trusted.as_ref().map(|proof| proof as _));
        let highest_remote = uploaded.map(|it| it.highest_remote());
        (local, highest_remote, unknown_epochs_below)
    })
}

/// Rebuilds the leader epochs of a lost checkpoint. Returns the offset below which they remain unknown, if any.
fn restore_epochs(hosted: &Hosted, log: &mut Log, remote: &RemoteLog) -> Option<Offset> {
    if !log.reader().is_missing_remote_epochs() {
        return None;
    }
    let lost = plan::lost_epochs(remote, &local_log(hosted, log));
    for entry in &lost.found {
        log.restore_epoch(*entry);
    }
    if let Some(first) = lost.found.last() {
        info!(partition = %hosted.partition.name, from = first.start_offset.0,
            "Rebuilt the lost leader epochs of remote records from their metadata.");
    }
    lost.unknown_below
}

fn local_log(hosted: &Hosted, log: &Log) -> LocalLog {
    let reader = log.reader();
    let offsets = hosted.partition.offsets();
    LocalLog {
        log_start: offsets.log_start,
        local_start: reader.local_start(),
        last_stable: offsets.last_stable,
        log_end: offsets.log_end,
        leader_epoch: hosted.partition.role().leader_epoch,
        epochs: LeaderEpochs::clone(&reader.epochs()),
    }
}
