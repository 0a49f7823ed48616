//! ControllerRegistration (KIP-919).

use milena_protocol::ControllerRegistrationRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, RequiredAcls, to_controller};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ControllerRegistrationRequest,
    out: &mut Outbox,
) -> Reply {
    let required_acls = RequiredAcls::Cluster(Operation::ClusterAction);
    to_controller(broker, caller, request, required_acls, out)
}
