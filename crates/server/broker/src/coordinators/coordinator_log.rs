//! Appends to the partitions of a coordinator's internal topic that this broker leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::{Epoch, ErrorCode, Now, Offset, Plant, TopicIdPartition, planted, reached};
use milena_coordinator::{Batch, Producer, build_batch, build_marker, build_transactional_batch};
use milena_log::AppendOrigin;
use milena_records::Codec;
use milena_replica::TransactionCheck;

use crate::broker::Broker;
use crate::coordinators::appends::CoordinatorAppend;
use crate::coordinators::markers::marker_check;
use crate::events::mailbox::Action;
use crate::events::reply::Outbox;
use crate::partitions::hosted::Hosted;

/// The partitions of a coordinator's internal topic that this broker leads.
pub(crate) struct CoordinatorLog {
    broker: Broker,
    topic: &'static str,
    codec: Codec,
    /// The number of each shard's pending append.
    pending_appends: BTreeMap<i32, u64>,
    last_sequence: u64,
}

impl CoordinatorLog {
    pub(crate) fn new(broker: Broker, topic: &'static str, codec: Codec) -> CoordinatorLog {
        CoordinatorLog {
            broker,
            topic,
            codec,
            pending_appends: BTreeMap::new(),
            last_sequence: 0,
        }
    }

    fn hosted(&self, shard: i32) -> Option<(TopicIdPartition, Arc<Hosted>)> {
        let id = self.broker.view.topic_id(self.topic)?;
        let id = TopicIdPartition::new(id, shard);
        Some((id, self.broker.partitions.hosted(id)?))
    }

    /// The high watermark, if this broker still leads in `epoch`. Events can wait in the mailbox for a long time, so
    /// the partition may be ahead of the coordinator by several elections.
    pub(crate) fn high_watermark(&self, shard: i32, epoch: Epoch) -> Option<Offset> {
        let (_, hosted) = self.hosted(shard)?;
        if planted(Plant::Kafka20634) {
            return Some(hosted.partition.high_watermark());
        }
        hosted.partition.high_watermark_in(epoch)
    }

    /// Starts appending one batch as leader. `txn_check` is the verification state of its transaction. Returns an error
    /// if there is nothing to append; otherwise the result arrives later.
    pub(crate) fn append(
        &mut self,
        shard: i32,
        epoch: Epoch,
        batch: Batch,
        txn_check: impl FnOnce(Producer) -> TransactionCheck,
        now: Now,
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        let (built, origin, txn_check) = match batch {
            Batch::Records(records) => {
                let built = build_batch(&records, self.codec, now.wall);
                (
                    built,
                    AppendOrigin::Coordinator,
                    TransactionCheck::NotNeeded,
                )
            }
            Batch::Transactional(producer, records) => {
                let built = build_transactional_batch(&records, producer, self.codec, now.wall);
                (built, AppendOrigin::Coordinator, txn_check(producer))
            }
            Batch::Marker(marker) => {
                let transaction_version = marker.transaction_version;
                let origin = AppendOrigin::Marker {
                    transaction_version,
                };
                (
                    Ok(build_marker(&marker, now.wall)),
                    origin,
                    marker_check(&marker),
                )
            }
        };
        let batch = built.map_err(|_| ErrorCode::RecordListTooLarge)?;
        self.last_sequence += 1;
        self.pending_appends.insert(shard, self.last_sequence);
        out.actions
            .push(Action::Deferred(Box::new(CoordinatorAppend {
                broker: self.broker.clone(),
                topic: self.topic,
                shard,
                epoch,
                sequence: self.last_sequence,
                batch,
                origin,
                txn_check,
            })));
        Ok(())
    }

    pub(crate) fn has_pending_append(&self, shard: i32) -> bool {
        self.pending_appends.contains_key(&shard)
    }

    /// Whether this result belongs to the shard's latest append. A stale result can arrive after the shard was
    /// reloaded.
    pub(crate) fn complete_append(&mut self, shard: i32, sequence: u64) -> bool {
        let is_pending = self.pending_appends.get(&shard) == Some(&sequence);
        if is_pending {
            self.pending_appends.remove(&shard);
        } else {
            reached("a coordinator's append ended after its partition was read anew");
        }
        is_pending
    }

    /// Ignores the result of the pending append, because the shard is being loaded again.
    pub(crate) fn abandon_append(&mut self, shard: i32) {
        self.pending_appends.remove(&shard);
    }
}
