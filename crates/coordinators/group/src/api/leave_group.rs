//! LeaveGroup: members leave, or an administrator removes static ones. v3: several members, by instance id too. v5: reasons.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::leave_group_request::MemberIdentity;
use milena_protocol::leave_group_response::MemberResponse;
use milena_protocol::{ErrorResponse, LeaveGroupRequest, LeaveGroupResponse};

use super::GroupCoordinator;
use crate::context::ShardContext;
use crate::shard::{GroupShard, Write};

/// First version with a list of members.
const MEMBERS_MIN_VERSION: i16 = 3;

impl Request<GroupShard> for LeaveGroupRequest {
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
        if self.group_id.is_empty() {
            return dispatcher.respond(reply_to, self.error_response(ErrorCode::InvalidGroupId));
        }
        let shard = dispatcher.shard_of(&self.group_id);
        if context.api_version >= MEMBERS_MIN_VERSION {
            return dispatcher.dispatch(reply_to, shard, self, now);
        }
        // Before v3 the single member is not in the list, and its error is the top-level error.
        self.members = vec![MemberIdentity {
            member_id: std::mem::take(&mut self.member_id),
            ..Default::default()
        }];
        let to_response = |mut response: LeaveGroupResponse| {
            let members = std::mem::take(&mut response.members);
            let failed = members.iter().find(|member| member.error_code != 0);
            if let Some(failed) = failed.filter(|_| response.error_code == 0) {
                response.error_code = failed.error_code;
            }
            response
        };
        dispatcher.dispatch_and_map(reply_to, shard, self, to_response, now);
    }
}

impl ShardOperation<GroupShard> for LeaveGroupRequest {
    type Output = LeaveGroupResponse;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<LeaveGroupResponse>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        if let Some(group) = shard.consumer_group_with_members(&self.group_id) {
            let (response, write) = shard.classic_leave(&group, &self, context);
            return Some(write.respond(reply_handle, response));
        }
        let mut response = None;
        let write = shard.with_classic_group(self.group_id.detached(), |group, config| {
            let (result, write) = group.leave(&self, config, context);
            response = Some(result);
            write
        });
        let response = response.unwrap_or_else(|| unknown_members_response(self));
        let write = write.unwrap_or_else(|| Write::new(Vec::new()));
        Some(write.respond(reply_handle, response))
    }

    fn reject(self, error: ErrorCode) -> LeaveGroupResponse {
        self.error_response(error)
    }
}

/// An unknown group means unknown members.
fn unknown_members_response(request: LeaveGroupRequest) -> LeaveGroupResponse {
    let unknown = request.members.into_iter().map(|member| MemberResponse {
        member_id: member.member_id,
        group_instance_id: member.group_instance_id,
        error_code: ErrorCode::UnknownMemberId.code(),
    });
    LeaveGroupResponse {
        members: unknown.collect(),
        ..Default::default()
    }
}
