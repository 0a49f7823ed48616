//! The time index. An entry has 12 bytes: the largest timestamp so far, and the last offset of its batch.

use std::io;
use std::sync::Arc;

use milena_base::{Offset, Timestamp};
use milena_disk::File;

use crate::error::Malformed;
use crate::segment::search;

/// Size of an entry.
pub const TIME_ENTRY_BYTES: usize = 12;
/// The largest number of entries that are only in memory.
const UNWRITTEN_MAX: usize = 32;

/// An entry of a time index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeEntry {
    /// The largest timestamp up to this batch.
    pub timestamp: Timestamp,
    /// Last offset of the batch with this timestamp, relative to the segment's base offset.
    pub relative_offset: u32,
}

impl TimeEntry {
    pub fn offset(&self, base: Offset) -> Offset {
        base + i64::from(self.relative_offset)
    }

    fn to_bytes(self) -> [u8; TIME_ENTRY_BYTES] {
        let mut bytes = [0; TIME_ENTRY_BYTES];
        bytes[..8].copy_from_slice(&self.timestamp.0.to_be_bytes());
        bytes[8..].copy_from_slice(&self.relative_offset.to_be_bytes());
        bytes
    }

    fn from_bytes(bytes: &[u8; TIME_ENTRY_BYTES]) -> TimeEntry {
        let [t0, t1, t2, t3, t4, t5, t6, t7, o0, o1, o2, o3] = *bytes;
        TimeEntry {
            timestamp: Timestamp(i64::from_be_bytes([t0, t1, t2, t3, t4, t5, t6, t7])),
            relative_offset: u32::from_be_bytes([o0, o1, o2, o3]),
        }
    }
}

