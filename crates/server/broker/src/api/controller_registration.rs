//! ControllerRegistration (KIP-919).

use milena_protocol::ControllerRegistrationRequest;

use super::{Api, Broker, Caller, Operation, Outbox, Reply, RequiredAcls, ServedOn, to_controller};

pub(super) const API: Api = Api {
    served_on: ServedOn::Controllers,
    is_quick: false,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ControllerRegistrationRequest,
    out: &mut Outbox,
) -> Reply {
    let required_acls = RequiredAcls::Cluster(Operation::ClusterAction);
    to_controller(broker, caller, request, required_acls, out)
}
