//! Corrects the times of objects that were written while a clock was ahead.
//!
//! A log is backed up as a chain of objects, called pieces, whose keys contain the time of writing. A piece that is
//! dated next year would be invisible to a restore as of today. The writer cannot simply begin a new chain with the
//! correct time, because the times also decide which chain is the current one.
//!
//! Readers therefore correct the times. A piece proves that the earlier pieces of its chain existed when it was
//! written, so they get its time if theirs is much later. A writer that has no records to add gives that proof with an
//! empty piece.

use std::collections::BTreeMap;

use milena_base::Timestamp;

use crate::layout::Piece;

/// The clocks of a cluster may differ by this much.
const SKEW_MS_MAX: i64 = 60_000;

/// Returns true if `time` is over a minute after `now`. Either clock may be wrong, so never discard a backup for this
/// reason alone.
pub fn is_future(time: Timestamp, now: Timestamp) -> bool {
    time.0.saturating_sub(now.0) > SKEW_MS_MAX
}

/// The latest time that is not in the future, or else the latest of all.
pub fn latest(times: impl IntoIterator<Item = Timestamp>, now: Timestamp) -> Option<Timestamp> {
    times
        .into_iter()
        .max_by_key(|time| (!is_future(*time, now), *time))
}

/// Sets [`Piece::time`] in all pieces of one log, and removes the empty ones.
pub fn correct_times(pieces: &mut Vec<Piece>, now: Timestamp) {
    let oldest_chain = pieces.iter().map(|piece| piece.chain.1).min();
    pieces.sort_by_key(|piece| (piece.chain, piece.to, piece.from));

    for chain in pieces.chunk_by_mut(|a, b| a.chain == b.chain) {
        let mut existed_at = Timestamp(i64::MAX);
        for piece in chain.iter_mut().rev() {
            existed_at = existed_at.min(piece.key_time);
            // A time before all of the log's backups more likely comes from a clock that was behind.
            let is_credible = piece.key_time > now || Some(existed_at) >= oldest_chain;
            if is_credible && is_future(piece.key_time, existed_at) {
                piece.time = existed_at;
            }
        }
        keep_in_order(chain);
    }

    pieces.retain(|piece| piece.from < piece.to);
}

/// No piece is older than the one that it continues, so a chain has no gap at any time.
fn keep_in_order(chain: &mut [Piece]) {
    let mut reached_at = BTreeMap::new();
    for piece in chain {
        if let Some(previous) = reached_at.get(&piece.from) {
            piece.time = piece.time.max(*previous);
        }
        let time = reached_at.entry(piece.to).or_insert(piece.time);
        *time = piece.time.min(*time);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{HOUR, piece};

    /// Each piece is the start of its chain, its offsets and its time. Times are in hours.
    fn corrected(pieces: &[[i64; 4]], now: i64) -> Vec<i64> {
        let build = |[started, from, to, time]: &[i64; 4]| {
            piece((0, started * HOUR), *from, *to, time * HOUR)
        };
        let mut pieces = Vec::from_iter(pieces.iter().map(build));
        correct_times(&mut pieces, Timestamp(now * HOUR));
        pieces.iter().map(|it| it.time.0 / HOUR).collect()
    }

    #[test]
    fn a_later_piece_dates_the_earlier_ones_also_after_their_time_has_come() {
        let pieces = [
            [10, 0, 1, 10],
            [20, 0, 2, 20],
            [20, 2, 2, 12],
            [20, 2, 3, 13],
        ];
        assert_eq!(corrected(&pieces[..2], 14), [10, 20]);
        assert_eq!(corrected(&pieces[1..], 14), [12, 13]);
        assert_eq!(corrected(&pieces, 30), [10, 12, 13]);
    }

    #[test]
    fn a_clock_that_was_behind_does_not_backdate_a_chain() {
        let pieces = [
            [10, 0, 1, 10],
            [10, 1, 2, 11],
            [10, 2, 2, 1],
            [10, 2, 3, 2],
            [10, 3, 4, 13],
        ];
        assert_eq!(corrected(&pieces, 14), [10, 11, 11, 13]);
    }
}
