//! ListGroups: lists all groups that this node coordinates. v4: state filter. v5: type filter.
//!
//! A shard only lists its groups. Filtering, sorting and encoding run off the mailbox to avoid delaying heartbeats.

use std::collections::BTreeSet;

use milena_base::{ErrorCode, Now};
use milena_coordinator::{ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::list_groups_response::ListedGroup;
use milena_protocol::{ListGroupsRequest, ListGroupsResponse, Str};

use super::GroupCoordinator;
use crate::assignor::java;
use crate::context::ShardContext;
use crate::shard::{GroupShard, Write};

impl Request<GroupShard> for ListGroupsRequest {
    fn dispatch<To>(
        self,
        dispatcher: &mut GroupCoordinator<To>,
        reply_to: To,
        _: RequestContext,
        now: Now,
    ) {
        let shards: Vec<i32> = match &self.only_group {
            Some(id) => vec![dispatcher.shard_of(id)],
            None => dispatcher.candidate_shards(),
        };
        let operation = ListShardGroups {
            only_group: self.only_group.clone(),
            include_rebalances: self.include_rebalances,
        };
        let operations = shards
            .into_iter()
            .map(|shard| (shard, operation.clone()))
            .collect();
        dispatcher.dispatch_each_offloaded(
            reply_to,
            operations,
            move |parts| build_response(&self, parts),
            now,
        );
    }
}

/// If one shard fails, the whole request fails, because a partial list would be mistaken for a complete one.
fn build_response(
    request: &ListGroupsRequest,
    parts: Vec<Result<Vec<ListedGroup>, ErrorCode>>,
) -> ListGroupsResponse {
    let mut response = ListGroupsResponse::default();
    let states = parse_filter(&request.states_filter);
    let types = parse_filter(&request.types_filter);
    for part in parts {
        match part {
            Ok(groups) => response
                .groups
                .extend(filter_groups(groups, &states, &types)),
            Err(error) => response.error_code = error.code(),
        }
    }
    if response.error_code != 0 {
        response.groups.clear();
    }
    response
}

fn parse_filter(names: &[Str]) -> BTreeSet<String> {
    names
        .iter()
        .map(|name| name.trim().to_ascii_lowercase())
        .collect()
}

/// Filters one shard's groups by state and type, in Kafka's order. Filters are case-insensitive; an empty filter
/// matches all groups.
fn filter_groups(
    mut groups: Vec<ListedGroup>,
    states: &BTreeSet<String>,
    types: &BTreeSet<String>,
) -> Vec<ListedGroup> {
    let matches = |filter: &BTreeSet<String>, value: &str| {
        filter.is_empty() || filter.contains(&value.to_ascii_lowercase())
    };
    groups.retain(|group| matches(states, &group.group_state) && matches(types, &group.group_type));
    groups.sort_by_cached_key(|group| java::timeline_hash(&group.group_id));
    groups
}

/// Lists the committed groups of one shard.
#[derive(Clone)]
struct ListShardGroups {
    only_group: Option<Str>,
    include_rebalances: bool,
}

impl ShardOperation<GroupShard> for ListShardGroups {
    type Output = Result<Vec<ListedGroup>, ErrorCode>;

    fn decide(
        self,
        shard: &mut GroupShard,
        reply_handle: ReplyHandle<Self::Output>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let committed = context.described_state(shard);
        let mut rebalances = self
            .include_rebalances
            .then(|| context.history.by_group(context.now.mono));
        let is_requested = |id: &&Str| self.only_group.as_ref().is_none_or(|only| only == *id);
        let listed = shard.groups.keys().filter(is_requested).filter_map(|id| {
            let group = shard.committed_group(id, &committed)?;
            Some(ListedGroup {
                group_id: id.clone(),
                protocol_type: group.protocol_type(),
                group_state: group.state_name().into(),
                group_type: group.type_name().into(),
                rebalances: rebalances
                    .as_mut()
                    .map(|all| all.remove(id).unwrap_or_default()),
            })
        });
        context.reply(reply_handle, Ok(listed.collect()));
        None
    }

    fn reject(self, error: ErrorCode) -> Self::Output {
        match error {
            // A partition that moved away is listed by its new leader.
            ErrorCode::NotCoordinator => Ok(Vec::new()),
            other => Err(other),
        }
    }
}
