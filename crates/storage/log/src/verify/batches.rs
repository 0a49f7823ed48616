//! Splits a stream of bytes into batches and verifies their checksums. Only the beginning of one batch is in memory.

use milena_records::{Checksum, HEADER_BYTES, MAGIC_END};

use crate::damage::DamageKind;
use crate::segment::scan::{BatchView, batch_size};

/// This much of a batch holds its header and, in a control batch, the transaction marker.
const HEAD_BYTES_MAX: usize = 2 * HEADER_BYTES;

enum Part {
    /// The bytes up to the magic byte, which include the length.
    Prefix,
    Head {
        batch_bytes: u32,
    },
    Rest(BatchView, Checksum),
}

pub(super) struct BatchSplitter {
    size: u32,
    /// The position of the current batch, and how many of its bytes were consumed.
    position: u32,
    consumed: usize,
    head: [u8; HEAD_BYTES_MAX],
    head_bytes: usize,
    part: Part,
}

impl BatchSplitter {
    pub(super) fn new(size: u32) -> BatchSplitter {
        BatchSplitter {
            size,
            position: 0,
            consumed: 0,
            head: [0; HEAD_BYTES_MAX],
            head_bytes: 0,
            part: Part::Prefix,
        }
    }

    /// Consumes bytes up to the end of the current batch, and returns the batch if it is complete.
    pub(super) fn consume(&mut self, bytes: &mut &[u8]) -> Result<Option<BatchView>, DamageKind> {
        if matches!(self.part, Part::Prefix) && self.fill_head(bytes, MAGIC_END) {
            self.part = Part::Head {
                batch_bytes: self.check_length()?,
            };
        }
        if let Part::Head { batch_bytes } = self.part
            && self.fill_head(bytes, HEAD_BYTES_MAX.min(batch_bytes as usize))
        {
            self.part = self.parse_head(batch_bytes)?;
        }
        let Part::Rest(batch, checksum) = &mut self.part else {
            return Ok(None);
        };

        let piece = take(bytes, batch.size as usize - self.consumed);
        checksum.add(piece);
        self.consumed += piece.len();
        if self.consumed < batch.size as usize {
            return Ok(None);
        }
        if checksum.value() != batch.crc {
            return Err(DamageKind::Checksum);
        }

        let batch = *batch;
        self.position = batch.end();
        self.consumed = 0;
        self.part = Part::Prefix;
        Ok(Some(batch))
    }

    /// The bytes after the header of the batch that was just returned.
    pub(super) fn first_record_bytes(&self) -> &[u8] {
        self.head
            .get(HEADER_BYTES..self.head_bytes)
            .unwrap_or_default()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.position == self.size
    }

    /// Returns whether the head has reached this length.
    fn fill_head(&mut self, bytes: &mut &[u8], length: usize) -> bool {
        let piece = take(bytes, length - self.consumed);
        self.head_bytes = self.consumed + piece.len();
        self.head[self.consumed..self.head_bytes].copy_from_slice(piece);
        self.consumed = self.head_bytes;
        self.head_bytes == length
    }

    fn check_length(&self) -> Result<u32, DamageKind> {
        match batch_size(&self.head) {
            Some(size) if size > self.size - self.position => Err(DamageKind::PartialBatch),
            Some(size) if size as usize >= MAGIC_END => Ok(size),
            _ => Err(DamageKind::InvalidHeader),
        }
    }

    fn parse_head(&self, batch_bytes: u32) -> Result<Part, DamageKind> {
        let head = &self.head[..self.head_bytes];
        let batch =
            BatchView::parse(self.position, batch_bytes, head).ok_or(DamageKind::InvalidHeader)?;
        let mut checksum = Checksum::of_format(batch.magic);
        checksum.add(&head[checksum.covers_from()..]);
        Ok(Part::Rest(batch, checksum))
    }
}

fn take<'a>(bytes: &mut &'a [u8], length_max: usize) -> &'a [u8] {
    let (piece, rest) = bytes.split_at(length_max.min(bytes.len()));
    *bytes = rest;
    piece
}
