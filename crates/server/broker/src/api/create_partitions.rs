//! CreatePartitions (KIP-195). v2: flexible. v3: THROTTLING_QUOTA_EXCEEDED (KIP-599).

use milena_controller::ControllerRequest;
use milena_metadata::Image;
use milena_protocol::CreatePartitionsRequest;

use super::{ResponseFilters, Api, Broker, Caller, RequiredAcls, ServedOn, Operation, Outbox, Reply, Resource};
use super::{refuse_some_of, to_controller};

pub(super) const API: Api = Api {
    on: ServedOn::Both,
    quick: false,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: CreatePartitionsRequest,
    out: &mut Outbox,
) -> Reply {
    to_controller(broker, caller, request, RequiredAcls::PerResource(authorize), out)
}

fn authorize(caller: &Caller, _: &Image, request: &mut ControllerRequest, filters: &mut ResponseFilters) {
    let ControllerRequest::CreatePartitions(request) = request else {
        return;
    };
    refuse_some_of(
        caller,
        request,
        |q| &mut q.topics,
        |a| &mut a.results,
        |topic| caller.need(Operation::Alter, Resource::Topic(&topic.name)),
        filters,
    );
}
