//! Compares a range of the source's log with the target's, record by record.
//!
//! The sides are read in turns, and only the hashes of the side that is ahead are kept. In a compacted topic, a record
//! may be missing on one side. A complete comparison accepts that only if it finds a newer record with the same key.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use milena_records::{BatchError, Limits, Record, TimestampType, batches};

use super::Side;
use super::fetched::Chunk;

/// Further records that only one side has are counted as unchecked.
const UNEXPLAINED_KEYS_MAX: usize = 1 << 20;

/// The numbers of records that a comparison has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub equal: u64,
    /// Records that compaction has removed on one side.
    pub compacted: u64,
    /// Those of the compacted records for which no newer record was looked for.
    pub unchecked: u64,
    /// The source's records below the target's log start offset.
    pub deleted: u64,
    /// The highest timestamp of those, in milliseconds.
    pub deleted_timestamp_max: i64,
    /// The size of the target's batches that were compared.
    pub target_bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct Digest {
    offset: i64,
    /// The hash of the key.
    key: u64,
    /// The hash of everything that a consumer sees.
    content: u64,
    /// Compaction removes tombstones and records without a key even if there is no newer record.
    is_removable: bool,
}

impl Digest {
    fn of(record: &Record, timestamp_type: TimestampType) -> Digest {
        let mut hasher = DefaultHasher::new();
        record.key.hash(&mut hasher);
        let key = hasher.finish();
        (&record.value, record.timestamp, timestamp_type as u8).hash(&mut hasher);
        for header in &record.headers {
            (&header.key, &header.value).hash(&mut hasher);
        }
        Digest {
            offset: record.offset.0,
            key,
            content: hasher.finish(),
            is_removable: record.key.is_none() || record.value.is_none(),
        }
    }
}

/// What it means if only one side has a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missing {
    IsDifference,
    IsAllowed,
    NeedsNewerRecord,
}

#[derive(Debug)]
pub(super) struct Comparison {
    pub range: Range<i64>,
    /// The source's records below this offset are only counted.
    target_start: i64,
    missing: Missing,
    /// The next offset to read on each side.
    next: [i64; 2],
    /// The last stable offset of each side. Newer records are looked for up to there.
    stable: [i64; 2],
    pending: [VecDeque<Digest>; 2],
    /// The offsets of the records that only one side has, by key, until a newer record has that key.
    unexplained: BTreeMap<u64, i64>,
    /// The source's closing markers that are not compared yet. Compaction does not explain a record at such an offset.
    closing_markers: VecDeque<i64>,
    difference: Option<i64>,
    pub totals: Totals,
    pub bytes_read: usize,
}

impl Comparison {
    pub fn new(range: Range<i64>, target_start: i64, missing: Missing) -> Comparison {
        Comparison {
            target_start,
            missing,
            next: [range.start, range.start.max(target_start)],
            stable: [i64::MAX; 2],
            pending: Default::default(),
            unexplained: BTreeMap::new(),
            closing_markers: VecDeque::new(),
            difference: None,
            totals: Totals::default(),
            bytes_read: 0,
            range,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        let pending: usize = self.pending.iter().map(VecDeque::len).sum();
        (pending + self.unexplained.len()) * size_of::<Digest>()
    }

    /// The side and the offset to read next, or `None` if the comparison is complete.
    pub fn next_read(&self) -> Option<(Side, i64)> {
        let is_open = |side: &Side| {
            let next = self.next[*side as usize];
            next < self.range.end
                || !self.unexplained.is_empty() && next < self.stable[*side as usize]
        };
        let sides = [Side::Target, Side::Source].into_iter().filter(is_open);
        let reads = sides.map(|side| (side, self.next[side as usize]));
        reads
            .min_by_key(|(_, next)| *next)
            .filter(|_| self.difference.is_none())
    }

    /// The first offset at which the logs differ, once the comparison is complete.
    pub fn difference(&self) -> Option<i64> {
        self.difference.or(self.unexplained.values().min().copied())
    }

    pub fn set_stable(&mut self, side: Side, offset: i64) {
        self.stable[side as usize] = offset;
    }

    /// Adds the result of the read that [`Comparison::next_read`] returned.
    pub fn add(&mut self, side: Side, chunk: &Chunk) -> Result<(), BatchError> {
        let from = self.next[side as usize];
        // The first read that crosses the end of the range stops there, because the newer records that follow can only
        // be matched once both sides have reached that end.
        let end = if from < self.range.end {
            chunk.end.min(self.range.end)
        } else {
            chunk.end
        };
        for batch in batches(chunk.bytes.clone()) {
            let batch = batch?;
            if batch.header().base_offset().0 >= end {
                break;
            }
            self.bytes_read += batch.bytes().len();
            if side == Side::Target {
                self.totals.target_bytes += batch.bytes().len() as u64;
            }
            for record in batch.records(Limits::default()) {
                let record = record?;
                let digest = Digest::of(&record, batch.header().timestamp_type());
                if from >= self.range.end {
                    self.explain(digest);
                } else if (from..end.min(self.target_start)).contains(&digest.offset) {
                    let totals = &mut self.totals;
                    totals.deleted += 1;
                    totals.deleted_timestamp_max =
                        totals.deleted_timestamp_max.max(record.timestamp.0);
                } else if (from..end).contains(&digest.offset) {
                    self.pending[side as usize].push_back(digest);
                }
            }
        }
        if side == Side::Source {
            let markers = chunk.closing_markers.iter();
            self.closing_markers
                .extend(markers.filter(|it| (from..end.min(self.range.end)).contains(it)));
        }
        self.next[side as usize] = end;
        self.merge();
        Ok(())
    }

    fn merge(&mut self) {
        let bound = self.next[0].min(self.next[1]);
        while self.difference.is_none() {
            let offsets = self
                .pending
                .iter()
                .filter_map(|side| Some(side.front()?.offset));
            let Some(offset) = offsets.min().filter(|offset| *offset < bound) else {
                break;
            };
            let take =
                |side: &mut VecDeque<Digest>| side.pop_front_if(|digest| digest.offset == offset);
            match self.pending.each_mut().map(take) {
                [Some(left), Some(right)] if left.content == right.content => {
                    self.totals.equal += 1;
                    self.explain(left);
                }
                [Some(only), None] | [None, Some(only)]
                    if self.missing != Missing::IsDifference
                        && !self.closing_markers.contains(&offset) =>
                {
                    self.add_compacted(only);
                }
                _ => self.difference = Some(offset),
            }
        }
        self.closing_markers.retain(|offset| *offset >= bound);
        self.pending.iter_mut().for_each(VecDeque::shrink_to_fit);
    }

    fn add_compacted(&mut self, digest: Digest) {
        self.totals.compacted += 1;
        self.explain(digest);
        if self.missing == Missing::IsAllowed || self.unexplained.len() >= UNEXPLAINED_KEYS_MAX {
            self.totals.unchecked += 1;
        } else if !digest.is_removable {
            self.unexplained.insert(digest.key, digest.offset);
        }
    }

    fn explain(&mut self, newer: Digest) {
        if self
            .unexplained
            .get(&newer.key)
            .is_some_and(|offset| *offset < newer.offset)
        {
            self.unexplained.remove(&newer.key);
        }
    }
}
