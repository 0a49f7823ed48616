//! The markers that end a transaction in each of its partitions.

use std::collections::BTreeSet;

use milena_base::{ErrorCode, TopicPartition, reached};
use milena_coordinator::{Marker, Producer, ReplyHandle, ShardOperation};
use milena_protocol::Str;

use crate::init_producer_id::producer_of;
use crate::record::TxnRecord;
use crate::shard::{PostWriteAction, TxnShard};
use crate::{ShardContext, Write};

/// The markers to write for one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Markers {
    /// The partition of `__transaction_state` with the transaction.
    pub shard: i32,
    pub transactional_id: Str,
    pub marker: Marker,
    pub partitions: BTreeSet<TopicPartition>,
}

/// Reports to a shard that every partition of a transaction has its marker, or a later epoch of its producer.
#[derive(Clone, Debug)]
pub struct MarkersWritten {
    transactional_id: Str,
    producer: Producer,
    ahead: BTreeSet<TopicPartition>,
}

impl MarkersWritten {
    /// Names the partitions that rejected the marker with INVALID_PRODUCER_EPOCH.
    ///
    /// Only this coordinator assigns epochs, so either it was deposed, or its log has lost records. In the first case,
    /// nothing that it writes is committed, and it sends no further marker. In the second case, the transaction ended
    /// in those partitions before their later epochs began, and it is completed with its original outcome. A later
    /// transaction may still be open there, which the coordinator does not know and the next commit would include. It
    /// is aborted with the last epoch, and the next producer gets a new producer id.
    #[must_use]
    pub fn with_partitions_ahead(self, ahead: BTreeSet<TopicPartition>) -> MarkersWritten {
        MarkersWritten { ahead, ..self }
    }
}

impl From<&Markers> for MarkersWritten {
    fn from(markers: &Markers) -> MarkersWritten {
        MarkersWritten {
            transactional_id: markers.transactional_id.clone(),
            producer: markers.marker.producer,
            ahead: BTreeSet::new(),
        }
    }
}

impl ShardOperation<TxnShard> for MarkersWritten {
    type Output = Result<(), ErrorCode>;

    fn decide(
        self,
        shard: &mut TxnShard,
        reply_handle: ReplyHandle<Self::Output>,
        context: &mut ShardContext<'_>,
    ) -> Option<Write> {
        context.reply(reply_handle, Ok(()));
        let transaction = shard.transactions.get(&self.transactional_id)?;
        if !transaction.state.is_prepared() || producer_of(transaction) != self.producer {
            reached("the markers of a transaction are written once more after its end");
            return None;
        }
        let id = self.transactional_id;
        let now_ms = context.now.wall.0;
        // No partition can be ahead of the last epoch.
        if self.ahead.is_empty() || self.producer.epoch == i16::MAX {
            return shard.complete_transaction(id, now_ms);
        }
        reached("partitions have a later producer epoch than the coordinator");
        let completed = transaction.to_completed(now_ms);
        let abort = completed.to_final_abort(self.ahead, now_ms);
        let completed = shard.state_record(id.clone(), completed);
        let abort = TxnRecord {
            transaction: Some(abort),
            ..completed.clone()
        };
        let write = Write::new(vec![completed, abort]);
        Some(write.with_post_write_action(PostWriteAction::Prepared(vec![id])))
    }

    fn reject(self, error: ErrorCode) -> Self::Output {
        Err(error)
    }
}
