//! Vote (KIP-595). v1: directory ids (KIP-853). v2: pre-votes (KIP-996).

use milena_protocol::VoteRequest;
use milena_raft::RaftRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, to_quorum};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: VoteRequest,
    out: &mut Outbox,
) -> Reply {
    let request = RaftRequest::Vote(request);
    to_quorum(broker, caller, request, Operation::ClusterAction, out)
}
