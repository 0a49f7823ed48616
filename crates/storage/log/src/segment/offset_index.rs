//! The offset index. An entry has 8 bytes: the last offset of a batch, relative to the segment's base offset, and the
//! batch's position in the log file. There is an entry about every `index.interval.bytes`.
//!
//! A search reads small parts of the file. The newest entries are also in memory, so a reader at the end of the log
//! needs no file access, and the writer can write several entries at once. An entry is only a hint: the reader checks
//! that the batch is really there.

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use milena_base::Offset;
use milena_disk::File;

use crate::error::Malformed;
use crate::segment::search;

/// Size of an entry.
pub const OFFSET_ENTRY_BYTES: usize = 8;
/// Number of entries in memory.
const RING: u32 = 64;
/// The largest number of entries that are only in memory.
const UNWRITTEN_MAX: u32 = 32;

/// An entry of an offset index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetEntry {
    /// Last offset of the batch, relative to the segment's base offset.
    pub relative_offset: u32,
    /// Position of the batch in the log file.
    pub position: u32,
}

impl OffsetEntry {
    pub fn offset(&self, base: Offset) -> Offset {
        base + i64::from(self.relative_offset)
    }

    fn to_word(self) -> u64 {
        u64::from(self.relative_offset) << 32 | u64::from(self.position)
    }

    fn from_word(word: u64) -> OffsetEntry {
        OffsetEntry {
            relative_offset: (word >> 32) as u32,
            position: word as u32,
        }
    }

    fn from_bytes(bytes: &[u8; OFFSET_ENTRY_BYTES]) -> OffsetEntry {
        OffsetEntry::from_word(u64::from_be_bytes(*bytes))
    }
}

/// Parses an offset index file. A preallocated file ends with zeros, so parsing stops at the first entry that is not
/// larger than the one before.
pub fn parse_offset_index(bytes: &[u8]) -> Result<Vec<OffsetEntry>, Malformed> {
    let (chunks, rest) = bytes.as_chunks::<OFFSET_ENTRY_BYTES>();
    if !rest.is_empty() {
        let length = bytes.len();
        return Err(Malformed(format!("offset index of {length} bytes")));
    }
    let entries: Vec<OffsetEntry> = chunks.iter().map(OffsetEntry::from_bytes).collect();
    let ordered = entries
        .windows(2)
        .take_while(|pair| pair[0].relative_offset < pair[1].relative_offset)
        .count();
    let count = match entries.first() {
        Some(first) if ordered == 0 && *first == OffsetEntry::from_word(0) => 0,
        Some(_) => ordered + 1,
        None => 0,
    };
    Ok(entries[..count].to_vec())
}

#[derive(Debug, Default)]
pub(crate) struct OffsetIndex {
    /// Number of all entries.
    count: AtomicU32,
    /// Number of entries in the file.
    written: AtomicU32,
    /// Index of the first entry in memory.
    ring_from: AtomicU32,
    ring: OnceLock<Box<[AtomicU64; RING as usize]>>,
}

impl OffsetIndex {
    /// An index whose file has this size.
    pub(crate) fn with_file_len(bytes: u64) -> OffsetIndex {
        let count = (bytes / OFFSET_ENTRY_BYTES as u64) as u32;
        let index = OffsetIndex::default();
        index.set_count(count);
        index
    }

    pub(crate) fn count(&self) -> u32 {
        self.count.load(Ordering::Acquire)
    }

    /// Size of all entries, with those that are only in memory.
    pub(crate) fn len_bytes(&self) -> u64 {
        u64::from(self.count()) * OFFSET_ENTRY_BYTES as u64
    }

    fn set_count(&self, count: u32) {
        self.ring_from.store(count, Ordering::Release);
        self.written.store(count, Ordering::Release);
        self.count.store(count, Ordering::Release);
    }

