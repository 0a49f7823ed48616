//! Appends to and loads the partitions of a coordinator's internal topic that this broker leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use milena_base::{Epoch, ErrorCode, Now, Offset, Plant, TopicIdPartition, planted, reached};
use milena_coordinator::{
    Batch, Event, LoadedRecord, LogEnd, Producer, build_batch, build_marker,
    build_transactional_batch, read_batches,
};
use milena_log::AppendOrigin;
use milena_records::{Codec, batches};
use milena_replica::TransactionCheck;
use tracing::{info, warn};

use crate::broker::Broker;
use crate::coordinators::appends::CoordinatorAppend;
use crate::coordinators::prefixes::is_truncated;
use crate::events::mailbox::Action;
use crate::events::reply::Outbox;
use crate::partitions::hosted::Hosted;

/// The partitions of a coordinator's internal topic that this broker leads.
pub(crate) struct CoordinatorLog {
    broker: Broker,
    topic: &'static str,
    /// The read size for loading a partition.
    load_buffer_bytes: u32,
    codec: Codec,
    /// The number of each shard's pending append.
    pending_appends: BTreeMap<i32, u64>,
    last_sequence: u64,
}

impl CoordinatorLog {
    pub(crate) fn new(
        broker: Broker,
        topic: &'static str,
        load_buffer_bytes: u32,
        codec: Codec,
    ) -> CoordinatorLog {
        CoordinatorLog {
            broker,
            topic,
            load_buffer_bytes,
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

    /// Whether the partition has a later leader epoch, in which case an election or a resignation follows.
    fn is_superseded(&self, shard: i32, epoch: Epoch) -> bool {
        let hosted = self.hosted(shard);
        hosted.is_some_and(|(_, hosted)| hosted.partition.role().leader_epoch > epoch)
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
                    TransactionCheck::NotNeeded,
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

    /// Reads a whole partition and passes it to `deliver` as [`Event::Records`], followed by the event that completes the
    /// load. The outcome is logged, with `contents` describing the contents.
    pub(crate) fn load(
        &mut self,
        contents: &str,
        shard: i32,
        epoch: Epoch,
        mut deliver: impl FnMut(Event),
    ) {
        self.pending_appends.remove(&shard);
        let result = self.load_records(shard, epoch, &mut deliver);
        match &result {
            Err(_) if self.is_superseded(shard, epoch) => return,
            Ok((_, 0)) => {}
            Ok((_, records)) => info!(partition = shard, records, "loaded {contents}"),
            Err(reason) => warn!(
                partition = shard,
                "failed to load {contents} from a partition: {reason}"
            ),
        }
        deliver(Event::Loaded {
            shard,
            epoch,
            result: result.map(|(end, _)| end),
        });
    }

    fn load_records(
        &self,
        shard: i32,
        epoch: Epoch,
        mut deliver: impl FnMut(Event),
    ) -> Result<(LogEnd, usize), String> {
        let (_, hosted) = self
            .hosted(shard)
            .ok_or("the partition is not hosted on this broker")?;
        let high_watermark = || {
            let offset = hosted.partition.high_watermark_in(epoch);
            offset.ok_or("this broker is not the leader of the partition")
        };
        let reader = hosted.partition.reader();
        let mut next_offset = reader.log_start();
        let mut count = 0;
        while next_offset < reader.log_end() {
            let read = reader.read(next_offset, self.load_buffer_bytes, reader.log_end(), true);
            let slice = read.map_err(|error| format!("{error:?}"))?;
            let file = slice.file.ok_or("a batch can't be found")?;
            let bytes = Bytes::from(file.read().map_err(|error| error.to_string())?);
            let start_offset = next_offset;
            let last = batches(bytes.clone()).map_while(Result::ok).last();
            next_offset = last.map_or(start_offset, |batch| batch.header().next_offset());
            if next_offset == start_offset {
                return Err("a batch is truncated".into());
            }
            let on_records = |mut records: Vec<LoadedRecord>| {
                records.retain(|record| record.offset >= start_offset);
                count += records.len();
                deliver(Event::Records {
                    shard,
                    epoch,
                    records,
                    high_watermark: high_watermark()?,
                });
                Ok(())
            };
            read_batches(bytes, |prefix| is_truncated(self.topic, prefix), on_records)?;
        }
        let end = LogEnd {
            log_end: next_offset,
            high_watermark: high_watermark()?,
        };
        Ok((end, count))
    }
}
