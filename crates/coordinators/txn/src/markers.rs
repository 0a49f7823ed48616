//! The markers that end a transaction in each of its partitions.

use std::collections::BTreeSet;

use milena_base::{ErrorCode, TopicPartition, reached};
use milena_coordinator::{Marker, Producer, ReplyHandle, ShardOperation};
use milena_protocol::Str;

use crate::init_producer_id::producer_of;
use crate::shard::TxnShard;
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

/// Reports to a shard that all markers of a transaction are written.
#[derive(Clone, Debug)]
pub struct MarkersWritten {
    transactional_id: Str,
    producer: Producer,
}

impl From<&Markers> for MarkersWritten {
    fn from(markers: &Markers) -> MarkersWritten {
        MarkersWritten {
            transactional_id: markers.transactional_id.clone(),
            producer: markers.marker.producer,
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
        shard.complete_transaction(self.transactional_id, context.now.wall.0)
    }

    fn reject(self, error: ErrorCode) -> Self::Output {
        Err(error)
    }
}
