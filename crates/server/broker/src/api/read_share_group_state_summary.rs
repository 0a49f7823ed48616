//! ReadShareGroupStateSummary (KIP-932): how far share partitions are. v1: how many records are dealt with.

use milena_protocol::ReadShareGroupStateSummaryRequest;

use super::{Api, Broker, Caller, On, Outbox, Reply, to_share_state};

pub(super) const API: Api = Api {
    on: On::Brokers,
    quick: true,
};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: ReadShareGroupStateSummaryRequest,
    out: &mut Outbox,
) -> Reply {
    to_share_state(caller, request, out)
}
