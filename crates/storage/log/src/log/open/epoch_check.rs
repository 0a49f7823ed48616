//! Compares the leader epoch checkpoint with the end of a log that was closed cleanly.
//!
//! A leader tells its followers where their last epoch ends, and they truncate to there. With one wrong digit in its
//! checkpoint, they remove committed records, but stay eligible to lead. No checksum covers the epoch of a batch either,
//! so the checkpoint counts as wrong only if two batches agree against it.

use milena_base::{Epoch, Offset};

use crate::epochs::LeaderEpochs;
use crate::segment::Segment;
use crate::segment::scan::BatchView;

/// Whether the last two batches of the segment have the same epoch, and `epochs` has another one for both.
pub(super) fn contradicts(segment: &Segment, epochs: &LeaderEpochs) -> bool {
    let differs = |batch: &BatchView| {
        let recorded = epochs.epoch_for(batch.last_offset);
        batch.leader_epoch >= Epoch::ZERO
            && recorded.is_some_and(|epoch| epoch != batch.leader_epoch)
    };
    let Some(last) = batch_before(segment, segment.next_offset()).filter(differs) else {
        return false;
    };

    batch_before(segment, last.base_offset)
        .is_some_and(|previous| differs(&previous) && previous.leader_epoch == last.leader_epoch)
}

/// A segment that cannot be read proves nothing. Its readers get the error.
fn batch_before(segment: &Segment, offset: Offset) -> Option<BatchView> {
    segment.batch_before(offset).ok()?
}
