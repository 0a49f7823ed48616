//! AlterPartition (KIP-497): a leader changes its in-sync replicas. v3: with the broker epoch of each.

use milena_protocol::AlterPartitionRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, RequiredAcls, to_controller};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: AlterPartitionRequest,
    out: &mut Outbox,
) -> Reply {
    let required_acls = RequiredAcls::Cluster(Operation::ClusterAction);
    to_controller(broker, caller, request, required_acls, out)
}
