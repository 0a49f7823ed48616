//! AlterClientQuotas (KIP-546). v1: flexible.

use milena_protocol::AlterClientQuotasRequest;

use super::{Api, Broker, Caller, Operation, Outbox, Reply, RequiredAcls, ServedOn, to_controller};

pub(super) const API: Api = Api {
    served_on: ServedOn::Both,
    is_quick: false,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: AlterClientQuotasRequest,
    out: &mut Outbox,
) -> Reply {
    let required_acls = RequiredAcls::Cluster(Operation::AlterConfigs);
    to_controller(broker, caller, request, required_acls, out)
}
