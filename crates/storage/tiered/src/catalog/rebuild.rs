//! Chooses the segments in the bucket that are recorded again after `__remote_log_metadata` has lost their records.

use std::ops::Range;

use milena_base::Offset;
use milena_log::LeaderEpochs;

use super::{Entry, RemoteLog};
use crate::SegmentMetadata;

impl RemoteLog {
    /// The `stored` segments from which a log with these epochs can read those `offsets` that it cannot read now. So a
    /// segment below the log start offset or of a discarded history is never chosen, nor is one that has a record.
    pub fn unrecorded(
        &self,
        stored: &[SegmentMetadata],
        epochs: &LeaderEpochs,
        offsets: Range<Offset>,
    ) -> Vec<SegmentMetadata> {
        let combined = self.with_unrecorded(stored);
        let mut next = offsets.start;
        let mut chosen = Vec::new();
        while let Some(unknown) = self.first_unknown(epochs, next..offsets.end) {
            if let Some((entry, end)) = combined.readable_segment_at(epochs, unknown) {
                if self.get(entry.start, entry.id).is_none() {
                    chosen.push(combined.metadata(entry));
                }
                next = end;
            } else {
                let mut starts = combined.entries(unknown).map(|entry| entry.start);
                next = starts.find(|start| *start > unknown).unwrap_or(offsets.end);
            }
        }
        chosen
    }

    /// This log, and the `stored` segments that it lacks.
    pub(crate) fn with_unrecorded(&self, stored: &[SegmentMetadata]) -> RemoteLog {
        let mut combined = self.clone();
        for segment in stored {
            if self.get(segment.start_offset, segment.id.id).is_none() {
                combined.put(Entry::new(segment));
            }
        }
        combined
    }
}

#[cfg(test)]
mod tests {
    use milena_base::Epoch;

    use super::*;
    use crate::SegmentState;
    use crate::catalog::testing::{log_of, segment};

    #[test]
    fn only_segments_that_the_log_needs_are_recorded_again() {
        let mut stored = [
            // This one is below the log start offset.
            segment(1, 0, 9, &[(0, 0)]),
            segment(2, 10, 19, &[(0, 10)]),
            // An unclean election has discarded this one.
            segment(3, 20, 29, &[(1, 20)]),
            segment(4, 20, 29, &[(2, 20)]),
            // No segment has the offsets 30 to 39.
            segment(5, 40, 49, &[(2, 40)]),
            segment(6, 50, 59, &[(2, 50)]),
            // The records of this one are still local.
            segment(7, 60, 69, &[(2, 60)]),
        ];
        let recorded = log_of(&stored[5..6]);
        for segment in &mut stored {
            segment.state = SegmentState::CopyFinished;
        }
        let mut epochs = LeaderEpochs::default();
        epochs.assign(Epoch(0), Offset(0));
        epochs.assign(Epoch(2), Offset(20));
        let chosen = recorded.unrecorded(&stored, &epochs, Offset(15)..Offset(60));
        assert_eq!(chosen, [1, 3, 4].map(|at| stored[at].clone()));
    }
}
