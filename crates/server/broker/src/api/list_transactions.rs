//! ListTransactions (KIP-664). v1: by age (KIP-994). v2: by a pattern of the transactional id (KIP-1152).

use milena_protocol::{ListTransactionsRequest, ListTransactionsResponse};

use super::{
    Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters, to_coordinator,
};

/// Transactions that the client may not describe are omitted.
pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    request: ListTransactionsRequest,
    out: &mut Outbox,
) -> Reply {
    let mut filters = ResponseFilters::default();
    if caller.authorizer.is_some() {
        let caller = caller.clone();
        filters.add(move |response: &mut ListTransactionsResponse| {
            let may_describe =
                |id: &str| caller.may(Operation::Describe, Resource::TransactionalId(id));
            response
                .transaction_states
                .retain(|state| may_describe(&state.transactional_id));
        });
    }
    to_coordinator(Action::Transactions, caller, request, filters, out)
}
