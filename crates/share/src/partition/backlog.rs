//! What a group has left to do in a partition, for people who look after it.

use milena_base::Now;

use super::Deliveries;
use super::cell::{Cell, DUE};
use super::delays::tick;

/// How many records something holds for, and the offset of the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pile {
    pub records: i64,
    pub first: Option<i64>,
}

impl Pile {
    /// As messages have it: −1 is no offset.
    pub fn told(records: i64, first: i64) -> Pile {
        Pile {
            records,
            first: (first >= 0).then_some(first),
        }
    }

    /// Of two that were told of the same records the later: nothing leaves them.
    pub(crate) fn or_later(self, other: Pile) -> Pile {
        if other.records > self.records {
            other
        } else {
            self
        }
    }

    pub(crate) fn add(&mut self, first: i64, last: i64) {
        self.records += last - first + 1;
        self.first = Some(self.first.map_or(first, |before| before.min(first)));
    }
}

/// The records of a partition that are not done, and those that never will be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// To be delivered to the next who asks.
    pub ready: Pile,
    /// A member has them.
    pub locked: Pile,
    /// They wait for their time.
    pub delayed: Pile,
    /// The group has given them up, since its start was set.
    pub dead: Pile,
}

impl Deliveries {
    /// `readable_to`: the offset up to which the group may read.
    pub fn backlog(&self, readable_to: i64, now: Now) -> Backlog {
        let tick = tick(now.mono).max(DUE);
        let mut backlog = Backlog {
            dead: self.dead,
            ..Backlog::default()
        };
        for run in self.runs.from(self.start()) {
            let pile = match run.is {
                Cell::Available { due, .. } if due > tick => &mut backlog.delayed,
                Cell::Available { .. } => &mut backlog.ready,
                Cell::Acquired { .. } | Cell::Ending { .. } => &mut backlog.locked,
                Cell::Ended { end, .. } if end.is_dead() => &mut backlog.dead,
                Cell::Ended { .. } => continue,
            };
            pile.add(run.first, run.last);
        }
        if self.end() < readable_to {
            backlog.ready.add(self.end(), readable_to - 1);
        }
        backlog
    }
}
