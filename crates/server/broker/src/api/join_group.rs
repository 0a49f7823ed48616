//! JoinGroup. v1: a separate rebalance timeout. v4: a new member first obtains a member id, then joins again (KIP-394).
//! v5: static members (KIP-345). v8: the reason. v9: the leader may skip the assignment.

use milena_group::join_error_response;
use milena_protocol::JoinGroupRequest;

use super::{
    Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters, to_coordinator,
};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: JoinGroupRequest,
    out: &mut Outbox,
) -> Reply {
    if let Err(code) = caller.authorize(Operation::Read, Resource::Group(&request.group_id)) {
        return caller.respond(&join_error_response(code, caller.version()));
    }
    to_coordinator(
        Action::Groups,
        caller,
        request,
        ResponseFilters::default(),
        out,
    )
}
