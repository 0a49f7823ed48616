//! DescribeTransactions (KIP-664). Topics that the client may not describe are left out.

use milena_coordinator::TopicAuthorizer;
use milena_protocol::{DescribeTransactionsRequest, DescribeTransactionsResponse};

use super::{ResponseFilters, Api, Broker, Caller, ServedOn, Operation, Outbox, Action, Reply, Resource};
use super::{refuse_some, to_coordinator};

pub(super) const API: Api = Api {
    on: ServedOn::Brokers,
    quick: true,
};

pub(super) fn handle(
    _: &Broker,
    caller: &Caller,
    mut request: DescribeTransactionsRequest,
    out: &mut Outbox,
) -> Reply {
    let mut filters = ResponseFilters::default();
    let describing = caller.clone();
    filters.add(move |response: &mut DescribeTransactionsResponse| {
        for transaction in &mut response.transaction_states {
            transaction
                .topics
                .retain(|topic| describing.may_describe(&topic.topic));
        }
    });
    refuse_some(
        caller,
        &mut request,
        |q| &mut q.transactional_ids,
        |a| &mut a.transaction_states,
        |id| caller.need(Operation::Describe, Resource::TransactionalId(id)),
        &mut filters,
    );
    to_coordinator(Action::Transactions, caller, request, filters, out)
}
