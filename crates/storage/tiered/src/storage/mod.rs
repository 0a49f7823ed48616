//! Uploads, reads and deletes remote segments.
#![allow(unused_variables)]

use bytes::Bytes;
use milena_base::{Offset, Timestamp};
use milena_log::{AbortedTxn, ClosedSegment, FoundOffset};

use crate::{SegmentMetadata, StoreError};

/// Why an operation on a remote segment failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the object {key} is corrupt: {reason}")]
    Corrupt { key: String, reason: String },
    /// The local segment could not be read, or it was truncated during the upload.
    #[error("cannot read the local segment: {0}")]
    Local(String),
    /// Too many reads are pending.
    #[error("too many remote reads are pending")]
    Busy,
}

/// A file that is stored with a segment's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IndexKind {
    Offset,
    Timestamp,
    ProducerSnapshot,
    LeaderEpoch,
    Transaction,
}

/// The batches to read from a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordRange {
    /// The first batch is the one that contains this offset, or else the next one.
    pub offset: Offset,
    /// No batch starts at or after this offset.
    pub bound: Offset,
    pub bytes_max: u32,
    /// Return the first batch even if it is larger than `bytes_max`.
    pub at_least_one: bool,
}

/// Whole batches whose checksums are verified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteRecords {
    pub batches: Bytes,
    /// The offset after the last batch; `None` if there is no batch.
    pub next_offset: Option<Offset>,
}

/// The remote segments of a cluster, with a bounded cache that all readers share. A download completes into the cache
/// even if its reader has stopped waiting.
#[derive(Debug)]
pub struct RemoteStorage {}

impl RemoteStorage {
    /// Writes a segment's objects, and returns its custom metadata.
    pub async fn upload(
        &self,
        segment: &SegmentMetadata,
        files: ClosedSegment,
    ) -> Result<Option<Bytes>, RemoteError> {
        todo!()
    }

    /// Deletes a segment's objects and the pieces of an interrupted upload. Missing objects are no error.
    pub async fn delete(&self, segment: &SegmentMetadata) -> Result<(), RemoteError> {
        todo!()
    }

    /// Reads batches, and starts to read ahead. `next` is the segment that a sequential reader needs afterwards.
    pub async fn read(
        &self,
        segment: &SegmentMetadata,
        next: Option<&SegmentMetadata>,
        range: RecordRange,
    ) -> Result<RemoteRecords, RemoteError> {
        todo!()
    }

    /// Like [`RemoteStorage::read`], but returns `None` instead of waiting. Network threads call this.
    pub fn read_cached(
        &self,
        segment: &SegmentMetadata,
        next: Option<&SegmentMetadata>,
        range: RecordRange,
    ) -> Option<RemoteRecords> {
        todo!()
    }

    /// One of a segment's files, as Kafka stores it locally. Only the transaction index can be absent.
    pub async fn index(
        &self,
        segment: &SegmentMetadata,
        kind: IndexKind,
    ) -> Result<Option<Bytes>, RemoteError> {
        todo!()
    }

    /// The transactions whose abort markers are in this segment.
    pub async fn aborted(&self, segment: &SegmentMetadata) -> Result<Vec<AbortedTxn>, RemoteError> {
        todo!()
    }

    /// The first record at or after `from` whose timestamp is at least `timestamp`.
    pub async fn find_timestamp(
        &self,
        segment: &SegmentMetadata,
        timestamp: Timestamp,
        from: Offset,
    ) -> Result<Option<FoundOffset>, RemoteError> {
        todo!()
    }
}
