//! Scans the batches of a log file. Only their headers are read.
//!
//! Old logs still have messages of formats 0 and 1. Each is a batch here.

use std::io;
use std::sync::Arc;

use milena_base::{Epoch, Offset, Timestamp};
use milena_disk::File;
use milena_records::{BatchHeader, BatchPrefix, Checksum, Compression, HEADER_BYTES, MAGIC_END};

/// A message of format 0 or 1 has at least its attributes, which are the byte after the magic byte.
const OLD_MESSAGE_BYTES_MIN: usize = MAGIC_END + 1;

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
    pub crc: u32,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    is_control: bool,
    is_transactional: bool,
    is_old_wrapper: bool,
    is_sparse: bool,
}

impl BatchView {
    pub(crate) fn end(&self) -> u32 {
        self.position + self.size
    }

    /// A batch that compaction has emptied consists of its header. That is impossible in formats 0 and 1.
    pub(crate) fn has_records(&self) -> bool {
        self.magic < 2 || self.size as usize > HEADER_BYTES
    }

    /// Whether some of its offsets have no record.
    pub(crate) fn is_sparse(&self) -> bool {
        self.is_sparse
    }

    pub(crate) fn is_control(&self) -> bool {
        self.is_control
    }

    pub(crate) fn is_transactional(&self) -> bool {
        self.is_transactional
    }

    /// Whether this is a compressed message of format 0 or 1. Its base offset is not known: `base_offset` is that of the
    /// last record.
    pub(crate) fn is_old_wrapper(&self) -> bool {
        self.is_old_wrapper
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
        let header = BatchHeader::parse_stored(head)?;
        let is_old = header.is_old();
        let size_min = if is_old {
            OLD_MESSAGE_BYTES_MIN
        } else {
            HEADER_BYTES
        };
        let base_offset = header.base_offset();
        let delta = header.last_offset_delta();
        if (size as usize) < size_min || base_offset < Offset::ZERO || delta < 0 {
            return None;
        }

        // Callers compute the offset after the batch, so that must not overflow either.
        let last_offset = Offset(base_offset.0.checked_add(i64::from(delta))?);
        if last_offset >= Offset::MAX {
            return None;
        }

        Some(BatchView {
            position,
            size,
            magic: header.magic() as u8,
            base_offset,
            last_offset,
            leader_epoch: header.leader_epoch(),
            base_timestamp: if is_old {
                Timestamp::NONE
            } else {
                header.base_timestamp()
            },
            max_timestamp: header.max_timestamp(),
            crc: header.crc(),
            producer_id: header.producer_id(),
            producer_epoch: header.producer_epoch(),
            base_sequence: header.base_sequence(),
            is_control: header.is_control(),
            is_sparse: !is_old && !header.is_dense(),
            is_transactional: header.is_transactional(),
            is_old_wrapper: is_old && header.compression() != Ok(Compression::None),
        })
    }
}

/// The size of the batch that begins with `head`, unless its length is negative.
pub(crate) fn batch_size(head: &[u8]) -> Option<u32> {
    let prefix = BatchPrefix::parse(head)?;
    (prefix.length >= 0).then_some(prefix.size() as u32)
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

#[cfg(test)]
mod tests {
    use super::*;

    /// A header in which every other byte is 1, which is also the id of gzip.
    fn head(magic: u8) -> [u8; HEADER_BYTES] {
        let mut head = [1; HEADER_BYTES];
        head[MAGIC_END - 1] = magic;
        head
    }

    #[test]
    fn a_torn_old_message_has_only_its_complete_fields() {
        for length in MAGIC_END..=HEADER_BYTES {
            let view = BatchView::parse(0, 100, &head(1)[..length]).unwrap();
            assert_eq!(view.is_old_wrapper(), length > 17, "{length}");
            assert_eq!(
                view.max_timestamp == Timestamp::NONE,
                length < 26,
                "{length}"
            );
            assert_eq!(view.base_timestamp, Timestamp::NONE);
        }
    }

    #[test]
    fn an_unknown_format_or_an_impossible_size_is_not_a_batch() {
        for (magic, size, is_batch) in [
            (0, 17, false),
            (0, 18, true),
            (2, 60, false),
            (2, 61, true),
            (3, 61, false),
            (255, 61, false),
        ] {
            let view = BatchView::parse(0, size, &head(magic));
            assert_eq!(view.is_some(), is_batch, "format {magic}, size {size}");
        }
        assert_eq!(BatchView::parse(0, 61, &head(2)[..60]), None);
    }
}
