//! Reads the structure of records without keeping them, from memory or from a compressed stream of any length. It needs
//! a fixed amount of memory.

use std::io::BufRead;

use milena_base::varint;

use crate::codec::Framing;
use crate::{Decoder, RecordError};

/// The bytes with the records.
pub(crate) trait RecordSource: Sized {
    /// The next byte. [`RecordError::Cut`] at the end.
    fn byte(&mut self) -> Result<u8, RecordError>;
    /// Passes the next `count` bytes to `sink`, in pieces that are not empty. It is an error if there are fewer.
    fn read_pieces(&mut self, count: usize, sink: impl FnMut(&[u8])) -> Result<(), RecordError>;
    /// Number of bytes so far.
    fn position(&self) -> u64;
    fn at_end(&mut self) -> Result<bool, RecordError>;

    /// Skips bytes. It is an error if there are fewer.
    #[inline]
    fn skip(&mut self, count: usize) -> Result<(), RecordError> {
        self.read_pieces(count, |_| {})
    }

    /// Reads one record of at most `max` bytes.
    #[inline]
    fn record(&mut self, max: u32) -> Result<RecordHead, RecordError> {
        walk_record(self, max)
    }

    /// A zigzag-encoded int of at most 5 bytes. More than 32 bits are ignored, as in Kafka.
    #[inline(always)]
    fn varint(&mut self) -> Result<i32, RecordError> {
        match varint::read(varint::INT_BYTES, || self.byte())? {
            Some(value) => Ok(varint::unzigzag(u64::from(value as u32)) as i32),
            None => Err(RecordError::Malformed("a varint of more than 5 bytes")),
        }
    }

    /// A zigzag-encoded long of at most 10 bytes.
    #[inline(always)]
    fn varlong(&mut self) -> Result<i64, RecordError> {
        match varint::read(varint::LONG_BYTES, || self.byte())? {
            Some(value) => Ok(varint::unzigzag(value)),
            None => Err(RecordError::Malformed("a varlong of more than 10 bytes")),
        }
    }
}

/// The fixed fields of a record. Keys, values and headers are skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHead {
    /// Number of bytes after the length.
    pub body_bytes: u32,
    pub attributes: i8,
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    /// Negative if the key is null.
    pub key_bytes: i32,
    /// Negative if the value is null.
    pub value_bytes: i32,
    pub headers: u32,
}

/// Reads the length of a record, which can be at most `max`.
#[inline(always)]
pub(crate) fn walk_length(source: &mut impl RecordSource, max: u32) -> Result<u32, RecordError> {
    let length = source.varint()?;
    let length = u32::try_from(length).map_err(|_| RecordError::Malformed("a negative length"))?;
    if length > max {
        Err(RecordError::TooLarge { bytes: length, max })
    } else {
        Ok(length)
    }
}

/// Reads one record. Its fields have to fill its length exactly.
#[inline(always)]
fn walk_record(source: &mut impl RecordSource, max: u32) -> Result<RecordHead, RecordError> {
    let body_bytes = walk_length(source, max)?;
    let end = source.position() + u64::from(body_bytes);
    let attributes = source.byte()? as i8;
    let timestamp_delta = source.varlong()?;
    let offset_delta = source.varint()?;
    let key_bytes = walk_bytes(source)?;
    let value_bytes = walk_bytes(source)?;
    let headers = walk_headers(source, end)?;
    if source.position() != end {
        return Err(RecordError::Malformed(
            "a length that does not match its fields",
        ));
    }
    Ok(RecordHead {
        body_bytes,
        attributes,
        timestamp_delta,
        offset_delta,
        key_bytes,
        value_bytes,
        headers,
    })
}

#[inline(always)]
fn walk_bytes(source: &mut impl RecordSource) -> Result<i32, RecordError> {
    let length = source.varint()?;
    if length > 0 {
        source.skip(length as usize)?;
    }
    Ok(length)
}

#[inline(always)]
fn walk_headers(source: &mut impl RecordSource, end: u64) -> Result<u32, RecordError> {
    let count = u32::try_from(source.varint()?)
        .map_err(|_| RecordError::Malformed("a negative number of headers"))?;
    if u64::from(count) > end.saturating_sub(source.position()) {
        return Err(RecordError::Malformed("more headers than bytes"));
    }
    for _ in 0..count {
        if walk_bytes(source)? < 0 {
            return Err(RecordError::Malformed("a header without a key"));
        }
        walk_bytes(source)?;
    }
    Ok(count)
}

/// Bytes in memory.
pub(crate) struct SliceSource<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> SliceSource<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> SliceSource<'a> {
        SliceSource { bytes, at: 0 }
    }

    pub(crate) fn starting_at(bytes: &'a [u8], at: usize) -> SliceSource<'a> {
        SliceSource { bytes, at }
    }
}

