//! BrokerHeartbeat (KIP-631). v1: failed log directories. v2: cordoned log directories.

use milena_protocol::BrokerHeartbeatRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, RequiredAcls, to_controller};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: BrokerHeartbeatRequest,
    out: &mut Outbox,
) -> Reply {
    let required_acls = RequiredAcls::Cluster(Operation::ClusterAction);
    to_controller(broker, caller, request, required_acls, out)
}
