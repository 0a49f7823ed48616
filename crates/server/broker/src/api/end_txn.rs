//! EndTxn. v2: PRODUCER_FENCED. v4: TRANSACTION_ABORTABLE. v5: the producer's next epoch in the response (KIP-890).

use milena_protocol::EndTxnRequest;

use super::{
    Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters, to_coordinator,
};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: EndTxnRequest,
    out: &mut Outbox,
) -> Reply {
    let id = Resource::TransactionalId(&request.transactional_id);
    if let Err(code) = caller.authorize(Operation::Write, id) {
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
