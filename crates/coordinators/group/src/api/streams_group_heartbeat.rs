//! StreamsGroupHeartbeat: a member joins a streams group with its topology, reports its tasks, or leaves. v1: the
//! response can request a topology description and reports missing client tags.

use milena_base::{ApiError, Now};
use milena_coordinator::{Request, RequestContext};
use milena_protocol::StreamsGroupHeartbeatRequest;
use milena_protocol::streams_group_heartbeat_request::TaskIds;

use super::GroupCoordinator;
use super::member_request::{self, MemberRequest, is_blank, is_present_but_blank};
use crate::context::ShardContext;
use crate::shard::streams::to_shard_write;
use crate::shard::{GroupShard, PostWriteAction, Write};
use crate::streams::{JOIN_EPOCH, LEAVE_EPOCH, LEAVE_STATIC_EPOCH, StreamsHeartbeatResult};
use crate::topics::Topics;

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
        member_request::dispatch(self, dispatcher, reply_to, context, now);
    }
}

impl MemberRequest for StreamsGroupHeartbeatRequest {
    type Output = StreamsHeartbeatResult;

    fn is_enabled(topics: &dyn Topics) -> bool {
        topics.streams_groups_enabled()
    }

    fn validation_error(&self, _: i16) -> Option<&'static str> {
        let mut subtopologies = self.topology.iter().flat_map(|it| &it.subtopologies);
        let is_joining = self.member_epoch == JOIN_EPOCH;
        match self {
            _ if subtopologies.any(|it| !it.source_topic_regex.is_empty()) => {
                Some("Regular expressions for source topics are not supported yet.")
            }
            _ if is_blank(&self.member_id) => Some("MemberId can't be empty."),
            _ if is_blank(&self.group_id) => Some("GroupId can't be empty."),
            _ if is_present_but_blank(&self.instance_id) => Some("InstanceId can't be empty."),
            _ if is_present_but_blank(&self.rack_id) => Some("RackId can't be empty."),
            _ if self.member_epoch < LEAVE_STATIC_EPOCH => Some("MemberEpoch is invalid."),
            _ if self.member_epoch == LEAVE_STATIC_EPOCH && self.instance_id.is_none() => {
                Some("InstanceId can't be null.")
            }
            _ if !is_joining && self.topology.is_some() => {
                Some("Topology can only be provided when (re-)joining.")
            }
            _ if is_joining => tasks_error(self).or_else(|| missing_field_error(self)),
            _ => tasks_error(self),
        }
    }

    fn apply(
        &self,
        shard: &mut GroupShard,
        request_context: &RequestContext,
        context: &mut ShardContext<'_>,
    ) -> Result<(Write, Self::Output), ApiError> {
        let is_joining = self.member_epoch == JOIN_EPOCH;
        let change = shard.get_or_create_streams_group(&self.group_id, is_joining)?;
        let manager = &mut shard.streams_manager;
        let (write, response) = match self.member_epoch {
            LEAVE_EPOCH | LEAVE_STATIC_EPOCH => manager.leave(&change.group, self, context)?,
            JOIN_EPOCH => {
                let id = change.group.id.clone();
                let joined = manager.heartbeat(change, request_context, self, context);
                let (write, response) =
                    joined.inspect_err(|_| shard.prune_streams_soft_state(&id))?;
                let action = PostWriteAction::StreamsJoin(id);
                return Ok((
                    to_shard_write(write).with_post_write_action(action),
                    response,
                ));
            }
            _ => manager.heartbeat(change, request_context, self, context)?,
        };
        Ok((to_shard_write(write), response))
    }

    fn error_output(error: ApiError) -> Self::Output {
        StreamsHeartbeatResult::error(error.code, error.message)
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
        _ if request.topology.as_ref().is_some_and(|it| it.epoch < 0) => {
            Some("The topology epoch is negative.")
        }
        _ => None,
    }
}
