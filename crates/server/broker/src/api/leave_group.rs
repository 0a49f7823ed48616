//! LeaveGroup. v3: batched members, including static ones (KIP-345). v5: the reason.

use milena_protocol::LeaveGroupRequest;

use super::{Broker, Caller, Outbox, Reply, to_group};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: LeaveGroupRequest,
    out: &mut Outbox,
) -> Reply {
    to_group(caller, request, |request| &request.group_id, out)
}
