//! RemoveRaftVoter (KIP-853).

use milena_protocol::RemoveRaftVoterRequest;
use milena_raft::RaftRequest;

use super::routing::voter_change_operation;
use super::{Broker, Caller, Outbox, Reply, to_quorum};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: RemoveRaftVoterRequest,
    out: &mut Outbox,
) -> Reply {
    let request = RaftRequest::RemoveRaftVoter(request);
    let operation = voter_change_operation(broker, caller);
    to_quorum(broker, caller, request, operation, out)
}
