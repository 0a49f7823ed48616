//! The state of one record.

use super::delays::TickClock;
use crate::{DeliveryState, StateBatch};

/// The `due` value of a record that has not been delayed.
pub(super) const NEW: u32 = 0;
/// The `due` value of a record whose delay is over. Its `not-before` header is not applied again.
pub(super) const DUE: u32 = 1;

/// How the delivery of a record ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Acknowledged,
    /// There was nothing to deliver.
    Archived,
    /// The group has abandoned it, and its dead letter, if any, is written.
    Dead,
    /// A member rejected it, and it needs a dead letter.
    Rejected,
    /// It reached the delivery count limit, and it needs a dead letter.
    Exhausted,
}

impl Outcome {
    fn state(self) -> DeliveryState {
        match self {
            Outcome::Acknowledged => DeliveryState::Acknowledged,
            Outcome::Archived | Outcome::Dead => DeliveryState::Archived,
            Outcome::Rejected | Outcome::Exhausted => DeliveryState::Archiving,
        }
    }

    /// Whether no dead letter remains to be written.
    pub fn is_final(self) -> bool {
        matches!(
            self,
            Outcome::Acknowledged | Outcome::Archived | Outcome::Dead
        )
    }

    /// Whether the group has abandoned the record.
    pub fn is_dead(self) -> bool {
        matches!(self, Outcome::Dead | Outcome::Rejected | Outcome::Exhausted)
    }
}

/// The state of one record. `count` is its delivery count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cell {
    /// `due` is [`NEW`], [`DUE`], or the tick until which the record is delayed.
    Available { count: i16, due: u32 },
    /// A member holds it under this lock.
    Acquired { count: i16, lock: u32 },
    /// The member has acknowledged it. It stays locked until the acknowledgement is stored.
    Ending { count: i16, lock: u32, end: Outcome },
    /// It will not be delivered again, but may still need a dead letter.
    Ended { count: i16, end: Outcome },
}

impl Cell {
    /// A record that has never been delivered or delayed.
    pub const UNSEEN: Cell = Cell::Available { count: 0, due: NEW };
    /// An offset without a record for the group. The share coordinator does not know of it.
    pub const SKIPPED: Cell = Cell::Ended {
        count: 0,
        end: Outcome::Archived,
    };

    /// A finished record whose end is stored. It keeps no delivery count, so that it merges with its neighbours.
    pub fn settled(end: Outcome) -> Cell {
        let end = if end.is_dead() {
            Outcome::Dead
        } else {
            Outcome::Acknowledged
        };
        Cell::Ended { count: 0, end }
    }

    pub fn is_settled(&self) -> bool {
        matches!(
            self,
            Cell::Ended {
                count: 0,
                end: Outcome::Acknowledged | Outcome::Dead
            }
        )
    }

    pub fn is_ready(&self) -> bool {
        matches!(self, Cell::Available { due: NEW | DUE, .. })
    }

    /// The lock that covers the record.
    pub fn lock(&self) -> Option<u32> {
        match self {
            Cell::Acquired { lock, .. } | Cell::Ending { lock, .. } => Some(*lock),
            _ => None,
        }
    }

    /// Whether it is part of Kafka's `DeliveryCompleteCount`.
    pub fn is_complete(&self) -> bool {
        match self {
            Cell::Ending { end, .. } | Cell::Ended { end, .. } => end.is_final(),
            _ => false,
        }
    }

    /// The batch to store for these records. Records that were never delivered are not stored.
    pub fn stored(&self, first: i64, last: i64, clock: &TickClock) -> Option<StateBatch> {
        let (state, count) = match *self {
            Cell::Available { count, .. } => (DeliveryState::Available, count),
            Cell::Acquired { count, .. } => (DeliveryState::Available, count - 1),
            Cell::Ending { count, end, .. } | Cell::Ended { count, end } => (end.state(), count),
        };
        let due_ms = match *self {
            Cell::Available { due, .. } if due > DUE => clock.timestamp(due),
            _ => 0,
        };
        (count > 0).then_some(StateBatch {
            first,
            last,
            state: state as i8,
            count,
            due_ms,
        })
    }

    /// The state in which a new leader loads a stored batch.
    pub fn from_stored(batch: &StateBatch, deliveries_max: i16) -> Cell {
        let state = batch.state;
        let count = batch.count;
        let ended = |end| Cell::Ended { count, end };
        match state {
            s if s == DeliveryState::Acknowledged as i8 => Cell::settled(Outcome::Acknowledged),
            s if s == DeliveryState::Archived as i8 => Cell::settled(Outcome::Dead),
            s if s == DeliveryState::Archiving as i8 && count >= deliveries_max => {
                ended(Outcome::Exhausted)
            }
            s if s == DeliveryState::Archiving as i8 => ended(Outcome::Rejected),
            // A state from a later release must not lose the record.
            _ => Cell::Available { count, due: NEW },
        }
    }
}
