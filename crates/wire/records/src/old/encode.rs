//! Writes messages in formats 0 and 1. Only tests do so, of several crates.

use bytes::Bytes;
use milena_base::Timestamp;

use super::{ATTRIBUTES_AT, COVERED_AT, CRC_AT, TIMESTAMP_AT, attributes_of, crc_of, key_at};
use crate::codec::{Encoder, use_old_lz4_checksum};
use crate::header::MAGIC_AT;
use crate::{Codec, Compression, LOG_OVERHEAD_BYTES, Record, RecordError, TimestampType};

/// Messages in format 0 or 1 with the offsets and timestamps of these records. With a codec they become one wrapper,
/// otherwise each becomes a batch of its own. Headers of records are left out.
///
/// Errors: there are no records, or too many bytes.
pub fn encode_messages(
    magic: i8,
    codec: Codec,
    timestamps: TimestampType,
    records: &[Record],
) -> Result<Bytes, RecordError> {
    let (Some(first), Some(last)) = (records.first(), records.last()) else {
        return Err(RecordError::Malformed("no messages in a compressed one"));
    };
    let is_wrapped = codec.compression != Compression::None;
    let mut inner = Vec::new();
    for record in records {
        let base = if magic > 0 && is_wrapped {
            first.offset.0
        } else {
            0
        };
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        let attributes = attributes_of(magic, Compression::None, timestamps);
        let at = inner.len();
        begin_message(&mut inner, magic, attributes, record.timestamp);
        put_field(&mut inner, key);
        put_field(&mut inner, value);
        finish_message(&mut inner[at..], record.offset.0 - base)?;
    }
    if !is_wrapped {
        return Ok(inner.into());
    }
    let newest = records.iter().map(|record| record.timestamp).max();
    let attributes = attributes_of(magic, codec.compression, timestamps);
    let mut out = Vec::new();
    begin_message(&mut out, magic, attributes, newest.unwrap_or_default());
    put_field(&mut out, None);
    let value_at = out.len();
    put_field(&mut out, Some(&[]));
    let frame_at = out.len();
    let mut encoder = Encoder::new(codec, out);
    encoder.write_all(&inner)?;
    let mut out = encoder.finish()?;
    if magic == 0 && codec.compression == Compression::Lz4 {
        use_old_lz4_checksum(&mut out[frame_at..]);
    }
    let length = (out.len() - frame_at) as u32;
    out[value_at..frame_at].copy_from_slice(&length.to_be_bytes());
    finish_message(&mut out, last.offset.0)?;
    Ok(out.into())
}

fn begin_message(out: &mut Vec<u8>, magic: i8, attributes: u8, timestamp: Timestamp) {
    let at = out.len();
    out.resize(at + key_at(magic), 0);
    out[at + MAGIC_AT] = magic as u8;
    out[at + ATTRIBUTES_AT] = attributes;
    if magic > 0 {
        let timestamp = timestamp.0.to_be_bytes();
        out[at + TIMESTAMP_AT..at + key_at(magic)].copy_from_slice(&timestamp);
    }
}

fn put_field(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    let length = bytes.map_or(-1, |bytes| bytes.len() as i32);
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(bytes.unwrap_or_default());
}

/// Sets the offset, the length and the CRC of a message.
fn finish_message(message: &mut [u8], offset: i64) -> Result<(), RecordError> {
    let length = i32::try_from(message.len() - LOG_OVERHEAD_BYTES);
    let length = length.map_err(|_| RecordError::Malformed("2 GiB or more"))?;
    let crc = crc_of(&message[COVERED_AT..]);
    message[..8].copy_from_slice(&offset.to_be_bytes());
    message[8..CRC_AT].copy_from_slice(&length.to_be_bytes());
    message[CRC_AT..COVERED_AT].copy_from_slice(&crc.to_be_bytes());
    Ok(())
}
