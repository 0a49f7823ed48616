//! Completes the backup of a compacted or ordinary log whose topic was deleted.
//!
//! Regular backups cover only existing topics, so the records since the last one would be lost. They are added to the
//! log's chain of backup objects as a last piece. If compaction may have removed a tombstone that the chain lacks, a
//! restore would bring the deleted key back, so the whole log is copied instead.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Mutex;

use milena_base::{Epoch, Instant, Offset, Timestamp};
use milena_log::LogReader;
use milena_tiered::RemoteStorage;

use super::DeletedLog;
use super::logs::{copy, epoch_before, is_prefix_of, read_failure};
use super::stream_copy::{Gap, StreamCopy};
use crate::layout::{Layout, Piece, current_chain};
use crate::streams::NO_LINK;
use crate::{Error, blobs};

/// The generation that this broker's last backup has claimed, and when it did.
#[derive(Default)]
pub(super) struct LastClaim(Mutex<Option<(Layout, Instant)>>);

impl LastClaim {
    pub fn set(&self, layout: &Layout, now: Instant) {
        *self.0.lock().expect("no panic while held") = Some((layout.clone(), now));
    }

    /// A claim after a deletion shows that no other history writes to the generation, and that no earlier backup is
    /// still copying the log.
    pub fn after(&self, time: Instant) -> Option<Layout> {
        let (layout, claimed_at) = self.0.lock().expect("no panic while held").clone()?;
        (claimed_at > time).then_some(layout)
    }
}

/// Adds the end of a log to its chain. If the chain cannot be extended, this copies the whole log.
pub(super) async fn write(
    storage: &RemoteStorage,
    layout: &Layout,
    log: &DeletedLog,
    reader: &LogReader,
) -> Result<(), Error> {
    let id = log.deletion.id;
    let pieces = layout.pieces_of(storage, id).await?;
    let last = current_chain(&pieces).pop();
    let last = last.filter(|it| is_prefix_of(it, reader));
    let to = reader.log_end();
    if last.map_or(reader.log_start(), |it| it.to) >= to {
        return Ok(());
    }

    let later_times = pieces
        .iter()
        .map(|it| it.time.max(it.key_time).0.saturating_add(1));
    let time = Timestamp(later_times.fold(storage.runtime().now().wall.0, i64::max));
    let last_epoch = epoch_before(reader, to);
    let (chain, from) = match last.filter(|it| log.has_tombstones_after(it)) {
        Some(last) => (last.chain, last.to),
        None => {
            let epochs = pieces.iter().map(|it| it.chain.0);
            let epoch = epochs.fold(last_epoch, Epoch::max);
            ((epoch, time), reader.log_start())
        }
    };

    // No other replica is left, so a hole becomes a missing piece, which `milena undo` reports.
    let holes = reader
        .find_holes()
        .map_err(|error| read_failure(reader, error))?;
    let ranges = ranges_between(from..to, holes.into_iter().map(|hole| hole.offsets));
    for range in ranges {
        // Only the first piece of a chain may have the time of its start.
        let time = Timestamp(time.0.saturating_add(i64::from(range.start > from)));
        let piece = Piece {
            chain,
            from: range.start,
            to: range.end,
            last_epoch: epoch_before(reader, range.end),
            time,
            key_time: time,
            stored_bytes: 0,
            stream: None,
        };
        let mut blob = storage.write_blob(&layout.piece(id, &piece)).await?;
        let written = copy(reader, range.start, range.end, &mut blob).await;
        blobs::close(blob, written).await?;
    }
    Ok(())
}

/// What its stream lacks of an ordinary log. A hole becomes a missing piece.
pub(super) async fn find_gaps(copy: &StreamCopy<'_>) -> Result<VecDeque<Gap>, Error> {
    let reader = copy.reader;
    let inspection = copy.inspect(&Default::default(), false).await?;
    let inspection =
        inspection.ok_or_else(|| Error::local("the log lacks records of its backup"))?;
    let holes = reader
        .find_holes()
        .map_err(|error| read_failure(reader, error))?;
    let mut gaps = VecDeque::new();
    for Gap {
        offsets,
        link,
        replaces,
    } in inspection.gaps
    {
        let offsets = offsets.start..offsets.end.min(reader.log_end());
        let inside = holes
            .iter()
            .map(|hole| hole.offsets.clone())
            .filter(|it| it.start < offsets.end);
        for range in ranges_between(offsets.clone(), inside) {
            let link = if range.start == offsets.start {
                link
            } else {
                NO_LINK
            };
            gaps.push_back(Gap {
                offsets: range,
                link,
                replaces,
            });
        }
    }
    Ok(gaps)
}

/// Writes one piece of the first gap, and removes that gap if it is closed. `check` can reject the piece.
pub(super) async fn extend_stream(
    copy: &StreamCopy<'_>,
    gaps: &mut VecDeque<Gap>,
    check: impl FnOnce() -> Result<(), Error>,
) -> Result<(), Error> {
    let Some(gap) = gaps.front_mut() else {
        return Ok(());
    };
    let _permit = copy.admit(std::slice::from_ref(&gap.offsets)).await?;
    let end = gap.offsets.end;
    if copy.write_next(gap, end, check).await?.is_none() || gap.offsets.is_empty() {
        gaps.pop_front();
    }
    Ok(())
}

/// The parts of `offsets` outside of the holes, which are in ascending order.
fn ranges_between(
    mut offsets: Range<Offset>,
    holes: impl Iterator<Item = Range<Offset>>,
) -> Vec<Range<Offset>> {
    let mut ranges = Vec::new();
    for hole in holes {
        ranges.push(offsets.start..hole.start);
        offsets.start = offsets.start.max(hole.end);
    }
    ranges.push(offsets);
    ranges.retain(|range| !range.is_empty());
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_leave_out_the_holes() {
        let range = |(from, to)| Offset(from)..Offset(to);
        let holes = [(0, 5), (8, 12), (20, 30), (30, 40)].map(range);
        let ranges = ranges_between(range((10, 50)), holes.into_iter());
        assert_eq!(ranges, [(12, 20), (40, 50)].map(range));
    }
}
