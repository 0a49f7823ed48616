//! RemoveRaftVoter (KIP-853).

use milena_protocol::RemoveRaftVoterRequest;
use milena_raft::RaftRequest;

use super::{Api, Broker, Caller, Operation, Outbox, Reply, ServedOn, to_quorum};

pub(super) const API: Api = Api {
    served_on: ServedOn::Both,
    is_quick: false,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: RemoveRaftVoterRequest,
    out: &mut Outbox,
) -> Reply {
    let request = RaftRequest::RemoveRaftVoter(request);
    to_quorum(broker, caller, request, Operation::Alter, out)
}
