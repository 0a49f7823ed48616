//! Scans the batches of a log file. Only their headers are read.
//!
//! Old logs still have messages of formats 0 and 1. Each is a batch here.

use std::io;
use std::sync::Arc;

use milena_base::{Epoch, Offset, Timestamp};
use milena_disk::File;
use milena_records::OldCrc;

/// Bytes of a batch header of format 2.
pub(crate) const HEADER_BYTES: usize = 61;
/// Number of bytes before those that the length field counts.
const LENGTH_OVERHEAD: u32 = 12;
/// Number of bytes up to the message format ("magic"), with it.
pub(crate) const MAGIC_END: usize = 17;
/// Size of a message header of format 1, with the timestamp.
const LEGACY_BYTES: usize = 26;
/// The CRC of format 2 covers the bytes from here on.
const CRC_COVERS_FROM: usize = 21;
/// The CRC of formats 0 and 1 covers the bytes from here on.
const LEGACY_CRC_COVERS_FROM: usize = 16;

const CONTROL: i16 = 1 << 5;
const TRANSACTIONAL: i16 = 1 << 4;
const CODEC_MASK: i16 = 0x07;

/// The header of a batch in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchView {
    /// Position of the batch in the file.
    pub position: u32,
    /// Size of the whole batch.
    pub size: u32,
    pub magic: u8,
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub leader_epoch: Epoch,
    /// As the producer set it, unless compaction has replaced it. Formats 0 and 1 have none.
    pub base_timestamp: Timestamp,
    pub max_timestamp: Timestamp,
    pub attributes: i16,
    pub crc: u32,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
}

impl BatchView {
    pub(crate) fn end(&self) -> u32 {
        self.position + self.size
    }

    pub(crate) fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    pub(crate) fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    /// Whether this is a compressed message of format 0 or 1. Its base offset is not known: `base_offset` is that of the
    /// last record.
    pub(crate) fn is_old_wrapper(&self) -> bool {
        self.magic < 2 && self.attributes != 0
    }

    pub(crate) fn last_sequence(&self) -> i32 {
        if self.base_sequence < 0 {
            return self.base_sequence;
        }
        let delta = self.last_offset - self.base_offset;
        ((i64::from(self.base_sequence) + delta) & i64::from(i32::MAX)) as i32
    }

    /// Parses the header of a batch with `size` bytes. `head` reaches at least to the magic byte.
    pub(crate) fn parse(position: u32, size: u32, head: &[u8]) -> Option<BatchView> {
        let view = match (head[16], head.first_chunk()) {
            (2, Some(head)) => BatchView::from_current_format(position, size, head),
            (0 | 1, _) => BatchView::from_legacy_format(position, size, head),
            _ => None,
        };
        // Callers compute the offset after the batch.
        view.filter(|view| view.last_offset < Offset::MAX)
    }

    fn from_current_format(
        position: u32,
        size: u32,
        head: &[u8; HEADER_BYTES],
    ) -> Option<BatchView> {
        let base_offset = Offset(i64_at(head, 0));
        let delta = i32_at(head, 23);
        if delta < 0 || (size as usize) < HEADER_BYTES || base_offset < Offset::ZERO {
            return None;
        }
        Some(BatchView {
            position,
            size,
            magic: head[16],
            base_offset,
            last_offset: Offset(base_offset.0.checked_add(i64::from(delta))?),
            leader_epoch: Epoch(i32_at(head, 12)),
            base_timestamp: Timestamp(i64_at(head, 27)),
            max_timestamp: Timestamp(i64_at(head, 35)),
            attributes: i16::from_be_bytes([head[21], head[22]]),
            crc: i32_at(head, 17) as u32,
            producer_id: i64_at(head, 43),
            producer_epoch: i16::from_be_bytes([head[51], head[52]]),
            base_sequence: i32_at(head, 53),
        })
    }

