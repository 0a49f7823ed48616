//! The events of the mailbox that uploads and deletes remote segments.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::{Epoch, Offset, TopicIdPartition, Uuid};
use milena_log::RemoteState;
use milena_tiered::storage::NeededKey;
use milena_tiered::{RemoteError, SegmentMetadata, StoreError};

use super::peers::PeerResponse;

#[derive(Debug)]
pub enum TieringEvent {
    /// Metadata was published, in which the roles or the configuration of these partitions changed.
    Published(Vec<TopicIdPartition>),
    /// Committed metadata records deleted the topics of these partitions.
    TopicsDeleted(Vec<TopicIdPartition>),
    /// The result of a request for the metadata topic.
    Response(PeerResponse),
    /// The partitions of the metadata topic that this broker leads may have new records.
    MetadataTopicReadable,
    /// An upload ended. The result is the segment's custom metadata.
    Uploaded {
        job_id: u64,
        result: Result<Option<Bytes>, RemoteError>,
    },
    /// The objects of the job's first `count` segments are deleted.
    Deleted {
        job_id: u64,
        count: usize,
        error: Option<RemoteError>,
    },
    /// The store was checked for the cluster's marker, and some segments for their objects.
    StoreVerified {
        result: Result<(), StoreError>,
        segments: Vec<(SegmentMetadata, bool)>,
        /// The key pair of a partition's oldest segment.
        key: Option<(SegmentMetadata, NeededKey)>,
    },
    /// This broker was elected with an empty log, and waits to learn where that log continues.
    EmptyLeader(EmptyLeader),
    /// This broker was elected with a log that may have lost its end, and waits to learn where it continues.
    UncleanLeader(EmptyLeader),
    /// The backed-up high watermarks, for the leaders that were waiting when this lookup began.
    BackedUpEnds(
        Vec<EmptyLeader>,
        Result<BTreeMap<TopicIdPartition, Offset>, String>,
    ),
    /// What the store knows about empty logs, or why it cannot tell.
    EmptyLogsLookedUp(Vec<(EmptyLeader, Result<ResumePoint, String>)>),
    /// The intact segments that the store has of a partition.
    SegmentsListed {
        id: TopicIdPartition,
        result: Result<Vec<SegmentMetadata>, RemoteError>,
    },
    /// The store qualifies for adoption, and has the marker with this id.
    StoreMarked(Result<Uuid, StoreError>),
    Stop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EmptyLeader {
    pub id: TopicIdPartition,
    pub epoch: Epoch,
    /// Whether the directory of the log was missing, as on a replaced disk.
    pub is_new_log: bool,
}

/// Where an empty log continues.
#[derive(Debug, Default)]
pub struct ResumePoint {
    pub log_start: Offset,
    /// The state after the last remote segment, if the log has one.
    pub remote: Option<RemoteState>,
    /// The offset after the last record that is known to have existed.
    pub end: Offset,
    /// The current generation of backups, if it has records of the log and therefore has to end first.
    pub ending_generation: Option<String>,
}
