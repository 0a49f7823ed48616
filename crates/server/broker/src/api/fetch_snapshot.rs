//! FetchSnapshot (KIP-630). v1: the replica's directory id, and endpoints (KIP-853).

use milena_protocol::FetchSnapshotRequest;
use milena_raft::RaftRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, to_quorum};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: FetchSnapshotRequest,
    out: &mut Outbox,
) -> Reply {
    let request = RaftRequest::FetchSnapshot(request);
    to_quorum(broker, caller, request, Operation::ClusterAction, out)
}
