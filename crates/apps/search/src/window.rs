//! A window is a range of one partition's offsets, with the possible matches that were found in it so far.
//!
//! Offsets can only be read in ascending order. A forward search can therefore use a window as far as it was read, and
//! stops reading when the window is full. A backward search must read a window to its end, which may take several
//! fetches, and drops the oldest matches when it is full.

use std::collections::VecDeque;
use std::ops::Range;

use crate::Found;

/// The records that were scanned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub records: u64,
    /// After decompression.
    pub bytes: u64,
    /// The records that were too large to be searched for a text.
    pub too_large: u64,
    /// The values that name a schema, but were not decoded.
    pub undecoded: u64,
}

impl Counts {
    pub(crate) fn add(&mut self, other: Counts) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.too_large += other.too_large;
        self.undecoded += other.undecoded;
    }

    pub(crate) fn since(self, earlier: Counts) -> Counts {
        Counts {
            records: self.records - earlier.records,
            bytes: self.bytes - earlier.bytes,
            too_large: self.too_large - earlier.too_large,
            undecoded: self.undecoded - earlier.undecoded,
        }
    }
}

/// A record that matches, or that may match after it is decoded.
#[derive(Debug)]
pub struct Candidate {
    pub found: Found,
    pub is_certain: bool,
    /// The counts of its window before this record.
    pub counts_before: Counts,
}

impl Candidate {
    pub fn memory_bytes(&self) -> usize {
        self.found.record.memory_bytes()
    }
}

/// When a window is full. It has room for one candidate of any size.
#[derive(Clone, Copy, Debug, Default)]
pub struct Capacity {
    pub bytes: usize,
    pub matches: usize,
}

#[derive(Debug, Default)]
pub struct Window {
    pub partition: i32,
    pub is_backward: bool,
    pub start: i64,
    /// How far `start` may be lowered to the beginning of the first batch, so that no batch is read twice.
    pub start_min: i64,
    pub unread: Range<i64>,
    pub capacity: Capacity,
    pub fetch_bytes: usize,
    /// In the order of their offsets.
    pub candidates: VecDeque<Candidate>,
    pub candidate_bytes: usize,
    pub matches: usize,
    pub counts: Counts,
    /// Whether it was too small for its candidates.
    pub is_truncated: bool,
    /// The timestamp of the record next to the offsets that the search reads afterwards.
    pub edge_timestamp: Option<i64>,
    /// The stored size of all batches that were read, and of the largest one.
    pub read_bytes: usize,
    pub batch_bytes_max: usize,
}

impl Window {
    pub fn enter_batch(&mut self, base_offset: i64, bytes: usize) {
        if self.read_bytes == 0 && self.unread.start == self.start {
            self.start = base_offset.clamp(self.start_min, self.start);
            self.unread.start = self.start;
        }
        self.read_bytes += bytes;
        self.batch_bytes_max = self.batch_bytes_max.max(bytes);
    }

    /// Marks the offsets below this one as read.
    pub fn advance_to(&mut self, offset: i64) {
        self.unread.start = offset.clamp(self.unread.start, self.unread.end);
    }

    /// Adds the next record, which has no candidate if it does not match.
    pub fn push(&mut self, offset: i64, timestamp: i64, candidate: Option<Candidate>) {
        self.advance_to(offset + 1);
        if !self.is_backward || self.edge_timestamp.is_none() {
            self.edge_timestamp = Some(timestamp);
        }
        let Some(candidate) = candidate else {
            return;
        };

        self.candidate_bytes += candidate.memory_bytes();
        self.matches += usize::from(candidate.is_certain);
        self.candidates.push_back(candidate);
        if self.is_backward {
            self.drop_oldest();
        } else {
            self.is_truncated = self.candidate_bytes >= self.capacity.bytes
                || self.matches >= self.capacity.matches;
        }
    }

    fn drop_oldest(&mut self) {
        while self.candidates.len() > 1
            && (self.candidate_bytes > self.capacity.bytes || self.matches > self.capacity.matches)
            && let Some(oldest) = self.candidates.pop_front()
        {
            self.candidate_bytes -= oldest.memory_bytes();
            self.matches -= usize::from(oldest.is_certain);
            self.is_truncated = true;
        }
    }

    pub fn needs_records(&self) -> bool {
        !self.unread.is_empty() && (self.is_backward || !self.is_truncated)
    }
}
