//! DescribeTransactions (KIP-664).

use milena_base::{ErrorCode, Now};
use milena_coordinator::{Dispatcher, ReplyHandle, Request, RequestContext, ShardOperation};
use milena_protocol::describe_transactions_response::{TopicData, TransactionState as Described};
use milena_protocol::{DescribeTransactionsRequest, DescribeTransactionsResponse, Failable, Str};

use crate::shard::{Transactions, TxnShard};
use crate::{ShardContext, Write};

impl Request<TxnShard> for DescribeTransactionsRequest {
    fn routing_id(&self) -> Option<&str> {
        self.transactional_ids.first().map(Str::as_str)
    }

    fn dispatch<To>(
        self,
        dispatcher: &mut Dispatcher<TxnShard, To>,
        reply_to: To,
        _: RequestContext,
        now: Now,
    ) {
        let describe = |id: Str| (dispatcher.shard_of(&id), DescribeTransaction(id.detached()));
        let operations = self.transactional_ids.into_iter().map(describe).collect();
        let compose = |transaction_states| DescribeTransactionsResponse {
            transaction_states,
            ..Default::default()
        };
        dispatcher.dispatch_each(reply_to, operations, compose, now);
    }
}

struct DescribeTransaction(Str);

impl ShardOperation<TxnShard> for DescribeTransaction {
    type Output = Described;

    fn decide(
        self,
        shard: &mut TxnShard,
        reply_handle: ReplyHandle<Described>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        let described = describe(&context.described_state(shard), self.0);
        context.reply(reply_handle, described);
        None
    }

    fn reject(self, error: ErrorCode) -> Described {
        error_state(self.0, error)
    }
}

fn error_state(id: Str, error: ErrorCode) -> Described {
    // An empty id is invalid, whichever shard it would belong to.
    let error = if id.is_empty() {
        ErrorCode::InvalidRequest
    } else {
        error
    };
    let unknown = Described {
        transactional_id: id,
        ..Default::default()
    };
    unknown.failed(error)
}

fn describe(transactions: &Transactions, id: Str) -> Described {
    let Some(transaction) = transactions.get(&id) else {
        return error_state(id, ErrorCode::TransactionalIdNotFound);
    };
    let mut topics: Vec<TopicData> = Vec::new();
    for partition in &transaction.partitions {
        match topics.last_mut().filter(|t| t.topic == partition.topic) {
            Some(topic) => topic.partitions.push(partition.partition),
            None => topics.push(TopicData {
                topic: Str::copy(&partition.topic),
                partitions: vec![partition.partition],
            }),
        }
    }
    Described {
        error_code: 0,
        transactional_id: id,
        transaction_state: transaction.state.name().into(),
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_start_time_ms: transaction.start_ms,
        producer_id: transaction.producer_id,
        producer_epoch: transaction.producer_epoch,
        topics,
    }
}
