//! WriteShareGroupState (KIP-932): share partition leaders store the delivery state of records. v1: the delivery
//! complete count.

use milena_protocol::WriteShareGroupStateRequest;

use super::{Broker, Caller, Outbox, Reply, to_share_state};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: WriteShareGroupStateRequest,
    out: &mut Outbox,
) -> Reply {
    to_share_state(caller, request, out)
}
