//! A record, and the records of a batch.

use std::borrow::Cow;
use std::fmt;
use std::io;

use bytes::Bytes;
use milena_base::{Offset, Timestamp};

use crate::walk::{RecordSource, SliceSource, StreamSource, walk_length};
use crate::{BatchHeader, Compression, Decoder, OldMessages, TimestampType, increment_sequence};

/// A header of a record: a name and a value. A name can occur several times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// Should be UTF-8, but this is not checked.
    pub key: Bytes,
    pub value: Option<Bytes>,
}

impl Header {
    /// The name, with U+FFFD for bytes that are not UTF-8.
    pub fn name(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.key)
    }
}

/// A record with its offset and timestamp. The key and the value are slices of the batch, if that is not compressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub offset: Offset,
    /// With log-append time, the largest timestamp of the batch.
    pub timestamp: Timestamp,
    /// −1 if the batch has no producer.
    pub sequence: i32,
    /// No bit has a meaning yet.
    pub attributes: i8,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<Header>,
    /// Size of the record after decompression, with its length field.
    pub size: u32,
}

/// Limits for reading records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Size of one record after decompression (`max.decompressed.message.bytes`).
    pub record_bytes_max: u32,
    /// Size of one batch after decompression.
    pub batch_bytes_max: u64,
}

impl Default for Limits {
    /// Kafka's limit for a record is 2147483639 bytes. Kafka has no limit for a batch; here it is 2 GiB, since no
    /// client can send more.
    fn default() -> Limits {
        Limits {
            record_bytes_max: 2_147_483_639,
            batch_bytes_max: 1 << 31,
        }
    }
}

/// Why records cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordError {
    /// The bytes end within a record.
    Cut,
    /// The structure is corrupt, as described by the text.
    Malformed(&'static str),
    /// A record is larger than the limit, in bytes.
    TooLarge { bytes: u32, max: u32 },
    /// The batch is larger than the limit after decompression, in bytes.
    BatchTooLarge { max: u64 },
    /// The attributes have the number of an unknown codec.
    UnknownCodec(i16),
    /// The compressed stream is damaged, or in another format.
    Undecodable(String),
}

impl fmt::Display for RecordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RecordError::Cut => f.write_str("a record is cut short"),
            RecordError::Malformed(problem) => write!(f, "a record has {problem}"),
            RecordError::TooLarge { bytes, max } => {
                write!(f, "a record of {bytes} bytes is larger than {max} bytes")
            }
            RecordError::BatchTooLarge { max } => {
                write!(f, "the batch decompresses to more than {max} bytes")
            }
            RecordError::UnknownCodec(id) => write!(f, "unknown compression type {id}"),
            RecordError::Undecodable(reason) => {
                write!(f, "the records do not decompress: {reason}")
            }
        }
    }
}

impl std::error::Error for RecordError {}

impl From<io::Error> for RecordError {
    fn from(error: io::Error) -> RecordError {
        RecordError::Undecodable(error.to_string())
    }
}

/// The records of a batch in order. It ends after the first error. There have to be as many records as the header says,
/// and no other bytes.
pub struct Records<'a> {
    header: BatchHeader,
    body: &'a Bytes,
    bodies: Bodies<'a>,
    limits: Limits,
    remaining: i32,
}

