//! AlterClientQuotas (KIP-546). v1: flexible.

use milena_protocol::AlterClientQuotasRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, RequiredAcls, to_controller};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: AlterClientQuotasRequest,
    out: &mut Outbox,
) -> Reply {
    let required_acls = RequiredAcls::Cluster(Operation::AlterConfigs);
    to_controller(broker, caller, request, required_acls, out)
}
