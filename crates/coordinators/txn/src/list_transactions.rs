//! ListTransactions (KIP-664): the transactions that this node coordinates. v1: filter by duration. v2: filter by a pattern for the id.
//!
//! Any client can send a pattern, and matching it can take seconds. The shards therefore apply only the other filters. The
//! pattern is compiled and matched outside the coordinator's thread, with a limit on the work.

use std::collections::BTreeSet;
use std::sync::Arc;

use milena_base::{ErrorCode, Now};
use milena_coordinator::regex::{Matcher, Regex};
use milena_coordinator::{Dispatcher, ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::list_transactions_response::TransactionState as Listed;
use milena_protocol::{ListTransactionsRequest, ListTransactionsResponse, Str};

use crate::shard::{Transactions, TxnShard};
use crate::state::State;
use crate::transaction::Transaction;
use crate::{ShardContext, Write};

/// The work of one request's pattern. It takes a few seconds, and suffices for a usual pattern over millions of ids.
const PATTERN_WORK_MAX: usize = 1_000_000_000;

impl Request<TxnShard> for ListTransactionsRequest {
    fn dispatch<To>(
        self,
        dispatcher: &mut Dispatcher<TxnShard, To>,
        reply_to: To,
        _: RequestContext,
        now: Now,
    ) {
        let (filter, unknown_states) = Filter::parse(&self);
        let list = ListShardTransactions(Arc::new(filter));
        let shards = dispatcher.candidate_shards().into_iter();
        let operations = shards.map(|shard| (shard, list.clone())).collect();
        let compose = move |parts| build_response(parts, unknown_states);
        match self
            .transactional_id_pattern
            .filter(|text| !text.is_empty())
        {
            Some(pattern) => {
                let compose = move |parts| apply_pattern(compose(parts), &pattern);
                dispatcher.dispatch_each_offloaded(reply_to, operations, compose, now);
            }
            None => dispatcher.dispatch_each(reply_to, operations, compose, now),
        }
    }
}

fn apply_pattern(response: ListTransactionsResponse, pattern: &str) -> ListTransactionsResponse {
    match matching(response.transaction_states, pattern) {
        Some(transaction_states) => ListTransactionsResponse {
            transaction_states,
            ..response
        },
        None => ListTransactionsResponse {
            error_code: ErrorCode::InvalidRegularExpression.code(),
            ..Default::default()
        },
    }
}

/// Returns `None` if the pattern is invalid, too large, or too costly for these ids.
fn matching(transactions: Vec<Listed>, pattern: &str) -> Option<Vec<Listed>> {
    let mut work = 0;
    let regex = Regex::parse(pattern).ok()?;
    let mut matcher = Matcher::for_unicode(&regex, &mut work).ok()?;

    let mut found = Vec::new();
    for listed in transactions {
        if matcher.matches_within(&listed.transactional_id, &mut work, PATTERN_WORK_MAX)? {
            found.push(listed);
        }
    }
    Some(found)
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
        let listed = list(&context.described_state(shard), &self.0, context.now.wall.0);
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

/// Which transactions are listed. An empty field matches all.
#[derive(Debug)]
struct Filter {
    states: BTreeSet<State>,
    matches_any_state: bool,
    producer_ids: BTreeSet<i64>,
    duration_ms: i64,
}

impl Filter {
    /// The filter, and the distinct names of unknown states.
    fn parse(request: &ListTransactionsRequest) -> (Filter, Vec<Str>) {
        let mut states = BTreeSet::new();
        let mut unknown_states = BTreeSet::new();
        for name in &request.state_filters {
            match State::from_name(name) {
                Some(state) => _ = states.insert(state),
                None => _ = unknown_states.insert(name.clone()),
            }
        }
        let filter = Filter {
            states,
            matches_any_state: request.state_filters.is_empty(),
            producer_ids: request.producer_id_filters.iter().copied().collect(),
            duration_ms: request.duration_filter,
        };
        (filter, unknown_states.into_iter().collect())
    }

    fn matches(&self, transaction: &Transaction, now_ms: i64) -> bool {
        let age_ms = now_ms.saturating_sub(transaction.start_ms);
        (self.matches_any_state || self.states.contains(&transaction.state))
            && (self.producer_ids.is_empty()
                || self.producer_ids.contains(&transaction.producer_id))
            && (self.duration_ms < 0 || age_ms > self.duration_ms)
    }
}

fn list(transactions: &Transactions, filter: &Filter, now_ms: i64) -> Vec<Listed> {
    let found = transactions
        .iter()
        .filter(|(_, transaction)| filter.matches(transaction, now_ms));
    found
        .map(|(id, transaction)| Listed {
            transactional_id: id.clone(),
            producer_id: transaction.producer_id,
            transaction_state: transaction.state.name().into(),
        })
        .collect()
}
