//! EndTxn. v2: PRODUCER_FENCED. v4: TRANSACTION_ABORTABLE. v5: the producer's next epoch in the response (KIP-890).

use milena_protocol::{EndTxnRequest, EndTxnResponse};

use super::fenced_producers::{self, is_fenced};
use super::{Action, Broker, Caller, Operation, Outbox, Reply, Resource, to_coordinator};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: EndTxnRequest,
    out: &mut Outbox,
) -> Reply {
    let id = Resource::TransactionalId(&request.transactional_id);
    if let Err(code) = caller.authorize(Operation::Write, id) {
        return caller.reject(&request, code);
    }
    let is_rejected = |response: &EndTxnResponse| is_fenced(response.error_code);
    let filters = fenced_producers::log_if(broker, caller, &request.transactional_id, is_rejected);
    to_coordinator(Action::Transactions, caller, request, filters, out)
}
