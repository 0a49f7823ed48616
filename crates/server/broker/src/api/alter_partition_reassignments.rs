//! AlterPartitionReassignments (KIP-455). v1: the request can forbid changing the replication factor.

use milena_protocol::AlterPartitionReassignmentsRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, RequiredAcls, to_controller};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: AlterPartitionReassignmentsRequest,
    out: &mut Outbox,
) -> Reply {
    let required_acls = RequiredAcls::Cluster(Operation::Alter);
    to_controller(broker, caller, request, required_acls, out)
}
