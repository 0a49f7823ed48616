//! What is known of one record of a partition.

use super::delays::TickClock;
use crate::{DeliveryState, StateBatch};

/// The `due` value of a record that has not been delayed.
pub(super) const NEW: u32 = 0;
/// The `due` value of a record whose delay is over. Its `not-before` header is not applied again.
pub(super) const DUE: u32 = 1;

/// How a record's way through the group ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Acknowledged,
    /// There was nothing to deliver.
    Archived,
    /// The group has given it up, and its dead letter is written, if it has one.
    Dead,
    /// A member rejected it: it goes to the dead letters.
    Rejected,
    /// It was delivered as often as the group wants: it goes to the dead letters.
    Exhausted,
}

impl End {
    fn state(self) -> DeliveryState {
        match self {
            End::Acknowledged => DeliveryState::Acknowledged,
            End::Archived | End::Dead => DeliveryState::Archived,
            End::Rejected | End::Exhausted => DeliveryState::Archiving,
        }
    }

    /// Whether nothing is left to do but to write it down.
    pub fn is_whole(self) -> bool {
        matches!(self, End::Acknowledged | End::Archived | End::Dead)
    }

    /// Whether the group has given it up.
    pub fn is_dead(self) -> bool {
        matches!(self, End::Dead | End::Rejected | End::Exhausted)
    }
}

/// What is known of one record. `count`: how often it was delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cell {
    /// `due` is [`NEW`], [`DUE`], or the tick until which the record is delayed.
    Available { count: i16, due: u32 },
    /// A member has it, under this lock.
    Acquired { count: i16, lock: u32 },
    /// The member has said how it ends, which holds once the store has it. Until then it keeps its lock.
    Ending { count: i16, lock: u32, end: End },
    /// It is over, or, on its way to the dead letters, nearly.
    Ended { count: i16, end: End },
}

impl Cell {
    /// A record that has never been delivered or delayed.
    pub const UNSEEN: Cell = Cell::Available { count: 0, due: NEW };
    /// An offset without a record for the group. The share coordinator does not know of it.
    pub const SKIPPED: Cell = Cell::Ended {
        count: 0,
        end: End::Archived,
    };

    /// A finished record whose end is stored. It keeps no delivery count, so that it merges with its neighbours.
    pub fn settled(end: End) -> Cell {
        let end = if end.is_dead() {
            End::Dead
        } else {
            End::Acknowledged
        };
        Cell::Ended { count: 0, end }
    }

    pub fn is_settled(&self) -> bool {
        matches!(
            self,
            Cell::Ended {
                count: 0,
                end: End::Acknowledged | End::Dead
            }
        )
    }

    pub fn is_ready(&self) -> bool {
        matches!(self, Cell::Available { due: NEW | DUE, .. })
    }

    /// The lock that it is under.
    pub fn lock(&self) -> Option<u32> {
        match self {
            Cell::Acquired { lock, .. } | Cell::Ending { lock, .. } => Some(*lock),
            _ => None,
        }
    }

    /// Whether Kafka counts it as delivered for good.
    pub fn is_complete(&self) -> bool {
        match self {
            Cell::Ending { end, .. } | Cell::Ended { end, .. } => end.is_whole(),
            _ => false,
        }
    }

    /// How the store is to know it. What was never delivered it does not know.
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

    /// What the store knows, in the eyes of a new leader.
    pub fn of_store(batch: &StateBatch, deliveries_max: i16) -> Cell {
        let (state, count) = (batch.state, batch.count);
        let ended = |end| Cell::Ended { count, end };
        match state {
            s if s == DeliveryState::Acknowledged as i8 => Cell::settled(End::Acknowledged),
            s if s == DeliveryState::Archived as i8 => Cell::settled(End::Dead),
            s if s == DeliveryState::Archiving as i8 && count >= deliveries_max => {
                ended(End::Exhausted)
            }
            s if s == DeliveryState::Archiving as i8 => ended(End::Rejected),
            // A state of a later release is no reason to lose a record.
            _ => Cell::Available { count, due: NEW },
        }
    }
}
