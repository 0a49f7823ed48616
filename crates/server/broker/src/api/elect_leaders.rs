//! ElectLeaders (KIP-183). v1: unclean elections and a top-level error code. v2: flexible.

use milena_protocol::ElectLeadersRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, RequiredAcls, to_controller};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: ElectLeadersRequest,
    out: &mut Outbox,
) -> Reply {
    let required_acls = RequiredAcls::Cluster(Operation::Alter);
    to_controller(broker, caller, request, required_acls, out)
}
