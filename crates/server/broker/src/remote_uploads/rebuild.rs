//! Records segments again if `__remote_log_metadata` has lost their records. A leader that cannot find some of its remote
//! offsets lists its segments in the store, and records those that hold these offsets in its own leader epochs.

use std::collections::BTreeSet;
use std::time::Duration;

use milena_base::{Instant, Now, Plant, TopicIdPartition, planted, reached};
use milena_tiered::SegmentState::{CopyFinished, CopyStarted};
use milena_tiered::catalog::{MetadataRecord, TOPIC};
use milena_tiered::{RemoteError, SegmentMetadata};
use tracing::warn;

use super::RemoteLogManager;
use super::options::RetryPolicy;
use crate::events::mailbox::Action;
use crate::events::reply::Outbox;
use crate::events::task::RemoteTask;
use crate::events::tiering::TieringEvent;

const LISTINGS_MAX: usize = 4;
/// A listing downloads every manifest, so a lasting gap is searched for rarely.
const LISTING_BACKOFF_MAX: Duration = Duration::from_hours(6);
/// The records of this many segments are appended together, so that none stays an unfinished upload.
const SEGMENTS_PER_WRITE: usize = 200;

#[derive(Debug, Default)]
pub(super) struct Rebuilds {
    pub queued: BTreeSet<TopicIdPartition>,
    listing: BTreeSet<TopicIdPartition>,
}

impl RemoteLogManager {
    /// Lists the store for the partitions in which an inspection has found unknown offsets.
    pub(super) fn start_rebuilds(&mut self, now: Instant, out: &mut Outbox) {
        // The segments of a second writer can have the same leader epochs.
        let gate = self.storage.gate();
        if self.rebuilds.queued.is_empty()
            || !self.store_check.is_available()
            || !gate.is_verified()
            || gate.suspension().is_some()
            || planted(Plant::UnrecordedSegmentsAreLost)
        {
            return;
        }

        while self.rebuilds.listing.len() < LISTINGS_MAX
            && let Some(id) = self.rebuilds.queued.pop_first()
        {
            let tracked = self.tracked_partitions.get_mut(&id);
            let Some(tracked) = tracked.filter(|it| it.listing_backoff.until <= now) else {
                continue;
            };
            if !self.rebuilds.listing.insert(id) {
                continue;
            }

            // Every listing counts as a failure, so the pauses grow for as long as the gap remains.
            let retry = RetryPolicy {
                initial_backoff: self.options.interval,
                max_backoff: LISTING_BACKOFF_MAX,
                ..self.options.retry
            };
            tracked
                .listing_backoff
                .record_failure(retry, &mut self.prng, now);

            let storage = self.storage.clone();
            let topic = tracked.topic.clone();
            out.post(Action::Remote(RemoteTask(Box::pin(async move {
                let result = storage
                    .list_segments(&topic, id)
                    .await
                    .map(|it| it.segments);
                TieringEvent::SegmentsListed { id, result }.into()
            }))));
        }
    }

    /// Records the listed segments that fill the partition's gaps.
    pub(super) fn on_segments_listed(
        &mut self,
        id: TopicIdPartition,
        result: Result<Vec<SegmentMetadata>, RemoteError>,
        now: Now,
        out: &mut Outbox,
    ) {
        self.rebuilds.listing.remove(&id);
        // The store's own status reports a failed request. The log is read again, because it may have changed.
        let (Ok(stored), Some(view)) = (result, self.refresh_remote_offsets(id, now, out)) else {
            return;
        };

        let remote_part = view.local.log_start..view.local.local_start;
        let segments = self
            .remote_log(id)
            .unrecorded(&stored, &view.local.epochs, remote_part);
        if segments.is_empty() || !self.metadata_topic.is_loaded() {
            return;
        }

        reached("remote segments are recorded again");
        warn!(partition = %view.hosted.partition.name, segments = segments.len(),
            "{TOPIC} has lost the records of segments that are still in the store. They are recorded again.");
        let shard = self.metadata_topic.shard_index_of(id);
        for segments in segments.chunks(SEGMENTS_PER_WRITE) {
            let records = segments.iter().flat_map(|it| {
                [CopyStarted, CopyFinished].map(|state| {
                    MetadataRecord::transition(it, state, it.broker, it.event_timestamp)
                })
            });
            let values = records.filter_map(|record| Some((shard, record.encode().ok()?)));
            self.metadata_topic.write(None, values.collect());
        }
    }
}
