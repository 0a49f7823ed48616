//! AlterReplicaLogDirs (KIP-113). Versions 1 and 2 differ in their encoding alone.

use milena_protocol::AlterReplicaLogDirsRequest;

use super::{Broker, Caller, Operation, Outbox, Reply, Resource};
use crate::events::maintenance::MovesEvent;
use crate::maintenance::moves::response_per_replica;

/// The mailbox that moves replicas sends the response.
pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: AlterReplicaLogDirsRequest,
    out: &mut Outbox,
) -> Reply {
    if let Err(code) = caller.authorize(Operation::Alter, Resource::Cluster) {
        return caller.respond(&response_per_replica(request, |_, _| code));
    }
    out.post(MovesEvent::Request(Box::new((caller.clone(), request))));
    Reply::Parked
}
