//! AddOffsetsToTxn: adds a group's offsets to a transaction. v2: PRODUCER_FENCED. v4: TRANSACTION_ABORTABLE.

use milena_protocol::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::fenced_producers::{self, is_fenced};
use super::{Action, Broker, Caller, Operation, Outbox, Reply, Resource, to_coordinator};

pub(super) fn handle(
    broker: &Broker,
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
    let is_rejected = |response: &AddOffsetsToTxnResponse| is_fenced(response.error_code);
    let filters = fenced_producers::log_if(broker, caller, &request.transactional_id, is_rejected);
    to_coordinator(Action::Transactions, caller, request, filters, out)
}
