//! ReadShareGroupStateSummary (KIP-932): the progress of share partitions. v1: the delivery complete count.

use milena_protocol::ReadShareGroupStateSummaryRequest;

use super::{Broker, Caller, Outbox, Reply, to_share_state};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: ReadShareGroupStateSummaryRequest,
    out: &mut Outbox,
) -> Reply {
    to_share_state(caller, request, out)
}
