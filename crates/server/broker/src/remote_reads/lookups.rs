//! Looks up offsets by timestamp in logs whose older records are only in remote storage.

use std::sync::Arc;

use milena_base::{Now, Offset, Timestamp, TopicIdPartition};
use milena_log::{FoundOffset, LogReader};
use milena_replica::{Lookup, LookupRequester, LookupResult, ReadFailure};

use super::pieces::{RemoteReadError, SegmentRange};
use super::reads::RemoteReads;
use super::spawn::spawn;
use crate::events::reply::Outbox;
use crate::partitions::hosted::Hosted;

pub(crate) type LookupOutcome = Result<Option<LookupResult>, ReadFailure>;

/// A lookup that has to search remote storage.
pub(crate) struct RemoteLookup {
    hosted: Arc<Hosted>,
    lookup: Lookup,
    requester: LookupRequester,
    leader_epoch: i32,
}

impl RemoteLookup {
    /// `None` if the local log alone has the result, or if the replica refuses the lookup anyway.
    pub fn if_needed(
        hosted: &Arc<Hosted>,
        lookup: Lookup,
        requester: LookupRequester,
        leader_epoch: i32,
    ) -> Option<RemoteLookup> {
        let (partition, log) = (&hosted.partition, hosted.partition.reader());
        let is_by_time = matches!(lookup, Lookup::Timestamp(_) | Lookup::MaxTimestamp);
        let is_needed = is_by_time
            && log.local_start() > log.log_start()
            && partition
                .look_up(Lookup::Earliest, requester, leader_epoch)
                .is_ok();
        is_needed.then(|| RemoteLookup {
            hosted: hosted.clone(),
            lookup,
            requester,
            leader_epoch,
        })
    }
}

impl RemoteReads {
    /// Searches both tiers, and calls `callback` with the result.
    pub(crate) fn look_up(
        self: &Arc<Self>,
        lookup: RemoteLookup,
        callback: impl FnOnce(LookupOutcome, Now, &mut Outbox) + Send + 'static,
        out: &mut Outbox,
    ) {
        let (reads, hosted) = (self.clone(), lookup.hosted.clone());
        let dir = hosted.dir();
        let callback =
            move |result: Result<LookupOutcome, RemoteReadError>, now: Now, out: &mut Outbox| {
                let outcome = result.unwrap_or_else(|error| {
                    reads.report(&hosted, "look up an offset in remote storage", &error, now);
                    Err(error.code().into())
                });
                callback(outcome, now, out);
            };
        spawn(dir, self.clone().search(lookup), callback, out);
    }

    async fn search(
        self: Arc<Self>,
        request: RemoteLookup,
    ) -> Result<LookupOutcome, RemoteReadError> {
        let partition = &request.hosted.partition;
        loop {
            let log = LogReader::clone(&partition.reader());
            let to = log.local_start();
            let remote = match request.lookup {
                Lookup::Timestamp(time) => {
                    self.find_by_timestamp(partition.id, &log, time, to).await?
                }
                _ => self.find_max_timestamp(partition.id, &log, to).await?,
            };
            let outcome = partition.look_up_with(
                request.lookup,
                request.requester,
                request.leader_epoch,
                remote,
            );
            // Otherwise local retention has deleted a segment that neither search has seen.
            if log.local_start() == to {
                return Ok(outcome);
            }
        }
    }

    /// The first record below `to` with at least this timestamp.
    async fn find_by_timestamp(
        &self,
        id: TopicIdPartition,
        log: &LogReader,
        time: Timestamp,
        to: Offset,
    ) -> Result<Option<FoundOffset>, RemoteReadError> {
        let mut from = log.log_start();
        while from < to {
            let SegmentRange { segment, end } = self.segment_range(id, log, from)?;
            if segment.max_timestamp >= time {
                let found = self.storage()?.find_timestamp(&segment, time, from).await?;
                if let Some(found) = found.filter(|found| found.offset < end) {
                    return Ok(Some(found));
                }
            }
            from = end;
        }
        Ok(None)
    }

    /// The first record below `to` with the largest timestamp, unless a local record has a larger one.
    async fn find_max_timestamp(
        &self,
        id: TopicIdPartition,
        log: &LogReader,
        to: Offset,
    ) -> Result<Option<FoundOffset>, RemoteReadError> {
        let (mut from, mut largest) = (log.log_start(), Timestamp::NONE);
        while from < to {
            let piece = self.segment_range(id, log, from)?;
            largest = largest.max(piece.segment.max_timestamp);
            from = piece.end;
        }
        // A failure of the local search is reported when the caller repeats it.
        let local = log.max_timestamp().ok().flatten();
        if largest == Timestamp::NONE || local.is_some_and(|local| local.timestamp > largest) {
            return Ok(None);
        }
        self.find_by_timestamp(id, log, largest, to).await
    }
}
