//! LZ4 frames as Kafka reads and writes them. Blocks are independent and have at most 4 MiB. Checksums of blocks are
//! verified. The checksum and the size of the content are verified only in new batches.

use std::io;

use lz4::block::CompressionMode;
use xxhash_rust::xxh32::{Xxh32, xxh32};

use super::buffer::Buffer;
use super::{Framing, corrupt};

const MAGIC: u32 = 0x184D_2204;
const UNCOMPRESSED_BLOCK: u32 = 0x8000_0000;
/// Kafka writes blocks of 64 KiB.
const BLOCK_BYTES: usize = 64 * 1024;
const BLOCK_BYTES_CODE: u8 = 4;
/// Version 1, independent blocks, no checksums.
const FLAGS: u8 = 0x60;
/// One byte of a block becomes at most 255 bytes.
const RATIO_MAX: usize = 255;
/// At this level, Kafka uses the fast compressor.
const FAST_LEVEL: i32 = 9;

pub(super) struct Lz4Decoder<'a> {
    rest: &'a [u8],
    block_bytes_max: usize,
    block_checksums: bool,
    has_content_checksum: bool,
    /// The size of the content according to the header; 0 if it is unknown.
    announced_bytes: u64,
    content_bytes: u64,
    /// The checksum of the content so far, if it is verified.
    checksum: Option<Xxh32>,
    /// The word that ended the frame. It is 0 for a regular end mark.
    end_mark: Option<u32>,
}

