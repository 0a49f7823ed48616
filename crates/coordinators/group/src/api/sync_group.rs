//! SyncGroup: a member requests its assignment; the leader sends the assignments of all members. v3: group instance id.
//! v5: protocol type and name, checked by both sides.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::{ErrorResponse, SyncGroupRequest, SyncGroupResponse};

use super::GroupCoordinator;
use crate::context::ShardContext;
use crate::join::sync_error;
use crate::shard::{GroupShard, Write};

/// First version that must name the protocol.
const PROTOCOL_MIN_VERSION: i16 = 5;

impl Request<GroupShard> for SyncGroupRequest {
    fn routing_id(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    /// Only the leader's request concerns all members.
    fn is_routine(&self, _: &GroupShard) -> bool {
        self.assignments.is_empty()
    }

    fn dispatch<To>(
        self,
        dispatcher: &mut GroupCoordinator<To>,
        reply_to: To,
        context: RequestContext,
        now: Now,
    ) {
        let missing_protocol = self.protocol_type.is_none() || self.protocol_name.is_none();
        if context.api_version >= PROTOCOL_MIN_VERSION && missing_protocol {
            return dispatcher.respond(
                reply_to,
                self.error_response(ErrorCode::InconsistentGroupProtocol),
            );
        }
        if self.group_id.is_empty() {
            return dispatcher.respond(reply_to, self.error_response(ErrorCode::InvalidGroupId));
        }
        let shard = dispatcher.shard_of(&self.group_id);
        dispatcher.dispatch(reply_to, shard, self, now);
    }
}

impl ShardOperation<GroupShard> for SyncGroupRequest {
    type Output = SyncGroupResponse;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<SyncGroupResponse>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        if let Some(group) = shard.consumer_group_with_members(&self.group_id) {
            let response = shard.classic_sync(&group, &self, context);
            let response = response.unwrap_or_else(sync_error);
            return Some(Write::new(Vec::new()).respond(reply_handle, response));
        }
        if shard.classic_group_mut(&self.group_id).is_none() {
            context.reply(
                reply_handle,
                self.error_response(ErrorCode::UnknownMemberId),
            );
            return None;
        }
        let id = self.group_id.detached();
        shard.with_classic_group(id, |group, config| {
            group.sync(reply_handle, self, config, context)
        })
    }

    fn reject(self, error: ErrorCode) -> SyncGroupResponse {
        match error {
            // A rebalance does not survive a change of the coordinator, so the member must join again. Clients do not
            // expect the loading error in this response (KAFKA-21468).
            ErrorCode::CoordinatorLoadInProgress => {
                self.error_response(ErrorCode::RebalanceInProgress)
            }
            error => self.error_response(error),
        }
    }
}
