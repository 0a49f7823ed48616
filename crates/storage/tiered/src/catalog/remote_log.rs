//! The remote segments of one partition.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_base::{BrokerId, Epoch, Offset, Plant, Timestamp, TopicIdPartition, Uuid, planted};
use milena_log::EpochEntry;

use crate::{SegmentId, SegmentMetadata, SegmentState};

/// A change copies one chunk and the list of chunks, so that readers can keep the previous version.
pub(super) const CHUNK_ENTRIES_MAX: usize = 256;

/// A segment in compact form: 72 bytes, unless it has several epochs or custom metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub id: Uuid,
    pub start: Offset,
    /// The last offset, inclusive.
    pub end: Offset,
    pub max_timestamp: Timestamp,
    pub event_timestamp: Timestamp,
    pub size: u32,
    pub broker: BrokerId,
    pub state: SegmentState,
    pub is_txn_index_empty: bool,
    pub(super) last_epoch: Epoch,
    /// `None` if `last_epoch` begins at `start` and there is no custom metadata.
    pub(super) extra: Option<Arc<Extra>>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Extra {
    /// Empty if the entry's last epoch begins at its start.
    pub epochs: Box<[EpochEntry]>,
    pub custom_metadata: Option<Box<[u8]>>,
}

impl Entry {
    pub(super) fn new(segment: &SegmentMetadata) -> Entry {
        let is_plain =
            matches!(segment.epochs[..], [only] if only.start_offset == segment.start_offset);
        let epochs = if is_plain { &[] } else { &segment.epochs[..] };
        let mut entry = Entry {
            id: segment.id.id,
            start: segment.start_offset,
            end: segment.end_offset,
            max_timestamp: segment.max_timestamp,
            event_timestamp: segment.event_timestamp,
            size: segment.size,
            broker: segment.broker,
            state: segment.state,
            is_txn_index_empty: segment.is_txn_index_empty,
            last_epoch: segment.epochs.last().map_or(Epoch::NONE, |last| last.epoch),
            extra: None,
        };
        entry.set_extra(epochs.into(), segment.custom_metadata.as_deref());
        entry
    }

    pub(super) fn set_extra(&mut self, epochs: Box<[EpochEntry]>, custom_metadata: Option<&[u8]>) {
        let is_needed = !epochs.is_empty() || custom_metadata.is_some();
        self.extra = is_needed.then(|| {
            Arc::new(Extra {
                epochs,
                custom_metadata: custom_metadata.map(Box::from),
            })
        });
    }

    pub(super) fn listed_epochs(&self) -> &[EpochEntry] {
        self.extra.as_ref().map_or(&[], |extra| &extra.epochs)
    }

    pub(super) fn custom_metadata(&self) -> Option<&[u8]> {
        self.extra.as_ref()?.custom_metadata.as_deref()
    }

    pub fn is_finished(&self) -> bool {
        self.state == SegmentState::CopyFinished
    }

    /// Whether the deletion of this segment was recorded less than `delay_ms` ago, so that its objects have to stay.
    /// `waited` is how long the caller has known the record, whose time can be in the future.
    pub fn is_deletion_delayed(&self, delay_ms: i64, now: Timestamp, waited: Duration) -> bool {
        let age_ms = now.0.saturating_sub(self.event_timestamp.0);
        self.state == SegmentState::DeleteStarted
            && age_ms.max(waited.as_millis() as i64) < delay_ms
            && !planted(Plant::UndelayedDeletion)
    }

    pub fn last_epoch(&self) -> Epoch {
        self.last_epoch
    }

