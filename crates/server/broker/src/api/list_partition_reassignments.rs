//! ListPartitionReassignments (KIP-455).

use milena_protocol::ListPartitionReassignmentsRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, RequiredAcls, to_controller};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ListPartitionReassignmentsRequest,
    out: &mut Outbox,
) -> Reply {
    let required_acls = RequiredAcls::Cluster(Operation::Describe);
    to_controller(broker, caller, request, required_acls, out)
}
