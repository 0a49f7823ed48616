//! DescribeGroups: groups of the classic protocol. v6: GROUP_ID_NOT_FOUND.
//!
//! Many monitors know only this API, and would show every group of the consumer protocol as dead. Up to version 5, such
//! a group is therefore described like a classic one. A client with version 6 also has ConsumerGroupDescribe.

use std::sync::Arc;

use milena_base::{ErrorCode, Now};
use milena_coordinator::{Request, RequestContext, TopicAuthorizer};
use milena_protocol::describe_groups_response::DescribedGroup;
use milena_protocol::{DescribeGroupsRequest, DescribeGroupsResponse, Failable, Str};

use super::GroupCoordinator;
use super::reads::{GroupRead, dispatch_reads};
use crate::classic::{ClassicGroup, ClassicState};
use crate::shard::{CommittedState, Group, GroupShard};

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
        let version = context.api_version;
        let reads = self.groups.into_iter().map(|id| DescribeClassicGroup {
            id,
            version,
            authorizer: context.authorizer.clone(),
        });
        let compose = |groups| DescribeGroupsResponse {
            groups,
            ..Default::default()
        };
        dispatch_reads(dispatcher, reply_to, reads, compose, now);
    }
}

struct DescribeClassicGroup {
    id: Str,
    version: i16,
    authorizer: Option<Arc<dyn TopicAuthorizer>>,
}

impl GroupRead for DescribeClassicGroup {
    type Entry = DescribedGroup;

    fn group_id(&self) -> &str {
        &self.id
    }

    fn read(self, shard: &GroupShard, committed: &CommittedState) -> DescribedGroup {
        if self.version < GROUP_ID_NOT_FOUND_MIN_VERSION
            && let Some(group) = committed.consumer_groups.get(&self.id)
        {
            let authorizer = self.authorizer.as_ref();
            let is_visible = |topic: &str| authorizer.is_none_or(|it| it.may_describe(topic));
            return shard
                .consumer_manager
                .describe_as_classic(group, &is_visible);
        }
        match shard.latest_if_committed(&self.id, committed) {
            Some(Group::Classic(group)) => describe(self.id, group),
            Some(_) => self.dead_group("is not a classic group"),
            None => self.dead_group("not found"),
        }
    }

    fn unavailable(self, error: ErrorCode) -> DescribedGroup {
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

/// Describes a classic group. Only a stable one shows its protocol, and the members' metadata and assignments.
fn describe(group_id: Str, group: &ClassicGroup) -> DescribedGroup {
    let protocol = group.protocol_name.as_ref();
    let protocol = protocol.filter(|_| group.state() == ClassicState::Stable);
    DescribedGroup {
        group_id,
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
