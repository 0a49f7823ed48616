//! ListPartitionReassignments (KIP-455).

use milena_protocol::ListPartitionReassignmentsRequest;

use super::{Api, Broker, Caller, Needs, On, Operation, Outbox, Reply, to_controller};

pub(super) const API: Api = Api {
    on: On::Both,
    quick: false,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ListPartitionReassignmentsRequest,
    out: &mut Outbox,
) -> Reply {
    let needs = Needs::Cluster(Operation::Describe);
    to_controller(broker, caller, request, needs, out)
}