    fn epochs(&self) -> impl Iterator<Item = EpochEntry> + '_ {
        let listed = self.listed_epochs();
        let implied = listed.is_empty().then_some(EpochEntry {
            epoch: self.last_epoch,
            start_offset: self.start,
        });
        listed.iter().copied().chain(implied)
    }

    /// Each epoch that has records in this segment, with its first and last offset.
    pub(super) fn epoch_ranges(&self) -> impl Iterator<Item = (Epoch, Offset, Offset)> + '_ {
        let last_offsets = self.epochs().skip(1).map(|next| next.start_offset - 1);
        let epoch_ranges = self.epochs().zip(last_offsets.chain([self.end]));
        // The first records of a segment have no epoch if they have an old message format.
        let first = |index, entry: EpochEntry| match index {
            0 => entry.start_offset.min(self.start),
            _ => entry.start_offset,
        };
        let epoch_ranges = epoch_ranges.enumerate();
        let epoch_ranges = epoch_ranges
            .map(move |(index, (entry, last))| (entry.epoch, first(index, entry), last));
        epoch_ranges.filter(|(_, first, last)| first <= last)
    }

    /// The epoch of the record at `offset`, with its first offset in this segment.
    pub fn epoch_at(&self, offset: Offset) -> Option<EpochEntry> {
        let mut epoch_ranges = self.epoch_ranges();
        let (epoch, start_offset, _) =
            epoch_ranges.find(|&(_, first, last)| (first..=last).contains(&offset))?;
        Some(EpochEntry {
            epoch,
            start_offset,
        })
    }

    fn finished_bytes(&self) -> u64 {
        if self.is_finished() {
            self.size.into()
        } else {
            0
        }
    }

    fn key(&self) -> (Offset, Uuid) {
        (self.start, self.id)
    }
}

/// A segment whose objects may be deleted. Only [`RemoteLog::deletion_of`] creates it.
#[derive(Clone, Debug)]
pub struct SegmentDeletion(pub(crate) SegmentMetadata);

/// Consecutive entries, with the bounds that let a lookup skip those that end before an offset.
#[derive(Clone, Debug)]
struct Chunk {
    entries: Arc<Vec<Entry>>,
    /// No segment of this chunk ends further than this after its start.
    span_max: i64,
    /// The highest end offset in this chunk and all earlier ones.
    end_max: Offset,
}

impl Chunk {
    /// [`RemoteLog::update_bounds`] sets the bounds.
    fn new(entries: Vec<Entry>) -> Chunk {
        Chunk {
            entries: Arc::new(entries),
            span_max: 0,
            end_max: Offset::NONE,
        }
    }

    fn candidates(&self, from: Offset) -> &[Entry] {
        let first = Offset(from.0.saturating_sub(self.span_max));
        &self.entries[self.entries.partition_point(|entry| entry.start < first)..]
    }
}

/// An immutable view of one partition's remote segments. Cloning it is cheap.
#[derive(Clone, Debug)]
pub struct RemoteLog {
    topic: Arc<str>,
    partition: TopicIdPartition,
    /// Ordered by start offset and id. No chunk is empty.
    chunks: Arc<Vec<Chunk>>,
    len: usize,
    size_bytes: u64,
    /// The highest offset after a finished segment whose deletion is recorded.
    pub(super) deleted_below: Offset,
}

impl RemoteLog {
    pub fn empty(topic: Arc<str>, partition: TopicIdPartition) -> RemoteLog {
        RemoteLog {
            topic,
            partition,
            chunks: Arc::default(),
            len: 0,
            size_bytes: 0,
            deleted_below: Offset::ZERO,
        }
    }

    pub fn topic(&self) -> &Arc<str> {
        &self.topic
    }

    pub fn partition(&self) -> TopicIdPartition {
        self.partition
    }

    /// The number of segments in any state.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The size of the finished segments.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// The finished segment that holds `offset` in `epoch`. Among several, that of the latest leader is preferred.
    pub fn segment_at(&self, epoch: Epoch, offset: Offset) -> Option<SegmentMetadata> {
        let holds =
            |(run_epoch, first, last)| run_epoch == epoch && (first..=last).contains(&offset);
        let candidates = self.entries(offset).take_while(|e| e.start <= offset);
        let found =
            candidates.filter(|entry| entry.is_finished() && entry.epoch_ranges().any(holds));
        let best = found.max_by_key(|entry| (entry.last_epoch, entry.end))?;
        Some(self.metadata(best))
    }

