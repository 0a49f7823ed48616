//! Logs why batches are rejected. Many clients report only the error code, and with `acks=0` none reports anything.

use milena_base::{ErrorCode, LogCause, TopicIdPartition};
use tracing::warn;

use super::{PartitionError, ProduceHandler};
use crate::api::fenced_producers;

impl ProduceHandler<'_> {
    /// Logs at most one line a minute for each topic, error and application. Errors that are part of normal operation
    /// are omitted.
    pub(super) fn log_rejection(&self, id: TopicIdPartition, error: &PartitionError) {
        use ErrorCode::{ConcurrentTransactions, NotLeaderOrFollower, UnknownTopicOrPartition};
        let code = error.code;
        if let NotLeaderOrFollower | UnknownTopicOrPartition | ConcurrentTransactions = code {
            return;
        }

        let view = &self.broker.view;
        let key = (id.topic_id, code.code());
        let client = LogCause::of(&[self.caller.client_id.as_deref().unwrap_or_default()]);
        let limit = &view.log_limits.rejected_batches;
        let Some(count) = limit.count_cause(key, client, self.now.mono) else {
            return;
        };

        let topic = view.topic_name(id.topic_id).unwrap_or_default();
        let record = error.record_errors.first();
        warn!(
            partition = %format_args!("{topic}-{}", id.partition),
            error = %code.name(),
            reason = error.message.as_deref(),
            record = record.and_then(|record| record.batch_index_error_message.as_deref()),
            cause = fenced_producers::is_fenced(code.code()).then_some(fenced_producers::CAUSES),
            count,
            "rejected a batch of {}",
            self.caller.description()
        );
    }
}
