//! Checks periodically that the store has the cluster's marker, and samples the objects of recorded segments.
//!
//! A recorded upload permits the deletion of local segments, but the record does not show that the objects still exist.
//! The URL may be wrong, a directory may be unmounted, or a lifecycle rule may have removed them. So each check looks
//! for the marker, and then for the objects of a few segments: a random one, those that were missing before, and the
//! last one that a read did not find.
//!
//! Without the marker, no job starts and local segments are kept. A missing segment is reported, and stops the local
//! retention of its partition if that still has the records. A job that fails in the store triggers a check, to tell an
//! outage of the whole store from the failure of one partition.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use milena_base::{Instant, Offset, TopicIdPartition, reached};
use milena_tiered::storage::{Identity, NeededKey};
use milena_tiered::{SegmentId, SegmentMetadata, StoreError};

use super::RemoteLogManager;
use super::adoption::StoreAdoption;
use super::options::Backoff;
use super::tracking::TieringMode;
use crate::counters::tiering::TieringActivity;
use crate::events::mailbox::Action;
use crate::events::reply::Outbox;
use crate::events::task::RemoteTask;
use crate::events::tiering::TieringEvent;

const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The number of segments without objects that are remembered and checked again.
const MISSING_SEGMENTS_MAX: usize = 8;

#[derive(Debug, Default)]
pub(super) struct StoreCheck {
    pub adoption: StoreAdoption,
    /// When the next check starts.
    pub next_check_at: Instant,
    is_running: bool,
    backoff: Backoff,
    /// The identity of the store when the partitions were last inspected.
    last_identity: Identity,
    /// Whether the store was verified then.
    was_verified: bool,
    /// The partition that was sampled last.
    last_sampled_partition: Option<TopicIdPartition>,
    missing_segments: BTreeMap<SegmentId, SegmentMetadata>,
}

impl StoreCheck {
    /// Whether the last check has succeeded.
    pub fn is_available(&self) -> bool {
        self.backoff.failures == 0
    }

    /// Checks the store at once, because a job has failed.
    pub fn check_now(&mut self) {
        if self.is_available() {
            self.next_check_at = Instant::ZERO;
        }
    }

    pub fn finish(&mut self, next: Instant) {
        self.is_running = false;
        self.next_check_at = next;
    }
}

impl RemoteLogManager {
    /// Whether a partition may delete the local copies of its uploaded segments from `local_start` on.
    pub(super) fn may_delete_local_copies(
        &self,
        id: TopicIdPartition,
        local_start: Offset,
    ) -> bool {
        let gate = self.storage.gate();
        // A read-only cluster cannot adopt a store.
        let is_unmarked = !self.options.may_upload && gate.identity() == Identity::Unknown;
        let mut missing = self.store_check.missing_segments.values();
        (gate.is_verified() || is_unmarked)
            && !missing.any(|it| it.id.partition == id && it.end_offset >= local_start)
    }

    /// Starts a check if one is due. If the cluster has no marker yet, it starts an adoption instead.
    pub(super) fn check_store(&mut self, now: Instant, out: &mut Outbox) {
        let gate = self.storage.gate();
        let identity = gate.identity();
        let is_verified = gate.is_verified();
        let last_identity = mem::replace(&mut self.store_check.last_identity, identity);
        let was_verified = mem::replace(&mut self.store_check.was_verified, is_verified);

        // Check at once if the cluster has another marker, or if other work has found the marker missing.
        if last_identity != identity
            || (was_verified && !is_verified && self.store_check.is_available())
        {
            self.store_check.next_check_at = now;
        }

        // The limits of local retention depend on the result, so every partition is inspected again.
        if last_identity != identity || was_verified != is_verified {
            for id in Vec::from_iter(self.tracked_partitions.keys().copied()) {
                self.schedule_inspection(id, now);
            }
        }

        if self.store_check.is_running || now < self.store_check.next_check_at {
            return;
        }
        if identity != Identity::Unknown {
            self.start_verification(out);
        } else if let Some(next) = self.start_store_adoption(now, out) {
            self.store_check.next_check_at = next;
            return;
        }
        self.store_check.is_running = true;
    }

    /// Posts the task that looks for the marker, for the objects of the samples, and for the key pair of one segment.
    fn start_verification(&mut self, out: &mut Outbox) {
        let mut samples = Vec::from_iter(self.store_check.missing_segments.values().cloned());
        samples.extend(self.counts().missing_segment.take());
        samples.extend(self.next_sample());

        let storage = self.storage.clone();
        let oldest = self.oldest_segment_of_sample();
        out.post(Action::Remote(RemoteTask(Box::pin(async move {
            let result = storage.verify().await;
            let mut segments = Vec::new();
            for segment in samples.into_iter().filter(|_| result.is_ok()) {
                // The store's own status reports a failed request.
                if let Ok(exists) = storage.has_objects(&segment).await {
                    segments.push((segment, exists));
                }
            }

            let mut key = None;
            if let Some(segment) = oldest.filter(|_| result.is_ok())
                && let Ok(needed) = storage.key_of_segment(&segment).await
            {
                key = Some((segment, needed));
            }

            TieringEvent::StoreVerified {
                result,
                segments,
                key,
            }
            .into()
        }))));
    }

