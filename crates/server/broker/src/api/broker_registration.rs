//! BrokerRegistration (KIP-631). v2: log directories. v3: the epoch before a clean stop. v4: features that begin at level 0.

use milena_protocol::BrokerRegistrationRequest;

use super::{Api, Broker, Caller, Needs, On, Operation, Outbox, Reply, to_controller};

pub(super) const API: Api = Api {
    on: On::Controllers,
    quick: false,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: BrokerRegistrationRequest,
    out: &mut Outbox,
) -> Reply {
    let needs = Needs::Cluster(Operation::ClusterAction);
    to_controller(broker, caller, request, needs, out)
}
