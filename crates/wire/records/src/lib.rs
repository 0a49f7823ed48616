//! `records` knows the bytes of record batches (message format 2, KIP-98). It parses and checks batches without copying
//! them, changes their headers, reads and builds their records, and compresses and decompresses within limits. It also
//! reads the messages of formats 0 and 1, which old logs hold (`old/`).
//!
//! It decides whether a batch is valid, and whether a topic accepts it ([`check`]). It does not decide which offset a
//! batch gets, whether the sequence number of a producer is the next one, or which replica leads: that is up to `log`
//! and `replica`. It does no I/O and reads no clock.
//!
//! Start at [`BatchHeader`] (the 61 bytes), [`batches`] (a buffer with batches) and [`check`] (a produce request). Only
//! this crate can create a [`ValidBatch`], which a log can append.
//!
//! [`Batch::scan`] reads records in a fixed amount of memory, whatever they decompress to. [`Batch::records`] holds
//! each record in memory.
//!
//! Producers cannot send message formats 0 and 1 any more, as in Kafka 4.
#![forbid(unsafe_code)]

mod aborted;
mod batch;
mod builder;
mod check;
mod checksum;
mod codec;
mod control;
mod copy;
mod crc;
mod header;
mod mirrored;
mod old;
mod prefix;
mod record;
mod retain;
mod rewrite;
mod scan;
mod valid;
mod walk;

pub use aborted::AbortedFilter;
pub use batch::{Batch, BatchError, Batches, batches, split_first};
pub use builder::{BatchBuilder, BuildError, NewRecord};
pub use check::{CheckOptions, Rejected, check, check_block_size, check_single, single_batch};
pub use checksum::Checksum;
pub use codec::{
    Codec, Compression, DecodeLimitError, Decoder, LargeBufferPermit, compress, decompress,
};
pub use control::{ControlType, control_record_key, marker_batch};
pub use crc::{crc32c, crc32c_append};
pub use header::{
    BatchHeader, HEADER_BYTES, LOG_OVERHEAD_BYTES, MAGIC_END, NO_SEQUENCE, TimestampType,
    decrement_sequence, increment_sequence, sequence_distance,
};
pub use mirrored::{begin_at, check_mirrored, closing_marker, write_mirrored};
pub use old::{OldMessage, OldMessages, encode_messages};
pub use prefix::BatchPrefix;
pub use record::{Header, Limits, Record, RecordError, Records};
pub use retain::{emptied_batch, retain_records};
pub use scan::{Field, Piece, RecordOutline, Scan};
pub use valid::{ValidBatch, check_replicated};
pub use walk::RecordHead;

/// The CRC-32 of message formats 0 and 1.
pub use flate2::Crc as OldCrc;
