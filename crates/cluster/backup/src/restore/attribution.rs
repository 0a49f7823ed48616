//! Attributes the remote segments that no backup records to the restored history or to a copy of the cluster.
//!
//! The last uploads of each cluster are in no backup, so `ownership.rs` has no evidence about them. If a copy's segment
//! were restored, its leader epochs could define the log, and the cluster's own segments would look truncated.
//!
//! Such a segment belongs to the history that it continues best. Offsets alone do not show which one that is: both
//! histories can end a segment at the same offset, and a new leader's first upload can start within an earlier one. So
//! the leader epochs are compared too. A segment that continues both histories equally well is restored.

use std::collections::BTreeSet;

use milena_base::{Epoch, Offset};
use milena_tiered::SegmentMetadata;

/// The history that has uploaded a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum History {
    Own,
    Foreign,
}

/// How a segment continues an earlier one, from the weakest evidence to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Link {
    /// It starts within the earlier one, and both have the same epoch there.
    Overlapping,
    AdjacentInLaterEpoch,
    AdjacentInSameEpoch,
}

/// Removes the segments of other histories. `segments` is in ascending order of start offsets, and `known_history`
/// returns what the backups show.
pub(super) fn remove_foreign(
    segments: &mut Vec<SegmentMetadata>,
    known_history: impl Fn(&SegmentMetadata) -> Option<History>,
) {
    let recorded_starts: BTreeSet<Offset> = segments
        .iter()
        .filter(|segment| known_history(segment) == Some(History::Own))
        .map(|segment| segment.start_offset)
        .collect();

    // The earlier segments that reach the start of the current one.
    let mut neighbors: Vec<(History, SegmentMetadata)> = Vec::new();
    let mut has_own = false;
    segments.retain(|segment| {
        neighbors.retain(|(_, earlier)| earlier.end_offset + 1 >= segment.start_offset);
        let best_link = |history: History| {
            let candidates = neighbors.iter().filter(|(owner, _)| *owner == history);
            candidates
                .filter_map(|(_, earlier)| link(earlier, segment))
                .max()
        };

        let own = best_link(History::Own);
        let foreign = best_link(History::Foreign);
        let inferred = match foreign {
            None => History::Own,
            // Retention may have deleted the own segment that this one continues.
            Some(Link::Overlapping) if !has_own => History::Own,
            _ if foreign > own => History::Foreign,
            // The own history already has its next segment.
            _ if foreign == own && recorded_starts.contains(&segment.start_offset) => {
                History::Foreign
            }
            _ => History::Own,
        };

        let history = known_history(segment).unwrap_or(inferred);
        neighbors.push((history, segment.clone()));
        has_own |= history == History::Own;
        history == History::Own
    });
}

/// `earlier` reaches the start of `next`. Returns `None` if `next` cannot continue it.
fn link(earlier: &SegmentMetadata, next: &SegmentMetadata) -> Option<Link> {
    let start = next.start_offset;
    let earlier_epoch = epoch_at(earlier, start);
    let next_epoch = epoch_at(next, start);
    if start <= earlier.end_offset {
        let continues = earlier.start_offset < start && earlier_epoch == next_epoch;
        continues.then_some(Link::Overlapping)
    } else if earlier_epoch == next_epoch {
        Some(Link::AdjacentInSameEpoch)
    } else {
        (earlier_epoch < next_epoch).then_some(Link::AdjacentInLaterEpoch)
    }
}

/// The segment's last epoch that starts at or before `offset`.
fn epoch_at(segment: &SegmentMetadata, offset: Offset) -> Option<Epoch> {
    let entry = segment
        .epochs
        .iter()
        .rfind(|entry| entry.start_offset <= offset);
    entry.map(|entry| entry.epoch)
}

#[cfg(test)]
mod tests {
    use milena_base::Uuid;

    use super::super::segments::tests::segment;
    use super::*;

    /// The first offset, the last offset and the leader epoch of a segment.
    type Shape = (i64, i64, i32);

    /// Checks which `unknown` segments are restored. Segments with the same start are listed in both orders.
    #[track_caller]
    fn check(own: &[Shape], foreign: &[Shape], unknown: &[Shape], expected: &[Shape]) {
        let histories = [Some(History::Own), Some(History::Foreign), None];
        let known_history = |segment: &SegmentMetadata| histories[usize::from(segment.id.id.0[0])];
        let mut listing = Vec::new();
        for (index, shapes) in [own, foreign, unknown].into_iter().enumerate() {
            for &(start, end, epoch) in shapes {
                let mut listed = segment(start, end, epoch);
                listed.id.id = Uuid([index as u8; 16]);
                listing.push(listed);
            }
        }

        let reversed = Vec::from_iter(listing.iter().rev().cloned());
        for mut segments in [listing, reversed] {
            segments.sort_by_key(|segment| segment.start_offset);
            remove_foreign(&mut segments, known_history);
            let shapes = segments
                .iter()
                .map(|kept| (kept.start_offset.0, kept.end_offset.0, kept.last_epoch().0));
            assert_eq!(Vec::from_iter(shapes), [own, expected].concat());
        }
    }

    #[test]
    fn epochs_decide_if_both_histories_end_a_segment_at_the_same_offset() {
        let original = [(0, 9, 0), (10, 19, 0), (20, 29, 0)];
        let copy = [(0, 9, 2), (10, 19, 2), (20, 29, 2)];
        let unknown = [&original[1..], &copy[1..]].concat();
        check(&original[..1], &copy[..1], &unknown, &original[1..]);
        check(&copy[..1], &original[..1], &unknown, &copy[1..]);
    }

    #[test]
    fn with_equal_epochs_a_segment_is_restored_unless_a_recorded_one_has_its_place() {
        let next = [(10, 18, 2)];
        check(&[(0, 9, 2)], &[(0, 9, 2)], &next, &next);
        check(&[(0, 9, 2), (10, 19, 2)], &[(0, 9, 2)], &next, &[]);
    }

    #[test]
    fn the_overlapping_upload_of_a_new_leader_follows_its_epoch() {
        let next = [(5, 19, 2)];
        check(&[(0, 9, 0)], &[(0, 8, 2)], &next, &[]);
        check(&[(0, 8, 2)], &[(0, 9, 0)], &next, &next);
    }

    #[test]
    fn an_own_segment_is_restored_after_an_election_a_deletion_or_a_gap() {
        let next = [(10, 19, 2)];
        check(&[(0, 9, 0)], &[(0, 12, 2)], &next, &next);
        check(&[], &[(0, 12, 2)], &next, &next);
        check(&[(0, 4, 2)], &[], &next, &next);
    }
}
