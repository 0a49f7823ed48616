//! InitializeShareGroupState (KIP-932): the group coordinator sets the initial state of share partitions.

use milena_protocol::InitializeShareGroupStateRequest;

use super::{Broker, Caller, Outbox, Reply, to_share_state};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: InitializeShareGroupStateRequest,
    out: &mut Outbox,
) -> Reply {
    to_share_state(caller, request, out)
}
