//! OffsetDelete (KIP-496). Unknown partitions are rejected before the request reaches the group.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::offset_delete_request::OffsetDeleteRequestPartition;
use milena_protocol::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use milena_protocol::{ErrorResponse, OffsetDeleteRequest, OffsetDeleteResponse};

use super::GroupCoordinator;
use crate::api::merge::merge_topics;
use crate::context::ShardContext;
use crate::shard::{GroupShard, Write};
use crate::topics::Topics;

impl Request<GroupShard> for OffsetDeleteRequest {
    fn routing_id(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn dispatch<To>(
        mut self,
        dispatcher: &mut GroupCoordinator<To>,
        reply_to: To,
        _: RequestContext,
        now: Now,
    ) {
        if self.group_id.is_empty() {
            return dispatcher.respond(reply_to, self.error_response(ErrorCode::InvalidGroupId));
        }
        let rejected = remove_unknown_partitions(&mut self, &*dispatcher.shared().topics);
        let shard = dispatcher.shard_of(&self.group_id);
        let to_response = |response: OffsetDeleteResponse| match response.error_code {
            0 => merge_rejected(rejected, response),
            _ => response,
        };
        dispatcher.dispatch_and_map(reply_to, shard, self, to_response, now);
    }
}

impl ShardOperation<GroupShard> for OffsetDeleteRequest {
    type Output = OffsetDeleteResponse;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<OffsetDeleteResponse>,
        _: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let mut records = Vec::new();
        let group = shard.groups.get(&self.group_id);
        let group = group.ok_or(ErrorCode::GroupIdNotFound);
        let deleted = group.and_then(|group| {
            group.kind().validate_offset_delete()?;
            Ok(shard.offsets.delete(&self, group.kind(), &mut records))
        });
        let response = match deleted {
            Ok(topics) => OffsetDeleteResponse {
                topics,
                ..Default::default()
            },
            Err(error) => self.error_response(error),
        };
        Some(Write::new(records).respond(reply_handle, response))
    }

    fn reject(self, error: ErrorCode) -> OffsetDeleteResponse {
        self.error_response(error)
    }
}

/// Keeps the existing partitions in the request and returns errors for the rest.
fn remove_unknown_partitions(
    request: &mut OffsetDeleteRequest,
    topics: &dyn Topics,
) -> Vec<OffsetDeleteResponseTopic> {
    let mut rejected = Vec::new();
    request.topics.retain_mut(|topic| {
        let name = topic.name.clone();
        let exists =
            |p: &OffsetDeleteRequestPartition| topics.has_partition(&name, p.partition_index);
        let unknown = topic.partitions.iter().filter(|p| !exists(p));
        let unknown: Vec<_> = unknown
            .map(|partition| OffsetDeleteResponsePartition {
                partition_index: partition.partition_index,
                error_code: ErrorCode::UnknownTopicOrPartition.code(),
            })
            .collect();
        topic.partitions.retain(exists);
        if !unknown.is_empty() {
            rejected.push(OffsetDeleteResponseTopic {
                name: topic.name.clone(),
                partitions: unknown,
            });
        }
        !topic.partitions.is_empty()
    });
    rejected
}

/// Appends the group's results to the rejected partitions.
fn merge_rejected(
    rejected: Vec<OffsetDeleteResponseTopic>,
    response: OffsetDeleteResponse,
) -> OffsetDeleteResponse {
    if rejected.is_empty() {
        return response;
    }
    let topics = merge_topics(
        rejected,
        response.topics,
        |topic| topic.name.clone(),
        |first, other| first.partitions.extend(other.partitions),
    );
    OffsetDeleteResponse { topics, ..response }
}
