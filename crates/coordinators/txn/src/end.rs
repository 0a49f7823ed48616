//! How transactions end: by EndTxn, because another producer fences the old one, or after a timeout.

use milena_base::{ErrorCode, reached};
use milena_coordinator::{Producer, ReplyHandle};
use milena_protocol::Str;

use crate::shard::{PostWriteAction, TxnShard};
use crate::transaction::Transaction;
use crate::{EPOCH_BUMP_MIN_VERSION, ShardContext, Write};

impl TxnShard {
    /// Prepares a commit or abort. If the producer's epoch is exhausted, it gets a new producer id.
    pub(crate) fn prepare_end(
        &self,
        transaction: &Transaction,
        committed: bool,
        client_version: i16,
        now_ms: i64,
    ) -> Result<Transaction, ErrorCode> {
        let needs_new_producer_id =
            client_version >= EPOCH_BUMP_MIN_VERSION && transaction.is_epoch_exhausted();
        let next_id = if needs_new_producer_id {
            reached("a transaction ends with the last epoch of its producer id");
            Some(self.next_producer_id()?)
        } else {
            None
        };
        Ok(transaction.to_prepared(committed, client_version, next_id, now_ms))
    }

    /// Aborts a transaction so that its producer can't continue it.
    fn abort(&self, transaction: &Transaction, now_ms: i64) -> Result<Transaction, ErrorCode> {
        let version = self.transaction_version();
        if version >= EPOCH_BUMP_MIN_VERSION {
            return self.prepare_end(transaction, false, version, now_ms);
        }
        Ok(transaction
            .with_fencing_epoch()
            .to_prepared(false, 0, None, now_ms))
    }

    /// Aborts the open transaction of the previous producer. The new producer has to retry.
    pub(crate) fn fence_producer(
        &mut self,
        reply_handle: ReplyHandle<Result<Producer, ErrorCode>>,
        id: Str,
        transaction: &Transaction,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        match self.abort(transaction, context.now.wall.0) {
            Ok(updated) => {
                reached("a producer that starts aborts what the one before left open");
                let response = Err(ErrorCode::ConcurrentTransactions);
                let write = Write::new(vec![self.state_record(id.clone(), updated)])
                    .respond(reply_handle, response);
                Some(write.with_post_write_action(PostWriteAction::Prepared(vec![id])))
            }
            Err(error) => {
                context.reply(reply_handle, Err(error));
                None
            }
        }
    }

    /// Aborts those of these transactions that have timed out.
    pub(crate) fn abort_timed_out(
        &self,
        part: Vec<(&Str, &Transaction)>,
        now_ms: i64,
    ) -> Option<Write> {
        let mut records = Vec::new();
        let mut ids = Vec::new();
        for (id, transaction) in part {
            if !transaction.is_timed_out(now_ms) {
                continue;
            }
            // If no new producer id is available, the next check retries.
            if let Ok(updated) = self.abort(transaction, now_ms) {
                reached("a transaction has timed out");
                tracing::info!(
                    id = id.as_str(),
                    timeout_ms = transaction.timeout_ms,
                    "aborting a transaction that has exceeded its producer's transaction.timeout.ms"
                );
                records.push(self.state_record(id.clone(), updated));
                ids.push(id.clone());
            }
        }
        (!ids.is_empty()).then(|| {
            Write::new(records)
                .non_atomic()
                .with_post_write_action(PostWriteAction::Prepared(ids))
        })
    }

    /// Writes the completion record of a transaction.
    pub(crate) fn complete_transaction(&self, id: Str, now_ms: i64) -> Option<Write> {
        let updated = self.transactions.get(&id)?.to_completed(now_ms);
        let write = Write::new(vec![self.state_record(id.clone(), updated)]);
        Some(write.with_post_write_action(PostWriteAction::Completed(id)))
    }
}
