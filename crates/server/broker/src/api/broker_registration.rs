//! BrokerRegistration (KIP-631). v2: log directories. v3: the broker epoch before a clean shutdown. v4: features with a
//! minimum level of 0.

use milena_protocol::BrokerRegistrationRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, RequiredAcls, to_controller};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: BrokerRegistrationRequest,
    out: &mut Outbox,
) -> Reply {
    let required_acls = RequiredAcls::Cluster(Operation::ClusterAction);
    to_controller(broker, caller, request, required_acls, out)
}
