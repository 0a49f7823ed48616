//! ListTransactions (KIP-664): the transactions that this node coordinates. v1: filter by duration. v2: filter by a pattern for the id.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::{ErrorCode, Now};
use milena_coordinator::{Dispatcher, ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::list_transactions_response::TransactionState as Listed;
use milena_protocol::{ErrorResponse, ListTransactionsRequest, ListTransactionsResponse, Str};
use regex_lite::Regex;

use crate::shard::{Transactions, TxnShard};
use crate::state::State;
use crate::transaction::Transaction;
use crate::{ShardContext, Write};

impl Request<TxnShard> for ListTransactionsRequest {
    fn dispatch<To>(
        self,
        dispatcher: &mut Dispatcher<TxnShard, To>,
        reply_to: To,
        _: RequestContext,
        now: Now,
    ) {
        let (filter, unknown_states) = match Filter::parse(&self) {
            Ok(parsed) => parsed,
            Err(error) => return dispatcher.respond(reply_to, self.error_response(error)),
        };
        let list = ListShardTransactions(Arc::new(filter));
        let shards = dispatcher.candidate_shards().into_iter();
        let operations = shards.map(|shard| (shard, list.clone())).collect();
        dispatcher.dispatch_each(
            reply_to,
            operations,
            |parts| build_response(parts, unknown_states),
            now,
        );
    }
}

/// If one shard fails, the whole request fails.
fn build_response(
    parts: Vec<Result<Vec<Listed>, ErrorCode>>,
    unknown_state_filters: Vec<Str>,
) -> ListTransactionsResponse {
    let mut response = ListTransactionsResponse {
        unknown_state_filters,
        ..Default::default()
    };
    for part in parts {
        match part {
            Ok(listed) => response.transaction_states.extend(listed),
            Err(error) => response.error_code = error.code(),
        }
    }
    if response.error_code != 0 {
        response.transaction_states.clear();
    }
    response
}

#[derive(Clone)]
struct ListShardTransactions(Arc<Filter>);

impl ShardOperation<TxnShard> for ListShardTransactions {
    type Output = Result<Vec<Listed>, ErrorCode>;

    fn decide(
        self,
        shard: &mut TxnShard,
        reply_handle: ReplyHandle<Self::Output>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let listed = list(&context.committed_state(shard), &self.0, context.now.wall.0);
        context.reply(reply_handle, Ok(listed));
        None
    }

    fn reject(self, error: ErrorCode) -> Self::Output {
        match error {
            // The new leader of the partition lists its transactions.
            ErrorCode::NotCoordinator => Ok(Vec::new()),
            other => Err(other),
        }
    }
}

/// Which transactions are listed. An empty field or `None` matches all.
#[derive(Debug)]
struct Filter {
    states: BTreeSet<State>,
    matches_any_state: bool,
    producer_ids: BTreeSet<i64>,
    duration_ms: i64,
    pattern: Option<Regex>,
}

impl Filter {
    /// The filter, and the distinct names of unknown states.
    ///
    /// Errors: INVALID_REGULAR_EXPRESSION.
    fn parse(request: &ListTransactionsRequest) -> Result<(Filter, Vec<Str>), ErrorCode> {
        let mut states = BTreeSet::new();
        let mut unknown_states = BTreeSet::new();
        for name in &request.state_filters {
            match State::from_name(name) {
                Some(state) => _ = states.insert(state),
                None => _ = unknown_states.insert(name.clone()),
            }
        }
        let pattern = request.transactional_id_pattern.as_deref();
        let pattern = pattern.filter(|text| !text.is_empty());
        let full_match = |text: &str| Regex::new(&format!("^(?:{text})$"));
        let pattern = pattern.map(full_match).transpose();
        let filter = Filter {
            states,
            matches_any_state: request.state_filters.is_empty(),
            producer_ids: request.producer_id_filters.iter().copied().collect(),
            duration_ms: request.duration_filter,
            pattern: pattern.map_err(|_| ErrorCode::InvalidRegularExpression)?,
        };
        Ok((filter, unknown_states.into_iter().collect()))
    }

    fn matches(&self, id: &str, transaction: &Transaction, now_ms: i64) -> bool {
        let age_ms = now_ms.saturating_sub(transaction.start_ms);
        (self.matches_any_state || self.states.contains(&transaction.state))
            && (self.producer_ids.is_empty()
                || self.producer_ids.contains(&transaction.producer_id))
            && (self.duration_ms < 0 || age_ms > self.duration_ms)
            && self.pattern.as_ref().is_none_or(|p| p.is_match(id))
    }
}

fn list(transactions: &Transactions, filter: &Filter, now_ms: i64) -> Vec<Listed> {
    let found = transactions
        .iter()
        .filter(|(id, t)| filter.matches(id, t, now_ms));
    found
        .map(|(id, transaction)| Listed {
            transactional_id: id.clone(),
            producer_id: transaction.producer_id,
            transaction_state: transaction.state.name().into(),
        })
        .collect()
}
