//! SyncGroup. v3: static members (KIP-345). v5: the protocol's type and name.

use milena_protocol::SyncGroupRequest;

use super::{Broker, Caller, Outbox, Reply, to_group};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: SyncGroupRequest,
    out: &mut Outbox,
) -> Reply {
    to_group(caller, request, |request| &request.group_id, out)
}
