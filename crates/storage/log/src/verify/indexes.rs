//! Compares the offset index and the time index with the batches, and builds replacements meanwhile.
//!
//! Writers differ in which batches they index, and under which offset (`segment/indexed.rs`). So an index is sound if it
//! is sorted, and if no search that begins at one of its entries can miss a record.

use std::iter::Peekable;
use std::ops::Range;
use std::vec::IntoIter;

use bytes::{BufMut, Bytes};
use milena_base::{Offset, Timestamp};

use super::Indexes;
use crate::segment::scan::BatchView;
use crate::segment::{
    OFFSET_ENTRY_BYTES, OffsetEntry, TIME_ENTRY_BYTES, TimeEntry, parse_offset_index,
    parse_time_index,
};

/// The default of `index.interval.bytes`.
const REBUILT_INTERVAL_BYTES: u32 = 4096;

pub(super) struct IndexCheck {
    offsets: Range<Offset>,
    /// The entries that no batch has reached yet.
    offset_entries: Peekable<IntoIter<OffsetEntry>>,
    time_entries: Peekable<IntoIter<TimeEntry>>,
    last_offset_entry: Option<OffsetEntry>,
    indexed_date: Timestamp,
    is_offset_index_sound: bool,
    is_time_index_sound: bool,
    rebuilt: IndexBuilder,
}

impl IndexCheck {
    pub(super) fn new(offsets: Range<Offset>, indexes: &Indexes) -> IndexCheck {
        let offset_entries = parse_offset_index(&indexes.offsets).unwrap_or_default();
        let time_entries = match indexes.times.first_chunk() {
            // The parser takes an entry of zeros for padding, but the first record can have the timestamp 0.
            Some(&ZEROS) => {
                let later = parse_time_index(&indexes.times[TIME_ENTRY_BYTES..]);
                [vec![TIME_ZERO], later.unwrap_or_default()].concat()
            }
            _ => parse_time_index(&indexes.times).unwrap_or_default(),
        };
        IndexCheck {
            offsets,
            // The parsers stop at the first entry that is out of order.
            is_offset_index_sound: offset_entries.len() * OFFSET_ENTRY_BYTES
                == indexes.offsets.len(),
            is_time_index_sound: time_entries.len() * TIME_ENTRY_BYTES == indexes.times.len(),
            last_offset_entry: offset_entries.last().copied(),
            indexed_date: time_entries
                .last()
                .map_or(Timestamp::NONE, |entry| entry.timestamp),
            offset_entries: offset_entries.into_iter().peekable(),
            time_entries: time_entries.into_iter().peekable(),
            rebuilt: IndexBuilder::new(),
        }
    }

    /// Checks the entries up to this batch. All earlier batches end below the offset `next`.
    pub(super) fn add(&mut self, batch: &BatchView, next: Offset) {
        let base = self.offsets.start;
        while let Some(entry) = self
            .offset_entries
            .next_if(|entry| entry.position <= batch.position)
        {
            self.is_offset_index_sound &= entry.position == batch.position
                && (next..self.offsets.end).contains(&entry.offset(base));
        }
        while let Some(entry) = self
            .time_entries
            .next_if(|entry| entry.offset(base) <= batch.last_offset)
        {
            self.is_time_index_sound &= self.rebuilt.largest.timestamp <= entry.timestamp;
        }
        self.is_time_index_sound &= batch.max_timestamp <= self.indexed_date;

        // Early releases of Apache Kafka wrote segments whose last offsets fit into no index (KAFKA-5413).
        if let Ok(relative_offset) = i32::try_from(batch.last_offset - base) {
            self.rebuilt.add(batch, relative_offset as u32);
        }
    }

    /// Whether the offset index has a batch with one of these offsets after the end of a file with `size` bytes.
    pub(super) fn has_entry_beyond(&self, size: u32, offsets: &Range<Offset>) -> bool {
        self.last_offset_entry.is_some_and(|entry| {
            entry.position >= size && offsets.contains(&entry.offset(self.offsets.start))
        })
    }

    /// A new offset index and a new time index, each only if the stored one is damaged.
    pub(super) fn into_replacements(mut self) -> (Option<Bytes>, Option<Bytes>) {
        self.is_offset_index_sound &= self.offset_entries.next().is_none();
        self.is_time_index_sound &= self.time_entries.next().is_none();
        self.rebuilt.index_largest_timestamp();
        (
            (!self.is_offset_index_sound).then(|| self.rebuilt.offsets.into()),
            (!self.is_time_index_sound).then(|| self.rebuilt.times.into()),
        )
    }
}

const ZEROS: [u8; TIME_ENTRY_BYTES] = [0; TIME_ENTRY_BYTES];
const TIME_ZERO: TimeEntry = TimeEntry {
    timestamp: Timestamp(0),
    relative_offset: 0,
};

/// Builds both indexes in memory, in the formats of their files.
struct IndexBuilder {
    offsets: Vec<u8>,
    times: Vec<u8>,
    indexed_position: u32,
    indexed_timestamp: Timestamp,
    largest: TimeEntry,
}

impl IndexBuilder {
    fn new() -> IndexBuilder {
        IndexBuilder {
            offsets: Vec::new(),
            times: Vec::new(),
            indexed_position: 0,
            indexed_timestamp: Timestamp::NONE,
            largest: TimeEntry {
                timestamp: Timestamp::NONE,
                relative_offset: 0,
            },
        }
    }

    fn add(&mut self, batch: &BatchView, relative_offset: u32) {
        if batch.max_timestamp > self.largest.timestamp {
            self.largest = TimeEntry {
                timestamp: batch.max_timestamp,
                relative_offset,
            };
        }
        if batch.position - self.indexed_position > REBUILT_INTERVAL_BYTES {
            self.offsets.put_u32(relative_offset);
            self.offsets.put_u32(batch.position);
            self.indexed_position = batch.position;
            self.index_largest_timestamp();
        }
    }

    fn index_largest_timestamp(&mut self) {
        if self.largest.timestamp > self.indexed_timestamp {
            self.times.put_i64(self.largest.timestamp.0);
            self.times.put_u32(self.largest.relative_offset);
            self.indexed_timestamp = self.largest.timestamp;
        }
    }
}
