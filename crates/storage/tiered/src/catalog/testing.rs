//! Builds segments and logs for tests.

use milena_base::{BrokerId, Epoch, Offset, Timestamp, TopicIdPartition, Uuid};
use milena_log::EpochEntry;

use super::{MetadataRecord, RemoteLog, Shard};
use crate::{SegmentId, SegmentMetadata, SegmentState};

pub const PARTITION: TopicIdPartition = TopicIdPartition {
    topic_id: Uuid([7; 16]),
    partition: 3,
};

/// A segment in its first state. Each record has 10 bytes, and its offset as its timestamp.
pub fn segment(id: u64, start: i64, end: i64, epochs: &[(i32, i64)]) -> SegmentMetadata {
    let entry = |(epoch, offset): &(i32, i64)| EpochEntry {
        epoch: Epoch(*epoch),
        start_offset: Offset(*offset),
    };
    SegmentMetadata {
        id: SegmentId {
            topic: "orders".into(),
            partition: PARTITION,
            id: Uuid::from_parts(1, id),
        },
        start_offset: Offset(start),
        end_offset: Offset(end),
        broker: BrokerId(1),
        max_timestamp: Timestamp(end),
        event_timestamp: Timestamp(5),
        epochs: epochs.iter().map(entry).collect(),
        size: 10 * (end + 1 - start) as u32,
        custom_metadata: None,
        state: SegmentState::CopyStarted,
        is_txn_index_empty: true,
    }
}

pub fn transition(segment: &SegmentMetadata, state: SegmentState) -> MetadataRecord {
    MetadataRecord::transition(segment, state, BrokerId(1), Timestamp(5))
}

/// A shard in which these segments are finished.
pub fn shard_of(finished: &[SegmentMetadata]) -> Shard {
    let mut shard = Shard::default();
    for segment in finished {
        shard.apply(&transition(segment, SegmentState::CopyStarted));
        shard.apply(&transition(segment, SegmentState::CopyFinished));
    }
    shard
}

pub fn log_in(shard: &Shard) -> RemoteLog {
    let empty = || RemoteLog::empty("orders".into(), PARTITION);
    shard.log(PARTITION).cloned().unwrap_or_else(empty)
}

pub fn log_of(finished: &[SegmentMetadata]) -> RemoteLog {
    log_in(&shard_of(finished))
}
