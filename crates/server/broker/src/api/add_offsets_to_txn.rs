//! AddOffsetsToTxn: adds a group's offsets to a transaction. v2: PRODUCER_FENCED. v4: TRANSACTION_ABORTABLE.

use milena_protocol::AddOffsetsToTxnRequest;

use super::{
    Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters, to_coordinator,
};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: AddOffsetsToTxnRequest,
    out: &mut Outbox,
) -> Reply {
    let id = Resource::TransactionalId(&request.transactional_id);
    if let Err(code) = caller.authorize(Operation::Write, id) {
        return caller.reject(&request, code);
    }
    if let Err(code) = caller.authorize(Operation::Read, Resource::Group(&request.group_id)) {
        return caller.reject(&request, code);
    }
    to_coordinator(
        Action::Transactions,
        caller,
        request,
        ResponseFilters::default(),
        out,
    )
}