    /// If any segment of a partition needs a retired key pair, its oldest one usually does.
    fn oldest_segment_of_sample(&self) -> Option<SegmentMetadata> {
        let log = self
            .metadata_topic
            .log(self.store_check.last_sampled_partition?)?;
        let oldest = log.entries(Offset::ZERO).find(|it| it.is_finished())?;
        Some(log.metadata(oldest))
    }

    /// Reports a segment that is still needed, but that no configured key pair can decrypt.
    pub(super) fn report_key_pair(
        &mut self,
        segment: &SegmentMetadata,
        key: &NeededKey,
        now: Instant,
    ) {
        let activity = TieringActivity::Decrypt;
        let id = segment.id.partition;
        let missing = key.pair.as_ref().filter(|_| !key.is_available);
        let Some(pair) = missing.filter(|_| self.is_segment_needed(segment)) else {
            return self.outages.clear_failure(activity, id, now);
        };
        let error = format!(
            "{}-{}: the segment at offset {} needs the key pair {pair}, which is not configured",
            segment.id.topic, id.partition, segment.start_offset
        );
        self.outages
            .record_partition_failure(activity, Some(id), &error, now);
    }

    /// A random finished segment of the next partition that this broker leads.
    fn next_sample(&mut self) -> Option<SegmentMetadata> {
        let after = self
            .store_check
            .last_sampled_partition
            .map_or(Unbounded, Excluded);
        let round_robin = self
            .tracked_partitions
            .range((after, Unbounded))
            .chain(&self.tracked_partitions);

        let leader_partitions =
            round_robin.filter(|(_, tracked)| matches!(tracked.mode, TieringMode::Leader(_)));
        let mut logs = leader_partitions.filter_map(|(id, _)| self.metadata_topic.log(*id));
        let log = logs.find(|log| !log.is_empty())?;
        self.store_check.last_sampled_partition = Some(log.partition());

        let index = self.prng.below(log.len() as u64) as usize;
        let entry = log.entries(Offset::ZERO).nth(index);
        entry
            .filter(|it| it.is_finished())
            .map(|it| log.metadata(it))
    }

    pub(super) fn on_store_verified(
        &mut self,
        result: Result<(), StoreError>,
        segments: Vec<(SegmentMetadata, bool)>,
        now: Instant,
    ) {
        if let Err(error) = result {
            return self.on_store_failure(&error, now);
        }

        if mem::take(&mut self.store_check.backoff).failures > 0 {
            for activity in [TieringActivity::Upload, TieringActivity::Delete] {
                self.outages.record_partition_success(activity, None, now);
            }
        }
        self.outages
            .record_success(TieringActivity::VerifyStore, now);

        // The id may have changed during the check.
        let wait = if self.storage.gate().is_verified() {
            self.options.interval.max(CHECK_INTERVAL_MIN)
        } else {
            Duration::ZERO
        };
        self.store_check.finish(now + wait);
        self.report_missing_segments(segments, now);
    }

    /// Pauses the jobs until a later check succeeds, and reports the work that this holds up.
    pub(super) fn on_store_failure(&mut self, error: &StoreError, now: Instant) {
        reached("the store fails its check");
        self.store_check
            .backoff
            .record_failure(self.options.retry, &mut self.prng, now);
        self.store_check.finish(self.store_check.backoff.until);

        let error = error.to_string();
        self.outages
            .record_failure(TieringActivity::VerifyStore, &error, now);
        for (activity, queue) in [
            (TieringActivity::Upload, &self.upload_queue),
            (TieringActivity::Delete, &self.deletion_queue),
        ] {
            if !queue.is_empty() {
                self.outages
                    .record_partition_failure(activity, None, &error, now);
            }
        }
    }

    /// Updates the list of missing segments from the `checked` ones, each with whether it exists, and reports the
    /// first.
    fn report_missing_segments(&mut self, checked: Vec<(SegmentMetadata, bool)>, now: Instant) {
        let mut missing = mem::take(&mut self.store_check.missing_segments);
        for (segment, exists) in checked {
            if exists {
                missing.remove(&segment.id);
            } else if missing.len() < MISSING_SEGMENTS_MAX {
                missing.insert(segment.id.clone(), segment);
            }
        }
        missing.retain(|_, segment| self.is_segment_needed(segment));

        match missing.values().next() {
            Some(segment) => {
                let id = &segment.id;
                let start = segment.start_offset;
                let end = segment.end_offset;
                let error = format!(
                    "{}-{}: objects of the segment {} with offsets {start} to {end} are missing from the store",
                    id.topic, id.partition.partition, id.id
                );
                self.outages.record_partition_failure(
                    TieringActivity::FindSegments,
                    None,
                    &error,
                    now,
                );
            }
            None => self
                .outages
                .record_partition_success(TieringActivity::FindSegments, None, now),
        }
        self.store_check.missing_segments = missing;
    }

    /// Whether a segment is still finished, and has records of a log on this broker.
    fn is_segment_needed(&self, segment: &SegmentMetadata) -> bool {
        let id = segment.id.partition;
        let log = self.metadata_topic.log(id);
        let entry = log.and_then(|log| log.get(segment.start_offset, segment.id.id));
        let hosted = self.broker.partitions.hosted_if_open(id);
        entry.is_some_and(|entry| entry.is_finished())
            && hosted.is_some_and(|it| it.partition.reader().log_start() <= segment.end_offset)
    }
}
