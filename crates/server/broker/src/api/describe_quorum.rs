//! DescribeQuorum (KIP-836). v1: fetch times. v2: directory ids and voter endpoints. Brokers forward the request to the
//! quorum leader.

use milena_protocol::DescribeQuorumRequest;
use milena_raft::RaftRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, to_quorum};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeQuorumRequest,
    out: &mut Outbox,
) -> Reply {
    let request = RaftRequest::DescribeQuorum(request);
    to_quorum(broker, caller, request, Operation::Describe, out)
}
