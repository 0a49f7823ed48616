//! Reads the messages of formats 0 and 1, with the rules of Kafka's `AbstractLegacyRecordBatch`.

use std::ops::Range;

use bytes::Bytes;
use milena_base::{Offset, Timestamp};

use super::{CODEC_MASK, CRC_AT, body_of, crc_of, key_at};
use crate::batch::LENGTH_MIN;
use crate::header::MAGIC_AT;
use crate::walk::{RecordSource, StreamSource};
use crate::{
    BatchHeader, Compression, Decoder, LOG_OVERHEAD_BYTES, Limits, NO_SEQUENCE, Record,
    RecordError, TimestampType,
};

/// A message of format 0 or 1, with its offset and timestamp as consumers see them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OldMessage {
    pub offset: Offset,
    pub timestamp: Timestamp,
    /// The message from its CRC on.
    body: Bytes,
}

impl OldMessage {
    /// The stored CRC.
    pub fn crc(&self) -> u32 {
        self.body
            .first_chunk()
            .map_or(0, |crc| u32::from_be_bytes(*crc))
    }

    /// Whether the CRC matches. Inner messages have one, too, but only the tools verify it.
    pub fn is_intact(&self) -> bool {
        self.crc() == crc_of(&self.body[MAGIC_AT - CRC_AT..])
    }

    pub(crate) fn record(&self) -> Result<Record, RecordError> {
        let (key, value) = fields(&self.body)?;
        let slice = |range: Range<usize>| self.body.slice(range);
        Ok(Record {
            offset: self.offset,
            timestamp: self.timestamp,
            sequence: NO_SEQUENCE,
            attributes: 0,
            key: key.map(slice),
            value: value.map(slice),
            headers: Vec::new(),
            size: (LOG_OVERHEAD_BYTES + self.body.len()) as u32,
        })
    }
}

/// Where the key and the value of a message are; `None` for null.
type Fields = (Option<Range<usize>>, Option<Range<usize>>);

/// `body` is a message from its CRC on.
fn fields(body: &[u8]) -> Result<Fields, RecordError> {
    let magic = *body.get(MAGIC_AT - CRC_AT).ok_or(RecordError::Cut)? as i8;
    let mut at = key_at(magic) - CRC_AT;
    Ok((field(body, &mut at)?, field(body, &mut at)?))
}

fn field(body: &[u8], at: &mut usize) -> Result<Option<Range<usize>>, RecordError> {
    let length = body.get(*at..).and_then(|rest| rest.first_chunk());
    let length = i32::from_be_bytes(*length.ok_or(RecordError::Cut)?);
    *at += 4;
    let Ok(length) = usize::try_from(length) else {
        return Ok(None);
    };
    let range = *at..at.checked_add(length).ok_or(RecordError::Cut)?;
    if range.end > body.len() {
        return Err(RecordError::Cut);
    }
    *at = range.end;
    Ok(Some(range))
}

/// The messages of one batch in format 0 or 1: the message itself, or those within a wrapper. It ends after the first
/// error. Only one message at a time is in memory.
pub struct OldMessages<'a> {
    wrapper: BatchHeader,
    source: Source<'a>,
    limits: Limits,
}

enum Source<'a> {
    Message(Bytes),
    Inner {
        stream: Box<StreamSource<'a>>,
        /// The base of the inner offsets.
        base: i64,
    },
    Failed(RecordError),
    Finished,
}

