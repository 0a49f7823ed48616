//! Verifies that a transactional producer may write to partitions (KIP-890), by sending AddPartitionsToTxn to the
//! coordinator of its transactional id.

use std::collections::BTreeMap;
use std::fmt;

use milena_base::{ErrorCode, Instant, TopicPartition};
use milena_protocol::Str;
use milena_protocol::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use milena_protocol::add_partitions_to_txn_response::AddPartitionsToTxnResult;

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

/// A verification that has no result yet.
#[derive(Debug)]
pub struct PendingVerification {
    pub request: Box<VerificationRequest>,
    pub retry_deadline: Instant,
}

impl VerificationRequest {
    /// Its entry in an AddPartitionsToTxn request.
    pub(crate) fn transaction(&self) -> AddPartitionsToTxnTransaction {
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
        AddPartitionsToTxnTransaction {
            transactional_id: self.transactional_id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            verify_only: self.txn_support != TxnSupport::AddsPartitionsImplicitly,
            topics: topics.collect(),
        }
    }

    /// The previous transaction is still writing its markers, so a retry will soon succeed.
    pub(crate) fn is_retriable(&self, result: &AddPartitionsToTxnResult) -> bool {
        let concurrent = ErrorCode::ConcurrentTransactions.code();
        let topics = result.topic_results.iter();
        let mut partitions = topics.flat_map(|topic| &topic.results_by_partition);
        self.txn_support == TxnSupport::AddsPartitionsImplicitly
            && partitions.any(|result| result.partition_error_code == concurrent)
    }

    /// Resumes the client request.
    pub(crate) fn complete(
        self,
        result: Result<&AddPartitionsToTxnResult, ErrorCode>,
        out: &mut Outbox,
    ) {
        let results = match result {
            Ok(result) => self.partition_results(result),
            Err(error) => self.same_error_for_all(error),
        };
        self.waiter.resume(results, out);
    }

    /// Resumes the client request unverified, as Apache Kafka does if the coordinator is older than 3.6. A cluster with
    /// such a broker cannot have `transaction.version` 2, so the client has added its partitions itself.
    pub(crate) fn skip(self, out: &mut Outbox) {
        let results = self.same_error_for_all(ErrorCode::None);
        self.waiter.resume(results, out);
    }

    /// The result of each partition, mapped to errors that the client supports.
    fn partition_results(&self, result: &AddPartitionsToTxnResult) -> VerificationResults {
        let partitions = result.topic_results.iter().flat_map(|topic| {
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
