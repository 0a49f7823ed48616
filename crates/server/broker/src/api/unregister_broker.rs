//! UnregisterBroker: removes the registration of a permanently lost broker.

use milena_protocol::UnregisterBrokerRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, RequiredAcls, to_controller};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: UnregisterBrokerRequest,
    out: &mut Outbox,
) -> Reply {
    let required_acls = RequiredAcls::Cluster(Operation::Alter);
    to_controller(broker, caller, request, required_acls, out)
}
