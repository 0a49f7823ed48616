//! Rebuilds the leader epochs of remote records after a replica has lost their checkpoint.

use std::ops::Range;

use milena_base::{Epoch, Offset};
use milena_log::EpochEntry;

use super::LocalLog;
use crate::catalog::Entry;
use crate::{RemoteLog, SegmentMetadata};

/// The leader epochs below those that a replica knows.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LostEpochs {
    /// In descending order.
    pub found: Vec<EpochEntry>,
    /// Set if remote records remain below this offset, but the metadata has a gap or several histories there.
    pub unknown_below: Option<Offset>,
}

/// Follows the remote segments backward from the first known epoch. It never guesses between two histories.
pub fn lost_epochs(remote: &RemoteLog, local: &LocalLog) -> LostEpochs {
    let earliest = local.epochs.earliest();
    let first = earliest.map_or(local.local_start, |entry| entry.start_offset);
    let known = earliest.map(|entry| entry.epoch);
    follow_backward(remote, local.log_start..first, known)
}

/// Like [`lost_epochs`], for the `segments` of one partition that are listed in the store. Returns the epochs from
/// `earliest` back to `log_start`.
pub fn earlier_epochs(
    segments: &[SegmentMetadata],
    earliest: EpochEntry,
    log_start: Offset,
) -> Vec<EpochEntry> {
    let offsets = log_start..earliest.start_offset;
    let Some(first) = segments.first().filter(|_| !offsets.is_empty()) else {
        return Vec::new();
    };
    let remote = RemoteLog::empty(first.id.topic.clone(), first.id.partition);
    let remote = remote.with_unrecorded(segments);
    follow_backward(&remote, offsets, Some(earliest.epoch)).found
}

/// The epochs of `offsets`, if the record after them has the epoch `known`.
fn follow_backward(
    remote: &RemoteLog,
    offsets: Range<Offset>,
    mut known: Option<Epoch>,
) -> LostEpochs {
    let log_start = offsets.start;
    let mut first = offsets.end;
    let mut found: Vec<EpochEntry> = Vec::new();
    while first > log_start
        && let Some(before) = epoch_before(remote, first, known)
    {
        first = before.start_offset.max(log_start);
        known = Some(before.epoch);
        found.pop_if(|later| later.epoch == before.epoch);
        found.push(EpochEntry {
            start_offset: first,
            ..before
        });
    }
    let mut below = finished(remote, log_start, first);
    let has_records = |entry: &Entry| entry.epoch_at(entry.end.min(first - 1)).is_some();
    let is_incomplete = first > log_start && below.any(has_records);
    LostEpochs {
        found,
        unknown_below: is_incomplete.then_some(first),
    }
}

/// The finished segments that have offsets from `from` up to `to`.
fn finished(remote: &RemoteLog, from: Offset, to: Offset) -> impl Iterator<Item = &Entry> {
    let entries = remote.entries(from).take_while(move |e| e.start < to);
    entries.filter(|entry| entry.is_finished())
}

/// The epoch of the record before `offset`, if the record at `offset` has the epoch `known`.
fn epoch_before(remote: &RemoteLog, offset: Offset, known: Option<Epoch>) -> Option<EpochEntry> {
    let mut possible = Vec::new();
    for entry in finished(remote, offset - 1, offset) {
        let Some(before) = entry.epoch_at(offset - 1) else {
            continue;
        };
        let is_known = |other: EpochEntry| Some(other.epoch) == known;
        // An epoch has one leader, so all logs that contain it agree on the records before it.
        if is_known(before) || entry.epoch_at(offset).is_some_and(is_known) {
            return Some(before);
        }
        if known.is_none_or(|known| before.epoch < known) {
            possible.push(before);
        }
    }
    let first = *possible.first()?;
    let is_unique = possible.iter().all(|other| other.epoch == first.epoch);
    is_unique.then_some(first)
}
