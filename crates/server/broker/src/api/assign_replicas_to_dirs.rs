//! AssignReplicasToDirs (KIP-858): a broker reports the log directories of its replicas.

use milena_protocol::AssignReplicasToDirsRequest;

use super::{Api, Broker, Caller, Needs, On, Operation, Outbox, Reply, to_controller};

pub(super) const API: Api = Api {
    on: On::Controllers,
    quick: false,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: AssignReplicasToDirsRequest,
    out: &mut Outbox,
) -> Reply {
    let needs = Needs::Cluster(Operation::ClusterAction);
    to_controller(broker, caller, request, needs, out)
}
