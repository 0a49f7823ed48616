//! Heartbeat: keeps a member of a classic group alive. v3: static members (KIP-345).

use milena_protocol::HeartbeatRequest;

use super::{Broker, Caller, Outbox, Reply, to_group};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: HeartbeatRequest,
    out: &mut Outbox,
) -> Reply {
    to_group(caller, request, |request| &request.group_id, out)
}
