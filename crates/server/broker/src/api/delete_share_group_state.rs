//! DeleteShareGroupState (KIP-932): deletes the state of share partitions that their group no longer uses.

use milena_protocol::DeleteShareGroupStateRequest;

use super::{Api, Broker, Caller, Outbox, Reply, ServedOn, to_share_state};

pub(super) const API: Api = Api {
    served_on: ServedOn::Brokers,
    is_quick: true,
};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: DeleteShareGroupStateRequest,
    out: &mut Outbox,
) -> Reply {
    to_share_state(caller, request, out)
}
