//! AlterShareGroupOffsets: resets the offsets of an empty share group. Creates the group if it does not exist.
//!
//! The reset raises the group epoch, which becomes the state epoch of the partitions. This fences the writes of a
//! partition leader that still has the previous state (KIP-932, KAFKA-20910).

use std::collections::BTreeSet;

use milena_base::{ApiError, ErrorCode, Now, TopicIdPartition, Uuid};
use milena_coordinator::{ReplyHandle, Request, RequestContext};
use milena_protocol::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic;
use milena_protocol::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use milena_protocol::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, ErrorResponse, Failable,
};

use super::GroupCoordinator;
use super::share_offsets::{self, OffsetChangeRequest};
use crate::context::StateOperation;
use crate::kind::GroupKind;
use crate::record::PartitionsWithTopicNames;
use crate::shard::{GroupShard, PostWriteAction, Write};
use crate::share::{StateCallback, with_initializing_partitions};
use crate::topics::Topics;

impl Request<GroupShard> for AlterShareGroupOffsetsRequest {
    fn routing_id(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn dispatch<To>(
        self,
        dispatcher: &mut GroupCoordinator<To>,
        reply_to: To,
        _: RequestContext,
        now: Now,
    ) {
        share_offsets::dispatch(self, dispatcher, reply_to, now);
    }
}

impl OffsetChangeRequest for AlterShareGroupOffsetsRequest {
    fn group_id(&self) -> &str {
        &self.group_id
    }

    fn rejection_response(&self, rejection: ApiError) -> Self::Response {
        let mut response = self.error_response(rejection.code);
        response.error_message = rejection.message.map(Into::into);
        response
    }

    fn change_offsets(
        &self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<AlterShareGroupOffsetsResponse>,
    ) -> Result<Write, ApiError> {
        let group = shard.get_or_create_share_group(&self.group_id, true)?;
        group.validate_delete()?;
        let epoch = group.epoch + 1;
        let mut response = AlterShareGroupOffsetsResponse::default();
        let mut topics = PartitionsWithTopicNames::new();
        let mut partitions = Vec::new();
        for topic in &self.topics {
            let id = shard.topics.id(&topic.topic_name).unwrap_or_default();
            let result = topic_response(topic, id, &*shard.topics);
            let accepted = topic.partitions.iter().zip(&result.partitions);
            let accepted = accepted.filter(|(_, result)| result.error_code == 0);
            let mut indexes = BTreeSet::new();
            for (partition, _) in accepted {
                let partition_id = TopicIdPartition::new(id, partition.partition_index);
                let operation = StateOperation::Initialize {
                    state_epoch: epoch,
                    start_offset: partition.start_offset,
                };
                indexes.insert(partition.partition_index);
                partitions.push((partition_id, operation));
            }
            if !indexes.is_empty() {
                topics.insert(id, (topic.topic_name.detached(), indexes));
            }
            response.responses.push(result);
        }
        if partitions.is_empty() {
            return Ok(Write::new(Vec::new()).respond(reply_handle, response));
        }
        let records = vec![
            group.epoch_record(epoch, group.metadata_hash),
            group.topics_record(with_initializing_partitions(&group.topics, topics)),
        ];
        let callback = StateCallback::OffsetsAltered(reply_handle, response);
        let write = shard
            .share_manager
            .request_after_commit(&group.id, records, partitions, callback);
        Ok(write.map_post_write_action(PostWriteAction::Share))
    }
}

fn topic_response(
    topic: &AlterShareGroupOffsetsRequestTopic,
    id: Uuid,
    topics: &dyn Topics,
) -> AlterShareGroupOffsetsResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        let exists = topics.has_partition(&topic.topic_name, partition.partition_index);
        let result = AlterShareGroupOffsetsResponsePartition {
            partition_index: partition.partition_index,
            ..Default::default()
        };
        if exists {
            result
        } else {
            result.failed(ErrorCode::UnknownTopicOrPartition)
        }
    });
    AlterShareGroupOffsetsResponseTopic {
        topic_name: topic.topic_name.detached(),
        topic_id: id,
        partitions: partitions.collect(),
    }
}