    /// The offset below which the deletion of finished segments is recorded.
    pub fn deleted_below(&self) -> Offset {
        self.deleted_below
    }

    /// The proof with which the objects of a segment are deleted. `None` unless its deletion is recorded, or it is an
    /// upload that its own broker has abandoned and that has no record.
    pub fn deletion_of(&self, segment: &SegmentMetadata) -> Option<SegmentDeletion> {
        let is_proven = match self.get(segment.start_offset, segment.id.id) {
            Some(entry) => entry.state == SegmentState::DeleteStarted,
            None => segment.state == SegmentState::CopyStarted,
        };
        is_proven.then(|| SegmentDeletion(segment.clone()))
    }

    /// Adds the segments that another partition of the metadata topic records for the same partition.
    pub fn merge(&mut self, other: &RemoteLog) {
        self.deleted_below = self.deleted_below.max(other.deleted_below);
        for entry in other.entries(Offset::ZERO) {
            let existing = self.get(entry.start, entry.id);
            if existing.is_none_or(|existing| existing.state < entry.state) {
                self.put(entry.clone());
            }
        }
    }

    /// The segments in any state that end at or after `from`, ordered by their start.
    pub fn entries(&self, from: Offset) -> impl Iterator<Item = &Entry> + Send {
        self.candidates(from).filter(move |entry| entry.end >= from)
    }

    /// The entries that a lookup of `from` has to examine.
    fn candidates(&self, from: Offset) -> impl Iterator<Item = &Entry> + Send {
        let first = self.chunks.partition_point(|chunk| chunk.end_max < from);
        self.chunks[first..]
            .iter()
            .flat_map(move |chunk| chunk.candidates(from))
    }

    pub fn get(&self, start: Offset, id: Uuid) -> Option<&Entry> {
        let (chunk, at) = self.locate((start, id));
        let entry = self.chunks.get(chunk)?.entries.get(at);
        entry.filter(|entry| entry.key() == (start, id))
    }

    /// Expands one of this log's entries.
    pub fn metadata(&self, entry: &Entry) -> SegmentMetadata {
        SegmentMetadata {
            id: SegmentId {
                topic: self.topic.clone(),
                partition: self.partition,
                id: entry.id,
            },
            start_offset: entry.start,
            end_offset: entry.end,
            broker: entry.broker,
            max_timestamp: entry.max_timestamp,
            event_timestamp: entry.event_timestamp,
            epochs: entry.epochs().collect(),
            size: entry.size,
            custom_metadata: entry.custom_metadata().map(Bytes::copy_from_slice),
            state: entry.state,
            is_txn_index_empty: entry.is_txn_index_empty,
        }
    }

    /// The chunk and index at which an entry with this key is or would be inserted.
    fn locate(&self, key: (Offset, Uuid)) -> (usize, usize) {
        let after = self
            .chunks
            .partition_point(|chunk| chunk.entries[0].key() <= key);
        let chunk = after.saturating_sub(1);
        let entries = self.chunks.get(chunk).map_or(&[][..], |c| &c.entries[..]);
        (chunk, entries.partition_point(|entry| entry.key() < key))
    }

    /// Inserts an entry, or replaces the one with the same start and id.
    pub(super) fn put(&mut self, entry: Entry) {
        let (index, at) = self.locate(entry.key());
        let is_known = self.get(entry.start, entry.id).is_some();
        let is_last = index + 1 == self.chunks.len();
        if self.is_empty() || is_last && at == CHUNK_ENTRIES_MAX {
            return self.push_chunk(vec![entry]);
        }
        let chunks = Arc::make_mut(&mut self.chunks);
        let chunk = Arc::make_mut(&mut chunks[index].entries);
        self.size_bytes += entry.finished_bytes();
        if is_known {
            self.size_bytes -= chunk[at].finished_bytes();
            let has_same_end = chunk[at].end == entry.end;
            chunk[at] = entry;
            if !has_same_end {
                self.update_bounds(index);
            }
            return;
        }
        self.len += 1;
        if chunk.len() == chunk.capacity() {
            // Doubling would waste a quarter of the memory.
            chunk.reserve_exact(8);
        }
        chunk.insert(at, entry);
        if chunk.len() > CHUNK_ENTRIES_MAX {
            let upper = chunk.split_off(CHUNK_ENTRIES_MAX / 2);
            chunk.shrink_to_fit();
            chunks.insert(index + 1, Chunk::new(upper));
            self.update_bounds(index + 1);
        }
        self.update_bounds(index);
    }