enum Bodies<'a> {
    /// The position of the next record in the batch.
    Plain(usize),
    Stream(Box<StreamSource<'a>>),
    /// Message format 0 or 1.
    Old(Box<OldMessages<'a>>),
    Failed(Option<RecordError>),
}

impl<'a> Records<'a> {
    /// `batch` has the bytes of the whole batch.
    pub(crate) fn new(header: BatchHeader, batch: &'a Bytes, limits: Limits) -> Records<'a> {
        let mut remaining = header.count();
        if header.is_old() {
            return Records {
                header,
                body: batch,
                bodies: Bodies::Old(Box::new(OldMessages::new(header, batch, limits))),
                limits,
                remaining: 0,
            };
        }
        let bodies = match header.compression() {
            Ok(Compression::None) => Bodies::Plain(crate::HEADER_BYTES),
            Ok(codec) if remaining > 0 => {
                match Decoder::new(codec, &batch[crate::HEADER_BYTES..]) {
                    Ok(decoder) => {
                        Bodies::Stream(Box::new(StreamSource::new(decoder, limits.batch_bytes_max)))
                    }
                    Err(error) => Bodies::Failed(Some(error.into())),
                }
            }
            Ok(_) => Bodies::Failed(None),
            Err(id) => Bodies::Failed(Some(RecordError::UnknownCodec(id))),
        };
        if remaining < 0 {
            remaining = 1;
            return Records {
                header,
                body: batch,
                bodies: Bodies::Failed(Some(RecordError::Malformed("a negative count"))),
                limits,
                remaining,
            };
        }
        Records {
            header,
            body: batch,
            bodies,
            limits,
            remaining,
        }
    }

    fn next_record(&mut self) -> Result<Record, RecordError> {
        let (body, size) = self.next_body()?;
        if self.remaining == 0 && !self.at_end()? {
            return Err(RecordError::Malformed(
                "trailing bytes after the last record of the batch",
            ));
        }
        parse_body(&self.header, &body, size)
    }

    /// The bytes of the next record after its length, and its size with the length.
    fn next_body(&mut self) -> Result<(Bytes, u32), RecordError> {
        match &mut self.bodies {
            Bodies::Plain(at) => {
                let mut source = SliceSource::starting_at(self.body, *at);
                let length = walk_length(&mut source, u32::MAX)?;
                let start = source.position() as usize;
                source.skip(length as usize)?;
                let size = source.position() as usize - *at;
                *at += size;
                Ok((self.body.slice(start..*at), size as u32))
            }
            Bodies::Stream(source) => {
                let before = source.position();
                let length = walk_length(source.as_mut(), self.limits.record_bytes_max)?;
                let mut body = Vec::new();
                source.read_into(length as usize, &mut body)?;
                let size = source.position() - before;
                Ok((body.into(), size as u32))
            }
            Bodies::Old(_) => Err(RecordError::Cut), // `next` reads them
            Bodies::Failed(error) => Err(error.take().unwrap_or(RecordError::Cut)),
        }
    }

    fn at_end(&mut self) -> Result<bool, RecordError> {
        match &mut self.bodies {
            Bodies::Plain(at) => Ok(*at == self.body.len()),
            Bodies::Stream(source) => source.at_end(),
            Bodies::Old(_) | Bodies::Failed(_) => Ok(true),
        }
    }
}

impl Iterator for Records<'_> {
    type Item = Result<Record, RecordError>;

    fn next(&mut self) -> Option<Result<Record, RecordError>> {
        if let Bodies::Old(messages) = &mut self.bodies {
            let message = messages.next()?;
            return Some(message.and_then(|message| message.record()));
        }
        if self.remaining == 0 {
            return None;
        }
        self.remaining -= 1;
        let record = self.next_record();
        if record.is_err() {
            self.remaining = 0;
        }
        Some(record)
    }
}

/// Parses a record from the bytes after its length.
fn parse_body(header: &BatchHeader, body: &Bytes, size: u32) -> Result<Record, RecordError> {
    let mut source = SliceSource::new(body);
    let attributes = source.byte()? as i8;
    let timestamp_delta = source.varlong()?;
    let offset_delta = source.varint()?;
    let (key, value, headers) = take_fields(body, &mut source)?;
    if !source.at_end()? {
        return Err(RecordError::Malformed(
            "a length that does not match its fields",
        ));
    }
    Ok(Record {
        offset: Offset(header.base_offset_raw().wrapping_add(offset_delta.into())),
        timestamp: record_timestamp(header, timestamp_delta),
        sequence: record_sequence(header, offset_delta),
        attributes,
        key,
        value,
        headers,
        size,
    })
}

/// The timestamp of a record, from its difference to the base timestamp of the batch.
pub(crate) fn record_timestamp(header: &BatchHeader, delta: i64) -> Timestamp {
    match header.timestamp_type() {
        TimestampType::LogAppendTime => header.max_timestamp(),
        _ => Timestamp(header.base_timestamp_raw().wrapping_add(delta)),
    }
}

pub(crate) fn record_sequence(header: &BatchHeader, offset_delta: i32) -> i32 {
    match header.base_sequence() {
        base if base >= 0 => increment_sequence(base, offset_delta),
        _ => crate::NO_SEQUENCE,
    }
}

/// The key, the value and the headers of a record.
type Fields = (Option<Bytes>, Option<Bytes>, Vec<Header>);

pub(crate) fn take_fields(body: &Bytes, source: &mut SliceSource) -> Result<Fields, RecordError> {
    let key = take_bytes(body, source)?;
    let value = take_bytes(body, source)?;
    Ok((key, value, take_headers(body, source)?))
}

fn take_bytes(body: &Bytes, source: &mut SliceSource) -> Result<Option<Bytes>, RecordError> {
    let Ok(length) = usize::try_from(source.varint()?) else {
        return Ok(None);
    };
    let start = source.position() as usize;
    source.skip(length)?;
    Ok(Some(body.slice(start..start + length)))
}

fn take_headers(body: &Bytes, source: &mut SliceSource) -> Result<Vec<Header>, RecordError> {
    let count = usize::try_from(source.varint()?)
        .map_err(|_| RecordError::Malformed("a negative number of headers"))?;
    if count > body.len() - source.position() as usize {
        return Err(RecordError::Malformed("more headers than bytes"));
    }
    let mut headers = Vec::new(); // grows with what is there, not with what is claimed
    for _ in 0..count {
        let key =
            take_bytes(body, source)?.ok_or(RecordError::Malformed("a header without a key"))?;
        let value = take_bytes(body, source)?;
        headers.push(Header { key, value });
    }
    Ok(headers)
}
