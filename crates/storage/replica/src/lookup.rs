//! Offsets by timestamp (ListOffsets) and by leader epoch (OffsetForLeaderEpoch).

use milena_base::{Epoch, ErrorCode, Offset, Timestamp};
use milena_log::FoundOffset;

use crate::{Isolation, Partition, ReadRefused};

/// Which offset is looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The end of the readable log, which depends on the client's isolation level.
    Latest,
    /// The log start offset. It is also the local log start offset, since there is no tiered storage.
    Earliest,
    /// The record with the largest timestamp.
    MaxTimestamp,
    /// An offset in tiered storage, which is not supported.
    Tiered,
    /// The first record at or after this time.
    Timestamp(Timestamp),
}

/// The type of client, which determines the upper bound of the lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookedUpBy {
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
        by: LookedUpBy,
        current_leader_epoch: i32,
    ) -> Result<Option<LookupResult>, ReadRefused> {
        let role = match by {
            LookedUpBy::Debugger => self.replica_for(current_leader_epoch)?,
            _ => self.leader_for(current_leader_epoch)?,
        };
        let offsets = self.offsets();
        let bound = match by {
            LookedUpBy::Consumer(Isolation::ReadUncommitted) => offsets.high_watermark,
            LookedUpBy::Consumer(Isolation::ReadCommitted) => offsets.last_stable,
            LookedUpBy::Follower | LookedUpBy::Debugger => offsets.log_end,
        };
        let is_consumer = matches!(by, LookedUpBy::Consumer(_));
        let in_doubt = || {
            if is_consumer && role.epoch_start > offsets.high_watermark {
                Err(ReadRefused::Code(ErrorCode::OffsetNotAvailable))
            } else {
                Ok(None)
            }
        };
        let found = match lookup {
            Lookup::Tiered => return Ok(None),
            Lookup::Earliest => return Ok(Some(self.reader().earliest().into())),
            Lookup::Latest => {
                in_doubt()?;
                return Ok(Some(LookupResult {
                    offset: bound,
                    timestamp: Timestamp::NONE,
                    epoch: role.leader_epoch,
                }));
            }
            Lookup::MaxTimestamp => self.reader().max_timestamp()?,
            Lookup::Timestamp(at) => self.reader().offset_for_timestamp(at)?,
        };
        match found {
            Some(found) if found.offset < bound => Ok(Some(found.into())),
            _ => in_doubt(),
        }
    }

    /// The largest leader epoch up to `asked`, and the end offset of that epoch. `None` if the log has no such epoch.
    pub fn end_of_epoch(
        &self,
        asked: Epoch,
        current_leader_epoch: i32,
    ) -> Result<Option<(Epoch, Offset)>, ErrorCode> {
        self.leader_for(current_leader_epoch)?;
        Ok(self.reader().end_offset_for_epoch(asked))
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
