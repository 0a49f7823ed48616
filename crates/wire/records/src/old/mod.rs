//! Message formats 0 and 1, which Apache Kafka wrote before 0.11. Old logs still hold them.
//!
//! ```text
//!  0 offset i64          16 magic i8
//!  8 length i32          17 attributes i8
//! 12 crc u32             18 timestamp i64, in format 1 only
//!                           key length i32, key, value length i32, value
//! ```
//!
//! Each message is a batch of its own. A compressed message is a wrapper: its value holds other messages. It has the
//! offset of its last inner message and, in format 1, the largest of their timestamps. Inner offsets are absolute in
//! format 0. In format 1 they count from the first inner message.
//!
//! For example, a wrapper of format 1 with the offset 12 holds three messages. Their inner offsets are 0, 1 and 2, so
//! their offsets are 10, 11 and 12.

mod encode;
mod messages;

use bytes::Bytes;
use flate2::Crc;
use milena_base::Timestamp;

use crate::header::MAGIC_AT;
use crate::{BatchHeader, Compression, HEADER_BYTES, LOG_OVERHEAD_BYTES, TimestampType};

pub use encode::encode_messages;
pub use messages::{OldMessage, OldMessages};
pub(crate) use messages::{OldStream, Prefix, open_stream, read_prefix};

const CRC_AT: usize = LOG_OVERHEAD_BYTES;
const ATTRIBUTES_AT: usize = 17;
const TIMESTAMP_AT: usize = 18;
/// The CRC covers the bytes from here on.
pub(crate) const COVERED_AT: usize = MAGIC_AT;

const CODEC_MASK: u8 = 0x07;
const LOG_APPEND_TIME: u8 = 0x08;

/// Number of bytes before the key's length.
const fn key_at(magic: i8) -> usize {
    match magic {
        0 => TIMESTAMP_AT,
        _ => TIMESTAMP_AT + 8,
    }
}

/// The header of a message, as one of format 2. The base offset is that of the last record, since the first one is not
/// known before the message is decompressed. `None` if there are fewer bytes than a message has.
pub(crate) fn header_of(bytes: &[u8]) -> Option<BatchHeader> {
    let magic = *bytes.get(MAGIC_AT)? as i8;
    if bytes.len() < key_at(magic) + 8 {
        return None;
    }
    let attributes = bytes[ATTRIBUTES_AT];
    let mut header = BatchHeader::empty();
    header.set_magic(magic);
    header.set_base_offset_raw(i64::from_be_bytes(*bytes.first_chunk()?));
    header.set_batch_length(i32::from_be_bytes(*bytes[8..].first_chunk()?));
    header.set_crc(u32::from_be_bytes(*bytes[CRC_AT..].first_chunk()?));
    let known = match magic {
        0 => CODEC_MASK,
        _ => CODEC_MASK | LOG_APPEND_TIME,
    };
    header.set_attributes(i16::from(attributes & known));
    if magic > 0 {
        let timestamp = i64::from_be_bytes(*bytes[TIMESTAMP_AT..].first_chunk()?);
        header.set_base_timestamp_raw(timestamp);
        header.set_max_timestamp_raw(timestamp);
    }
    header.set_count(match attributes & CODEC_MASK {
        0 => 1,
        _ => UNKNOWN_COUNT,
    });
    Some(header)
}

/// Like [`header_of`], for a message that may end anywhere after its magic byte.
pub(crate) fn torn_header_of(bytes: &[u8]) -> Option<BatchHeader> {
    let mut padded = [0; HEADER_BYTES];
    let length = bytes.len().min(HEADER_BYTES);
    padded[..length].copy_from_slice(&bytes[..length]);

    let mut header = header_of(&padded)?;
    if length < key_at(header.magic()) {
        header.set_base_timestamp_raw(Timestamp::NONE.0);
        header.set_max_timestamp_raw(Timestamp::NONE.0);
    }
    Some(header)
}

/// The number of records in a wrapper, before it is decompressed.
const UNKNOWN_COUNT: i32 = -1;

/// The CRC that a message should have.
pub(crate) fn computed_crc(message: &[u8]) -> u32 {
    crc_of(&message[COVERED_AT..])
}

fn crc_of(covered: &[u8]) -> u32 {
    let mut crc = Crc::new();
    crc.update(covered);
    crc.sum()
}

fn attributes_of(magic: i8, compression: Compression, timestamps: TimestampType) -> u8 {
    let codec = compression.id() as u8;
    match timestamps {
        TimestampType::LogAppendTime if magic > 0 => codec | LOG_APPEND_TIME,
        _ => codec,
    }
}

/// The message without its offset and length, from the CRC on.
fn body_of(message: &Bytes) -> Bytes {
    message.slice(CRC_AT..)
}
