//! Keeps the state of a share partition small enough for memory and for one snapshot record.
//!
//! Without delays, `share.partition.max.record.locks` bounds the state. A delayed record pins the start offset while
//! any number of later records finish, so the leader tracks an upper bound of the compacted snapshot's size and stops
//! delivering before it is exceeded.

use super::cell::{Cell, DUE};
use super::runs::Run;
use super::{Deliveries, DeliveryRules};
use crate::batches::{BATCH_BYTES, DUE_BYTES};

/// Runs take 16 bytes each. This is enough for a million delayed records with a transaction marker after each.
const RUNS_MAX: usize = 2_100_000;
/// Each locked record may end up in a batch of its own, with a due time.
const LOCKED_RECORD_BYTES: i64 = (BATCH_BYTES + DUE_BYTES) as i64;

/// What consecutive runs add to a compacted snapshot, at most.
pub(super) fn snapshot_bytes(runs: &[Run<Cell>]) -> i64 {
    let mut bytes = 0;
    let mut previous = None;
    for run in runs {
        let continues = previous.is_some_and(|previous: Cell| {
            previous == run.value || (previous.is_settled() && run.value.is_settled())
        });
        bytes += match run.value {
            Cell::Acquired { .. } | Cell::Ending { .. } => {
                run.len().saturating_mul(LOCKED_RECORD_BYTES)
            }
            _ if continues => 0,
            Cell::SKIPPED | Cell::Available { count: 0, .. } => 0,
            Cell::Available { due, .. } if due > DUE => LOCKED_RECORD_BYTES,
            Cell::Available { .. } | Cell::Ended { .. } => BATCH_BYTES as i64,
        };
        previous = Some(run.value);
    }
    bytes
}

impl Deliveries {
    /// How many records may be locked from `first` on before the state is full.
    ///
    /// Records beyond the window stop earlier than those inside it, because finishing the latter is what shrinks the
    /// state. The record at the start offset is always allowed, so a full partition cannot deadlock.
    pub(super) fn capacity(&self, first: i64, is_new: bool, rules: &DeliveryRules) -> i64 {
        let limit = rules.state_bytes_max;
        let limit = if is_new { limit - limit / 16 } else { limit };
        let records = if is_new && self.runs.count() >= RUNS_MAX {
            0
        } else {
            (limit - self.snapshot_bytes) / LOCKED_RECORD_BYTES
        };
        records.max(i64::from(first == self.start()))
    }

    /// Whether new records are withheld because the state is full, and no acknowledgement is pending that could
    /// change that.
    pub fn is_paused(&self, rules: &DeliveryRules) -> bool {
        self.locks.is_empty() && self.capacity(self.end(), true, rules) == 0
    }
}
