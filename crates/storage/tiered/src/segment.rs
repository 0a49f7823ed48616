//! The identity and metadata of a remote segment.

use std::sync::Arc;

use bytes::Bytes;
use milena_base::{BrokerId, Epoch, Offset, Timestamp, TopicIdPartition, Uuid};
use milena_log::EpochEntry;

/// Identifies one upload of a segment. A retry gets a new id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentId {
    pub topic: Arc<str>,
    pub partition: TopicIdPartition,
    pub id: Uuid,
}

/// The states of a remote segment, with Kafka's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SegmentState {
    CopyStarted = 0,
    CopyFinished = 1,
    DeleteStarted = 2,
    DeleteFinished = 3,
}

/// A remote segment as `__remote_log_metadata` records it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentMetadata {
    pub id: SegmentId,
    pub start_offset: Offset,
    /// The last offset, inclusive.
    pub end_offset: Offset,
    pub broker: BrokerId,
    pub max_timestamp: Timestamp,
    pub event_timestamp: Timestamp,
    /// Each leader epoch with its first offset in this segment, in ascending order.
    pub epochs: Vec<EpochEntry>,
    pub size: u32,
    pub custom_metadata: Option<Bytes>,
    pub state: SegmentState,
    pub is_txn_index_empty: bool,
}

impl SegmentMetadata {
    /// The leader epoch of the last record.
    pub fn last_epoch(&self) -> Epoch {
        self.epochs.last().map_or(Epoch::NONE, |entry| entry.epoch)
    }
}
