//! EndTxn: a producer commits or aborts its transaction. v2: PRODUCER_FENCED. v5: the response has the producer's next epoch (KIP-890).

use milena_base::{ErrorCode, Now, Plant, planted, reached};
use milena_coordinator::{
    Dispatcher, Producer, ReplyHandle, Request, RequestContext, ShardOperation,
};
use milena_protocol::{EndTxnRequest, EndTxnResponse, ErrorResponse, Str};

use crate::init_producer_id::producer_of;
use crate::shard::{PostWriteAction, TxnShard};
use crate::state::State;
use crate::transaction::Transaction;
use crate::{
    EPOCH_BUMP_MIN_VERSION, PRODUCER_FENCED_MIN_VERSION, ShardContext, Write, error_for_version,
};

/// The first version that supports KIP-890 epoch bumps.
const EPOCH_BUMP_REQUEST_MIN_VERSION: i16 = 5;

impl Request<TxnShard> for EndTxnRequest {
    fn routing_id(&self) -> Option<&str> {
        Some(&self.transactional_id)
    }

    fn dispatch<To>(
        self,
        dispatcher: &mut Dispatcher<TxnShard, To>,
        reply_to: To,
        context: RequestContext,
        now: Now,
    ) {
        if self.transactional_id.is_empty() {
            return dispatcher.respond(reply_to, self.error_response(ErrorCode::InvalidRequest));
        }
        let version = context.api_version;
        let operation = EndTxn {
            id: self.transactional_id.detached(),
            producer: Producer {
                id: self.producer_id,
                epoch: self.producer_epoch,
            },
            committed: self.committed,
            client_version: if version >= EPOCH_BUMP_REQUEST_MIN_VERSION
                && !planted(Plant::Kafka17754)
            {
                EPOCH_BUMP_MIN_VERSION
            } else {
                0
            },
        };
        let shard = dispatcher.shard_of(&operation.id);
        let to_response = move |result: Result<Producer, ErrorCode>| match result {
            Ok(producer) => EndTxnResponse {
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                ..Default::default()
            },
            Err(error) => EndTxnResponse {
                error_code: error_for_version(error, version, PRODUCER_FENCED_MIN_VERSION).code(),
                ..Default::default()
            },
        };
        dispatcher.dispatch_and_map(reply_to, shard, operation, to_response, now);
    }
}

struct EndTxn {
    id: Str,
    producer: Producer,
    committed: bool,
    /// The client's `transaction.version`.
    client_version: i16,
}

/// The action to take for an EndTxn request.
enum EndAction {
    /// The transaction has already ended: repeat the previous response.
    Retry,
    /// Commit or abort it.
    Prepare,
}

impl ShardOperation<TxnShard> for EndTxn {
    type Output = Result<Producer, ErrorCode>;

    fn decide(
        self,
        shard: &mut TxnShard,
        reply_handle: ReplyHandle<Self::Output>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        match self.transition(shard, context.now.wall.0) {
            Ok((producer, None)) => {
                Some(Write::new(Vec::new()).respond(reply_handle, Ok(producer)))
            }
            Ok((producer, Some(next))) => {
                let record = shard.state_record(self.id.clone(), next);
                let write = Write::new(vec![record]).respond(reply_handle, Ok(producer));
                Some(write.with_post_write_action(PostWriteAction::Prepared(vec![self.id])))
            }
            Err(error) => match self.possibly_stale_state(shard) {
                Some(state) => {
                    let record = shard.state_record(self.id, state);
                    Some(Write::new(vec![record]).respond(reply_handle, Err(error)))
                }
                None => {
                    context.reply(reply_handle, Err(error));
                    None
                }
            },
        }
    }

    fn reject(self, error: ErrorCode) -> Self::Output {
        Err(error)
    }
}

impl EndTxn {
    /// The stored state, if another coordinator may have begun the transaction that this request commits.
    ///
    /// With KIP-890, a partition's leader begins the transaction, and can know of a new coordinator before the producer
    /// and the old coordinator do. INVALID_TXN_STATE would end the producer, so the state is written again first. Only
    /// the current coordinator can commit that record.
    fn possibly_stale_state(&self, shard: &TxnShard) -> Option<Transaction> {
        let transaction = shard.transactions.get(&self.id)?;
        let is_next_commit = self.committed
            && self.client_version >= EPOCH_BUMP_MIN_VERSION
            && producer_of(transaction) == self.producer;
        let is_idle = matches!(
            transaction.state,
            State::Empty | State::CompleteCommit | State::CompleteAbort
        );
        (is_next_commit && is_idle).then(|| transaction.clone())
    }

