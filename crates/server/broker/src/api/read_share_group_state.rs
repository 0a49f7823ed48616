//! ReadShareGroupState (KIP-932): the state of share partitions, for their new leaders.

use milena_protocol::ReadShareGroupStateRequest;

use super::{Api, Broker, Caller, Outbox, Reply, ServedOn, to_share_state};

pub(super) const API: Api = Api {
    served_on: ServedOn::Brokers,
    is_quick: true,
};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: ReadShareGroupStateRequest,
    out: &mut Outbox,
) -> Reply {
    to_share_state(caller, request, out)
}
