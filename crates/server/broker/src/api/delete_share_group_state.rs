//! DeleteShareGroupState (KIP-932): deletes the state of share partitions that their group no longer uses.

use milena_protocol::DeleteShareGroupStateRequest;

use super::{Broker, Caller, Outbox, Reply, to_share_state};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: DeleteShareGroupStateRequest,
    out: &mut Outbox,
) -> Reply {
    to_share_state(caller, request, out)
}
