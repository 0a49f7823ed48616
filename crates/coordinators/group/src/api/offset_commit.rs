//! OffsetCommit. Unknown topics are rejected before the request reaches the group. v7: group instance id. v9:
//! GROUP_ID_NOT_FOUND for an unknown group. v10: topic ids.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{
    Producer, ReplyHandle, Request, RequestContext, ShardOperation, client_error_for_append,
};
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use milena_protocol::{ErrorResponse, OffsetCommitRequest, OffsetCommitResponse};

use super::GroupCoordinator;
use crate::api::merge::merge_topics;
use crate::context::ShardContext;
use crate::kind::CommitAttempt;
use crate::offsets::commit::commit;
use crate::shard::{Group, GroupShard, Write};
use crate::topics::Topics;

/// First version whose clients understand GROUP_ID_NOT_FOUND.
const GROUP_ID_NOT_FOUND_MIN_VERSION: i16 = 9;
/// First version that names topics by id.
const TOPIC_IDS_MIN_VERSION: i16 = 10;

impl Request<GroupShard> for OffsetCommitRequest {
    fn routing_id(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn dispatch<To>(
        mut self,
        dispatcher: &mut GroupCoordinator<To>,
        reply_to: To,
        context: RequestContext,
        now: Now,
    ) {
        let version = context.api_version;
        let rejected = remove_unknown_partitions(&mut self, version, &*dispatcher.shared().topics);
        if self.topics.is_empty() {
            let response = merge_rejected(rejected, OffsetCommitResponse::default());
            return dispatcher.respond(reply_to, response);
        }
        let shard = dispatcher.shard_of(&self.group_id);
        let commit = CommitOffsets {
            request: self,
            version,
            producer: None,
        };
        if rejected.is_empty() {
            return dispatcher.dispatch(reply_to, shard, commit, now);
        }
        dispatcher.dispatch_and_map(
            reply_to,
            shard,
            commit,
            |response| merge_rejected(rejected, response),
            now,
        );
    }
}

/// Offsets of topics that exist, for one group.
pub(crate) struct CommitOffsets {
    pub(crate) request: OffsetCommitRequest,
    pub(crate) version: i16,
    /// The producer, if the commit is transactional. The offsets stay pending until its transaction ends.
    pub(crate) producer: Option<Producer>,
}

impl ShardOperation<GroupShard> for CommitOffsets {
    type Output = OffsetCommitResponse;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<OffsetCommitResponse>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let config = shard.config.clone();
        let topics = shard.topics.clone();
        let attempt = CommitAttempt {
            request: &self.request,
            version: self.producer.is_none().then_some(self.version),
            topics: &*topics,
            metadata_len_max: config.offset_metadata_max,
        };
        if let Err(error) = self.validate(&attempt, shard, context) {
            let response = self.request.error_response(error);
            return Some(Write::new(Vec::new()).respond(reply_handle, response));
        }
        let (records, response) = commit(&attempt, context.now);
        let write = Write::new(records).respond(reply_handle, response);
        Some(match self.producer {
            Some(producer) => write.transactional(producer),
            None => write,
        })
    }

    fn reject(self, error: ErrorCode) -> OffsetCommitResponse {
        self.request.error_response(error)
    }

    fn client_error(error: ErrorCode) -> ErrorCode {
        match error {
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => {
                ErrorCode::InvalidCommitOffsetSize
            }
            other => client_error_for_append(other),
        }
    }
}

impl CommitOffsets {
    /// Checks that this member may commit. A valid commit acts as a heartbeat, unless it comes from a producer.
    fn validate(
        &self,
        commit: &CommitAttempt<'_>,
        shard: &GroupShard,
        context: &mut ShardContext<'_>,
    ) -> Result<(), ErrorCode> {
        let request = &self.request;
        let Some(group) = shard.groups.get(&request.group_id) else {
            return match request.generation_id_or_member_epoch {
                // The client is an admin client or uses manual assignment. The offset record creates the group.
                ..0 => Ok(()),
                _ if self.version >= GROUP_ID_NOT_FOUND_MIN_VERSION => {
                    Err(ErrorCode::GroupIdNotFound)
                }
                _ => Err(ErrorCode::IllegalGeneration),
            };
        };
        group.kind().validate_offset_commit(commit)?;
        if let Group::Classic(group) = group
            && self.producer.is_none()
            && group.is_stable_or_preparing()
        {
            group.reschedule_session(&request.member_id, context);
        }
        Ok(())
    }
}

/// Keeps the existing partitions in the request, with topic name and id filled in, and returns errors for the rest.
pub(crate) fn remove_unknown_partitions(
    request: &mut OffsetCommitRequest,
    version: i16,
    topics: &dyn Topics,
) -> Vec<OffsetCommitResponseTopic> {
    let mut rejected = Vec::new();
    let requested = std::mem::take(&mut request.topics);
    for mut topic in requested {
        if let Err(error) = resolve_topic(&mut topic, version, topics) {
            let partitions = partition_errors(&topic.partitions, error);
            reject_partitions(&mut rejected, &topic, partitions);
            continue;
        }
        let partitions = std::mem::take(&mut topic.partitions);
        let exists =
            |p: &OffsetCommitRequestPartition| topics.has_partition(&topic.name, p.partition_index);
        let (known, unknown): (Vec<_>, Vec<_>) = partitions.into_iter().partition(exists);
        if !unknown.is_empty() {
            let partitions = partition_errors(&unknown, ErrorCode::UnknownTopicOrPartition);
            reject_partitions(&mut rejected, &topic, partitions);
        }
        if !known.is_empty() {
            topic.partitions = known;
            request.topics.push(topic);
        }
    }
    rejected
}

/// Resolves a topic's missing name or id.
fn resolve_topic(
    topic: &mut OffsetCommitRequestTopic,
    version: i16,
    topics: &dyn Topics,
) -> Result<(), ErrorCode> {
    if version >= TOPIC_IDS_MIN_VERSION {
        topic.name = topics
            .name(topic.topic_id)
            .ok_or(ErrorCode::UnknownTopicId)?;
    } else {
        let id = topics.id(&topic.name);
        topic.topic_id = id.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    }
    Ok(())
}

fn reject_partitions(
    rejected: &mut Vec<OffsetCommitResponseTopic>,
    topic: &OffsetCommitRequestTopic,
    partitions: Vec<OffsetCommitResponsePartition>,
) {
    rejected.push(OffsetCommitResponseTopic {
        name: topic.name.detached(),
        topic_id: topic.topic_id,
        partitions,
    });
}

/// Appends the group's results to the rejected partitions. A topic that is in both appears once.
pub(crate) fn merge_rejected(
    rejected: Vec<OffsetCommitResponseTopic>,
    response: OffsetCommitResponse,
) -> OffsetCommitResponse {
    if rejected.is_empty() {
        return response;
    }
    let topics = merge_topics(
        rejected,
        response.topics,
        |topic| (topic.name.clone(), topic.topic_id),
        |first, other| first.partitions.extend(other.partitions),
    );
    OffsetCommitResponse { topics, ..response }
}

fn partition_errors(
    partitions: &[OffsetCommitRequestPartition],
    error: ErrorCode,
) -> Vec<OffsetCommitResponsePartition> {
    let failed = |partition: &OffsetCommitRequestPartition| OffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: error.code(),
    };
    partitions.iter().map(failed).collect()
}
