//! StreamsGroupDescribe: returns the committed state of streams groups. v1: the topology description, if requested.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{Request, RequestContext};
use milena_protocol::{
    ErrorResponse, Str, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};

use super::{GroupCoordinator, describe};
use crate::shard::{CommittedState, GroupShard};

impl Request<GroupShard> for StreamsGroupDescribeRequest {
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
        if !dispatcher.shared().topics.streams_groups_enabled() {
            return dispatcher
                .respond(reply_to, self.error_response(ErrorCode::UnsupportedVersion));
        }
        let with_description = self.include_topology_description;
        let find_group = move |shard: &GroupShard, committed: &CommittedState, id: &Str| {
            let group = committed.streams_groups.get(id)?;
            Some(shard.streams_manager.describe(group, with_description))
        };
        let compose = |groups| StreamsGroupDescribeResponse {
            groups,
            ..Default::default()
        };
        let ids = self.group_ids;
        describe::dispatch(
            ids, "streams", find_group, compose, dispatcher, reply_to, now,
        );
    }
}
