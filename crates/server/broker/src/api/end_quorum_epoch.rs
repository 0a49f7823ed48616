//! EndQuorumEpoch (KIP-595): a leader resigns. v1: flexible; directory ids and endpoints (KIP-853).

use milena_protocol::EndQuorumEpochRequest;
use milena_raft::RaftRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, to_quorum};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: EndQuorumEpochRequest,
    out: &mut Outbox,
) -> Reply {
    let request = RaftRequest::EndQuorumEpoch(request);
    to_quorum(broker, caller, request, Operation::ClusterAction, out)
}
