//! WriteShareGroupState (KIP-932): share partition leaders store the delivery state of records. v1: the delivery
//! complete count.

use milena_protocol::WriteShareGroupStateRequest;

use super::{Api, Broker, Caller, Outbox, Reply, ServedOn, to_share_state};

pub(super) const API: Api = Api {
    served_on: ServedOn::Brokers,
    is_quick: true,
};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: WriteShareGroupStateRequest,
    out: &mut Outbox,
) -> Reply {
    to_share_state(caller, request, out)
}
