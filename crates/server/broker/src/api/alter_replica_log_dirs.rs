//! AlterReplicaLogDirs (KIP-113). Versions 1 and 2 differ in their encoding alone.

use milena_protocol::AlterReplicaLogDirsRequest;

use super::{Api, Broker, Caller, ServedOn, Operation, Outbox, Reply, Resource};
use crate::events::upkeep::MovesEvent;
use crate::upkeep::moves::for_each;

pub(super) const API: Api = Api {
    on: ServedOn::Brokers,
    quick: false,
};

/// The mailbox that moves replicas sends the response.
pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: AlterReplicaLogDirsRequest,
    out: &mut Outbox,
) -> Reply {
    if let Err(code) = caller.need(Operation::Alter, Resource::Cluster) {
        return caller.respond(&for_each(request, |_, _| code));
    }
    out.post(MovesEvent::Request(Box::new((caller.clone(), request))));
    Reply::Parked
}
