//! State batches: the delivery count and state of ranges of records.

use milena_protocol::{
    read_share_group_state_response, share_snapshot_value, share_update_value,
    write_share_group_state_request,
};

/// The encoded size of a [`StateBatch`] without a due time.
pub(crate) const BATCH_BYTES: usize = 20;
/// What the tagged field with the due time adds to it.
pub(crate) const DUE_BYTES: usize = 11;

/// The state of a record, numbered as in requests and stored records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum DeliveryState {
    Available = 0,
    /// Locked by a member. This state is never stored, so a new leader delivers the record again.
    Acquired = 1,
    Acknowledged = 2,
    /// Its dead letter is being written (KIP-1191).
    Archiving = 3,
    Archived = 4,
}

/// The state of the records from `first` to `last`, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBatch {
    pub first: i64,
    pub last: i64,
    /// A [`DeliveryState`], or a state that a later release has added.
    pub state: i8,
    /// The delivery count.
    pub count: i16,
    /// When released records may be delivered again, in milliseconds since the epoch, or 0 if they are not delayed.
    pub due_ms: i64,
}

impl StateBatch {
    /// Whether the offsets form a valid range. The offset after it must exist too, because merging computes it.
    pub fn is_valid(&self) -> bool {
        0 <= self.first && self.first <= self.last && self.last < i64::MAX
    }

    /// Whether a leader may store this batch. One that is stored already only needs a valid range.
    pub(crate) fn is_writable(&self) -> bool {
        let states = DeliveryState::Available as i8..=DeliveryState::Archived as i8;
        self.is_valid() && self.count >= 0 && states.contains(&self.state)
    }

    /// Whether the records will never be delivered again and need no dead letter.
    pub(crate) fn is_finished(&self) -> bool {
        self.state == DeliveryState::Acknowledged as i8
            || self.state == DeliveryState::Archived as i8
    }

    pub(crate) fn encoded_bytes(&self) -> usize {
        BATCH_BYTES + if self.due_ms == 0 { 0 } else { DUE_BYTES }
    }

    /// Of two batches for one record, the one with the higher value is the more recent.
    fn progress(&self) -> (i16, i8, i64) {
        (self.count, self.state, self.due_ms)
    }

    fn with_range(self, first: i64, last: i64) -> StateBatch {
        StateBatch {
            first,
            last,
            ..self
        }
    }

    fn is_later_than(&self, other: &StateBatch) -> bool {
        self.progress() > other.progress()
    }

    pub fn merges_with(&self, next: &StateBatch) -> bool {
        self.last + 1 == next.first && self.progress() == next.progress()
    }
}

macro_rules! state_batch {
    ($($module:ident)*) => {$(
        impl From<&$module::StateBatch> for StateBatch {
            fn from(batch: &$module::StateBatch) -> StateBatch {
                StateBatch {
                    first: batch.first_offset,
                    last: batch.last_offset,
                    state: batch.delivery_state,
                    count: batch.delivery_count,
                    due_ms: batch.due_timestamp,
                }
            }
        }

        impl From<&StateBatch> for $module::StateBatch {
            fn from(batch: &StateBatch) -> $module::StateBatch {
                $module::StateBatch {
                    first_offset: batch.first,
                    last_offset: batch.last,
                    delivery_state: batch.state,
                    delivery_count: batch.count,
                    due_timestamp: batch.due_ms,
                }
            }
        }
    )*};
}

state_batch! {
    read_share_group_state_response
    share_snapshot_value
    share_update_value
    write_share_group_state_request
}

/// The batches of a share partition. They are sorted and disjoint, and equal neighbours are merged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batches(Vec<StateBatch>);

impl Batches {
    /// If batches overlap, the highest delivery count wins, then the highest state, then the latest due time. Records
    /// below `start` are dropped, unless it is −1.
    pub fn new(batches: impl IntoIterator<Item = StateBatch>, start: i64) -> Batches {
        let mut all = Batches::default();
        all.merge(batches, start);
        all
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &StateBatch> {
        self.0.iter()
    }

    /// Applies newer batches; see [`Batches::new`].
    pub fn merge(&mut self, batches: impl IntoIterator<Item = StateBatch>, start: i64) {
        for batch in batches {
            if batch.is_valid() {
                self.add(batch);
            }
        }
        self.cut_below(start);
    }

    fn cut_below(&mut self, start: i64) {
        let below = self.0.partition_point(|batch| batch.last < start);
        self.0.drain(..below);
        if let Some(first) = self.0.first_mut() {
            first.first = first.first.max(start);
        }
    }

    /// Changes only the batches that `new` overlaps or adjoins.
    fn add(&mut self, new: StateBatch) {
        let begin = self.0.partition_point(|old| old.last + 1 < new.first);
        let end = self.0.partition_point(|old| old.first <= new.last + 1);
        let mut merged = Batches(Vec::with_capacity(2 * (end - begin) + 1));
        let mut next = new.first;
        for old in &self.0[begin..end] {
            if old.first < new.first {
                merged.push(old.with_range(old.first, old.last.min(new.first - 1)));
            }
            if next < old.first {
                merged.push(new.with_range(next, new.last.min(old.first - 1)));
            }
            let first = old.first.max(new.first);
            let last = old.last.min(new.last);
            let later = if new.is_later_than(old) { new } else { *old };
            merged.push(later.with_range(first, last));
            if old.last > new.last {
                merged.push(old.with_range(old.first.max(new.last + 1), old.last));
            }
            next = next.max(old.last + 1);
        }
        merged.push(new.with_range(next, new.last));
        self.0.splice(begin..end, merged.0);
    }

    fn push(&mut self, batch: StateBatch) {
        if batch.first > batch.last {
            return;
        }
        match self.0.last_mut().filter(|last| last.merges_with(&batch)) {
            Some(last) => last.last = batch.last,
            None => self.0.push(batch),
        }
    }
}
