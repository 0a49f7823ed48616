//! InitializeShareGroupState (KIP-932): the group coordinator sets the initial state of share partitions.

use milena_protocol::InitializeShareGroupStateRequest;

use super::{Api, Broker, Caller, Outbox, Reply, ServedOn, to_share_state};

pub(super) const API: Api = Api {
    served_on: ServedOn::Brokers,
    is_quick: true,
};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: InitializeShareGroupStateRequest,
    out: &mut Outbox,
) -> Reply {
    to_share_state(caller, request, out)
}
