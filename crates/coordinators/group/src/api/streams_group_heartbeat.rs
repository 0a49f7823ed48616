//! StreamsGroupHeartbeat: a member joins a streams group with its topology, reports its tasks, or leaves. v1: the
//! response can request a topology description and reports missing client tags.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{ShardOperation, Request, RequestContext, Ticket};
use milena_protocol::streams_group_heartbeat_request::TaskIds;
use milena_protocol::{ErrorResponse, Str, StreamsGroupHeartbeatRequest};

use super::GroupCoordinator;
use crate::kind::Refusal;
use crate::shard::streams::whole;
use crate::shard::{GroupShard, Write};
use crate::streams::{JOIN_EPOCH, LEAVE_EPOCH, LEAVE_STATIC_EPOCH, StreamsHeartbeatResult};
use crate::context::ShardContext;

impl Request<GroupShard> for StreamsGroupHeartbeatRequest {
    fn first_id(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn dispatch<To>(self, dispatcher: &mut GroupCoordinator<To>, to: To, context: RequestContext, now: Now) {
        if !dispatcher.shared().topics.streams_protocol() {
            let refused = self.refusal(ErrorCode::UnsupportedVersion);
            return dispatcher.respond(to, refused);
        }
        if let Some(reason) = what_is_wrong(&self) {
            let code = ErrorCode::InvalidRequest;
            return dispatcher.respond(to, StreamsHeartbeatResult::refusal(code, Some(reason.into())));
        }
        let shard = dispatcher.shard_of(&self.group_id);
        let operation = Heartbeat {
            context,
            request: self,
        };
        dispatcher.dispatch(to, shard, operation, now);
    }
}

fn what_is_wrong(request: &StreamsGroupHeartbeatRequest) -> Option<&'static str> {
    let is_empty = |text: &str| text.trim().is_empty();
    let is_empty_option = |text: &Option<Str>| text.as_deref().is_some_and(is_empty);
    let mut subtopologies = request.topology.iter().flat_map(|of| &of.subtopologies);
    let joins = request.member_epoch == JOIN_EPOCH;
    match request {
        _ if subtopologies.any(|of| !of.source_topic_regex.is_empty()) => {
            Some("Regular expressions for source topics are not supported yet.")
        }
        _ if is_empty(&request.member_id) => Some("MemberId can't be empty."),
        _ if is_empty(&request.group_id) => Some("GroupId can't be empty."),
        _ if is_empty_option(&request.instance_id) => Some("InstanceId can't be empty."),
        _ if is_empty_option(&request.rack_id) => Some("RackId can't be empty."),
        _ if request.member_epoch < LEAVE_STATIC_EPOCH => Some("MemberEpoch is invalid."),
        _ if request.member_epoch == LEAVE_STATIC_EPOCH && request.instance_id.is_none() => {
            Some("InstanceId can't be null.")
        }
        _ if !joins && request.topology.is_some() => {
            Some("Topology can only be provided when (re-)joining.")
        }
        _ => what_is_wrong_with_tasks(request).or_else(|| {
            if joins {
                what_is_missing(request)
            } else {
                None
            }
        }),
    }
}

fn tasks(request: &StreamsGroupHeartbeatRequest) -> [&Option<Vec<TaskIds>>; 3] {
    [
        &request.active_tasks,
        &request.standby_tasks,
        &request.warmup_tasks,
    ]
}

fn what_is_wrong_with_tasks(request: &StreamsGroupHeartbeatRequest) -> Option<&'static str> {
    let present = tasks(request).into_iter().filter(|tasks| tasks.is_some());
    match present.count() {
        0 | 3 => None,
        _ => Some("If one task-type is non-null, all must be non-null."),
    }
}

/// Returns the error message if a joining member omits a required field.
fn what_is_missing(request: &StreamsGroupHeartbeatRequest) -> Option<&'static str> {
    let mut tasks = tasks(request).into_iter().flatten();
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
        ticket: Ticket<StreamsHeartbeatResult>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let decided = self.decided(shard, context);
        let (write, response) = decided.unwrap_or_else(|refused| {
            let response = StreamsHeartbeatResult::refusal(refused.code, refused.message);
            (Write::new(Vec::new()), response)
        });
        Some(write.respond(ticket, response))
    }

    fn refused(self, error: ErrorCode) -> StreamsHeartbeatResult {
        StreamsHeartbeatResult::refusal(error, None)
    }
}

impl Heartbeat {
    fn decided(
        &self,
        shard: &mut GroupShard,
        context: &mut ShardContext<'_>,
    ) -> Result<(Write, StreamsHeartbeatResult), Refusal> {
        let (request, context) = (&self.request, &self.context);
        let joins = request.member_epoch == JOIN_EPOCH;
        let change = shard.streams_group_for(&request.group_id, joins)?;
        let groups = &mut shard.streaming;
        let (write, response) = match request.member_epoch {
            LEAVE_EPOCH | LEAVE_STATIC_EPOCH => groups.leave(&change.group, request, context)?,
            _ => groups.heartbeat(change, context, request, context)?,
        };
        Ok((whole(write), response))
    }
}
