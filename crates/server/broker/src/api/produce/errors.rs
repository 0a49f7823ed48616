//! The errors of one partition of a Produce request.

use milena_base::{ErrorCode, Offset};
use milena_protocol::Str;
use milena_protocol::produce_response::{BatchIndexAndErrorMessage, PartitionProduceResponse};
use milena_records::Rejected;

use crate::events::verification::TxnSupport;
use crate::partitions::hosted::Hosted;

/// The error returned for one partition. Unlike an `ApiError`, it can name the records that caused it.
pub(super) struct PartitionError {
    pub code: ErrorCode,
    pub message: Option<String>,
    pub record_errors: Vec<BatchIndexAndErrorMessage>,
    log_start: Offset,
}

impl PartitionError {
    pub fn new(code: ErrorCode, message: Option<String>) -> PartitionError {
        PartitionError {
            code,
            message,
            record_errors: Vec::new(),
            log_start: Offset::NONE,
        }
    }

    /// Adds the log start offset to the errors of an append for which Kafka returns it.
    pub fn with_log_start(mut self, hosted: &Hosted) -> PartitionError {
        let is_omitted = matches!(
            self.code,
            ErrorCode::NotLeaderOrFollower
                | ErrorCode::MessageTooLarge
                | ErrorCode::RecordListTooLarge
                | ErrorCode::CorruptMessage
                | ErrorCode::KafkaStorageError
                | ErrorCode::InvalidRequiredAcks
        );
        if !is_omitted {
            self.log_start = hosted.partition.offsets().log_start;
        }
        self
    }

    pub fn into_response(self, index: i32) -> PartitionProduceResponse {
        let message = self.message.filter(|reason| !reason.is_empty());
        PartitionProduceResponse {
            index,
            error_code: self.code.code(),
            base_offset: Offset::NONE.0,
            log_start_offset: self.log_start.0,
            record_errors: self.record_errors,
            error_message: message.map(Str::from),
            ..PartitionProduceResponse::default()
        }
    }
}

impl From<ErrorCode> for PartitionError {
    fn from(code: ErrorCode) -> PartitionError {
        PartitionError::new(code, None)
    }
}

impl From<(ErrorCode, String)> for PartitionError {
    fn from((code, reason): (ErrorCode, String)) -> PartitionError {
        PartitionError::new(code, Some(reason))
    }
}

impl From<Rejected> for PartitionError {
    fn from(rejected: Rejected) -> PartitionError {
        let errors = rejected.record_errors.into_iter();
        let record_errors = errors.map(|(index, message)| BatchIndexAndErrorMessage {
            batch_index: index,
            batch_index_error_message: Some(message.into()),
        });
        PartitionError {
            code: rejected.code,
            message: Some(rejected.message),
            record_errors: record_errors.collect(),
            log_start: Offset::NONE,
        }
    }
}

/// Older producers do not retry some coordinator errors, so those are mapped to a retriable one.
pub(super) fn verification_error(error: ErrorCode, version: i16) -> PartitionError {
    let adds_implicitly = TxnSupport::for_produce(version) == TxnSupport::AddsPartitionsImplicitly;
    match error {
        ErrorCode::ConcurrentTransactions if adds_implicitly => error.into(),
        ErrorCode::InvalidTxnState => {
            let reason = "Partition was not added to the transaction";
            PartitionError::new(error, Some(reason.into()))
        }
        ErrorCode::ConcurrentTransactions
        | ErrorCode::NetworkException
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => {
            let reason = format!(
                "Unable to verify the partition has been added to the transaction. Underlying error: {}",
                error.name()
            );
            PartitionError::new(ErrorCode::NotEnoughReplicas, Some(reason))
        }
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_producers_get_concurrent_transactions() {
        let codes = |error| [11, 12].map(|version| verification_error(error, version).code);
        let concurrent = ErrorCode::ConcurrentTransactions;
        let retriable = ErrorCode::NotEnoughReplicas;
        assert_eq!(codes(concurrent), [retriable, concurrent]);
        assert_eq!(codes(ErrorCode::NotCoordinator), [retriable; 2]);
    }
}
