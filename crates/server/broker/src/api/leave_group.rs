//! LeaveGroup. v3: batched members, including static ones (KIP-345). v5: the reason.

use milena_protocol::LeaveGroupRequest;

use super::{
    Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters, to_coordinator,
};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: LeaveGroupRequest,
    out: &mut Outbox,
) -> Reply {
    if let Err(code) = caller.authorize(Operation::Read, Resource::Group(&request.group_id)) {
        return caller.reject(&request, code);
    }
    to_coordinator(
        Action::Groups,
        caller,
        request,
        ResponseFilters::default(),
        out,
    )
}
