//! AddRaftVoter (KIP-853). v1: the response may be sent before the change is committed.

use milena_protocol::AddRaftVoterRequest;
use milena_raft::RaftRequest;

use super::routing::voter_change_operation;
use super::{Broker, Caller, Outbox, Reply, to_quorum};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: AddRaftVoterRequest,
    out: &mut Outbox,
) -> Reply {
    let request = RaftRequest::AddRaftVoter(request);
    let operation = voter_change_operation(broker, caller);
    to_quorum(broker, caller, request, operation, out)
}