/// Parses a time index file. Parsing stops at preallocated zeros, as in
/// [`parse_offset_index`](crate::parse_offset_index).
pub fn parse_time_index(bytes: &[u8]) -> Result<Vec<TimeEntry>, Malformed> {
    let (chunks, rest) = bytes.as_chunks::<TIME_ENTRY_BYTES>();
    if !rest.is_empty() {
        let length = bytes.len();
        return Err(Malformed(format!("time index of {length} bytes")));
    }
    let mut entries: Vec<TimeEntry> = Vec::new();
    for entry in chunks.iter().map(TimeEntry::from_bytes) {
        let follows = match entries.last() {
            Some(last) => last.timestamp < entry.timestamp,
            None => entry.timestamp.0 != 0 || entry.relative_offset != 0,
        };
        if !follows {
            break;
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// The state of the time index. Its lock is held for a few instructions only.
#[derive(Debug, Default)]
pub(crate) struct TimeIndex {
    /// Number of entries in the file.
    written: u32,
    unwritten: Vec<TimeEntry>,
    /// The last entry; the outer `None` means that it was not read yet.
    last: Option<Option<TimeEntry>>,
    /// The largest timestamp of the segment; the outer `None` means that it is unknown yet.
    largest: Option<Option<TimeEntry>>,
}

pub(crate) type Savepoint = (usize, Option<Option<TimeEntry>>, Option<Option<TimeEntry>>);

impl TimeIndex {
    /// An index whose file has this size.
    pub(crate) fn with_file_len(bytes: u64) -> TimeIndex {
        let written = (bytes / TIME_ENTRY_BYTES as u64) as u32;
        let known = (written == 0).then_some(None);
        TimeIndex {
            written,
            unwritten: Vec::new(),
            last: known,
            largest: known,
        }
    }

    pub(crate) fn count(&self) -> u32 {
        self.written + self.unwritten.len() as u32
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.last.is_some() && self.largest.is_some()
    }

    /// Reads the last entry. In a closed segment it has the largest timestamp.
    pub(crate) fn load(&mut self, file: &dyn File) -> io::Result<()> {
        if self.is_loaded() {
            return Ok(());
        }
        let last = match self.written.checked_sub(1) {
            Some(index) => Some(TimeEntry::from_bytes(&search::entry(file, index)?)),
            None => None,
        };
        self.last = Some(last);
        self.largest = Some(last);
        Ok(())
    }

    /// Continues without the last entry, which cannot be read.
    pub(crate) fn skip_load(&mut self) {
        self.last = Some(None);
        self.largest = Some(None);
    }

    /// The largest timestamp so far. Call [`TimeIndex::load`] before.
    pub(crate) fn largest(&self) -> Option<TimeEntry> {
        self.largest.flatten()
    }

    /// Takes the timestamp of a batch. Call [`TimeIndex::load`] before.
    pub(crate) fn observe(&mut self, batch: TimeEntry) {
        let largest = self
            .largest()
            .map_or(Timestamp::NONE, |entry| entry.timestamp);
        if batch.timestamp > largest {
            self.largest = Some(Some(batch));
        }
    }

    pub(crate) fn set_largest(&mut self, largest: Option<TimeEntry>) {
        self.largest = Some(largest);
    }

    /// Adds an entry for the largest timestamp so far, unless the last entry has it.
    pub(crate) fn append_largest(&mut self) {
        let Some(largest) = self.largest() else {
            return;
        };
        let last = self
            .last
            .flatten()
            .map_or(Timestamp::NONE, |entry| entry.timestamp);
        if largest.timestamp > last {
            self.unwritten.push(largest);
            self.last = Some(Some(largest));
        }
    }

    /// The current state, for [`TimeIndex::rewind`].
    pub(crate) fn savepoint(&self) -> Savepoint {
        (self.unwritten.len(), self.last, self.largest)
    }

    /// Returns to the state of `savepoint`. None of the later entries were written.
    pub(crate) fn rewind(&mut self, savepoint: Savepoint) {
        let (unwritten, last, largest) = savepoint;
        self.unwritten.truncate(unwritten);
        self.last = last;
        self.largest = largest;
    }

    pub(crate) fn is_buffer_full(&self) -> bool {
        self.unwritten.len() >= UNWRITTEN_MAX
    }

    pub(crate) fn has_unwritten(&self) -> bool {
        !self.unwritten.is_empty()
    }

    /// Writes the entries that are only in memory.
    pub(crate) fn write(&mut self, file: &dyn File) -> io::Result<()> {
        if self.unwritten.is_empty() {
            return Ok(());
        }
        let bytes: Vec<u8> = self
            .unwritten
            .iter()
            .flat_map(|entry| entry.to_bytes())
            .collect();
        file.write_all_at(&[&bytes], u64::from(self.written) * TIME_ENTRY_BYTES as u64)?;
        self.written += self.unwritten.len() as u32;
        self.unwritten.clear();
        Ok(())
    }

    /// The last entry whose timestamp is at most `timestamp`.
    pub(crate) fn floor(
        &self,
        timestamp: Timestamp,
        file: impl FnOnce() -> io::Result<Arc<dyn File>>,
    ) -> io::Result<Option<TimeEntry>> {
        let newest = self.unwritten.iter().rev();
        let found = newest
            .into_iter()
            .find(|entry| entry.timestamp <= timestamp);
        if found.is_some() || self.written == 0 {
            return Ok(found.copied());
        }
        let below =
            |bytes: &[u8; TIME_ENTRY_BYTES]| TimeEntry::from_bytes(bytes).timestamp <= timestamp;
        let file = file()?;
        let after = search::partition_point(&*file, self.written, below)?;
        match after.checked_sub(1) {
            Some(index) => Ok(Some(TimeEntry::from_bytes(&search::entry(&*file, index)?))),
            None => Ok(None),
        }
    }

    /// Removes the entries of batches that end at or after `relative_offset`.
    pub(crate) fn truncate(&mut self, relative_offset: u32, file: &dyn File) -> io::Result<()> {
        // The entries in memory are not written first, because the disk may be full.
        self.unwritten
            .retain(|entry| entry.relative_offset < relative_offset);
        if let Some(last) = self.unwritten.last().copied() {
            self.last = Some(Some(last));
            self.largest = Some(Some(last));
            return file.set_len(u64::from(self.written) * TIME_ENTRY_BYTES as u64);
        }
        let below = |bytes: &[u8; TIME_ENTRY_BYTES]| {
            TimeEntry::from_bytes(bytes).relative_offset < relative_offset
        };
        let retained = search::partition_point(file, self.written, below)?;
        self.reset_to(retained, file)?;
        self.load(file)
    }

    /// Keeps the valid entries at the beginning of the file. They are in order, and their batches end below
    /// `relative_offset`.
    pub(crate) fn retain_valid_below(
        &mut self,
        relative_offset: u32,
        file: &dyn File,
    ) -> io::Result<()> {
        let follows = |last: Option<&[u8; TIME_ENTRY_BYTES]>, next: &[u8; TIME_ENTRY_BYTES]| {
            let next = TimeEntry::from_bytes(next);
            let is_after = |last: TimeEntry| {
                last.timestamp < next.timestamp && last.relative_offset < next.relative_offset
            };
            let is_zeros = next.timestamp.0 == 0 && next.relative_offset == 0;
            let last = last.map(TimeEntry::from_bytes);
            next.relative_offset < relative_offset && last.map_or(!is_zeros, is_after)
        };
        let (count, _) = search::valid_prefix(file, follows)?;
        self.reset_to(count, file)?;
        self.load(file)
    }

    /// Keeps the first `count` entries.
    pub(crate) fn reset_to(&mut self, count: u32, file: &dyn File) -> io::Result<()> {
        *self = TimeIndex::with_file_len(u64::from(count) * TIME_ENTRY_BYTES as u64);
        file.set_len(u64::from(count) * TIME_ENTRY_BYTES as u64)
    }
}