impl RecordSource for SliceSource<'_> {
    #[inline]
    fn byte(&mut self) -> Result<u8, RecordError> {
        let byte = *self.bytes.get(self.at).ok_or(RecordError::Cut)?;
        self.at += 1;
        Ok(byte)
    }

    #[inline]
    fn read_pieces(
        &mut self,
        count: usize,
        mut sink: impl FnMut(&[u8]),
    ) -> Result<(), RecordError> {
        let piece = self.bytes.get(self.at..self.at + count);
        let piece = piece.ok_or(RecordError::Cut)?;
        if count > 0 {
            sink(piece);
        }
        self.at += count;
        Ok(())
    }

    #[inline]
    fn position(&self) -> u64 {
        self.at as u64
    }

    fn at_end(&mut self) -> Result<bool, RecordError> {
        Ok(self.at == self.bytes.len())
    }
}

/// A compressed stream, of which a small part is in memory.
pub(crate) struct StreamSource<'a> {
    decoder: Decoder<'a>,
    position: u64,
    bytes_max: u64,
}

impl<'a> StreamSource<'a> {
    /// `bytes_max` limits the decompressed size of the whole stream.
    pub(crate) fn new(decoder: Decoder<'a>, bytes_max: u64) -> StreamSource<'a> {
        StreamSource {
            decoder,
            position: 0,
            bytes_max,
        }
    }

    /// The next decompressed bytes. They are empty only at the end of the stream.
    fn fill(&mut self) -> Result<&[u8], RecordError> {
        let bytes = self.decoder.fill_buf()?;
        if self.position + bytes.len() as u64 > self.bytes_max {
            return Err(RecordError::BatchTooLarge {
                max: self.bytes_max,
            });
        }
        Ok(bytes)
    }

    #[inline]
    pub(crate) fn consume(&mut self, count: usize) {
        self.decoder.consume(count);
        self.position += count as u64;
    }

    /// The decoder's buffer, if it has the whole next record. Reading from there is much faster than from the stream.
    #[inline]
    pub(crate) fn buffered_record(&self) -> Option<SliceSource<'_>> {
        let buffered = self.decoder.buffered();
        let mut source = SliceSource::new(buffered);
        let length = walk_length(&mut source, u32::MAX).ok()?;
        source.skip(length as usize).ok()?;
        Some(SliceSource::new(buffered))
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], RecordError> {
        let mut bytes = [0; N];
        for byte in &mut bytes {
            *byte = self.byte()?;
        }
        Ok(bytes)
    }

    /// See [`Decoder::framing`].
    pub(crate) fn framing(&self) -> Framing {
        self.decoder.framing()
    }

    /// Appends the next `count` bytes to `out`. The memory grows with the bytes that exist, not with `count`.
    pub(crate) fn read_into(&mut self, count: usize, out: &mut Vec<u8>) -> Result<(), RecordError> {
        self.read_pieces(count, |piece| out.extend_from_slice(piece))
    }
}

impl RecordSource for StreamSource<'_> {
    fn byte(&mut self) -> Result<u8, RecordError> {
        let byte = *self.fill()?.first().ok_or(RecordError::Cut)?;
        self.consume(1);
        Ok(byte)
    }

    fn read_pieces(
        &mut self,
        count: usize,
        mut sink: impl FnMut(&[u8]),
    ) -> Result<(), RecordError> {
        let mut missing = count;
        while missing > 0 {
            let bytes = self.fill()?;
            if bytes.is_empty() {
                return Err(RecordError::Cut);
            }
            let step = missing.min(bytes.len());
            sink(&bytes[..step]);
            self.consume(step);
            missing -= step;
        }
        Ok(())
    }

    fn position(&self) -> u64 {
        self.position
    }

    fn at_end(&mut self) -> Result<bool, RecordError> {
        Ok(self.fill()?.is_empty())
    }

    /// Most records lie wholly in the decoder's buffer, where they are read much faster. One that does not, or that is
    /// invalid, is read again from the stream.
    #[inline]
    fn record(&mut self, max: u32) -> Result<RecordHead, RecordError> {
        let mut buffered = SliceSource::new(self.decoder.buffered());
        let Ok(head) = walk_record(&mut buffered, max) else {
            return walk_record(self, max);
        };
        let length = buffered.at;
        self.consume(length);
        Ok(head)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_are_read_back_and_have_the_expected_size() {
        for value in [
            0,
            1,
            -1,
            63,
            64,
            -64,
            -65,
            300,
            i64::from(i32::MAX),
            i64::MAX,
            i64::MIN,
        ] {
            let mut out = Vec::new();
            varint::write_signed(&mut out, value);
            assert_eq!(out.len(), varint::signed_size(value), "{value}");
            let mut source = SliceSource::new(&out);
            assert_eq!(source.varlong(), Ok(value));
            assert_eq!(source.at_end(), Ok(true));
            if let Ok(int) = i32::try_from(value) {
                assert_eq!(SliceSource::new(&out).varint(), Ok(int));
            }
        }
    }

    #[test]
    fn too_long_or_incomplete_varints_are_refused() {
        assert!(SliceSource::new(&[0x80; 6]).varint().is_err());
        assert!(SliceSource::new(&[0x80; 11]).varlong().is_err());
        assert_eq!(
            SliceSource::new(&[0x80, 0x80]).varint(),
            Err(RecordError::Cut)
        );
    }
}
