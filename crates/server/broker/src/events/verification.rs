//! Verifies that a transactional producer may write to partitions (KIP-890), by sending AddPartitionsToTxn to the
//! coordinator of its transactional id.

use std::collections::BTreeMap;
use std::fmt;

use milena_base::{ErrorCode, TopicPartition};
use milena_protocol::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use milena_protocol::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, Str};

use super::coordinators::{InternalRequest, TxnKind};
use super::peers::{PeerChannel, Requester};
use super::reply::Outbox;

/// The errors that the client supports, and whether it adds partitions itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TxnSupport {
    /// It adds its partitions itself, and knows INVALID_TXN_STATE.
    LegacyErrors,
    /// It adds its partitions itself, and knows TRANSACTION_ABORTABLE.
    AbortableError,
    /// It leaves the adding to the broker.
    AddsPartitionsImplicitly,
}

impl TxnSupport {
    pub(crate) fn for_produce(version: i16) -> TxnSupport {
        TxnSupport::for_version(version, 11)
    }

    pub(crate) fn for_offset_commit(version: i16) -> TxnSupport {
        TxnSupport::for_version(version, 4)
    }

    /// `abortable_version` is the first version that supports TRANSACTION_ABORTABLE. Later versions add partitions implicitly.
    fn for_version(version: i16, abortable_version: i16) -> TxnSupport {
        match version {
            v if v > abortable_version => TxnSupport::AddsPartitionsImplicitly,
            v if v == abortable_version => TxnSupport::AbortableError,
            _ => TxnSupport::LegacyErrors,
        }
    }
}

/// The verification result of each partition.
pub type VerificationResults = BTreeMap<TopicPartition, ErrorCode>;

/// A request that waits for verification.
pub trait VerificationWaiter: fmt::Debug + Send {
    fn resume(self: Box<Self>, results: VerificationResults, out: &mut Outbox);
}

/// A verification request, and the client request that waits for it.
#[derive(Debug)]
pub struct VerificationRequest {
    pub transactional_id: Str,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub partitions: Vec<TopicPartition>,
    pub txn_support: TxnSupport,
    pub waiter: Box<dyn VerificationWaiter>,
}

impl InternalRequest for VerificationRequest {
    type Kind = TxnKind;
    type Request = AddPartitionsToTxnRequest;
    const CHANNEL: PeerChannel = PeerChannel::Verification;
    const REQUESTER: Requester = Requester::VERIFICATION;
    /// The version used between brokers.
    const VERSION: i16 = 5;

    fn id(&self) -> &str {
        &self.transactional_id
    }

    fn request(&self) -> AddPartitionsToTxnRequest {
        let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for partition in &self.partitions {
            by_topic
                .entry(&partition.topic)
                .or_default()
                .push(partition.partition);
        }
        let topics = by_topic
            .into_iter()
            .map(|(name, partitions)| AddPartitionsToTxnTopic {
                name: Str::copy(name),
                partitions,
            });
        AddPartitionsToTxnRequest {
            transactions: vec![AddPartitionsToTxnTransaction {
                transactional_id: self.transactional_id.clone(),
                producer_id: self.producer_id,
                producer_epoch: self.producer_epoch,
                verify_only: self.txn_support != TxnSupport::AddsPartitionsImplicitly,
                topics: topics.collect(),
            }],
            ..Default::default()
        }
    }

    /// The previous transaction is still writing its markers, so a retry will soon succeed.
    fn is_retriable(&self, response: &AddPartitionsToTxnResponse) -> bool {
        let concurrent = ErrorCode::ConcurrentTransactions.code();
        let transactions = response.results_by_transaction.iter();
        let mut partitions = transactions
            .flat_map(|t| &t.topic_results)
            .flat_map(|topic| &topic.results_by_partition);
        self.txn_support == TxnSupport::AddsPartitionsImplicitly
            && partitions.any(|result| result.partition_error_code == concurrent)
    }

    fn on_response(
        self,
        response: Result<AddPartitionsToTxnResponse, ErrorCode>,
        out: &mut Outbox,
    ) {
        let results =
            match response.map(|response| (ErrorCode::from_code(response.error_code), response)) {
                Ok((Some(ErrorCode::None), response)) => self.partition_results(&response),
                Ok((error, _)) => {
                    self.same_error_for_all(error.unwrap_or(ErrorCode::UnknownServerError))
                }
                Err(error) => self.same_error_for_all(error),
            };
        self.waiter.resume(results, out);
    }
}

impl VerificationRequest {
    /// The result of each partition, mapped to errors that the client supports.
    fn partition_results(&self, response: &AddPartitionsToTxnResponse) -> VerificationResults {
        let transactions = response.results_by_transaction.iter();
        let topics = transactions.flat_map(|t| &t.topic_results);
        let partitions = topics.flat_map(|topic| {
            topic.results_by_partition.iter().map(|result| {
                let code = ErrorCode::from_code(result.partition_error_code);
                let error = code.unwrap_or(ErrorCode::UnknownServerError);
                let partition = TopicPartition::new(topic.name.as_str(), result.partition_index);
                (partition, self.supported_error(error))
            })
        });
        partitions.collect()
    }

    /// The same error for every partition.
    fn same_error_for_all(&self, error: ErrorCode) -> VerificationResults {
        let partitions = self.partitions.iter().cloned();
        partitions.map(|partition| (partition, error)).collect()
    }

    fn supported_error(&self, error: ErrorCode) -> ErrorCode {
        match error {
            ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
            ErrorCode::TransactionAbortable if self.txn_support == TxnSupport::LegacyErrors => {
                ErrorCode::InvalidTxnState
            }
            other => other,
        }
    }
}
