//! ConsumerGroupHeartbeat: a member joins a consumer group, reports its owned partitions, or leaves. v1: regular
//! expressions and client-generated member ids.

use milena_base::{ApiError, ErrorCode, Now};
use milena_coordinator::{Request, RequestContext};
use milena_protocol::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, Str};

use super::GroupCoordinator;
use super::member_request::{self, MemberRequest, is_blank, is_present_but_blank};
use crate::config::GroupConfig;
use crate::consumer::group::ConsumerGroup;
use crate::consumer::heartbeat::JOIN_EPOCH;
use crate::consumer::{LEAVE_EPOCH, LEAVE_STATIC_EPOCH};
use crate::context::ShardContext;
use crate::shard::{GroupShard, PostWriteAction, Write};
use crate::topics::Topics;

/// The first version in which the member generates its own id (KIP-1082).
const MEMBER_ID_MIN_VERSION: i16 = 1;

impl Request<GroupShard> for ConsumerGroupHeartbeatRequest {
    fn routing_id(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    /// Almost all heartbeats only renew a session or move towards the current target. Any other can run the assignor.
    fn is_routine(&self, shard: &GroupShard) -> bool {
        let keeps_subscription = self.subscribed_topic_names.is_none()
            && self.subscribed_topic_regex.is_none()
            && self.server_assignor.is_none();
        let has_current_target = |group: &ConsumerGroup| {
            group.assignment_epoch >= group.epoch && shard.consumer_manager.knows_topics_of(group)
        };
        let group = || shard.consumer_group(&self.group_id);
        self.member_epoch > JOIN_EPOCH
            && keeps_subscription
            && group().is_some_and(|group| has_current_target(&group))
    }

    fn dispatch<To>(
        self,
        dispatcher: &mut GroupCoordinator<To>,
        reply_to: To,
        context: RequestContext,
        now: Now,
    ) {
        member_request::dispatch(self, dispatcher, reply_to, context, now);
    }
}

impl MemberRequest for ConsumerGroupHeartbeatRequest {
    type Output = ConsumerGroupHeartbeatResponse;

    fn is_enabled(topics: &dyn Topics) -> bool {
        topics.consumer_groups_enabled()
    }

    fn validation_error(&self, version: i16) -> Option<&'static str> {
        let epoch = self.member_epoch;
        let needs_member_id = version >= MEMBER_ID_MIN_VERSION || epoch > 0 || epoch == LEAVE_EPOCH;
        if needs_member_id && is_blank(&self.member_id) {
            return Some("MemberId can't be empty.");
        }
        if is_blank(&self.group_id) {
            return Some("GroupId can't be empty.");
        }
        if is_present_but_blank(&self.instance_id) {
            return Some("InstanceId can't be empty.");
        }
        if is_present_but_blank(&self.rack_id) {
            return Some("RackId can't be empty.");
        }
        match epoch {
            0 => missing_field_error(self),
            LEAVE_STATIC_EPOCH if self.instance_id.is_none() => Some("InstanceId can't be null."),
            LEAVE_STATIC_EPOCH | LEAVE_EPOCH | 1.. => None,
            _ => Some("MemberEpoch is invalid."),
        }
    }

    fn check_config(&self, config: &GroupConfig) -> Result<(), ApiError> {
        let assignors = &config.consumer.assignors;
        let names = || assignors.iter().map(|assignor| assignor.name());
        match self.server_assignor.as_deref() {
            Some(name) if !names().any(|supported| supported == name) => {
                let names = names().collect::<Vec<_>>().join(", ");
                let reason = format!(
                    "ServerAssignor {name} is not supported. Supported assignors: {names}."
                );
                Err(ApiError::new(ErrorCode::UnsupportedAssignor, reason))
            }
            _ => Ok(()),
        }
    }

    /// A member that joins a classic group with the consumer protocol may upgrade it to a consumer group.
    fn apply(
        &self,
        shard: &mut GroupShard,
        request_context: &RequestContext,
        context: &mut ShardContext<'_>,
    ) -> Result<(Write, Self::Output), ApiError> {
        if matches!(self.member_epoch, LEAVE_EPOCH | LEAVE_STATIC_EPOCH) {
            return shard.leave_consumer_group(self, context);
        }
        let is_joining = self.member_epoch == JOIN_EPOCH;
        let mut change = shard.get_or_create_consumer_group(&self.group_id, is_joining)?;
        let manager = &mut shard.consumer_manager;
        let (old_member, new_member) =
            manager.heartbeat(&mut change, request_context, self, context)?;
        if change.is_upgrade {
            shard.on_upgrade_started(&change.group, context);
        }
        let manager = &mut shard.consumer_manager;
        manager.schedule_member_session(&change.group, &new_member, context);
        let response = manager.heartbeat_response(self, &old_member, &new_member);
        let write = manager.build_write(change, request_context);
        Ok((
            write.map_post_write_action(PostWriteAction::Consumer),
            response,
        ))
    }

    fn error_output(error: ApiError) -> Self::Output {
        ConsumerGroupHeartbeatResponse {
            error_code: error.code.code(),
            error_message: error.message.map(Str::from),
            ..Default::default()
        }
    }
}

/// Returns the error message if a joining member omits a required field.
fn missing_field_error(request: &ConsumerGroupHeartbeatRequest) -> Option<&'static str> {
    if request.rebalance_timeout_ms == -1 {
        return Some("RebalanceTimeoutMs must be provided in first request.");
    }
    if request
        .topic_partitions
        .as_ref()
        .is_none_or(|owned| !owned.is_empty())
    {
        return Some("TopicPartitions must be empty when (re-)joining.");
    }
    let no_subscription =
        request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none();
    no_subscription.then_some(
        "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.",
    )
}
