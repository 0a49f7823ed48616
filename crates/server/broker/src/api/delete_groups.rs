//! DeleteGroups (KIP-229). v2: flexible. v3: messages.

use milena_controller::named_of;
use milena_protocol::{DeleteGroupsRequest, DeleteGroupsResponse};
use tracing::info;

use super::{ResponseFilters, Api, Broker, Caller, ServedOn, Operation, Outbox, Action, Reply, Resource};
use super::{refuse_some, to_coordinator};

pub(super) const API: Api = Api {
    on: ServedOn::Brokers,
    quick: false,
};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    mut request: DeleteGroupsRequest,
    out: &mut Outbox,
) -> Reply {
    let mut filters = ResponseFilters::default();
    refuse_some(
        caller,
        &mut request,
        |q| &mut q.groups_names,
        |a| &mut a.results,
        |group| caller.need(Operation::Delete, Resource::Group(group)),
        &mut filters,
    );
    let by = caller.named();
    filters.add(move |response: &mut DeleteGroupsResponse| log_deleted(response, &by));
    to_coordinator(Action::Groups, caller, request, filters, out)
}

fn log_deleted(response: &DeleteGroupsResponse, by: &str) {
    let deleted = response.results.iter().filter(|group| group.error_code == 0);
    let names: Vec<&str> = deleted.map(|group| &*group.group_id).collect();
    if !names.is_empty() {
        info!("groups were deleted: {} ({by})", named_of(&names));
    }
}
