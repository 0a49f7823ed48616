//! UpdateRaftVoter (KIP-853): updates a voter's endpoints or supported versions.

use milena_protocol::UpdateRaftVoterRequest;
use milena_raft::RaftRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, to_quorum};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: UpdateRaftVoterRequest,
    out: &mut Outbox,
) -> Reply {
    let request = RaftRequest::UpdateRaftVoter(request);
    to_quorum(broker, caller, request, Operation::ClusterAction, out)
}
