//! Makes a snapshot fit into one record of `__share_group_state`, using only what Apache Kafka can read.

use super::record::Snapshot;
use crate::batches::{Batches, DeliveryState, StateBatch};

/// An upper bound of what a snapshot takes besides its state batches and the group id: the record batch header, the
/// key and the other fields.
const OVERHEAD_BYTES: usize = 256;

/// The bytes that remain for state batches if `__share_group_state` has this `max.message.bytes`.
pub fn state_bytes_max(message_bytes_max: usize, group: &str) -> usize {
    message_bytes_max.saturating_sub(OVERHEAD_BYTES + group.len())
}

impl Snapshot {
    /// An upper bound of the size of a record batch that holds only this snapshot.
    pub(super) fn bytes(&self, group: &str) -> usize {
        let batches = self.batches.iter().map(StateBatch::encoded_bytes);
        OVERHEAD_BYTES + group.len() + batches.sum::<usize>()
    }

    /// Drops what no leader needs: due times that have passed, and the delivery counts of finished records. If the
    /// snapshot is still too large, it also drops the difference between accepted and archived neighbours.
    ///
    /// Returns `None` if it cannot be made to fit.
    pub(super) fn compacted(mut self, group: &str, bytes_max: usize, now_ms: i64) -> Option<Self> {
        let batches = self.batches.iter().map(|batch| StateBatch {
            due_ms: if batch.due_ms > now_ms {
                batch.due_ms
            } else {
                0
            },
            ..*batch
        });
        self.batches = Batches::new(batches, -1).iter().copied().collect();
        self.batches.dedup_by(|next, previous| {
            let merges = are_finished_neighbours(previous, next) && previous.state == next.state;
            if merges {
                previous.last = next.last;
                previous.count = previous.count.max(next.count);
            }
            merges
        });
        if self.bytes(group) > bytes_max {
            self.merge_all_finished();
        }
        (self.bytes(group) <= bytes_max).then_some(self)
    }

    /// Archived records that lose their own batch are counted in `dead` instead.
    fn merge_all_finished(&mut self) {
        let dead = &mut self.dead;
        self.batches.dedup_by(|next, previous| {
            if !are_finished_neighbours(previous, next) {
                return false;
            }
            for batch in [&*previous, &*next] {
                if batch.state == DeliveryState::Archived as i8 {
                    dead.add(batch.first, batch.last);
                }
            }
            // The highest count wins a merge, so a late write cannot reopen these records.
            previous.last = next.last;
            previous.count = i16::MAX;
            previous.state = DeliveryState::Acknowledged as i8;
            true
        });
    }
}

fn are_finished_neighbours(first: &StateBatch, second: &StateBatch) -> bool {
    first.is_finished() && second.is_finished() && first.last + 1 == second.first
}
