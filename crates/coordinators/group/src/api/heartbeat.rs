//! Heartbeat: keeps the session of a classic protocol member alive. v3: group instance id.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::{ErrorResponse, HeartbeatRequest, HeartbeatResponse};

use super::GroupCoordinator;
use crate::context::ShardContext;
use crate::shard::{GroupShard, Write};

impl Request<GroupShard> for HeartbeatRequest {
    fn routing_id(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn dispatch<To>(
        self,
        dispatcher: &mut GroupCoordinator<To>,
        reply_to: To,
        _: RequestContext,
        now: Now,
    ) {
        if self.group_id.is_empty() {
            return dispatcher.respond(reply_to, self.error_response(ErrorCode::InvalidGroupId));
        }
        let shard = dispatcher.shard_of(&self.group_id);
        dispatcher.dispatch(reply_to, shard, self, now);
    }
}

impl ShardOperation<GroupShard> for HeartbeatRequest {
    type Output = HeartbeatResponse;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<HeartbeatResponse>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let error = match shard.consumer_group_with_members(&self.group_id) {
            Some(group) => shard.classic_heartbeat(&group, &self, context),
            None => match shard.classic_group_mut(&self.group_id) {
                Some(group) => group.heartbeat(&self, context),
                None => ErrorCode::UnknownMemberId,
            },
        };
        Some(Write::new(Vec::new()).respond(reply_handle, self.error_response(error)))
    }

    fn reject(self, error: ErrorCode) -> HeartbeatResponse {
        match error {
            // The member may still be in the group, so it continues until loading has finished.
            ErrorCode::CoordinatorLoadInProgress => self.error_response(ErrorCode::None),
            error => self.error_response(error),
        }
    }
}
