//! ConsumerGroupDescribe: returns the committed state of consumer groups. v1: each member's protocol.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{Request, RequestContext};
use milena_protocol::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ErrorResponse, Str,
};

use super::GroupCoordinator;
use super::describe::DescribeGroup;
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
        let describe = |id: Str| {
            let find_group = |shard: &GroupShard, committed: &CommittedState, id: &Str| {
                let group = committed.consumer_groups.get(id)?;
                Some(shard.consumer_manager.describe(group))
            };
            let kind = "consumer";
            (
                dispatcher.shard_of(&id),
                DescribeGroup {
                    id,
                    kind,
                    find_group,
                },
            )
        };
        let operations = self.group_ids.into_iter().map(describe).collect();
        let compose = |groups| ConsumerGroupDescribeResponse {
            groups,
            ..Default::default()
        };
        // A request may name every group, so the response is built off this mailbox to avoid delaying heartbeats.
        dispatcher.dispatch_each_offloaded(reply_to, operations, compose, now);
    }
}
