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
    pub fn new_if_needed(
        hosted: &Arc<Hosted>,
        lookup: Lookup,
        requester: LookupRequester,
        leader_epoch: i32,
    ) -> Option<RemoteLookup> {
        if !lookup.is_by_time() {
            return None;
        }
        let partition = &hosted.partition;
        let log = partition.reader();
        let is_needed = log.local_start() > log.log_start()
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
        let reads = self.clone();
        let hosted = lookup.hosted.clone();
        let dir = hosted.dir();
        let callback =
            move |result: Result<LookupOutcome, RemoteReadError>, now: Now, out: &mut Outbox| {
                let outcome = result.unwrap_or_else(|error| {
                    reads.log_failure(&hosted, "look up an offset in remote storage", &error, now);
                    Err(error.code().into())
                });
                callback(outcome, now, out);
            };
        spawn(dir, self.clone().search_both_tiers(lookup), callback, out);
    }

    async fn search_both_tiers(
        self: Arc<Self>,
        request: RemoteLookup,
    ) -> Result<LookupOutcome, RemoteReadError> {
        let partition = &request.hosted.partition;
        loop {
            let log = LogReader::clone(&partition.reader());
            let local_start = log.local_start();
            let remote = match request.lookup {
                Lookup::Timestamp(time) => {
                    self.find_by_timestamp(partition.id, &log, time, local_start)
                        .await?
                }
                _ => self.find_max_timestamp(&request, &log, local_start).await?,
            };
            let outcome = partition.look_up_with(
                request.lookup,
                request.requester,
                request.leader_epoch,
                remote,
            );
            // Otherwise local retention has deleted a segment that neither search has seen.
            if partition.reader().local_start() == local_start {
                return Ok(outcome);
            }
        }
    }

    /// The first record below `local_start` with at least this timestamp.
    async fn find_by_timestamp(
        &self,
        id: TopicIdPartition,
        log: &LogReader,
        time: Timestamp,
        local_start: Offset,
    ) -> Result<Option<FoundOffset>, RemoteReadError> {
        let mut from = log.log_start();
        while from < local_start {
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

    /// The first record below `local_start` with the largest timestamp, unless a readable local one is newer.
    async fn find_max_timestamp(
        &self,
        request: &RemoteLookup,
        log: &LogReader,
        local_start: Offset,
    ) -> Result<Option<FoundOffset>, RemoteReadError> {
        let partition = &request.hosted.partition;
        let id = partition.id;
        let mut from = log.log_start();
        let mut max_timestamp = Timestamp::NONE;
        while from < local_start {
            let range = self.segment_range(id, log, from)?;
            max_timestamp = max_timestamp.max(range.segment.max_timestamp);
            from = range.end;
        }
        // A failure of the local search is reported when the caller repeats it.
        let local = partition.look_up(request.lookup, request.requester, request.leader_epoch);
        let local = local.ok().flatten();
        if max_timestamp == Timestamp::NONE
            || local.is_some_and(|local| local.timestamp > max_timestamp)
        {
            return Ok(None);
        }
        self.find_by_timestamp(id, log, max_timestamp, local_start)
            .await
    }
}