    /// A message, or a set of compressed messages, of format 0 or 1. Its offset is that of its last record.
    fn from_legacy_format(position: u32, size: u32, head: &[u8]) -> Option<BatchView> {
        let offset = Offset(i64_at(head, 0));
        let has_timestamp = head[16] == 1 && head.len() >= LEGACY_BYTES;
        if (size as usize) < LEGACY_BYTES - 8 || offset < Offset::ZERO {
            return None;
        }
        Some(BatchView {
            position,
            size,
            magic: head[16],
            base_offset: offset,
            last_offset: offset,
            leader_epoch: Epoch::NONE,
            base_timestamp: Timestamp::NONE,
            max_timestamp: if has_timestamp {
                Timestamp(i64_at(head, 18))
            } else {
                Timestamp::NONE
            },
            // A crash may have left only the 17 bytes before them.
            attributes: head.get(17).map_or(0, |byte| i16::from(*byte)) & CODEC_MASK,
            crc: i32_at(head, 12) as u32,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
        })
    }
}

/// The size of the batch that begins with `head`, unless its length is negative.
pub(crate) fn batch_size(head: &[u8]) -> Option<u32> {
    let length = u32::try_from(i32_at(head, 8)).ok()?;
    Some(length + LENGTH_OVERHEAD)
}

/// The checksum of a batch, computed piece by piece.
pub(crate) enum Checksum {
    Current(u32),
    /// Formats 0 and 1.
    Legacy(OldCrc),
}

impl Checksum {
    pub(crate) fn of_format(magic: u8) -> Checksum {
        match magic {
            0 | 1 => Checksum::Legacy(OldCrc::new()),
            _ => Checksum::Current(0),
        }
    }

    /// The number of bytes at the beginning of a batch that are not covered.
    pub(crate) fn covers_from(&self) -> usize {
        match self {
            Checksum::Current(_) => CRC_COVERS_FROM,
            Checksum::Legacy(_) => LEGACY_CRC_COVERS_FROM,
        }
    }

    pub(crate) fn add(&mut self, bytes: &[u8]) {
        match self {
            Checksum::Current(crc) => *crc = milena_records::crc32c_append(*crc, bytes),
            Checksum::Legacy(crc) => crc.update(bytes),
        }
    }

    pub(crate) fn value(&self) -> u32 {
        match self {
            Checksum::Current(crc) => *crc,
            Checksum::Legacy(crc) => crc.sum(),
        }
    }
}

fn i64_at(bytes: &[u8], at: usize) -> i64 {
    let mut field = [0; 8];
    field.copy_from_slice(&bytes[at..at + 8]);
    i64::from_be_bytes(field)
}

fn i32_at(bytes: &[u8], at: usize) -> i32 {
    let mut field = [0; 4];
    field.copy_from_slice(&bytes[at..at + 4]);
    i32::from_be_bytes(field)
}

/// A small part of a file. One read is enough for several headers.
pub(crate) type SmallWindow = [u8; 4096];

/// A scan of the batches of a log file between two positions.
pub(crate) struct Scan<W> {
    file: Arc<dyn File>,
    position: u32,
    end: u32,
    window: W,
    window_at: u64,
    window_len: usize,
}

/// The result of one step.
pub(crate) enum Step {
    Batch(BatchView),
    /// There is no further batch, or only an incomplete one.
    End,
    /// The next bytes are not a batch.
    Corrupt,
}

impl Scan<SmallWindow> {
    pub(crate) fn small(file: Arc<dyn File>, position: u32, end: u32) -> Scan<SmallWindow> {
        Scan::new(file, position, end, [0; 4096])
    }
}

impl Scan<Vec<u8>> {
    pub(crate) fn large(file: Arc<dyn File>, position: u32, end: u32) -> Scan<Vec<u8>> {
        let window = (end.saturating_sub(position) as usize).min(256 * 1024);
        Scan::new(file, position, end, vec![0; window])
    }
}

