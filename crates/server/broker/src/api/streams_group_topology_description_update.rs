//! StreamsGroupTopologyDescriptionUpdate (KIP-1331).

use milena_protocol::StreamsGroupTopologyDescriptionUpdateRequest;

use super::{
    Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters, to_coordinator,
};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: StreamsGroupTopologyDescriptionUpdateRequest,
    out: &mut Outbox,
) -> Reply {
    match caller.authorize(Operation::Read, Resource::Group(&request.group_id)) {
        Ok(()) => to_coordinator(
            Action::Groups,
            caller,
            request,
            ResponseFilters::default(),
            out,
        ),
        Err(code) => caller.reject(&request, code),
    }
}
