//! Decides which remote segments belong to a replica's log. Reads and the deletion of local segments use the same
//! rules, so a replica never deletes what it could not read back.
//!
//! An epoch has one leader, so two logs that both have an epoch agree on everything before it. They need not agree on
//! where it starts: a replica that copies a compacted log sees an epoch only from its first remaining record, and does
//! not see it at all if none remains. Such differences cover only offsets without records.

use std::ops::Range;

use milena_base::{Offset, Plant, planted};
use milena_log::LeaderEpochs;

use super::{Entry, RemoteLog};

/// How many consecutive segments without a common epoch are followed.
const CHAIN_SEGMENTS_MAX: usize = 64;

impl Entry {
    /// The offset below which this segment agrees with a log: the end of the last epoch that both have.
    fn shared_end(&self, epochs: &LeaderEpochs) -> Option<Offset> {
        let local = epochs.entries();
        let end_offsets = self.epoch_ranges().filter_map(|(epoch, _, last)| {
            let index = local.binary_search_by_key(&epoch, |it| it.epoch).ok()?;
            let next = local.get(index + 1);
            Some(next.map_or(last + 1, |next| next.start_offset.min(last + 1)))
        });
        end_offsets.last()
    }

    /// Whether the epochs of this segment show that all its records are records of that log.
    pub fn is_in_lineage(&self, epochs: &LeaderEpochs, log_end: Offset) -> bool {
        self.ends_within(epochs, log_end)
            && (self.shared_end(epochs) > Some(self.end) || planted(Plant::ForeignLineage))
    }

    fn ends_within(&self, epochs: &LeaderEpochs, log_end: Offset) -> bool {
        let earliest = epochs.earliest();
        earliest.is_some_and(|earliest| (earliest.start_offset..log_end).contains(&self.end))
    }

    /// Whether any record of this segment may belong to the log. After an unclean election, the beginning of a segment
    /// can be the only copy of its records although the rest was truncated.
    pub fn may_share_records(&self, epochs: &LeaderEpochs) -> bool {
        epochs.earliest().is_none_or(|earliest| {
            self.start < earliest.start_offset || self.shared_end(epochs) > Some(self.start)
        })
    }
}

impl RemoteLog {
    /// The finished segments that have any of these offsets.
    fn finished_in(&self, offsets: Range<Offset>) -> impl Iterator<Item = &Entry> + Send {
        let entries = self.entries(offsets.start);
        let entries = entries.take_while(move |entry| entry.start < offsets.end);
        entries.filter(|entry| entry.is_finished())
    }

    /// Whether the broker that uploaded this segment continued it with a segment of the log. That places a segment
    /// whose end has no records, and so has an arbitrary epoch.
    fn is_continued(&self, entry: &Entry, epochs: &LeaderEpochs, log_end: Offset) -> bool {
        let mut last = entry;
        for _ in 0..CHAIN_SEGMENTS_MAX {
            let start = last.end + 1;
            let follows = |next: &&Entry| next.start == start && next.broker == entry.broker;
            match self.finished_in(start..start + 1).find(follows) {
                Some(next) if next.is_in_lineage(epochs, log_end) => return true,
                Some(next) => last = next,
                None => break,
            }
        }
        false
    }

    /// Whether a finished segment belongs entirely to the log with these epochs and this end.
    pub fn belongs(&self, entry: &Entry, epochs: &LeaderEpochs, log_end: Offset) -> bool {
        if entry.is_in_lineage(epochs, log_end) {
            return true;
        }
        if !entry.ends_within(epochs, log_end) || !self.is_continued(entry, epochs, log_end) {
            return false;
        }
        // After an unclean election, the new leader has uploaded its own records for these offsets.
        let unconfirmed_from = entry
            .shared_end(epochs)
            .unwrap_or_default()
            .max(entry.start);
        let mut others = self.finished_in(unconfirmed_from..entry.end + 1);
        !others.any(|other| other.shared_end(epochs) > Some(unconfirmed_from.max(other.start)))
    }

    /// The finished segments that belong to a log and end at or after `from`, in ascending order. They may overlap,
    /// because replicas roll at different offsets.
    pub fn lineage_entries<'a>(
        &'a self,
        epochs: &'a LeaderEpochs,
        log_end: Offset,
        from: Offset,
    ) -> impl Iterator<Item = &'a Entry> + Send + 'a {
        let entries = self.finished_in(from..log_end);
        entries.filter(move |entry| self.belongs(entry, epochs, log_end))
    }

    /// The segment from which a log reads `offset`, and the offset at which it stops being part of that log. Among
    /// several, that of the latest leader is preferred.
    pub fn readable_segment_at(
        &self,
        epochs: &LeaderEpochs,
        offset: Offset,
    ) -> Option<(&Entry, Offset)> {
        epochs.epoch_for(offset)?;
        let candidates = || self.finished_in(offset..offset + 1);
        let shared = candidates().filter_map(|entry| Some((entry, entry.shared_end(epochs)?)));
        let shared = shared.filter(|(_, end)| offset < *end);
        let best = shared.max_by_key(|(entry, _)| (entry.last_epoch, entry.end));
        best.or_else(|| {
            let entry = candidates().find(|entry| self.is_continued(entry, epochs, Offset::MAX))?;
            Some((entry, entry.end + 1))
        })
    }

    /// The first of these offsets that a log cannot read from any segment.
    pub fn first_unknown(&self, epochs: &LeaderEpochs, offsets: Range<Offset>) -> Option<Offset> {
        let mut next = offsets.start;
        let mut entries = self.finished_in(offsets.clone()).peekable();
        while next < offsets.end {
            let Some((_, end)) = self.readable_segment_at(epochs, next) else {
                return Some(next);
            };
            next = end;
            // Only a gap, or a segment without a common epoch, needs another lookup.
            while let Some(entry) = entries.next_if(|entry| entry.start <= next) {
                next = next.max(entry.shared_end(epochs).unwrap_or(next));
            }
        }
        None
    }
}
