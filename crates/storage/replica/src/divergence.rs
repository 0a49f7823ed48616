//! The rules by which a log that copies another one, its *source*, finds the records that it has to remove (KIP-101,
//! KIP-279). They apply to a follower and its leader, and to the copy of a move and the replica's log.
//!
//! 1. The source looks up the last leader epoch of the copying log ([`compare`]).
//! 2. If the logs diverge, the copying log truncates ([`truncation_point`]), and they are compared again.
//! 3. The source has no epochs below its log start offset, so the copying log may have to be emptied instead
//!    ([`is_unverifiable`]).

use milena_base::{Epoch, Offset, Plant, planted, reached};
use milena_log::{Log, LogReader};

/// The leader epoch and end offset up to which the reader's log can be the same as this one (KIP-595).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Divergence {
    pub epoch: Epoch,
    pub end_offset: Offset,
}

pub(crate) enum Comparison {
    /// The source has all records of the copying log.
    Prefix,
    Diverged(Divergence),
    /// The source's leader epochs do not reach the last one of the copying log.
    UnknownEpoch,
}

/// Compares the source with a log that ends at `end`, in `last_epoch`. They diverge if the source lacks that epoch, or
/// if the epoch ends there before `end`.
pub(crate) fn compare(source: &LogReader, last_epoch: Epoch, end: Offset) -> Comparison {
    let Some((epoch, end_offset)) = source.end_offset_for_epoch(last_epoch) else {
        return Comparison::UnknownEpoch;
    };
    let lacks_epoch = epoch < last_epoch && !planted(Plant::Kip279);
    if lacks_epoch || end_offset < end {
        Comparison::Diverged(Divergence { epoch, end_offset })
    } else {
        Comparison::Prefix
    }
}

/// The truncation offset, and whether the log matches the source's below it.
pub(crate) fn truncation_point(log: &Log, divergence: Divergence) -> (Offset, bool) {
    let log_end = log.log_end();
    match log.reader().end_offset_for_epoch(divergence.epoch) {
        // This log lacks the source's epoch, and `epoch` is the latest one before it. The records after its end cannot
        // be the source's. Those before it may differ too, which the next fetch checks.
        Some((epoch, end)) if epoch != divergence.epoch => {
            reached("two logs diverge at a leader epoch that only one of them has");
            (end.min(log_end), false)
        }
        Some((_, end)) => (end.min(divergence.end_offset).min(log_end), true),
        None => (divergence.end_offset.min(log_end), true),
    }
}

/// Whether a log that ends at `end` has to be emptied, because the source has deleted all its records, and those from
/// `verified_to` on may differ from the deleted ones.
///
/// The source has also forgotten the epochs of those records, so it reports no divergence among them. A crash that
/// lowers the log start offset would bring them back, and a transaction whose marker they displace would stay open
/// forever. The state of their producers may be wrong too, and goes with them.
pub(crate) fn is_unverifiable(end: Offset, verified_to: Offset, source_start: Offset) -> bool {
    end <= source_start && verified_to < end
}
