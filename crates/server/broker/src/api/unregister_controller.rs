//! UnregisterController: removes the registration of a decommissioned controller.

use milena_protocol::UnregisterControllerRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, RequiredAcls, to_controller};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: UnregisterControllerRequest,
    out: &mut Outbox,
) -> Reply {
    let required_acls = RequiredAcls::Cluster(Operation::Alter);
    to_controller(broker, caller, request, required_acls, out)
}
