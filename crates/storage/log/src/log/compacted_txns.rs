//! Ends the transactions of a producer snapshot that compaction has removed since.
//!
//! A snapshot has the transactions that were open at its offset, and a replay of the later batches ends them at their
//! markers. But compaction removes markers, and changes no snapshot. A recovery, a truncation or the rebuild of an
//! index that begins in a cleaned segment would thus leave a transaction open forever, and stop `read_committed`
//! consumers.
//!
//! Compaction never passes an open transaction, and it removes a marker only after all batches of its transaction. So a
//! transaction that has lost all its batches before the snapshot is not loaded as an open one. If it has later batches,
//! the replay opens it again, and then finds its marker too.
//!
//! The same applies to a snapshot at or below the log start offset, all of whose batches are deleted.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use milena_base::Offset;

use crate::options::LogOptions;
use crate::producers::ProducerState;
use crate::reader::floor;
use crate::segment::Segment;
use crate::segment::scan::Step;

/// The segments of a log, and what is known about their compaction.
#[derive(Clone, Copy)]
pub(crate) struct StoredBatches<'a> {
    pub segments: &'a [Arc<Segment>],
    /// Compaction has not passed this offset ([`gaps`](crate::log::gaps)). `None` if that is unknown.
    gaps_allowed_to: Option<Offset>,
    is_compacted: bool,
    log_start: Offset,
}

impl<'a> StoredBatches<'a> {
    pub(crate) fn new(
        segments: &'a [Arc<Segment>],
        gaps_allowed_to: Option<Offset>,
        options: &LogOptions,
        log_start: Offset,
    ) -> StoredBatches<'a> {
        StoredBatches {
            segments,
            gaps_allowed_to,
            is_compacted: options.cleanup.compact,
            log_start,
        }
    }

    /// Corrects a state that was just loaded from a snapshot.
    pub(crate) fn end_compacted_txns(&self, state: &mut ProducerState) -> io::Result<()> {
        let open = state
            .entries()
            .filter_map(|entry| Some((entry.producer_id, entry.txn_first_offset?)));
        for (producer_id, first) in Vec::from_iter(open) {
            let offsets = first..state.end();
            if offsets.end <= self.log_start
                || self.may_be_compacted(&offsets) && !self.may_have_batch(producer_id, &offsets)?
            {
                state.forget_txn(producer_id);
            }
        }
        Ok(())
    }

    fn may_be_compacted(&self, offsets: &Range<Offset>) -> bool {
        let is_first_local = self
            .segments
            .first()
            .is_some_and(|first| first.base() <= offsets.start);
        if is_first_local {
            self.gaps_allowed_to.is_none_or(|upto| upto > offsets.start)
        } else {
            // Retention and tiering also remove the batches of an open transaction, so their absence proves nothing.
            self.is_compacted && self.gaps_allowed_to.is_some_and(|upto| upto >= offsets.end)
        }
    }

    /// Whether a batch of the transaction that began at `offsets.start` remains within `offsets`, or damage may hide
    /// one.
    fn may_have_batch(&self, producer_id: i64, offsets: &Range<Offset>) -> io::Result<bool> {
        let segments = self.segments[floor(self.segments, offsets.start)..].iter();
        for segment in segments.take_while(|segment| segment.base() < offsets.end) {
            let found = match search(segment, producer_id, offsets) {
                Err(error) if milena_disk::is_unreadable(&error) => true,
                found => found?,
            };
            if found {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// [`StoredBatches::may_have_batch`] for one segment. For a transaction that is really open, this ends at its first
/// batch.
fn search(segment: &Segment, producer_id: i64, offsets: &Range<Offset>) -> io::Result<bool> {
    let mut scan = segment.scan_near(offsets.start, segment.size())?;
    while let Step::Batch(batch) = scan.step()? {
        if batch.base_offset >= offsets.end {
            return Ok(false);
        }
        if batch.last_offset >= offsets.start && batch.producer_id == producer_id {
            return Ok(true);
        }
    }
    Ok(scan.position() < segment.size())
}
