//! Tells leader epochs that really fall from those that are damaged.
//!
//! If an operator copies segments into a new topic, its leader epochs begin again, so later batches have lower epochs
//! than the copied ones. The checkpoint can only hold rising epochs, and drops the others. For example:
//!
//! | Offset | 0 | 100 | 200 | 300 |
//! |---|---|---|---|---|
//! | Batches | 0 | 2 | 4 | 1 |
//! | Checkpoint | 0 | | | 1 |
//!
//! The batches from 100 to 299 contradict the checkpoint, but are intact. No checksum covers an epoch, so one batch
//! proves nothing. A *fall* is proven if the last two batches before it agree on it. They can be in any later segment,
//! so this module reads headers from the log. It does so only after a contradiction.

use std::sync::Arc;

use milena_base::{Epoch, Offset};

use crate::epochs::LeaderEpochs;
use crate::reader::{LogReader, floor};
use crate::segment::Segment;
use crate::segment::scan::BatchView;

/// Returns the last batch before the proven fall that follows `batch`, and records the fall in its segment.
pub(super) fn last_batch_before_fall(
    log: &LogReader,
    epochs: &LeaderEpochs,
    batch: BatchView,
) -> Option<BatchView> {
    let segments = log.shared.segments.load_full();
    let recorded = epochs.epoch_for(batch.last_offset)?;
    let mut entries = epochs.entries().iter();
    let next_entry = entries.find(|entry| entry.epoch > recorded);
    let end = next_entry.map_or(log.log_end(), |entry| entry.start_offset);

    // The epochs normally fall where the next entry begins. If both topics have used its epoch, a recovery moves that
    // entry to the copied batches, and the fall is within it.
    let mut last = batch_before(&segments, end)?;
    let epoch_after = if last.leader_epoch > recorded {
        next_entry?.epoch
    } else {
        last = last_batch_above(&segments, recorded, batch, end)?;
        recorded
    };

    let previous = batch_before(&segments, last.base_offset)?;
    let does_previous_agree = epochs.epoch_for(previous.last_offset) == Some(recorded)
        && previous.leader_epoch > recorded
        && (epoch_after..=last.leader_epoch).contains(&previous.leader_epoch);
    if last.leader_epoch <= epoch_after || !does_previous_agree {
        return None;
    }
    segments[floor(&segments, last.last_offset)].note_epoch_fall(last.last_offset + 1);
    Some(last)
}

/// Finds by binary search where the epochs return to `epoch`, between `first` and `end`.
fn last_batch_above(
    segments: &[Arc<Segment>],
    epoch: Epoch,
    first: BatchView,
    end: Offset,
) -> Option<BatchView> {
    let mut last = first;
    let mut low = first.last_offset + 1;
    let mut high = end;
    while high - low > 1 {
        let middle = low + (high - low) / 2;
        let batch = batch_before(segments, middle)?;
        if batch.leader_epoch > epoch {
            last = batch;
            low = middle;
        } else {
            high = middle;
        }
    }
    Some(last)
}

/// The last batch that ends below `offset`. A segment that cannot be read proves nothing.
fn batch_before(segments: &[Arc<Segment>], offset: Offset) -> Option<BatchView> {
    let earlier = segments[..=floor(segments, offset)].iter().rev();
    for segment in earlier.filter(|segment| segment.size() > 0) {
        let found = segment
            .batch_before(offset.min(segment.next_offset()))
            .ok()?;
        if found.is_some() {
            return found;
        }
    }
    None
}
