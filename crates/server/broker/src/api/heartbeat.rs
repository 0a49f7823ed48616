//! Heartbeat: keeps a member of a classic group alive. v3: static members (KIP-345).

use milena_protocol::HeartbeatRequest;

use super::{
    Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters, to_coordinator,
};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: HeartbeatRequest,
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
