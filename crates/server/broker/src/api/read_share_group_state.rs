//! ReadShareGroupState (KIP-932): the state of share partitions, for their new leaders.

use milena_protocol::ReadShareGroupStateRequest;

use super::{Broker, Caller, Outbox, Reply, to_share_state};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: ReadShareGroupStateRequest,
    out: &mut Outbox,
) -> Reply {
    to_share_state(caller, request, out)
}
