//! JoinGroup. v0: the rebalance timeout is the session timeout. v4: MEMBER_ID_REQUIRED. v5: group instance id. v7:
//! protocol type. v8: reason. v9: the response can make the leader skip the assignment.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::{JoinGroupRequest, JoinGroupResponse, Str};

use super::GroupCoordinator;
use crate::classic::ClassicGroup;
use crate::config::GroupConfig;
use crate::context::ShardContext;
use crate::join::{JoinAttempt, join_error};
use crate::shard::{Group, GroupShard, PostWriteAction, Write};

/// First version whose protocol name may be null.
const NULL_PROTOCOL_NAME_MIN_VERSION: i16 = 7;

impl Request<GroupShard> for JoinGroupRequest {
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
        let version = context.api_version;
        if let Some(error) = validation_error(&self, &context, &dispatcher.shared().config) {
            let rejection = join_error(self.member_id, error);
            return dispatcher.respond(reply_to, adapt_to_version(rejection, version));
        }
        let shard = dispatcher.shard_of(&self.group_id);
        let operation = JoinOperation {
            context,
            request: self,
        };
        let to_response = move |response| adapt_to_version(response, version);
        dispatcher.dispatch_and_map(reply_to, shard, operation, to_response, now);
    }
}

fn adapt_to_version(mut response: JoinGroupResponse, version: i16) -> JoinGroupResponse {
    if version < NULL_PROTOCOL_NAME_MIN_VERSION {
        response.protocol_name.get_or_insert(Str::EMPTY);
    }
    response
}

/// The error response to a JoinGroup that reaches no group.
pub fn join_error_response(error: ErrorCode, version: i16) -> JoinGroupResponse {
    adapt_to_version(join_error(Str::EMPTY, error), version)
}

fn validation_error(
    request: &JoinGroupRequest,
    context: &RequestContext,
    config: &GroupConfig,
) -> Option<ErrorCode> {
    let timeout_range = config.session_timeout_ms_min..=config.session_timeout_ms_max;
    if request.group_id.is_empty() {
        Some(ErrorCode::InvalidGroupId)
    } else if !timeout_range.contains(&request.session_timeout_ms) {
        Some(ErrorCode::InvalidSessionTimeout)
    } else if !is_encodable(request, context) {
        Some(ErrorCode::InvalidRequest)
    } else {
        None
    }
}

/// A classic member is added before its record is written. A string that cannot be encoded would then fail the
/// rebalance of the other members, and the ListGroups requests of all clients.
fn is_encodable(request: &JoinGroupRequest, context: &RequestContext) -> bool {
    let protocol_names = request.protocols.iter().map(|protocol| &protocol.name);
    [
        &request.group_id,
        &request.protocol_type,
        &context.client_id,
    ]
    .into_iter()
    .chain(&request.group_instance_id)
    .chain(protocol_names)
    .all(Str::is_encodable)
}

struct JoinOperation {
    context: RequestContext,
    request: JoinGroupRequest,
}

impl ShardOperation<GroupShard> for JoinOperation {
    type Output = JoinGroupResponse;

    /// A client without a member id creates the group that it joins, even if it is refused. The group is written
    /// immediately.
    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<JoinGroupResponse>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let config = shard.config.clone();
        let request = &self.request;
        let attempt = JoinAttempt {
            reply_handle,
            context: &self.context,
            request,
            config: &config,
        };
        if shard
            .consumer_group_with_members(&request.group_id)
            .is_some()
        {
            return shard.classic_join(&attempt, context);
        }
        let error = match shard.groups.get(&request.group_id) {
            Some(Group::Classic(_)) => {
                let id = request.group_id.detached();
                return shard.with_classic_group(id, |group, _| group.join(&attempt, context));
            }
            Some(Group::Share(_)) => ErrorCode::InconsistentGroupProtocol,
            Some(Group::Streams(group)) if !group.is_empty() => {
                ErrorCode::InconsistentGroupProtocol
            }
            _ if request.member_id.is_empty() => return create_and_join(shard, &attempt, context),
            _ => ErrorCode::UnknownMemberId,
        };
        attempt.reject(&request.member_id, error, context);
        None
    }

    /// No shard handled the request, so the response names no member.
    fn reject(self, error: ErrorCode) -> JoinGroupResponse {
        join_error(Str::EMPTY, error)
    }

    /// The member keeps its id for the retry.
    fn failed(response: JoinGroupResponse, error: ErrorCode) -> JoinGroupResponse {
        join_error(response.member_id, error)
    }
}

fn create_and_join(
    shard: &mut GroupShard,
    attempt: &JoinAttempt<'_>,
    context: &mut ShardContext<'_>,
) -> Option<Write> {
    let id = attempt.request.group_id.detached();
    let mut group = ClassicGroup::new(id.clone(), Some(context.now.wall.0));
    let write = group.join(attempt, context);
    debug_assert!(write.is_none(), "a first rebalance waits");
    let mut records = Vec::new();
    let replaced = shard.remove_group(&id);
    let replaced = replaced.filter(|group| !matches!(group, Group::Classic(_)));
    if let Some(other) = &replaced {
        other.kind().tombstones(&id, &mut records);
    }
    records.push(group.to_empty_record());
    shard.insert_group(id.clone(), Group::Classic(Box::new(group)));
    let post_write_action = PostWriteAction::GroupCreated {
        group: id,
        reply_handle: attempt.reply_handle,
        replaced,
    };
    Some(
        Write::new(records)
            .without_replay()
            .with_post_write_action(post_write_action),
    )
}
