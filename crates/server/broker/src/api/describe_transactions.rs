//! DescribeTransactions (KIP-664). Topics that the client may not describe are left out.

use milena_coordinator::TopicAuthorizer;
use milena_protocol::{DescribeTransactionsRequest, DescribeTransactionsResponse};

use super::repeats::remove_repeats;
use super::{Action, Broker, Caller, Operation, Outbox, Reply, Resource, ResponseFilters};
use super::{remove_unauthorized, to_coordinator};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    mut request: DescribeTransactionsRequest,
    out: &mut Outbox,
) -> Reply {
    remove_repeats(&mut request.transactional_ids, Clone::clone);
    let mut filters = ResponseFilters::default();
    let client = caller.clone();
    filters.add(move |response: &mut DescribeTransactionsResponse| {
        for transaction in &mut response.transaction_states {
            transaction
                .topics
                .retain(|topic| client.may_describe(&topic.topic));
        }
    });
    remove_unauthorized(
        caller,
        &mut request,
        |request| &mut request.transactional_ids,
        |response| &mut response.transaction_states,
        |id| caller.authorize(Operation::Describe, Resource::TransactionalId(id)),
        &mut filters,
    );
    to_coordinator(Action::Transactions, caller, request, filters, out)
}
