//! DescribeGroups: groups of the classic protocol. v6: GROUP_ID_NOT_FOUND.

use milena_base::{ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::describe_groups_response::DescribedGroup;
use milena_protocol::{DescribeGroupsRequest, DescribeGroupsResponse, Failable, Str};

use super::GroupCoordinator;
use crate::classic::{ClassicGroup, ClassicState};
use crate::context::ShardContext;
use crate::shard::{Group, GroupShard, Write};

/// The first version that distinguishes an unknown group from a dead one.
const GROUP_ID_NOT_FOUND_MIN_VERSION: i16 = 6;
/// The state that is reported for a group that does not exist.
const DEAD_STATE_NAME: &str = "Dead";

impl Request<GroupShard> for DescribeGroupsRequest {
    fn routing_id(&self) -> Option<&str> {
        self.groups.first().map(|id| &**id)
    }

    fn dispatch<To>(
        self,
        dispatcher: &mut GroupCoordinator<To>,
        reply_to: To,
        context: RequestContext,
        now: Now,
    ) {
        let describe = |id: Str| {
            let describe = DescribeClassicGroup {
                id,
                version: context.api_version,
            };
            (dispatcher.shard_of(&describe.id), describe)
        };
        let operations = self.groups.into_iter().map(describe).collect();
        let compose = |groups| DescribeGroupsResponse {
            groups,
            ..Default::default()
        };
        // A request may name every group, so the response is built off this mailbox to avoid delaying heartbeats.
        dispatcher.dispatch_each_offloaded(reply_to, operations, compose, now);
    }
}

struct DescribeClassicGroup {
    id: Str,
    version: i16,
}

impl ShardOperation<GroupShard> for DescribeClassicGroup {
    type Output = DescribedGroup;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<DescribedGroup>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let committed = context.committed_state(shard);
        let group = shard.groups.get(&self.id);
        let described = match group.filter(|_| committed.groups.contains(&self.id)) {
            Some(Group::Classic(group)) => describe(group),
            Some(_) => self.dead_group("is not a classic group"),
            None => self.dead_group("not found"),
        };
        context.reply(reply_handle, described);
        None
    }

    fn reject(self, error: ErrorCode) -> DescribedGroup {
        let unknown = DescribedGroup {
            group_id: self.id,
            ..Default::default()
        };
        unknown.failed(error)
    }
}

impl DescribeClassicGroup {
    fn dead_group(self, reason: &str) -> DescribedGroup {
        let dead = DescribedGroup {
            group_state: DEAD_STATE_NAME.into(),
            ..Default::default()
        };
        if self.version < GROUP_ID_NOT_FOUND_MIN_VERSION {
            return DescribedGroup {
                group_id: self.id,
                ..dead
            };
        }
        DescribedGroup {
            error_code: ErrorCode::GroupIdNotFound.code(),
            error_message: Some(Str::from(format!("Group {} {reason}.", self.id))),
            group_id: self.id,
            ..dead
        }
    }
}

/// Describes a classic group. Only a stable one shows its protocol and the members' metadata.
fn describe(group: &ClassicGroup) -> DescribedGroup {
    let protocol = group.protocol_name.as_ref();
    let protocol = protocol.filter(|_| group.state() == ClassicState::Stable);
    DescribedGroup {
        group_id: group.id.clone(),
        group_state: group.state().name().into(),
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        protocol_data: protocol.cloned().unwrap_or_default(),
        members: group
            .members
            .values()
            .map(|m| m.describe(protocol))
            .collect(),
        ..Default::default()
    }
}
