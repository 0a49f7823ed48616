//! The events of the mailbox that uploads and deletes remote segments.

use bytes::Bytes;
use milena_base::{TopicIdPartition, Uuid};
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
    },
    /// The store qualifies for adoption, and has the marker with this id.
    StoreMarked(Result<Uuid, StoreError>),
    Stop,
}
