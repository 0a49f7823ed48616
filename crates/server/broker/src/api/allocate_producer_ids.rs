//! AllocateProducerIds (KIP-730): a broker asks for a block of producer ids.

use milena_protocol::AllocateProducerIdsRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, RequiredAcls, to_controller};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: AllocateProducerIdsRequest,
    out: &mut Outbox,
) -> Reply {
    let required_acls = RequiredAcls::Cluster(Operation::ClusterAction);
    to_controller(broker, caller, request, required_acls, out)
}
