//! Offsets by timestamp (ListOffsets) and by leader epoch (OffsetForLeaderEpoch).
//!
//! A search must not return a record that the client may not read yet, so it has the same upper bound as a fetch. A new
//! leader's high watermark can be lower than the one that its predecessor has reported. Until it reaches the start of
//! the new leader epoch, a consumer's lookup that depends on it fails with a retriable error, so that the latest offset
//! never appears to move backwards (KIP-207).

use milena_base::{Epoch, ErrorCode, Offset, Timestamp};
use milena_log::{FoundOffset, LogReader};

use crate::{Isolation, Partition, ReadFailure, RoleView};

/// Which offset is looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The end of the readable log, which depends on the client's isolation level.
    Latest,
    /// The log start offset.
    Earliest,
    /// The local log start offset.
    EarliestLocal,
    /// The record with the largest timestamp.
    MaxTimestamp,
    /// The last offset in remote storage.
    LatestTiered,
    /// The first offset that is not uploaded yet (KIP-1023).
    EarliestPendingUpload,
    /// The first record at or after this time.
    Timestamp(Timestamp),
}

impl Lookup {
    /// Whether records have to be searched. Any other lookup is served from memory.
    pub fn is_by_time(self) -> bool {
        matches!(self, Lookup::Timestamp(_) | Lookup::MaxTimestamp)
    }
}

/// The type of client, which determines the upper bound of the lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupRequester {
    Consumer(Isolation),
    /// A follower, after OFFSET_OUT_OF_RANGE.
    Follower,
    /// A debugging client, which may query any replica.
    Debugger,
}

/// The result of a lookup. Unknown values are −1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LookupResult {
    pub offset: Offset,
    pub timestamp: Timestamp,
    pub epoch: Epoch,
}

impl Partition {
    /// Looks up an offset. Only the leader serves lookups, except for debugging clients.
    ///
    /// Errors: OFFSET_NOT_AVAILABLE while a new leader's high watermark is still below the start of its leader epoch
    /// (KIP-207).
    pub fn look_up(
        &self,
        lookup: Lookup,
        requester: LookupRequester,
        current_leader_epoch: i32,
    ) -> Result<Option<LookupResult>, ReadFailure> {
        self.look_up_with(lookup, requester, current_leader_epoch, None)
    }

    /// Like [`Partition::look_up`], with the result of the same search in the records that are only in remote storage.
    pub fn look_up_with(
        &self,
        lookup: Lookup,
        requester: LookupRequester,
        current_leader_epoch: i32,
        remote: Option<FoundOffset>,
    ) -> Result<Option<LookupResult>, ReadFailure> {
        let role = match requester {
            LookupRequester::Debugger => self.replica_for(current_leader_epoch)?,
            _ => self.leader_for(current_leader_epoch)?,
        };
        self.unless_epoch_changed(role, self.search(role, lookup, requester, remote))
    }

    fn search(
        &self,
        role: RoleView,
        lookup: Lookup,
        requester: LookupRequester,
        remote: Option<FoundOffset>,
    ) -> Result<Option<LookupResult>, ReadFailure> {
        let offsets = self.offsets();
        let bound = match requester {
            LookupRequester::Consumer(Isolation::ReadUncommitted) => offsets.high_watermark,
            LookupRequester::Consumer(Isolation::ReadCommitted) => offsets.last_stable,
            LookupRequester::Follower | LookupRequester::Debugger => offsets.log_end,
        };

        let is_consumer = matches!(requester, LookupRequester::Consumer(_));
        let none_or_unavailable = || {
            if is_consumer && role.epoch_start > offsets.high_watermark {
                Err(ReadFailure::Code(ErrorCode::OffsetNotAvailable))
            } else {
                Ok(None)
            }
        };

        let reader = self.reader();
        let result_at = |offset| LookupResult {
            offset,
            timestamp: Timestamp::NONE,
            epoch: reader.epoch_for(offset).unwrap_or(Epoch::NONE),
        };
        let found = match lookup {
            Lookup::EarliestLocal => return Ok(Some(result_at(reader.local_start()))),
            Lookup::LatestTiered => return Ok(reader.highest_remote().map(result_at)),
            Lookup::EarliestPendingUpload => return Ok(pending_upload(&reader).map(result_at)),
            Lookup::Earliest => return Ok(Some(reader.earliest().into())),
            Lookup::Latest => {
                none_or_unavailable()?;
                return Ok(Some(LookupResult {
                    offset: bound,
                    timestamp: Timestamp::NONE,
                    epoch: role.leader_epoch,
                }));
            }
            Lookup::MaxTimestamp => {
                let mut local = reader.max_timestamp()?;
                // A newer record that is not readable yet must not hide the readable ones (KAFKA-21204).
                if local.is_some_and(|local| local.offset >= bound) {
                    none_or_unavailable()?;
                    local = reader.max_timestamp_before(bound)?;
                }
                let is_larger = |local: &FoundOffset| {
                    remote.is_none_or(|remote| local.timestamp > remote.timestamp)
                };
                local.filter(is_larger).or(remote)
            }
            // Remote records precede local ones, so a remote match is the first.
            Lookup::Timestamp(_) if remote.is_some() => remote,
            Lookup::Timestamp(time) => reader.offset_for_timestamp(time)?,
        };

        match found {
            Some(found) if found.offset < bound => Ok(Some(found.into())),
            _ => none_or_unavailable(),
        }
    }

    /// The largest leader epoch up to `requested`, and the end offset of that epoch. `None` if the log has no such epoch.
    pub fn end_of_epoch(
        &self,
        requested: Epoch,
        current_leader_epoch: i32,
    ) -> Result<Option<(Epoch, Offset)>, ErrorCode> {
        let role = self.leader_for(current_leader_epoch)?;
        self.unless_epoch_changed(role, Ok(self.reader().end_offset_for_epoch(requested)))
    }
}

/// The first offset that is not uploaded. `None` if the log is not tiered, or if its uploads are not known yet.
fn pending_upload(log: &LogReader) -> Option<Offset> {
    let start = log.log_start();
    match log.highest_remote() {
        Some(highest) => Some(start.max(highest + 1)),
        None => (log.is_tiered() && log.local_start() == start).then_some(start),
    }
}

impl From<FoundOffset> for LookupResult {
    fn from(found: FoundOffset) -> LookupResult {
        LookupResult {
            offset: found.offset,
            timestamp: found.timestamp,
            epoch: found.leader_epoch.unwrap_or(Epoch::NONE),
        }
    }
}
