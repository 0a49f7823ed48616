//! Splits a buffer into batches.

use std::fmt;

use bytes::Bytes;
use milena_base::ErrorCode;

use crate::header::MAGIC_AT;
use crate::{
    BatchHeader, HEADER_BYTES, LOG_OVERHEAD_BYTES, Limits, OldMessages, Records, Scan, old,
};

/// The smallest length of a batch in any format (Kafka's `RECORD_OVERHEAD_V0`).
pub(crate) const LENGTH_MIN: i32 = 14;

/// Why some bytes are not a valid batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchError {
    /// The length field is too small.
    Length(i32),
    /// There is no such message format.
    Magic(i8),
    /// A producer sent message format 0 or 1.
    OldFormat(i8),
    /// There are fewer bytes than a header has.
    Short { bytes: usize },
    /// The checksum does not match the bytes.
    Crc { stored: u32, computed: u32 },
    /// Offsets decrease, within a batch or between two batches.
    OffsetOrder { last: i64, next: i64 },
    /// A record cannot be read. Only functions that read records return this.
    Record(crate::RecordError),
}

impl BatchError {
    /// Kafka's error code for it.
    pub fn code(&self) -> ErrorCode {
        match self {
            BatchError::OldFormat(_) | BatchError::Record(_) => ErrorCode::InvalidRecord,
            _ => ErrorCode::CorruptMessage,
        }
    }
}

impl fmt::Display for BatchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BatchError::Length(length) => write!(f, "a batch cannot be {length} bytes long"),
            BatchError::Magic(magic) => write!(f, "unknown batch format {magic}"),
            BatchError::OldFormat(magic) => {
                write!(
                    f,
                    "batches of format {magic} are not supported, only format 2"
                )
            }
            BatchError::Short { bytes } => {
                write!(f, "{bytes} bytes are too few for a batch header")
            }
            BatchError::Crc { stored, computed } => {
                write!(
                    f,
                    "the batch is corrupt: the stored CRC is {stored}, but the computed CRC is {computed}"
                )
            }
            BatchError::OffsetOrder { last, next } => {
                write!(f, "offset {next} follows offset {last}")
            }
            BatchError::Record(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for BatchError {}

impl From<crate::RecordError> for BatchError {
    fn from(error: crate::RecordError) -> BatchError {
        BatchError::Record(error)
    }
}

/// The size and the message format of the first batch. `None` if the bytes end before it is complete, as they may in a
/// fetch answer. (Kafka's `ByteBufferLogInputStream`.)
pub fn split_first(bytes: &[u8]) -> Result<Option<(usize, i8)>, BatchError> {
    let Some(length) = bytes
        .get(LOG_OVERHEAD_BYTES - 4..)
        .and_then(|bytes| bytes.first_chunk::<4>())
    else {
        return Ok(None);
    };
    let length = i32::from_be_bytes(*length);
    if length < LENGTH_MIN {
        return Err(BatchError::Length(length));
    }
    let Some(&magic) = bytes.get(MAGIC_AT) else {
        return Ok(None);
    };
    let magic = magic as i8;
    if !(0..=2).contains(&magic) {
        return Err(BatchError::Magic(magic));
    }
    let size = length as usize + LOG_OVERHEAD_BYTES;
    Ok((bytes.len() >= size).then_some((size, magic)))
}

/// A batch of any message format. Only the structure of its header was checked.
#[derive(Clone, Debug)]
pub struct Batch {
    header: BatchHeader,
    bytes: Bytes,
}

impl Batch {
    /// Parses one batch, which has all the bytes.
    pub fn parse(bytes: Bytes) -> Result<Batch, BatchError> {
        match split_first(&bytes)? {
            Some((size, _)) if size == bytes.len() => {
                let header = BatchHeader::parse(&bytes).ok_or(BatchError::Short { bytes: size })?;
                Ok(Batch { header, bytes })
            }
            _ => Err(BatchError::Short { bytes: bytes.len() }),
        }
    }

    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The bytes of the whole batch.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// Compares the checksum with the bytes.
    pub fn check_crc(&self) -> Result<(), BatchError> {
        let stored = self.header.crc();
        let computed = if self.header.is_old() {
            old::computed_crc(&self.bytes)
        } else {
            self.header.computed_crc(&self.bytes[HEADER_BYTES..])
        };
        if stored == computed {
            Ok(())
        } else {
            Err(BatchError::Crc { stored, computed })
        }
    }

    /// The records in pieces, in a fixed amount of memory.
    pub fn scan(&self, limits: Limits) -> Scan<'_> {
        Scan::new(self.header, &self.bytes, limits)
    }

    /// The records. They are decompressed one after another, and each may take as much memory as `limits` allows.
    pub fn records(&self, limits: Limits) -> Records<'_> {
        Records::new(self.header, &self.bytes, limits)
    }

    /// The messages of a batch in format 0 or 1, for tools that show their checksums; `None` in format 2.
    pub fn old_messages(&self, limits: Limits) -> Option<OldMessages<'_>> {
        let is_old = self.header.is_old();
        is_old.then(|| OldMessages::new(self.header, &self.bytes, limits))
    }
}

/// The batches of a buffer. An incomplete batch at the end is ignored. The iterator ends after the first error.
pub fn batches(bytes: Bytes) -> Batches {
    Batches { rest: bytes }
}

/// See [`batches`].
#[derive(Clone, Debug)]
pub struct Batches {
    rest: Bytes,
}

impl Batches {
    /// The bytes that were not read yet. After the last batch, they are the incomplete one.
    pub fn rest(&self) -> &Bytes {
        &self.rest
    }
}

impl Iterator for Batches {
    type Item = Result<Batch, BatchError>;

    fn next(&mut self) -> Option<Result<Batch, BatchError>> {
        let size = match split_first(&self.rest) {
            Ok(None) => return None,
            Ok(Some((size, _))) => size,
            Err(error) => {
                self.rest = Bytes::new();
                return Some(Err(error));
            }
        };
        let batch = Batch::parse(self.rest.split_to(size));
        if batch.is_err() {
            self.rest = Bytes::new();
        }
        Some(batch)
    }
}
