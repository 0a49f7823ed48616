//! Logs why batches are rejected. Many clients report only the error code, and with `acks=0` none reports anything.

use milena_base::{ErrorCode, TopicIdPartition};
use tracing::warn;

use super::{PartitionError, ProduceHandler};

impl ProduceHandler<'_> {
    /// Logs at most one line a minute for each topic and error. Errors that are part of normal operation are omitted.
    pub(super) fn log_rejection(&self, id: TopicIdPartition, error: &PartitionError) {
        use ErrorCode::{ConcurrentTransactions, NotLeaderOrFollower, UnknownTopicOrPartition};
        let code = error.code;
        if let NotLeaderOrFollower | UnknownTopicOrPartition | ConcurrentTransactions = code {
            return;
        }
        let view = &self.broker.view;
        let key = (id.topic_id, code.code());
        let Some(count) = view.rejection_log_limit.count(key, self.now.mono) else {
            return;
        };
        let topic = view.topic_name(id.topic_id).unwrap_or_default();
        let record = error.record_errors.first();
        warn!(
            partition = %format_args!("{topic}-{}", id.partition),
            error = %code.name(),
            reason = error.message.as_deref(),
            record = record.and_then(|it| it.batch_index_error_message.as_deref()),
            count,
            "rejected a batch of {}",
            self.caller.description()
        );
    }
}
