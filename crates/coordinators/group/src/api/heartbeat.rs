//! Heartbeat: keeps the session of a classic protocol member alive. v3: group instance id.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{Question, Request, RequestContext, Ticket};
use milena_protocol::{HeartbeatRequest, HeartbeatResponse, Refuse};

use super::GroupCoordinator;
use crate::shard::{GroupShard, Write};
use crate::turn::Turn;

impl Request<GroupShard> for HeartbeatRequest {
    fn first_id(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn ask<To>(self, front: &mut GroupCoordinator<To>, to: To, _: RequestContext, now: Now) {
        if self.group_id.is_empty() {
            return front.answer(to, self.refusal(ErrorCode::InvalidGroupId));
        }
        let shard = front.shard_of(&self.group_id);
        front.ask(to, shard, self, now);
    }
}

impl Question<GroupShard> for HeartbeatRequest {
    type Answer = HeartbeatResponse;

    fn decide(
        self,
        shard: &mut GroupShard,
        ticket: Ticket<HeartbeatResponse>,
        turn: &mut Turn<'_>,
    ) -> Option<Write> {
        let error = match shard.consumer_group_with_members(&self.group_id) {
            Some(group) => shard.heartbeat_consumer(&group, &self, turn),
            None => match shard.classic_mut(&self.group_id) {
                Some(group) => group.heartbeat(&self, turn),
                None => ErrorCode::UnknownMemberId,
            },
        };
        Some(Write::new(Vec::new()).answer(ticket, self.refusal(error)))
    }

    fn refused(self, error: ErrorCode) -> HeartbeatResponse {
        match error {
            // The member may still be in the group, so it continues until loading has finished.
            ErrorCode::CoordinatorLoadInProgress => self.refusal(ErrorCode::None),
            error => self.refusal(error),
        }
    }
}
