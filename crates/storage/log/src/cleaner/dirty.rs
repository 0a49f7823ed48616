//! The dirty part of a compacted log, and whether it is time to clean it (Kafka's `LogCleanerManager`, `LogToClean`).
//!
//! For example, a log has segments that begin at the offsets 0, 1000, 2000 and 3000. The last cleaning ended at 1000,
//! and the last stable offset is 2500. Then segment 0 is clean, and segment 1000 can be cleaned. Segment 2000 has to
//! wait, since it holds records above the last stable offset. Segment 3000 has to wait, since it is the active one.

use std::io;
use std::sync::Arc;

use milena_base::{Offset, Timestamp};

use crate::error::Fault;
use crate::log::{Flush, Log};
use crate::reader::floor;
use crate::segment::Segment;

/// The dirty part of a compacted log.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Cleanable {
    /// First offset that the last cleaning did not reach.
    pub first_dirty: Offset,
    /// Base offset of the first segment that cannot be cleaned now.
    pub first_uncleanable: Offset,
    /// Size of the segments that begin below `first_dirty`.
    pub clean_bytes: u64,
    /// Size of the segments from the one that holds `first_dirty` to the last one that can be cleaned.
    pub cleanable_bytes: u64,
    /// How long the log has been dirty beyond `max.compaction.lag.ms`; 0 if it has not.
    pub overdue_ms: i64,
    /// Whether `first_dirty` is below the checkpoint: the checkpoint does not fit the log, or the log was
    /// truncated. The caller has to write the new offset, since the log reports this only once. A checkpoint below
    /// the log start offset stays, because that offset may not be durable.
    pub is_reset: bool,
}

impl Cleanable {
    /// The share of dirty bytes, from 0 to 1.
    pub fn dirty_ratio(&self) -> f64 {
        let total = self.clean_bytes + self.cleanable_bytes;
        match total {
            0 => 0.0,
            _ => self.cleanable_bytes as f64 / total as f64,
        }
    }

    /// Whether to clean the log now: it is dirty enough (`min.cleanable.dirty.ratio`), or overdue.
    pub fn is_due(&self, min_cleanable_dirty_ratio: f64) -> bool {
        let is_overdue = self.overdue_ms > 0 && self.cleanable_bytes > 0;
        is_overdue || self.dirty_ratio() > min_cleanable_dirty_ratio
    }
}

impl Log {
    /// Finds the part that can be cleaned. `cleaned_to` is the end of the last cleaning, if there was one.
    ///
    /// Records at and above the last stable offset cannot be cleaned, nor records that are not flushed. Otherwise the
    /// cleaner could remove the older of two records with the same key, and a power cut could then take the newer one.
    ///
    /// Do not call this during a cleaning of the log, which would then miss a truncation.
    pub fn cleanable(
        &mut self,
        cleaned_to: Option<Offset>,
        high_watermark: Offset,
        now: Timestamp,
    ) -> Result<Cleanable, Fault> {
        let found = self.find_cleanable(cleaned_to, high_watermark, now);
        let found = found.map_err(|error| self.shared.env.fault(error))?;
        // The caller writes the new offset to the checkpoint. If the truncation were remembered, each cleaning would be
        // followed by another one.
        self.shared.forget_truncations();
        Ok(found)
    }

    fn find_cleanable(
        &mut self,
        cleaned_to: Option<Offset>,
        high_watermark: Offset,
        now: Timestamp,
    ) -> io::Result<Cleanable> {
        let start = self.log_start();
        let end = self.log_end();
        let cut = self.shared.truncated_to();
        let checkpoint = cleaned_to.map(|offset| offset.min(cut));
        let fits = |offset: &Offset| (start..=end).contains(offset);
        let first_dirty = checkpoint.filter(fits).unwrap_or(start);
        let segments = self.shared.segments.load_full();
        let (_, closed) = segments.split_last().expect("a log has a segment");
        let dirty = if first_dirty < self.active.base() {
            &closed[floor(closed, first_dirty)..]
        } else {
            &[]
        };
        let too_young = self.first_too_young(dirty, now)?;
        let stable = self.reader().last_stable_offset(high_watermark);
        let uncleanable = [stable, self.active.base(), self.recovery_point()]
            .into_iter()
            .chain(too_young)
            .fold(Offset::MAX, Offset::min)
            .max(first_dirty);
        // The segment that holds the offset.
        let first_uncleanable = if uncleanable >= self.active.base() {
            self.active.base()
        } else {
            segments[floor(&segments, uncleanable)].base()
        };
        let bytes = |segments: &mut dyn Iterator<Item = &Arc<Segment>>| {
            segments.map(|segment| u64::from(segment.size())).sum()
        };
        let is_clean = |segment: &&Arc<Segment>| segment.base() < first_dirty;
        let is_cleanable = |segment: &&Arc<Segment>| segment.base() < first_uncleanable;
        Ok(Cleanable {
            first_dirty,
            first_uncleanable,
            clean_bytes: bytes(&mut segments.iter().filter(is_clean)),
            cleanable_bytes: bytes(&mut dirty.iter().filter(is_cleanable)),
            overdue_ms: self.overdue_ms(dirty, now)?,
            is_reset: cleaned_to.is_some_and(|offset| offset > first_dirty),
        })
    }

    /// Base offset of the first segment with a record that is younger than `min.compaction.lag.ms`.
    fn first_too_young(
        &self,
        dirty: &[Arc<Segment>],
        now: Timestamp,
    ) -> io::Result<Option<Offset>> {
        let lag = self.options.min_compaction_lag_ms;
        if lag <= 0 {
            return Ok(None);
        }
        for segment in dirty {
            if segment.age_timestamp()?.0 > now.0.saturating_sub(lag) {
                return Ok(Some(segment.base()));
            }
        }
        Ok(None)
    }

    fn overdue_ms(&self, dirty: &[Arc<Segment>], now: Timestamp) -> io::Result<i64> {
        let lag = self.options.max_compaction_lag_ms.max(0);
        let clean_until = now.0.saturating_sub(lag);
        if clean_until <= 0 {
            return Ok(0);
        }
        let mut earliest = i64::MAX;
        for segment in dirty {
            let first = segment.first_timestamp()?.filter(|first| first.0 > 0);
            earliest = first.map_or(earliest, |first| earliest.min(first.0));
        }
        Ok(clean_until.saturating_sub(earliest).max(0))
    }

    /// Prepares a flush of the closed segments that may not be durable, for example after a crash. They are cleaned
    /// only after that.
    pub fn start_flush_of_closed(&mut self) -> Result<Option<Flush>, Fault> {
        if self.recovery_point() < self.active.base() {
            self.start_flush_upto(self.active.base())
        } else {
            Ok(None)
        }
    }
}