    /// The producer's id and epoch after the request, and the transaction if it changes.
    fn transition(
        &self,
        shard: &TxnShard,
        now_ms: i64,
    ) -> Result<(Producer, Option<Transaction>), ErrorCode> {
        let transaction = shard.transactions.get(&self.id);
        let transaction = transaction.ok_or(ErrorCode::InvalidProducerIdMapping)?;
        let committed = self.committed;
        let version = self.client_version;
        let action = if version >= EPOCH_BUMP_MIN_VERSION {
            end_action_with_epoch_bump(transaction, self.producer, committed)?
        } else {
            end_action(transaction, self.producer, committed)?
        };
        match action {
            EndAction::Retry => {
                reached("the end of a transaction is asked for again");
                Ok((producer_of(transaction), None))
            }
            EndAction::Prepare => {
                let next = shard.prepare_end(transaction, committed, version, now_ms)?;
                Ok((producer_of(&next.to_completed(now_ms)), Some(next)))
            }
        }
    }
}

/// The decision before KIP-890. Many transactions share an epoch, so a retry is indistinguishable from a late request.
fn end_action(
    transaction: &Transaction,
    producer: Producer,
    committed: bool,
) -> Result<EndAction, ErrorCode> {
    if transaction.producer_id != producer.id {
        return Err(ErrorCode::InvalidProducerIdMapping);
    }
    if transaction.producer_epoch != producer.epoch {
        return Err(ErrorCode::ProducerFenced);
    }
    match (transaction.state, committed) {
        (State::PrepareCommit | State::PrepareAbort, _) => Err(ErrorCode::ConcurrentTransactions),
        (State::Ongoing, _) => Ok(EndAction::Prepare),
        (State::CompleteCommit, true) | (State::CompleteAbort, false) => Ok(EndAction::Retry),
        _ => Err(ErrorCode::InvalidTxnState),
    }
}

/// The verdict with KIP-890. Each transaction has its own epoch: the previous epoch means a retry, and any other one is fenced.
fn end_action_with_epoch_bump(
    transaction: &Transaction,
    producer: Producer,
    committed: bool,
) -> Result<EndAction, ErrorCode> {
    if transaction.state.is_prepared() {
        return Err(ErrorCode::ConcurrentTransactions);
    }
    let is_current_epoch = transaction.producer_epoch == producer.epoch;
    let is_complete = matches!(
        transaction.state,
        State::CompleteCommit | State::CompleteAbort
    );
    let is_overflow_retry = transaction.previous_producer_id == producer.id
        && producer.epoch == i16::MAX - 1
        && transaction.producer_epoch == 0;
    let is_retry =
        is_overflow_retry || i32::from(transaction.producer_epoch) == i32::from(producer.epoch) + 1;
    if transaction.producer_id != producer.id && !is_overflow_retry {
        return Err(ErrorCode::InvalidProducerIdMapping);
    }
    let is_valid_epoch = is_current_epoch || (is_complete && is_retry);
    if !is_valid_epoch {
        return Err(ErrorCode::ProducerFenced);
    }
    match (transaction.state, committed) {
        (State::Ongoing, _) => Ok(EndAction::Prepare),
        (State::CompleteCommit, true) | (State::CompleteAbort, false) if is_retry => {
            Ok(EndAction::Retry)
        }
        // An abort without a transaction is also written, because it fences batches that are still in flight.
        (State::Empty | State::CompleteCommit | State::CompleteAbort, false) if !is_retry => {
            Ok(EndAction::Prepare)
        }
        // The coordinator has aborted the transaction, as after its timeout. Applications can recover from being
        // fenced, but not from an invalid state (KAFKA-20785).
        (State::CompleteAbort, true) if is_retry => Err(ErrorCode::ProducerFenced),
        _ => Err(ErrorCode::InvalidTxnState),
    }
}
