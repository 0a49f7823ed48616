//! The positions of fields in Kafka's binary formats, for tests that damage or forge one field.
//!
//! They repeat the specification instead of using the product's constants, so that a wrong constant fails a test. The
//! constants at the top level are those of a record batch in message format 2. All integers are big-endian.

use std::ops::Range;

pub const BASE_OFFSET: Range<usize> = 0..8;
/// The number of bytes after this field.
pub const LENGTH: Range<usize> = 8..12;
pub const LEADER_EPOCH: Range<usize> = 12..16;
/// The message format. It has the same position in all formats.
pub const MAGIC: usize = 16;
/// The checksum of all bytes after this field.
pub const CRC: Range<usize> = 17..21;
/// Its low byte has the codec and the flags.
pub const ATTRIBUTES: Range<usize> = 21..23;
pub const LAST_OFFSET_DELTA: Range<usize> = 23..27;
pub const BASE_TIMESTAMP: Range<usize> = 27..35;
pub const MAX_TIMESTAMP: Range<usize> = 35..43;
pub const PRODUCER_ID: Range<usize> = 43..51;
pub const BASE_SEQUENCE: Range<usize> = 53..57;
pub const RECORD_COUNT: Range<usize> = 57..61;
/// The first byte after the header.
pub const RECORDS: usize = 61;

/// The bit in the low byte of [`ATTRIBUTES`] that marks a control batch.
pub const CONTROL_FLAG: u8 = 0x20;

/// The position of a field's least significant byte.
pub const fn low_byte(field: Range<usize>) -> usize {
    field.end - 1
}

/// A message in format 0 or 1. It begins with an offset and a length, as a batch does.
pub mod old_message {
    use super::Range;

    /// The checksum of all bytes after this field.
    pub const CRC: Range<usize> = 12..16;
    /// In format 1, the first byte after the length of the key.
    pub const KEY: usize = 30;
}

/// An entry of a `.index` file.
pub mod offset_index {
    use super::Range;

    pub const POSITION: Range<usize> = 4..8;
}

/// An entry of a `.timeindex` file.
pub mod time_index {
    use super::Range;

    pub const TIMESTAMP: Range<usize> = 0..8;
    pub const ENTRY_BYTES: usize = 12;
}

/// An entry of a `.txnindex` file.
pub mod txn_index {
    use super::Range;

    pub const VERSION: Range<usize> = 0..2;
    pub const PRODUCER_ID: Range<usize> = 2..10;
    pub const FIRST_OFFSET: Range<usize> = 10..18;
    pub const LAST_OFFSET: Range<usize> = 18..26;
}
