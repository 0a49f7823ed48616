//! ShareGroupDescribe: returns the committed state of share groups.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{Request, RequestContext};
use milena_protocol::{ErrorResponse, ShareGroupDescribeRequest, ShareGroupDescribeResponse, Str};

use super::{GroupCoordinator, describe};
use crate::shard::{CommittedState, GroupShard};

impl Request<GroupShard> for ShareGroupDescribeRequest {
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
        if !dispatcher.shared().topics.share_groups_enabled() {
            return dispatcher
                .respond(reply_to, self.error_response(ErrorCode::UnsupportedVersion));
        }
        let find_group = |shard: &GroupShard, committed: &CommittedState, id: &Str| {
            let group = committed.share_groups.get(id)?;
            Some(group.describe(&*shard.topics))
        };
        let compose = |groups| ShareGroupDescribeResponse {
            groups,
            ..Default::default()
        };
        let ids = self.group_ids;
        describe::dispatch(ids, "share", find_group, compose, dispatcher, reply_to, now);
    }
}