impl<'a> OldMessages<'a> {
    /// `batch` has the bytes of the whole batch.
    pub(crate) fn new(header: BatchHeader, batch: &'a Bytes, limits: Limits) -> OldMessages<'a> {
        let source = match header.compression() {
            Ok(Compression::None) => Source::Message(body_of(batch)),
            _ => open_wrapper(&header, batch, limits).unwrap_or_else(Source::Failed),
        };
        OldMessages {
            wrapper: header,
            source,
            limits,
        }
    }

    fn next_inner(&mut self) -> Result<Option<OldMessage>, RecordError> {
        let Source::Inner { stream, base } = &mut self.source else {
            return Ok(None);
        };
        let inner = next_message(stream, self.limits.record_bytes_max)?;
        let Some((inner_offset, body)) = inner else {
            return Ok(None);
        };
        let magic = body[MAGIC_AT - CRC_AT] as i8;
        let attributes = body[MAGIC_AT - CRC_AT + 1];
        check_inner(magic, attributes)?;
        Ok(Some(OldMessage {
            offset: Offset(base.wrapping_add(inner_offset)),
            timestamp: match self.wrapper.timestamp_type() {
                TimestampType::LogAppendTime if magic > 0 => self.wrapper.max_timestamp(),
                _ => timestamp_of(&body)?,
            },
            body,
        }))
    }
}

impl Iterator for OldMessages<'_> {
    type Item = Result<OldMessage, RecordError>;

    fn next(&mut self) -> Option<Result<OldMessage, RecordError>> {
        if let Source::Inner { .. } = self.source {
            let next = self.next_inner();
            if !matches!(next, Ok(Some(_))) {
                self.source = Source::Finished;
            }
            return next.transpose();
        }
        match std::mem::replace(&mut self.source, Source::Finished) {
            Source::Message(body) => Some(Ok(OldMessage {
                offset: self.wrapper.base_offset(),
                timestamp: self.wrapper.max_timestamp(),
                body,
            })),
            Source::Failed(error) => Some(Err(error)),
            Source::Inner { .. } | Source::Finished => None,
        }
    }
}

fn open_wrapper<'a>(
    header: &BatchHeader,
    batch: &'a Bytes,
    limits: Limits,
) -> Result<Source<'a>, RecordError> {
    let OldStream { source, base, .. } = open_stream(header, batch, limits)?;
    Ok(Source::Inner {
        stream: Box::new(source),
        base,
    })
}

/// The messages of a batch in format 0 or 1, as a stream.
pub(crate) struct OldStream<'a> {
    pub source: StreamSource<'a>,
    /// The base of their offsets.
    pub base: i64,
    /// The number of complete messages, which is at least 1.
    pub count: u32,
}

/// The first inner offset follows from the last one, so a wrapper's messages are read twice. This needs no memory for
/// them.
pub(crate) fn open_stream<'a>(
    header: &BatchHeader,
    batch: &'a [u8],
    limits: Limits,
) -> Result<OldStream<'a>, RecordError> {
    let codec = header.compression().map_err(RecordError::UnknownCodec)?;
    let open = |bytes: &'a [u8]| -> Result<StreamSource<'a>, RecordError> {
        let decoder = Decoder::for_message(codec, header.magic(), bytes)?;
        Ok(StreamSource::new(decoder, limits.batch_bytes_max))
    };
    let (bytes, base, count) = match codec {
        Compression::None => (batch, 0, 1),
        Compression::Zstd => return Err(RecordError::UnknownCodec(codec.id())),
        _ => {
            let (_, value) = fields(&batch[CRC_AT..])?;
            let value =
                value.ok_or(RecordError::Malformed("a compressed message without value"))?;
            let value = &batch[CRC_AT..][value];
            let (count, last) = count_inner(&mut open(value)?)?;
            (value, base_of_inner(header, last)?, count)
        }
    };
    Ok(OldStream {
        source: open(bytes)?,
        base,
        count,
    })
}

/// The number of complete inner messages, and the offset of the last one.
fn count_inner(stream: &mut StreamSource) -> Result<(u32, i64), RecordError> {
    let mut count = 0;
    let mut last = 0;
    while let Some((offset, length)) = next_head(stream)? {
        match stream.skip(length) {
            Ok(()) => {
                count += 1;
                last = offset;
            }
            Err(RecordError::Cut) => break,
            Err(error) => return Err(error),
        }
    }
    match count {
        0 => Err(RecordError::Malformed("no messages in a compressed one")),
        _ => Ok((count, last)),
    }
}

