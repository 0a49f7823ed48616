//! StreamsGroupHeartbeat: a member joins a streams group with its topology, reports its tasks, or leaves. v1: the
//! response can request a topology description and reports missing client tags.

use milena_base::{ApiError, ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::streams_group_heartbeat_request::TaskIds;
use milena_protocol::{ErrorResponse, Str, StreamsGroupHeartbeatRequest};

use super::GroupCoordinator;
use crate::context::ShardContext;
use crate::shard::streams::to_shard_write;
use crate::shard::{GroupShard, Write};
use crate::streams::{JOIN_EPOCH, LEAVE_EPOCH, LEAVE_STATIC_EPOCH, StreamsHeartbeatResult};

impl Request<GroupShard> for StreamsGroupHeartbeatRequest {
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
        if !dispatcher.shared().topics.streams_groups_enabled() {
            let rejection = self.error_response(ErrorCode::UnsupportedVersion);
            return dispatcher.respond(reply_to, rejection);
        }
        if let Some(reason) = validation_error(&self) {
            let code = ErrorCode::InvalidRequest;
            return dispatcher.respond(
                reply_to,
                StreamsHeartbeatResult::error(code, Some(reason.into())),
            );
        }
        let shard = dispatcher.shard_of(&self.group_id);
        let operation = Heartbeat {
            context,
            request: self,
        };
        dispatcher.dispatch(reply_to, shard, operation, now);
    }
}

fn validation_error(request: &StreamsGroupHeartbeatRequest) -> Option<&'static str> {
    let is_empty = |text: &str| text.trim().is_empty();
    let is_present_but_empty = |text: &Option<Str>| text.as_deref().is_some_and(is_empty);
    let mut subtopologies = request.topology.iter().flat_map(|it| &it.subtopologies);
    let is_joining = request.member_epoch == JOIN_EPOCH;
    match request {
        _ if subtopologies.any(|it| !it.source_topic_regex.is_empty()) => {
            Some("Regular expressions for source topics are not supported yet.")
        }
        _ if is_empty(&request.member_id) => Some("MemberId can't be empty."),
        _ if is_empty(&request.group_id) => Some("GroupId can't be empty."),
        _ if is_present_but_empty(&request.instance_id) => Some("InstanceId can't be empty."),
        _ if is_present_but_empty(&request.rack_id) => Some("RackId can't be empty."),
        _ if request.member_epoch < LEAVE_STATIC_EPOCH => Some("MemberEpoch is invalid."),
        _ if request.member_epoch == LEAVE_STATIC_EPOCH && request.instance_id.is_none() => {
            Some("InstanceId can't be null.")
        }
        _ if !is_joining && request.topology.is_some() => {
            Some("Topology can only be provided when (re-)joining.")
        }
        _ => tasks_error(request).or_else(|| {
            if is_joining {
                missing_field_error(request)
            } else {
                None
            }
        }),
    }
}

fn task_lists(request: &StreamsGroupHeartbeatRequest) -> [&Option<Vec<TaskIds>>; 3] {
    [
        &request.active_tasks,
        &request.standby_tasks,
        &request.warmup_tasks,
    ]
}

fn tasks_error(request: &StreamsGroupHeartbeatRequest) -> Option<&'static str> {
    let present = task_lists(request)
        .into_iter()
        .filter(|tasks| tasks.is_some());
    match present.count() {
        0 | 3 => None,
        _ => Some("If one task-type is non-null, all must be non-null."),
    }
}

/// Returns the error message if a joining member omits a required field.
fn missing_field_error(request: &StreamsGroupHeartbeatRequest) -> Option<&'static str> {
    let mut tasks = task_lists(request).into_iter().flatten();
    match request {
        _ if request.rebalance_timeout_ms == -1 => {
            Some("RebalanceTimeoutMs must be provided in first request.")
        }
        _ if tasks.any(|tasks| !tasks.is_empty()) => {
            Some("ActiveTasks, StandbyTasks and WarmupTasks must be empty when (re-)joining.")
        }
        _ if request.topology.is_none() => Some("Topology must be non-null when (re-)joining."),
        _ => None,
    }
}

struct Heartbeat {
    context: RequestContext,
    request: StreamsGroupHeartbeatRequest,
}

impl ShardOperation<GroupShard> for Heartbeat {
    type Output = StreamsHeartbeatResult;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<StreamsHeartbeatResult>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let result = self.handle(shard, context);
        let (write, response) = result.unwrap_or_else(|rejection| {
            let response = StreamsHeartbeatResult::error(rejection.code, rejection.message);
            (Write::new(Vec::new()), response)
        });
        Some(write.respond(reply_handle, response))
    }

    fn reject(self, error: ErrorCode) -> StreamsHeartbeatResult {
        StreamsHeartbeatResult::error(error, None)
    }
}

impl Heartbeat {
    fn handle(
        &self,
        shard: &mut GroupShard,
        context: &mut ShardContext<'_>,
    ) -> Result<(Write, StreamsHeartbeatResult), ApiError> {
        let (request, request_context) = (&self.request, &self.context);
        let is_joining = request.member_epoch == JOIN_EPOCH;
        let change = shard.get_or_create_streams_group(&request.group_id, is_joining)?;
        let manager = &mut shard.streams_manager;
        let (write, response) = match request.member_epoch {
            LEAVE_EPOCH | LEAVE_STATIC_EPOCH => manager.leave(&change.group, request, context)?,
            _ => manager.heartbeat(change, request_context, request, context)?,
        };
        Ok((to_shard_write(write), response))
    }
}
