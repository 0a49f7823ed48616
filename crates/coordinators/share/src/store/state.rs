//! The stored state of one share partition.

use std::sync::Arc;

use milena_base::Offset;

use super::record::{Snapshot, Update};
use crate::RecordCount;
use crate::batches::{Batches, StateBatch};

/// The state of a share partition; a clone is cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareState {
    /// Its last snapshot, with all updates since.
    pub(super) current: Snapshot,
    pub(super) batches: Arc<Batches>,
    /// The highest leader epoch seen so far. A reset does not lower it.
    pub(super) leader_epoch_max: i32,
    /// Updates since the last snapshot.
    pub(super) updates: i32,
    /// The offset of the last snapshot.
    pub(super) snapshot_at: Offset,
}

/// The contents of a leader's write.
pub(super) struct LeaderWrite {
    pub leader_epoch: i32,
    pub start_offset: i64,
    pub delivery_complete_count: i32,
    pub batches: Vec<StateBatch>,
    /// See [`Snapshot::dead`].
    pub dead: RecordCount,
}

impl ShareState {
    pub(super) fn from_snapshot(
        before: Option<&ShareState>,
        at: Offset,
        current: Snapshot,
    ) -> ShareState {
        let before = before.map_or(0, |state| state.leader_epoch_max);
        ShareState {
            leader_epoch_max: before.max(current.leader_epoch),
            batches: Arc::new(Batches::new(current.batches.iter().copied(), -1)),
            current: Snapshot {
                batches: Vec::new(),
                ..current
            },
            updates: 0,
            snapshot_at: at,
        }
    }

    /// The state for an update whose snapshot was deleted.
    pub(super) fn from_update(at: Offset, update: &Update) -> ShareState {
        let current = Snapshot {
            snapshot_epoch: update.snapshot_epoch,
            start_offset: -1,
            delivery_complete_count: -1,
            ..Snapshot::default()
        };
        let mut state = ShareState::from_snapshot(None, at, current);
        state.update(update);
        state
    }

    pub(super) fn update(&mut self, update: &Update) {
        let current = &mut self.current;
        if update.start_offset != -1 {
            current.start_offset = update.start_offset;
        }
        if update.leader_epoch != -1 {
            current.leader_epoch = update.leader_epoch;
        }
        current.delivery_complete_count = update.delivery_complete_count;
        current.dead = current.dead.latest(update.dead);
        self.leader_epoch_max = self.leader_epoch_max.max(update.leader_epoch);
        self.updates = self.updates.saturating_add(1);
        let batches = update.batches.iter().copied();
        Arc::make_mut(&mut self.batches).merge(batches, current.start_offset);
    }

    /// Converts a leader's write to an update. The start offset never decreases, and neither does the count for one
    /// start offset.
    pub(super) fn to_update(&self, write: LeaderWrite) -> Update {
        let current = &self.current;
        let start_offset = write.start_offset.max(current.start_offset);
        let count = write.delivery_complete_count;
        let delivery_complete_count = match write.start_offset.cmp(&current.start_offset) {
            std::cmp::Ordering::Greater => count,
            std::cmp::Ordering::Equal => count.max(current.delivery_complete_count),
            std::cmp::Ordering::Less => current.delivery_complete_count,
        };
        let batches = Batches::new(write.batches, start_offset);
        Update {
            snapshot_epoch: current.snapshot_epoch,
            leader_epoch: write.leader_epoch,
            start_offset,
            delivery_complete_count,
            batches: batches.iter().copied().collect(),
            dead: current.dead.latest(write.dead),
        }
    }

    pub(super) fn next_snapshot_epoch(&self) -> i32 {
        self.current.snapshot_epoch.wrapping_add(1)
    }

    /// The complete state, before compaction.
    pub(super) fn snapshot(&self) -> Snapshot {
        Snapshot {
            snapshot_epoch: self.next_snapshot_epoch(),
            batches: self.batches.iter().copied().collect(),
            ..self.current.clone()
        }
    }

    /// Records below it are finished. It is −1 until a leader sets it.
    pub fn start_offset(&self) -> i64 {
        self.current.start_offset
    }

    pub fn state_epoch(&self) -> i32 {
        self.current.state_epoch
    }

    pub fn leader_epoch(&self) -> i32 {
        self.current.leader_epoch
    }

    /// The number of finished records from the start offset on, or −1 if it is unknown.
    pub fn delivery_complete_count(&self) -> i32 {
        self.current.delivery_complete_count
    }

    /// See `Snapshot::dead`.
    pub fn dead(&self) -> RecordCount {
        self.current.dead
    }

    pub fn batches(&self) -> &Batches {
        &self.batches
    }
}
