//! ListGroups: all groups that this node coordinates. v4: by states. v5: by types.
//!
//! A shard only names its groups. They are chosen, sorted and written aside, so that heartbeats do not wait for that.

use std::collections::BTreeSet;

use milena_base::{ErrorCode, Now};
use milena_coordinator::{Question, Request, RequestContext, Ticket};
use milena_protocol::list_groups_response::ListedGroup;
use milena_protocol::{ListGroupsRequest, ListGroupsResponse, Str};

use crate::GroupCoordinator;
use crate::assignor::java;
use crate::shard::{GroupShard, Write};
use crate::turn::Turn;

impl Request<GroupShard> for ListGroupsRequest {
    fn ask<To>(self, front: &mut GroupCoordinator<To>, to: To, _: RequestContext, now: Now) {
        let shards = front.runtime().led();
        let questions = shards.map(|shard| (shard, List)).collect();
        front.ask_each_large(to, questions, move |parts| answer(&self, parts), now);
    }
}

/// One shard that cannot answer makes the whole list an error: half a list would be taken for all of it.
fn answer(
    request: &ListGroupsRequest,
    parts: Vec<Result<Vec<ListedGroup>, ErrorCode>>,
) -> ListGroupsResponse {
    let mut response = ListGroupsResponse::default();
    let (states, types) = (
        filter(&request.states_filter),
        filter(&request.types_filter),
    );
    for part in parts {
        match part {
            Ok(groups) => response.groups.extend(chosen(groups, &states, &types)),
            Err(error) => response.error_code = error.code(),
        }
    }
    if response.error_code != 0 {
        response.groups.clear();
    }
    response
}

fn filter(names: &[Str]) -> BTreeSet<String> {
    names
        .iter()
        .map(|name| name.trim().to_ascii_lowercase())
        .collect()
}

/// One shard's groups of the states and types that were asked for, in Kafka's order. Upper and lower case are the same; no filter
/// means all.
fn chosen(
    mut groups: Vec<ListedGroup>,
    states: &BTreeSet<String>,
    types: &BTreeSet<String>,
) -> Vec<ListedGroup> {
    let wanted = |filter: &BTreeSet<String>, value: &str| {
        filter.is_empty() || filter.contains(&value.to_ascii_lowercase())
    };
    groups.retain(|group| wanted(states, &group.group_state) && wanted(types, &group.group_type));
    groups.sort_by_cached_key(|group| java::place(&group.group_id));
    groups
}

/// The groups of one shard, as they are committed.
struct List;

impl Question<GroupShard> for List {
    type Answer = Result<Vec<ListedGroup>, ErrorCode>;

    fn decide(
        self,
        shard: &mut GroupShard,
        ticket: Ticket<Self::Answer>,
        turn: &mut Turn<'_>,
    ) -> Option<Write> {
        let committed = turn.committed(shard);
        let listed = shard.groups.keys().filter_map(|id| {
            let group = shard.committed_group(id, &committed)?;
            Some(ListedGroup {
                group_id: id.clone(),
                protocol_type: group.protocol_type(),
                group_state: group.state_name().into(),
                group_type: group.type_name().into(),
            })
        });
        turn.reply(ticket, Ok(listed.collect()));
        None
    }

    fn refused(self, error: ErrorCode) -> Self::Answer {
        match error {
            // A partition that moved away is listed by its new leader.
            ErrorCode::NotCoordinator => Ok(Vec::new()),
            other => Err(other),
        }
    }
}
