//! The constructor of ListOffsets requests. The special timestamps are in [`milena_base::list_offsets`].

use crate::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::{ListOffsetsRequest, Str};

impl ListOffsetsRequest {
    /// A request with the isolation level READ_UNCOMMITTED and no timeout of its own.
    pub fn for_replica(
        replica_id: i32,
        topics: impl IntoIterator<Item = (Str, Vec<ListOffsetsPartition>)>,
    ) -> ListOffsetsRequest {
        let topic = |(name, partitions)| ListOffsetsTopic { name, partitions };
        ListOffsetsRequest {
            replica_id,
            topics: topics.into_iter().map(topic).collect(),
            ..ListOffsetsRequest::default()
        }
    }

    /// Like [`Self::for_replica`], but only the leader responds, and only with offsets up to the high watermark.
    pub fn for_consumer(
        topics: impl IntoIterator<Item = (Str, Vec<ListOffsetsPartition>)>,
    ) -> ListOffsetsRequest {
        ListOffsetsRequest::for_replica(-1, topics)
    }
}
