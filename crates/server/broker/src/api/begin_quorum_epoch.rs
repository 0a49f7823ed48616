//! BeginQuorumEpoch (KIP-595): a leader was elected. v1: flexible; directory ids and the leader's endpoints (KIP-853).

use milena_protocol::BeginQuorumEpochRequest;
use milena_raft::RaftRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, to_quorum};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: BeginQuorumEpochRequest,
    out: &mut Outbox,
) -> Reply {
    let request = RaftRequest::BeginQuorumEpoch(request);
    to_quorum(broker, caller, request, Operation::ClusterAction, out)
}
