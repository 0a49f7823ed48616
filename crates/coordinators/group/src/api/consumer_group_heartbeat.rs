//! ConsumerGroupHeartbeat: a member joins a consumer group, reports its owned partitions, or leaves. v1: regular
//! expressions and client-generated member ids.

use milena_base::{ApiError, ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ErrorResponse, Str,
};

use super::GroupCoordinator;
use crate::assignor::Assignor;
use crate::consumer::heartbeat::JOIN_EPOCH;
use crate::consumer::{LEAVE_EPOCH, LEAVE_STATIC_EPOCH};
use crate::context::ShardContext;
use crate::shard::{GroupShard, PostWriteAction, Write};

impl Request<GroupShard> for ConsumerGroupHeartbeatRequest {
    fn routing_id(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn dispatch<To>(
        self,
        dispatcher: &mut GroupCoordinator<To>,
        reply_to: To,
        context: RequestContext,
        now: Now,
    ) {
        let shared = dispatcher.shared();
        if !shared.topics.consumer_groups_enabled() {
            return dispatcher
                .respond(reply_to, self.error_response(ErrorCode::UnsupportedVersion));
        }
        let assignors = &shared.config.consumer.assignors;
        if let Err((code, reason)) = validate(&self, context.api_version, assignors) {
            return dispatcher.respond(reply_to, error_response(code, Some(reason)));
        }
        let shard = dispatcher.shard_of(&self.group_id);
        let operation = Heartbeat {
            context,
            request: self,
        };
        dispatcher.dispatch(reply_to, shard, operation, now);
    }
}

fn error_response(error: ErrorCode, message: Option<String>) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse {
        error_code: error.code(),
        error_message: message.map(Str::from),
        ..Default::default()
    }
}

struct Heartbeat {
    context: RequestContext,
    request: ConsumerGroupHeartbeatRequest,
}

impl ShardOperation<GroupShard> for Heartbeat {
    type Output = ConsumerGroupHeartbeatResponse;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<ConsumerGroupHeartbeatResponse>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let result = match self.request.member_epoch {
            LEAVE_EPOCH | LEAVE_STATIC_EPOCH => shard.leave_consumer_group(&self.request, context),
            _ => self.heartbeat(shard, context),
        };
        let (write, response) = result.unwrap_or_else(|rejection| {
            let response = error_response(rejection.code, rejection.message);
            (Write::new(Vec::new()), response)
        });
        Some(write.respond(reply_handle, response))
    }

    fn reject(self, error: ErrorCode) -> ConsumerGroupHeartbeatResponse {
        self.request.error_response(error)
    }
}

impl Heartbeat {
    /// A member that joins a classic group with the consumer protocol may upgrade it to a consumer group.
    fn heartbeat(
        &self,
        shard: &mut GroupShard,
        context: &mut ShardContext<'_>,
    ) -> Result<(Write, ConsumerGroupHeartbeatResponse), ApiError> {
        let request = &self.request;
        let is_joining = request.member_epoch == JOIN_EPOCH;
        let mut change = shard.get_or_create_consumer_group(&request.group_id, is_joining)?;
        let manager = &mut shard.consumer_manager;
        let (old_member, new_member) =
            manager.heartbeat(&mut change, &self.context, request, context)?;
        if change.is_upgrade {
            shard.on_upgrade_started(&change.group, context);
        }
        let manager = &mut shard.consumer_manager;
        manager.schedule_member_session(&change.group, &new_member, context);
        let response = manager.heartbeat_response(request, &old_member, &new_member);
        let write = manager.build_write(change, &self.context);
        Ok((
            write.map_post_write_action(PostWriteAction::Consumer),
            response,
        ))
    }
}

/// The first version in which the member generates its own id (KIP-1082).
const MEMBER_ID_MIN_VERSION: i16 = 1;

/// # Errors
///
/// Returns `INVALID_REQUEST` or `UNSUPPORTED_ASSIGNOR` with Kafka's message.
fn validate(
    request: &ConsumerGroupHeartbeatRequest,
    version: i16,
    assignors: &[Assignor],
) -> Result<(), (ErrorCode, String)> {
    if let Some(reason) = validation_error(request, version) {
        return Err((ErrorCode::InvalidRequest, reason.into()));
    }
    let requested = request.server_assignor.as_deref();
    let is_supported = |name: &str| assignors.iter().any(|assignor| assignor.name() == name);
    match requested {
        Some(name) if !is_supported(name) => {
            let names: Vec<&str> = assignors.iter().map(|assignor| assignor.name()).collect();
            let names = names.join(", ");
            let reason =
                format!("ServerAssignor {name} is not supported. Supported assignors: {names}.");
            Err((ErrorCode::UnsupportedAssignor, reason))
        }
        _ => Ok(()),
    }
}

fn validation_error(request: &ConsumerGroupHeartbeatRequest, version: i16) -> Option<&'static str> {
    let is_empty = |text: &str| text.trim().is_empty();
    let is_present_but_empty = |text: &Option<Str>| text.as_deref().is_some_and(is_empty);
    let epoch = request.member_epoch;
    let needs_member_id = version >= MEMBER_ID_MIN_VERSION || epoch > 0 || epoch == LEAVE_EPOCH;
    if needs_member_id && is_empty(&request.member_id) {
        return Some("MemberId can't be empty.");
    }
    if is_empty(&request.group_id) {
        return Some("GroupId can't be empty.");
    }
    if is_present_but_empty(&request.instance_id) {
        return Some("InstanceId can't be empty.");
    }
    if is_present_but_empty(&request.rack_id) {
        return Some("RackId can't be empty.");
    }
    match epoch {
        0 => missing_field_error(request),
        LEAVE_STATIC_EPOCH if request.instance_id.is_none() => Some("InstanceId can't be null."),
        LEAVE_STATIC_EPOCH | LEAVE_EPOCH | 1.. => None,
        _ => Some("MemberEpoch is invalid."),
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
