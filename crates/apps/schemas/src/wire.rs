//! Confluent's framing of a key or value: a zero byte, a big-endian schema id, and the payload.

use milena_base::varint;
pub(crate) use milena_base::varint::write_signed as write_long;

use crate::error::{Result, bad_data};

/// The record headers that can carry the schema's identity instead of the prefix. If one is present, the whole key
/// or value is the payload, after the message indexes that [`split_header`] returns.
pub const KEY_HEADER: &str = "__key_schema_id";
pub const VALUE_HEADER: &str = "__value_schema_id";

/// How a record header identifies a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchemaId {
    Id(i32),
    Guid([u8; 16]),
}

/// Splits a key or value into its schema id and its payload.
pub fn split(record: &[u8]) -> Result<(i32, &[u8])> {
    match record {
        [0, a, b, c, d, payload @ ..] => Ok((i32::from_be_bytes([*a, *b, *c, *d]), payload)),
        _ => Err(bad_data(
            "the record does not start with a zero byte and a schema id",
        )),
    }
}

/// Splits the value of [`KEY_HEADER`] or [`VALUE_HEADER`] into the schema's identity and the remaining bytes. These
/// are Protobuf's message indexes, which belong in front of the payload; they are empty for the other formats.
pub fn split_header(header: &[u8]) -> Result<(SchemaId, &[u8])> {
    if let [1, rest @ ..] = header {
        let (guid, rest) = rest
            .split_first_chunk()
            .ok_or_else(|| bad_data("the GUID is truncated"))?;
        return Ok((SchemaId::Guid(*guid), rest));
    }
    split(header).map(|(id, rest)| (SchemaId::Id(id), rest))
}

/// Puts the magic byte and the schema id in front of a payload.
pub fn join(id: i32, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload].concat()
}

/// Reads a zigzag varint, which Avro's numbers and Protobuf's message indexes use.
pub(crate) fn read_long(input: &mut &[u8]) -> Result<i64> {
    let value = varint::read(varint::LONG_BYTES, || take(input, 1).map(|byte| byte[0]))?;
    let value = value.ok_or_else(|| bad_data("a varint is longer than 10 bytes"))?;
    Ok(varint::unzigzag(value))
}

pub(crate) fn read_size(input: &mut &[u8]) -> Result<usize> {
    usize::try_from(read_long(input)?).map_err(|_| bad_data("a length or index is negative"))
}

pub(crate) fn take<'a>(input: &mut &'a [u8], count: usize) -> Result<&'a [u8]> {
    input
        .split_off(..count)
        .ok_or_else(|| bad_data("the record is truncated"))
}