impl<'a> Lz4Decoder<'a> {
    pub(super) fn new(compressed: &'a [u8]) -> io::Result<Lz4Decoder<'a>> {
        let (reader, is_intact) = Lz4Decoder::open(compressed)?;
        if is_intact {
            Ok(reader)
        } else {
            Err(corrupt("invalid LZ4 frame header checksum"))
        }
    }

    /// Opens a frame without verifying the header checksum.
    pub(super) fn without_header_check(compressed: &'a [u8]) -> io::Result<Lz4Decoder<'a>> {
        Lz4Decoder::open(compressed).map(|(reader, _)| reader)
    }

    fn open(compressed: &'a [u8]) -> io::Result<(Lz4Decoder<'a>, bool)> {
        let mut reader = Lz4Decoder {
            rest: compressed,
            block_bytes_max: 0,
            block_checksums: false,
            has_content_checksum: false,
            announced_bytes: 0,
            content_bytes: 0,
            checksum: None,
            end_mark: None,
        };
        let is_intact = reader.read_header()?;
        Ok((reader, is_intact))
    }

    pub(super) fn verify_content(&mut self) {
        self.checksum = self.has_content_checksum.then(|| Xxh32::new(0));
    }

    pub(super) fn framing(&self) -> Framing {
        let mut rest = self.rest;
        if self
            .end_mark
            .is_none_or(|word| word & !UNCOMPRESSED_BLOCK != 0)
        {
            return Framing::Invalid("the LZ4 frame has an empty block");
        }
        if let Some(checksum) = &self.checksum {
            let Some((stored, after)) = rest.split_first_chunk() else {
                return Framing::Invalid("the LZ4 frame ends before its content checksum");
            };
            if u32::from_le_bytes(*stored) != checksum.digest() {
                return Framing::Invalid("invalid LZ4 content checksum");
            }
            rest = after;
        }
        if ![0, self.content_bytes].contains(&self.announced_bytes) {
            Framing::Invalid("invalid LZ4 content size")
        } else if rest.is_empty() && self.end_mark == Some(0) {
            Framing::Regular
        } else {
            Framing::Irregular
        }
    }

    fn take(&mut self, count: usize) -> io::Result<&'a [u8]> {
        if self.rest.len() < count {
            return Err(corrupt("LZ4 stream cut short"));
        }
        let (bytes, rest) = self.rest.split_at(count);
        self.rest = rest;
        Ok(bytes)
    }

    fn take_u32(&mut self) -> io::Result<u32> {
        self.take(4)
            .map(|bytes| u32::from_le_bytes(*bytes.first_chunk().expect("four bytes")))
    }

    /// Returns whether the checksum of the head is right.
    fn read_header(&mut self) -> io::Result<bool> {
        if self.take_u32()? != MAGIC {
            return Err(corrupt("not an LZ4 frame"));
        }
        let descriptor = self.rest;
        let [flags, block] = *self.take(2)?.first_chunk().expect("two bytes");
        if flags & 0x03 != 0 || flags >> 6 != 1 || block & 0x8f != 0 {
            return Err(corrupt("unknown flags of an LZ4 frame"));
        }
        if flags & 0x20 == 0 {
            return Err(corrupt("LZ4 blocks that depend on each other"));
        }
        if block >> 4 < 4 {
            return Err(corrupt("unknown block size of an LZ4 frame"));
        }
        self.block_bytes_max = 1 << (2 * (block >> 4) + 8);
        self.block_checksums = flags & 0x10 != 0;
        self.has_content_checksum = flags & 0x04 != 0;
        let sized = flags & 0x08 != 0;
        if sized {
            let bytes = self.take(8)?.first_chunk().expect("eight bytes");
            self.announced_bytes = u64::from_le_bytes(*bytes);
        }
        let descriptor = &descriptor[..if sized { 10 } else { 2 }];
        Ok(self.take(1)?[0] == (xxh32(descriptor, 0) >> 8) as u8)
    }

    /// Decompresses one block and returns its size. Size 0 ends the stream, also for an empty block, as in Kafka.
    pub(super) fn next_block(&mut self, buffer: &mut Buffer) -> io::Result<usize> {
        if self.end_mark.is_some() {
            return Ok(0);
        }
        let word = self.take_u32()?;
        let length = (word & !UNCOMPRESSED_BLOCK) as usize;
        if length == 0 {
            self.end_mark = Some(word);
            return Ok(0);
        }
        if length > self.block_bytes_max {
            return Err(corrupt("LZ4 block longer than its frame allows"));
        }
        let block = self.take(length)?;
        let size = if word & UNCOMPRESSED_BLOCK != 0 {
            buffer.reserve(length).copy_from_slice(block);
            length
        } else {
            let capacity = length.saturating_mul(RATIO_MAX).min(self.block_bytes_max);
            lz4::block::decompress_to_buffer(
                block,
                Some(capacity as i32),
                buffer.reserve(capacity),
            )?
        };
        if self.block_checksums && self.take_u32()? != xxh32(block, 0) {
            return Err(corrupt("invalid LZ4 block checksum"));
        }
        if size == 0 {
            self.end_mark = Some(word);
        }
        self.content_bytes += size as u64;
        if let Some(checksum) = &mut self.checksum {
            checksum.update(buffer.get(0..size));
        }
        Ok(size)
    }
}

/// Replaces the checksum of a frame's head by the one that Kafka's first LZ4 clients expect. It covers the magic number,
/// too (KAFKA-3160).
pub(crate) fn use_old_checksum(frame: &mut [u8]) {
    frame[6] = (xxh32(&frame[..6], 0) >> 8) as u8;
}

pub(crate) struct Lz4Encoder {
    out: Vec<u8>,
    pending: Vec<u8>,
    mode: CompressionMode,
}

impl Lz4Encoder {
    pub(super) fn new(level: i32, mut out: Vec<u8>) -> Lz4Encoder {
        let descriptor = [FLAGS, BLOCK_BYTES_CODE << 4];
        out.extend_from_slice(&MAGIC.to_le_bytes());
        out.extend_from_slice(&descriptor);
        out.push((xxh32(&descriptor, 0) >> 8) as u8);
        let mode = match level {
            FAST_LEVEL => CompressionMode::DEFAULT,
            level => CompressionMode::HIGHCOMPRESSION(level),
        };
        Lz4Encoder {
            out,
            pending: Vec::with_capacity(BLOCK_BYTES),
            mode,
        }
    }

    pub(super) fn written(&self) -> usize {
        self.out.len()
    }

    pub(super) fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            if self.pending.len() == BLOCK_BYTES {
                self.flush_block()?;
            }
            let count = bytes.len().min(BLOCK_BYTES - self.pending.len());
            self.pending.extend_from_slice(&bytes[..count]);
            bytes = &bytes[count..];
        }
        Ok(())
    }

    fn flush_block(&mut self) -> io::Result<()> {
        let length_at = self.out.len();
        let block_at = length_at + 4;
        let capacity = lz4::block::compress_bound(self.pending.len())?;
        self.out.resize(block_at + capacity, 0);
        let mut length = lz4::block::compress_to_buffer(
            &self.pending,
            Some(self.mode),
            false,
            &mut self.out[block_at..],
        )?;
        let mut word = length as u32;
        if length >= self.pending.len() {
            length = self.pending.len();
            word = length as u32 | UNCOMPRESSED_BLOCK;
            self.out[block_at..block_at + length].copy_from_slice(&self.pending);
        }
        self.out.truncate(block_at + length);
        self.out[length_at..block_at].copy_from_slice(&word.to_le_bytes());
        self.pending.clear();
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<Vec<u8>> {
        if !self.pending.is_empty() {
            self.flush_block()?;
        }
        self.out.extend_from_slice(&0u32.to_le_bytes());
        Ok(self.out)
    }
}
