//! ListGroups. v4: by state (KIP-518). v5: by type (KIP-848).

use milena_protocol::{ListGroupsRequest, ListGroupsResponse};

use super::{
    Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters, to_coordinator,
};

/// A client without DESCRIBE on the cluster is shown the groups that it may describe.
pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: ListGroupsRequest,
    out: &mut Outbox,
) -> Reply {
    let mut filters = ResponseFilters::default();
    if !caller.may(Operation::Describe, Resource::Cluster) {
        let caller = caller.clone();
        filters.add(move |response: &mut ListGroupsResponse| {
            let may_describe =
                |group: &str| caller.may(Operation::Describe, Resource::Group(group));
            response
                .groups
                .retain(|group| may_describe(&group.group_id));
        });
    }
    if request.include_rebalances {
        // They name the members, which DESCRIBE on the cluster does not reveal.
        let caller = caller.for_parking();
        filters.add(move |response: &mut ListGroupsResponse| {
            for group in &mut response.groups {
                if !caller.may(Operation::Describe, Resource::Group(&group.group_id)) {
                    group.rebalances = None;
                }
            }
        });
    }
    to_coordinator(Action::Groups, caller, request, filters, out)
}
