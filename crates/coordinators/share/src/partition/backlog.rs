//! Counts the unfinished records of a share partition, for operators.

use milena_base::Now;

use super::Deliveries;
use super::cell::{Cell, DUE};
use super::delays::tick;

/// A number of records and the offset of the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordCount {
    pub records: i64,
    pub first: Option<i64>,
}

impl RecordCount {
    /// Converts the fields of a message, in which −1 means no offset.
    pub fn from_wire(records: i64, first: i64) -> RecordCount {
        RecordCount {
            records,
            first: (first >= 0).then_some(first),
        }
    }

    /// Returns the later of two tallies of the same records. A tally only grows.
    pub(crate) fn latest(self, other: RecordCount) -> RecordCount {
        if other.records > self.records {
            other
        } else {
            self
        }
    }

    pub(crate) fn add(&mut self, first: i64, last: i64) {
        // The count may come from a request.
        self.records = self.records.saturating_add(last - first + 1);
        self.first = Some(self.first.map_or(first, |before| before.min(first)));
    }
}

/// The records of a partition that are unfinished or were abandoned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Available to the next fetch.
    pub ready: RecordCount,
    /// Held by a member.
    pub locked: RecordCount,
    /// Waiting for their due time.
    pub delayed: RecordCount,
    /// Rejected or delivered too often since the group's start offset was last reset.
    pub dead: RecordCount,
}

impl Deliveries {
    /// `readable_to` is the offset up to which the group may read.
    pub fn backlog(&self, readable_to: i64, now: Now) -> Backlog {
        let tick = tick(now.mono).max(DUE);
        let mut backlog = Backlog {
            dead: self.dead,
            ..Backlog::default()
        };
        for run in self.runs.from(self.start()) {
            let count = match run.value {
                Cell::Available { due, .. } if due > tick => &mut backlog.delayed,
                Cell::Available { .. } => &mut backlog.ready,
                Cell::Acquired { .. } | Cell::Ending { .. } => &mut backlog.locked,
                Cell::Ended { end, .. } if end.is_dead() => &mut backlog.dead,
                Cell::Ended { .. } => continue,
            };
            count.add(run.first, run.last);
        }
        if self.end() < readable_to {
            backlog.ready.add(self.end(), readable_to - 1);
        }
        backlog
    }
}