    /// Adds an entry at the end. Only the writer calls this, after `Segment::write_index_buffers`.
    pub(crate) fn append(&self, entry: OffsetEntry) {
        let ring = self
            .ring
            .get_or_init(|| Box::new([const { AtomicU64::new(0) }; RING as usize]));
        let count = self.count.load(Ordering::Relaxed);
        debug_assert!(count - self.written.load(Ordering::Relaxed) < UNWRITTEN_MAX);
        ring[(count % RING) as usize].store(entry.to_word(), Ordering::Release);
        self.count.store(count + 1, Ordering::Release);
    }

    /// Whether entries have to be written before more can be added.
    pub(crate) fn is_buffer_full(&self) -> bool {
        !self.has_capacity_for(1)
    }

    /// Whether this many more entries fit into memory.
    pub(crate) fn has_capacity_for(&self, entries: usize) -> bool {
        let unwritten = self.count.load(Ordering::Relaxed) - self.written.load(Ordering::Relaxed);
        unwritten as usize + entries <= UNWRITTEN_MAX as usize
    }

    pub(crate) fn has_unwritten(&self) -> bool {
        self.count.load(Ordering::Relaxed) != self.written.load(Ordering::Relaxed)
    }

    /// Writes the entries that are only in memory.
    pub(crate) fn write(&self, file: &dyn File) -> io::Result<()> {
        let from = self.written.load(Ordering::Relaxed);
        let to = self.count();
        let Some(ring) = self.ring.get().filter(|_| from < to) else {
            return Ok(());
        };
        let mut bytes = [0; UNWRITTEN_MAX as usize * OFFSET_ENTRY_BYTES];
        let mut length = 0;
        for index in from..to {
            let word = ring[(index % RING) as usize].load(Ordering::Relaxed);
            bytes[length..length + OFFSET_ENTRY_BYTES].copy_from_slice(&word.to_be_bytes());
            length += OFFSET_ENTRY_BYTES;
        }
        file.write_all_at(
            &[&bytes[..length]],
            u64::from(from) * OFFSET_ENTRY_BYTES as u64,
        )?;
        self.written.store(to, Ordering::Release);
        Ok(())
    }

    /// The last entry whose offset is at most `relative_offset`.
    pub(crate) fn floor(
        &self,
        relative_offset: u32,
        file: impl FnOnce() -> io::Result<std::sync::Arc<dyn File>>,
    ) -> io::Result<Option<OffsetEntry>> {
        let (ring_from, in_ring) = self.newest();
        let found = in_ring
            .rev()
            .map(|index| self.in_ring(index))
            .find(|entry| entry.relative_offset <= relative_offset);
        if found.is_some() || ring_from == 0 {
            return Ok(found);
        }
        let below = |bytes: &[u8; OFFSET_ENTRY_BYTES]| {
            OffsetEntry::from_bytes(bytes).relative_offset <= relative_offset
        };
        let file = file()?;
        let after = search::partition_point(&*file, ring_from, below)?;
        match after.checked_sub(1) {
            Some(index) => Ok(Some(OffsetEntry::from_bytes(&search::entry(
                &*file, index,
            )?))),
            None => Ok(None),
        }
    }

    /// The first entry whose batch begins at or after `position`.
    pub(crate) fn first_at_position(
        &self,
        position: u64,
        file: impl FnOnce() -> io::Result<std::sync::Arc<dyn File>>,
    ) -> io::Result<Option<OffsetEntry>> {
        let (ring_from, mut in_ring) = self.newest();
        // The file is not needed for a position after the oldest entry in memory.
        let is_recent =
            !in_ring.is_empty() && u64::from(self.in_ring(ring_from).position) < position;
        if ring_from > 0 && !is_recent {
            let below = |bytes: &[u8; OFFSET_ENTRY_BYTES]| {
                u64::from(OffsetEntry::from_bytes(bytes).position) < position
            };
            let file = file()?;
            let at = search::partition_point(&*file, ring_from, below)?;
            if at < ring_from {
                return Ok(Some(OffsetEntry::from_bytes(&search::entry(&*file, at)?)));
            }
        }
        Ok(in_ring
            .by_ref()
            .map(|index| self.in_ring(index))
            .find(|entry| u64::from(entry.position) >= position))
    }

