//! OffsetCommit. v6: leader epochs. v7: static members (KIP-345). v9: members of the consumer protocol (KIP-848). v10: topics by
//! id.

use milena_protocol::OffsetCommitRequest;

use super::{ResponseFilters, Api, Broker, Caller, ServedOn, Operation, Outbox, Action, Reply, Resource};
use super::{refuse_some, to_coordinator, topic_right};

pub(super) const API: Api = Api {
    on: ServedOn::Brokers,
    quick: true,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    mut request: OffsetCommitRequest,
    out: &mut Outbox,
) -> Reply {
    if let Err(code) = caller.need(Operation::Read, Resource::Group(&request.group_id)) {
        return caller.refuse(&request, code);
    }
    let mut filters = ResponseFilters::default();
    refuse_some(
        caller,
        &mut request,
        |q| &mut q.topics,
        |a| &mut a.topics,
        |topic| {
            let named = (&topic.name, topic.topic_id);
            topic_right(caller, &broker.view, Operation::Read, named)
        },
        &mut filters,
    );
    to_coordinator(Action::Groups, caller, request, filters, out)
}