impl<W: AsMut<[u8]> + AsRef<[u8]>> Scan<W> {
    fn new(file: Arc<dyn File>, position: u32, end: u32, window: W) -> Scan<W> {
        Scan {
            file,
            position,
            end,
            window,
            window_at: 0,
            window_len: 0,
        }
    }

    /// The position of the scan.
    pub(crate) fn position(&self) -> u32 {
        self.position
    }

    /// Continues the scan at a batch that begins at `position`.
    pub(crate) fn seek(&mut self, position: u32) {
        self.position = position;
    }

    /// Reads the batch header at the current position, and moves to the next batch.
    pub(crate) fn step(&mut self) -> io::Result<Step> {
        let remaining = u64::from(self.end - self.position.min(self.end));
        if remaining < MAGIC_END as u64 {
            return Ok(Step::End);
        }
        let position = self.position;
        let read_length = remaining.min(HEADER_BYTES as u64) as usize;
        let head = self.bytes(u64::from(position), read_length)?;
        let Some(size) = batch_size(head) else {
            return Ok(Step::Corrupt);
        };
        let Some(view) = BatchView::parse(position, size, head) else {
            let is_header_cut = read_length < HEADER_BYTES && u64::from(size) > remaining;
            return Ok(if is_header_cut {
                Step::End
            } else {
                Step::Corrupt
            });
        };
        if u64::from(size) > remaining {
            return Ok(Step::End);
        }
        self.position = view.end();
        Ok(Step::Batch(view))
    }

    /// Like [`Scan::step`], but damaged bytes are an error.
    pub(crate) fn next(&mut self) -> io::Result<Option<BatchView>> {
        match self.step()? {
            Step::Batch(view) => Ok(Some(view)),
            Step::End => Ok(None),
            Step::Corrupt => {
                let text = format!("no batch at position {}", self.position);
                Err(invalid(text))
            }
        }
    }

    /// Whether the CRC of the batch matches. (A torn header of format 2 can look like one of format 0. The CRC of
    /// format 0 shows the difference.)
    pub(crate) fn is_intact(&mut self, batch: &BatchView) -> io::Result<bool> {
        let mut checksum = Checksum::of_format(batch.magic);
        let mut at = u64::from(batch.position) + checksum.covers_from() as u64;
        let end = u64::from(batch.end());
        let capacity = self.window.as_ref().len() as u64;
        while at < end {
            let length = (end - at).min(capacity) as usize;
            checksum.add(self.bytes(at, length)?);
            at += length as u64;
        }
        Ok(checksum.value() == batch.crc)
    }

    /// A whole batch. A small one has usually been read together with its header.
    pub(crate) fn batch_bytes(&mut self, batch: &BatchView) -> io::Result<Vec<u8>> {
        let size = batch.size as usize;
        if size > self.window.as_ref().len() {
            return read_batch(&*self.file, batch);
        }
        Ok(self.bytes(batch.position.into(), size)?.to_vec())
    }

    /// `length` bytes at `position`, at most the size of the window.
    fn bytes(&mut self, position: u64, length: usize) -> io::Result<&[u8]> {
        let buffered = self.window_at..self.window_at + self.window_len as u64;
        if !(buffered.start <= position && position + length as u64 <= buffered.end) {
            let window = self.window.as_mut();
            let remaining = u64::from(self.end).saturating_sub(position);
            let read_length = remaining.min(window.len() as u64) as usize;
            self.window_len = 0;
            let read = self.file.read_at(&mut window[..read_length], position)?;
            if read < length {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.window_at = position;
            self.window_len = read;
        }
        let at = (position - self.window_at) as usize;
        Ok(&self.window.as_ref()[at..at + length])
    }
}

pub(crate) fn invalid(error: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}

/// Reads a whole batch.
pub(crate) fn read_batch(file: &dyn File, batch: &BatchView) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; batch.size as usize];
    file.read_exact_at(&mut bytes, u64::from(batch.position))?;
    Ok(bytes)
}
