//! DescribeShareGroupOffsets: returns the start offsets of share groups. v1: lag.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use milena_protocol::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
    DescribeShareGroupOffsetsResponseTopic,
};
use milena_protocol::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, ErrorResponse, Failable,
    Str,
};

use super::GroupCoordinator;
use crate::context::ShardContext;
use crate::shard::{GroupShard, Write};

impl Request<GroupShard> for DescribeShareGroupOffsetsRequest {
    fn routing_id(&self) -> Option<&str> {
        self.groups.first().map(|group| &*group.group_id)
    }

    fn dispatch<To>(
        self,
        dispatcher: &mut GroupCoordinator<To>,
        reply_to: To,
        _: RequestContext,
        now: Now,
    ) {
        if !dispatcher.shared().topics.share_groups_enabled() {
            return dispatcher
                .respond(reply_to, self.error_response(ErrorCode::UnsupportedVersion));
        }
        let describe = |group| {
            let describe = DescribeShareOffsets(group);
            (dispatcher.shard_of(&describe.0.group_id), describe)
        };
        let operations = self.groups.into_iter().map(describe).collect();
        let compose = |groups| DescribeShareGroupOffsetsResponse {
            groups,
            ..Default::default()
        };
        dispatcher.dispatch_each(reply_to, operations, compose, now);
    }
}

struct DescribeShareOffsets(DescribeShareGroupOffsetsRequestGroup);

impl ShardOperation<GroupShard> for DescribeShareOffsets {
    type Output = DescribeShareGroupOffsetsResponseGroup;

    /// If topics are named, the group need not exist. Otherwise all topics that the group has read are described.
    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<DescribeShareGroupOffsetsResponseGroup>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let group_id = self.0.group_id.detached();
        let topics = match self.0.topics {
            Some(topics) => {
                let requested_topics = topics.into_iter().map(|topic| {
                    let id = shard.topics.id(&topic.topic_name).unwrap_or_default();
                    topic_without_offsets(topic.topic_name.detached(), id, topic.partitions)
                });
                requested_topics.collect()
            }
            None => {
                let group = shard.share_group(&group_id);
                let initialized = group.iter().flat_map(|group| &group.topics.initialized);
                let existing_topics = initialized.filter_map(|(id, (_, partitions))| {
                    let name = shard.topics.name(*id)?;
                    Some(topic_without_offsets(
                        name,
                        *id,
                        partitions.iter().copied().collect(),
                    ))
                });
                existing_topics.collect()
            }
        };
        let response = DescribeShareGroupOffsetsResponseGroup {
            group_id: group_id.clone(),
            topics,
            ..Default::default()
        };
        shard
            .share_manager
            .read_offsets_and_lag(&group_id, reply_handle, response, context);
        None
    }

    fn reject(self, error: ErrorCode) -> DescribeShareGroupOffsetsResponseGroup {
        let unknown = DescribeShareGroupOffsetsResponseGroup {
            group_id: self.0.group_id,
            ..Default::default()
        };
        unknown.failed(error)
    }
}

/// The entries for partitions that the group has never read.
fn topic_without_offsets(
    topic_name: Str,
    topic_id: milena_base::Uuid,
    partitions: Vec<i32>,
) -> DescribeShareGroupOffsetsResponseTopic {
    let partition = |partition_index| DescribeShareGroupOffsetsResponsePartition {
        partition_index,
        start_offset: -1,
        ..Default::default()
    };
    DescribeShareGroupOffsetsResponseTopic {
        topic_name,
        topic_id,
        partitions: partitions.into_iter().map(partition).collect(),
    }
}
