//! The local part of a log whose older segments are in remote storage.
#![allow(unused_variables)]

use bytes::Bytes;
use milena_base::{Instant, Offset, Timestamp};
use milena_disk::FileSlice;

use super::Log;
use crate::error::Fault;
use crate::reader::LogReader;

/// A local segment, as the upload and retention decisions need it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentSummary {
    pub base: Offset,
    /// The next segment's base offset; `None` for the active segment.
    pub next_base: Option<Offset>,
    pub size: u32,
    pub max_timestamp: Timestamp,
}

/// A closed segment with everything that is uploaded with it, each in Kafka's file format.
#[derive(Clone, Debug)]
pub struct ClosedSegment {
    pub records: FileSlice,
    pub offset_index: Bytes,
    pub time_index: Bytes,
    pub txn_index: Option<Bytes>,
    /// The producer state at the next segment's base offset.
    pub producer_snapshot: Bytes,
    /// The leader epoch checkpoint from the log start to the segment's end.
    pub leader_epochs: Bytes,
}

impl LogReader {
    /// The first offset on the local disk. It is the log start unless the log is tiered.
    pub fn local_start(&self) -> Offset {
        todo!()
    }

    /// The last offset that is known to be in remote storage.
    pub fn highest_remote(&self) -> Option<Offset> {
        todo!()
    }

    /// The local segments in ascending order. This may wait for the disk.
    pub fn segment_summaries(&self) -> Result<Vec<SegmentSummary>, Fault> {
        todo!()
    }
}

impl Log {
    /// Records that the log is uploaded up to and including this offset. Local retention deletes nothing above it.
    pub fn set_highest_remote(&mut self, offset: Option<Offset>) {
        todo!()
    }

    /// The files of the closed segment with this base offset, or `None` if there is none. This waits for the disk.
    pub fn closed_segment(&mut self, base: Offset) -> Result<Option<ClosedSegment>, Fault> {
        todo!()
    }

    /// Rolls the active segment if its first record is older than `before`, so that it can be uploaded.
    pub fn roll_if_older(&mut self, before: Timestamp, now: Instant) -> Result<bool, Fault> {
        todo!()
    }
}