    /// Computes the bounds of a chunk that has changed, and of the later ones that this affects.
    fn update_bounds(&mut self, index: usize) {
        let (earlier, rest) = Arc::make_mut(&mut self.chunks).split_at_mut(index);
        let mut end_max = earlier.last().map_or(Offset::NONE, |chunk| chunk.end_max);
        for chunk in rest {
            chunk.span_max = 0;
            for entry in chunk.entries.iter() {
                chunk.span_max = chunk.span_max.max(entry.end - entry.start);
                end_max = end_max.max(entry.end);
            }
            if std::mem::replace(&mut chunk.end_max, end_max) == end_max {
                break;
            }
        }
    }

    /// Appends entries, which must be ordered, follow all others, and not be empty.
    pub(super) fn push_chunk(&mut self, entries: Vec<Entry>) {
        self.len += entries.len();
        self.size_bytes += entries.iter().map(Entry::finished_bytes).sum::<u64>();
        Arc::make_mut(&mut self.chunks).push(Chunk::new(entries));
        self.update_bounds(self.chunks.len() - 1);
    }

    pub(super) fn chunks(&self) -> impl Iterator<Item = &[Entry]> {
        self.chunks.iter().map(|chunk| &chunk.entries[..])
    }

    pub(super) fn remove(&mut self, start: Offset, id: Uuid) {
        if self.get(start, id).is_none() {
            return;
        }
        let (index, at) = self.locate((start, id));
        let chunks = Arc::make_mut(&mut self.chunks);
        let chunk = Arc::make_mut(&mut chunks[index].entries);
        self.size_bytes -= chunk.remove(at).finished_bytes();
        self.len -= 1;
        if chunk.is_empty() {
            chunks.remove(index);
        }
        self.update_bounds(index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::testing::{log_of, segment};

    #[test]
    fn one_large_segment_does_not_make_lookups_scan_the_history() {
        let mut segments = Vec::from_iter((0..2_000).map(|n| segment(n as u64, n, n, &[(0, n)])));
        segments.push(segment(2_000, 2_000, 1_000_000, &[(0, 2_000)]));
        let log = log_of(&segments);
        for from in [1_000, 1_999, 5_000].map(Offset) {
            let skipped = log.candidates(from).position(|entry| entry.end >= from);
            assert!(skipped.unwrap() < CHUNK_ENTRIES_MAX);
        }
    }

    #[test]
    fn a_segment_that_overlaps_several_chunks_is_found_until_it_is_removed() {
        let mut segments = Vec::from_iter((0..1_000).map(|n| segment(n as u64, n, n, &[(0, n)])));
        segments.push(segment(1_000, 5, 2_000, &[(0, 5)]));
        let mut log = log_of(&segments);
        let starts =
            |log: &RemoteLog| Vec::from_iter(log.entries(Offset(999)).map(|it| it.start.0));
        assert_eq!(starts(&log), [5, 999]);
        log.remove(Offset(5), segments[1_000].id.id);
        assert_eq!(starts(&log), [999]);
    }

    #[test]
    fn a_deletion_that_is_dated_in_the_future_waits_only_for_the_delay() {
        let mut entry = Entry::new(&segment(1, 0, 9, &[(0, 0)]));
        entry.state = SegmentState::DeleteStarted;
        entry.event_timestamp = Timestamp(i64::MAX);
        let is_delayed =
            |ms| entry.is_deletion_delayed(100, Timestamp(0), Duration::from_millis(ms));
        assert!(is_delayed(99) && !is_delayed(100));
    }
}