    /// The last entry.
    pub(crate) fn last(
        &self,
        file: impl FnOnce() -> io::Result<std::sync::Arc<dyn File>>,
    ) -> io::Result<Option<OffsetEntry>> {
        self.floor(u32::MAX, file)
    }

    /// The number of valid entries at the beginning of the file, and the last of them. They are in order, and their
    /// batches end below `relative_offset`. After a crash, the rest of the file may hold anything.
    pub(crate) fn valid_entries_below(
        relative_offset: u32,
        file: &dyn File,
    ) -> io::Result<(u32, Option<OffsetEntry>)> {
        let follows = |last: Option<&[u8; OFFSET_ENTRY_BYTES]>, next: &[u8; OFFSET_ENTRY_BYTES]| {
            let next = OffsetEntry::from_bytes(next);
            let last = last.map(OffsetEntry::from_bytes);
            let is_after = |last: OffsetEntry| {
                last.relative_offset < next.relative_offset && last.position < next.position
            };
            // The first batch never has an entry, so an entry of zeros is not valid.
            next.relative_offset < relative_offset && last.map_or(next.position > 0, is_after)
        };
        let (count, last) = search::valid_prefix(file, follows)?;
        Ok((count, last.as_ref().map(OffsetEntry::from_bytes)))
    }

    /// Removes the entries of batches that end at or after `relative_offset`, also from the file. A reader that still
    /// uses such an entry finds no batch there.
    pub(crate) fn truncate(&self, relative_offset: u32, file: &dyn File) -> io::Result<()> {
        let written = self.written.load(Ordering::Relaxed);
        let count = self.count();
        // The entries in memory are not written first, because the disk may be full.
        let is_retained = |index: &u32| self.in_ring(*index).relative_offset < relative_offset;
        if let Some(last) = (written..count).rev().find(is_retained) {
            let (ring_from, _) = self.newest();
            self.ring_from.store(ring_from, Ordering::Release);
            self.count.store(last + 1, Ordering::Release);
            return file.set_len(u64::from(written) * OFFSET_ENTRY_BYTES as u64);
        }
        let below = |bytes: &[u8; OFFSET_ENTRY_BYTES]| {
            OffsetEntry::from_bytes(bytes).relative_offset < relative_offset
        };
        let retained = search::partition_point(file, written, below)?;
        self.reset_to(retained, file)
    }

    /// Keeps only the first `count` entries, after the batches of the others could not be written. Some more entries
    /// may be lost, which only makes searches slower.
    pub(crate) fn rewind(&self, count: u32, file: &dyn File) -> io::Result<()> {
        let written = self.written.load(Ordering::Relaxed);
        self.set_count(count.min(written));
        if written > count {
            file.set_len(self.len_bytes())
        } else {
            Ok(())
        }
    }

    /// Keeps the first `count` entries.
    pub(crate) fn reset_to(&self, count: u32, file: &dyn File) -> io::Result<()> {
        self.set_count(count);
        file.set_len(u64::from(count) * OFFSET_ENTRY_BYTES as u64)
    }

    /// Index of the first entry in memory, and the range of entries there.
    fn newest(&self) -> (u32, std::ops::Range<u32>) {
        let count = self.count();
        let from = self
            .ring_from
            .load(Ordering::Acquire)
            .max(count.saturating_sub(RING))
            .min(count);
        (from, from..count)
    }

    fn in_ring(&self, index: u32) -> OffsetEntry {
        let word = self.ring.get().map_or(0, |ring| {
            ring[(index % RING) as usize].load(Ordering::Acquire)
        });
        OffsetEntry::from_word(word)
    }
}
