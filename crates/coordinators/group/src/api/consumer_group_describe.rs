//! ConsumerGroupDescribe: returns the committed state of consumer groups. v1: each member's protocol.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{Request, RequestContext};
use milena_protocol::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ErrorResponse, Str,
};

use super::{GroupCoordinator, describe};
use crate::shard::{CommittedState, GroupShard};

impl Request<GroupShard> for ConsumerGroupDescribeRequest {
    fn routing_id(&self) -> Option<&str> {
        self.group_ids.first().map(|id| &**id)
    }

    fn dispatch<To>(
        self,
        dispatcher: &mut GroupCoordinator<To>,
        reply_to: To,
        _: RequestContext,
        now: Now,
    ) {
        if !dispatcher.shared().topics.consumer_groups_enabled() {
            return dispatcher
                .respond(reply_to, self.error_response(ErrorCode::UnsupportedVersion));
        }
        let find_group = |shard: &GroupShard, committed: &CommittedState, id: &Str| {
            let group = committed.consumer_groups.get(id)?;
            Some(shard.consumer_manager.describe(group))
        };
        let compose = |groups| ConsumerGroupDescribeResponse {
            groups,
            ..Default::default()
        };
        let ids = self.group_ids;
        describe::dispatch(
            ids, "consumer", find_group, compose, dispatcher, reply_to, now,
        );
    }
}
