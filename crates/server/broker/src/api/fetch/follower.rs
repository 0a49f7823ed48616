//! Reads a partition for a follower.
//!
//! A follower's fetch is also its acknowledgement: it has all records below its fetch offset. The leader therefore
//! records that offset before it reads, which can advance the high watermark, complete parked produces, and let the
//! follower join the ISR. The leader's replication throttle limits the size of the read.

use std::sync::Arc;

use milena_base::{ErrorCode, Offset};
use milena_protocol::fetch_response::{EpochStart, PartitionData};
use milena_replica::{
    FollowerFetch, FollowerFetchResult, PartitionRead, ReadFailure, ReadFrom, ReadResult,
};

use super::limited::without_records;
use super::{FetchClient, HostedPartition, PartitionReader, ReadAttempt, ReadPass, error_data};
use crate::events::replication::InSyncEvent;
use crate::events::reply::Outbox;
use crate::partitions::hosted::Hosted;
use crate::waiting::notify_coordinator;
use crate::waiting::parked::WatchKey;
use crate::waiting::sessions::{NextRead, PartitionChange};
use crate::waiting::wakeups::Wakeups;

impl PartitionReader<'_> {
    pub(super) fn read_for_follower(
        &self,
        found: &HostedPartition<'_>,
        follower_fetch: &FollowerFetch,
        wakeups: &mut Wakeups,
        out: &mut Outbox,
    ) -> Result<(ReadResult, NextRead), ReadFailure> {
        let id = found.id;
        let hosted = &*found.hosted;
        let mut read = self.partition_read(ReadFrom::Replica);
        let partitions = &self.waiting.partitions;
        let throttles = &partitions.throttles;
        let partition = &hosted.partition;

        let is_cached = || follower_fetch.offset >= partition.high_watermark();
        if partitions.is_slow(hosted) && (partitions.blocks_appends(hosted) || !is_cached()) {
            // Recording a fetch takes the partition lock, which an append to a stalled disk may be holding.
            read.bytes_max = 0;
            read.at_least_one = false;
            return Ok((self.read_local(found, read)?, NextRead::Always));
        }

        let now = self.fetch.caller.now;
        let allowed_bytes =
            throttles.leader_allowed_bytes(&partitions.view, hosted, follower_fetch.follower, now);
        read.bytes_max = allowed_bytes.min(read.bytes_max as usize) as u32;
        read.at_least_one &= allowed_bytes > 0;

        let is_kept_out = || {
            let min_isr = hosted.rules().min_isr;
            partitions
                .view
                .is_kept_out_of_isr(follower_fetch.follower, id, min_isr)
        };
        let result = match self.pass {
            ReadPass::Retry | ReadPass::Device(_) => self.read_local(found, read)?,
            ReadPass::First => {
                let outcome = self.record_and_read(found, read, follower_fetch, wakeups, out);
                let Some(outcome) = outcome else {
                    return Ok((without_records(found, read.from), NextRead::Always));
                };
                let (result, update) = outcome?;
                if update.log_start_moved {
                    wakeups.add(WatchKey::LowWatermark(id), id);
                }
                if update.may_join && !is_kept_out() && hosted.claim_isr_check() {
                    out.post(InSyncEvent::CheckIsr(id));
                }
                result
            }
        };

        let mut result = partition.check_purged(read, follower_fetch, result)?;

        let bytes = result
            .slice
            .as_ref()
            .map_or(0, |slice| slice.length as usize);
        throttles.record_read(hosted, bytes, now);

        let is_in_sync = partition.is_in_sync(follower_fetch.follower);
        if let Some(slice) = &mut result.slice {
            slice.is_for_follower = true;
            // An in-sync follower fetches uncommitted records right after their append, unless it has a backlog. Below
            // `min.insync.replicas` the high watermark stops, so a follower can join the ISR hours behind the log end.
            let has_backlog = slice.length >= read.bytes_max;
            slice.is_just_written =
                is_in_sync && !has_backlog && follower_fetch.offset >= result.high_watermark;
        }

        let next = match self.next_read(&result) {
            NextRead::OnChange if self.may_be_unrecorded(&result, is_in_sync) => {
                NextRead::NextRequest
            }
            // An out-of-sync follower may become eligible for the ISR without a change of the partition. The end of a
            // demotion has its own check, so that its partitions are not read with every fetch.
            NextRead::OnChange if !is_in_sync && !is_kept_out() => NextRead::NextRequest,
            NextRead::Always | NextRead::Backlog if allowed_bytes == 0 => NextRead::AfterThrottle,
            next => next,
        };
        Ok((result, next))
    }

    /// Like [`ReadAttempt::add_result`], with the fields that only a follower gets.
    pub(super) fn add_local_result(
        &self,
        attempt: &mut ReadAttempt,
        partition: i32,
        result: ReadResult,
        hosted: Arc<Hosted>,
    ) -> PartitionData {
        // The follower of a compacted topic takes a missing purge offset for an unknown one.
        let is_needed = |offset: &Offset| *offset > Offset::ZERO || hosted.is_compacted();
        let purge_offset = result.purge_offset.filter(is_needed);
        PartitionData {
            epoch_starts: self.epoch_starts(&result, &hosted),
            purge_offset: purge_offset.unwrap_or(Offset::NONE).0,
            ..attempt.add_result(partition, result, hosted)
        }
    }

    /// The leader epochs that a follower needs with these records, because compaction may have removed their starts.
    fn epoch_starts(&self, result: &ReadResult, hosted: &Hosted) -> Vec<EpochStart> {
        let has_batches = result.slice.is_some() || result.closing_marker.is_some();
        if !has_batches || !matches!(self.fetch.client, FetchClient::Follower(..)) {
            return Vec::new();
        }
        let log = hosted.partition.reader();
        let epochs = log.epochs_for_follower(Offset(self.parameters.offset));
        let starts = epochs.into_iter().map(|entry| EpochStart {
            epoch: entry.epoch.0,
            start_offset: entry.start_offset.0,
        });
        starts.collect()
    }

    /// Records the fetch, reads its records, and reports a new high watermark. Returns `None` if too many threads wait
    /// for the directory.
    fn record_and_read(
        &self,
        found: &HostedPartition<'_>,
        read: PartitionRead,
        follower_fetch: &FollowerFetch,
        wakeups: &mut Wakeups,
        out: &mut Outbox,
    ) -> Option<Result<(ReadResult, FollowerFetchResult), ReadFailure>> {
        let hosted = &*found.hosted;
        let permit = found.permit;
        let partition = &hosted.partition;
        let now = self.fetch.caller.now;
        let replicate = || permit.read_for_replication(partition, read, follower_fetch, now);

        // An attempt that fails because it needs the device has recorded the fetch already. It may have moved the high
        // watermark, which the next attempt would not report.
        let previous_high_watermark = partition.high_watermark();
        let outcome = self.within_limit(found, replicate);
        if partition.high_watermark() != previous_high_watermark {
            partition.record_commit(now.mono);
            self.waiting
                .record_change(found.id, PartitionChange::HighWatermark, wakeups);
            notify_coordinator(hosted, out);
        }
        outcome
    }

    /// Whether the leader may still need this follower's position: for the high watermark, or as the fetch after its
    /// removal from the ISR. The first attempt records none while the directory is slow, and later attempts never do,
    /// so the next request has to read the partition again.
    fn may_be_unrecorded(&self, result: &ReadResult, is_in_sync: bool) -> bool {
        let is_needed = !is_in_sync || self.parameters.offset > result.high_watermark.0;
        is_needed && !matches!(self.pass, ReadPass::First)
    }
}

impl ReadAttempt {
    pub(super) fn moved_to_remote(&mut self, partition: i32, log_start: Offset) -> PartitionData {
        self.must_respond = true;
        PartitionData {
            log_start_offset: log_start.0,
            ..error_data(partition, ErrorCode::OffsetMovedToTieredStorage)
        }
    }
}