/// The base of a wrapper's inner offsets, of which `last` is the last one.
fn base_of_inner(wrapper: &BatchHeader, last: i64) -> Result<i64, RecordError> {
    let offset = wrapper.base_offset_raw();
    // Some clients sent their wrappers of format 1 with offset 0.
    if wrapper.magic() == 0 || offset == 0 {
        Ok(0)
    } else if last <= offset {
        Ok(offset.wrapping_sub(last))
    } else {
        Err(RecordError::Malformed("an offset below its inner ones"))
    }
}

/// The fields of a message that precede its key.
pub(crate) struct Prefix {
    /// The stored offset, without the base of a wrapper.
    pub offset: i64,
    pub timestamp: Timestamp,
    /// Size of the message from its CRC on.
    pub length: usize,
    /// The position in the stream at which the message ends.
    pub end: u64,
}

/// Reads the next message of [`OldStream`] up to the length of its key.
pub(crate) fn read_prefix(
    stream: &mut StreamSource,
    wrapper: &BatchHeader,
    bytes_max: u32,
) -> Result<Prefix, RecordError> {
    let (offset, length) = next_head(stream)?.ok_or(RecordError::Cut)?;
    check_length(length, bytes_max)?;
    let end = stream.position() + length as u64;
    let [.., magic, attributes] = stream.array::<6>()?;
    check_inner(magic as i8, attributes)?;
    let stored_timestamp = match magic {
        0 => Timestamp::NONE,
        _ => Timestamp(i64::from_be_bytes(stream.array()?)),
    };
    let timestamp = match wrapper.timestamp_type() {
        TimestampType::LogAppendTime if magic > 0 => wrapper.max_timestamp(),
        _ => stored_timestamp,
    };
    Ok(Prefix {
        offset,
        timestamp,
        length,
        end,
    })
}

fn check_inner(magic: i8, attributes: u8) -> Result<(), RecordError> {
    if !(0..=1).contains(&magic) {
        return Err(RecordError::Malformed("an inner message of another format"));
    }
    if attributes & CODEC_MASK != 0 {
        return Err(RecordError::Malformed("a compressed inner message"));
    }
    Ok(())
}

fn check_length(length: usize, max: u32) -> Result<(), RecordError> {
    if length > max as usize {
        let bytes = length as u32;
        return Err(RecordError::TooLarge { bytes, max });
    }
    Ok(())
}

/// The offset and the length of the next inner message. `None` at the end, also within these 12 bytes.
fn next_head(stream: &mut StreamSource) -> Result<Option<(i64, usize)>, RecordError> {
    let head = match stream.array::<LOG_OVERHEAD_BYTES>() {
        Err(RecordError::Cut) => return Ok(None),
        head => head?,
    };
    let [offset @ .., l0, l1, l2, l3] = head;
    let length = i32::from_be_bytes([l0, l1, l2, l3]);
    if length < LENGTH_MIN {
        Err(RecordError::Malformed("a length that is too small"))
    } else {
        Ok(Some((i64::from_be_bytes(offset), length as usize)))
    }
}

/// The inner offset and the body of the next inner message. An incomplete one at the end is ignored.
fn next_message(
    stream: &mut StreamSource,
    bytes_max: u32,
) -> Result<Option<(i64, Bytes)>, RecordError> {
    let Some((offset, length)) = next_head(stream)? else {
        return Ok(None);
    };
    check_length(length, bytes_max)?;
    let mut body = Vec::new();
    match stream.read_into(length, &mut body) {
        Ok(()) => Ok(Some((offset, body.into()))),
        Err(RecordError::Cut) => Ok(None),
        Err(error) => Err(error),
    }
}

fn timestamp_of(body: &[u8]) -> Result<Timestamp, RecordError> {
    match body[MAGIC_AT - CRC_AT] {
        0 => Ok(Timestamp::NONE),
        _ => {
            let timestamp = body.get(6..).and_then(|rest| rest.first_chunk());
            let timestamp = timestamp.ok_or(RecordError::Cut)?;
            Ok(Timestamp(i64::from_be_bytes(*timestamp)))
        }
    }
}
