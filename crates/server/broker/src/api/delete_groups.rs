//! DeleteGroups (KIP-229). v2: flexible. v3: messages.

use milena_controller::list_items;
use milena_protocol::{DeleteGroupsRequest, DeleteGroupsResponse};
use tracing::info;

use super::repeats::remove_repeats;
use super::{Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters};
use super::{remove_unauthorized, to_coordinator};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    mut request: DeleteGroupsRequest,
    out: &mut Outbox,
) -> Reply {
    remove_repeats(&mut request.groups_names, Clone::clone);
    let mut filters = ResponseFilters::default();
    remove_unauthorized(
        caller,
        &mut request,
        |request| &mut request.groups_names,
        |response| &mut response.results,
        |group| caller.authorize(Operation::Delete, Resource::Group(group)),
        &mut filters,
    );
    let principal = caller.description();
    filters.add(move |response: &mut DeleteGroupsResponse| log_deleted(response, &principal));
    to_coordinator(Action::Groups, caller, request, filters, out)
}

fn log_deleted(response: &DeleteGroupsResponse, principal: &str) {
    let deleted = response
        .results
        .iter()
        .filter(|group| group.error_code == 0);
    let names: Vec<&str> = deleted.map(|group| &*group.group_id).collect();
    if !names.is_empty() {
        info!("groups were deleted: {} ({principal})", list_items(&names));
    }
}
