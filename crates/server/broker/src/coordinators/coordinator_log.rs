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
    load_bytes: u32,
    codec: Codec,
    /// The number of each shard's pending append.
    under_way: BTreeMap<i32, u64>,
    last: u64,
}

impl CoordinatorLog {
    pub(crate) fn new(
        broker: Broker,
        topic: &'static str,
        load_bytes: u32,
        codec: Codec,
    ) -> CoordinatorLog {
        CoordinatorLog {
            broker,
            topic,
            load_bytes,
            codec,
            under_way: BTreeMap::new(),
            last: 0,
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
        self.last += 1;
        self.under_way.insert(shard, self.last);
        out.actions.push(Action::Deferred(Box::new(CoordinatorAppend {
            broker: self.broker.clone(),
            topic: self.topic,
            shard,
            epoch,
            number: self.last,
            batch,
            origin,
            txn_check,
        })));
        Ok(())
    }

    pub(crate) fn awaits(&self, shard: i32) -> bool {
        self.under_way.contains_key(&shard)
    }

    /// Whether this result belongs to the shard's latest append. A stale result can arrive after the shard was
    /// reloaded.
    pub(crate) fn is_awaited(&mut self, shard: i32, number: u64) -> bool {
        let awaited = self.under_way.get(&shard) == Some(&number);
        if awaited {
            self.under_way.remove(&shard);
        } else {
            reached("a coordinator's append ended after its partition was read anew");
        }
        awaited
    }

    /// Reads a whole partition and passes it to `take` as [`Event::Records`], followed by the event that completes the
    /// load. The outcome is logged, with `what` describing the contents.
    pub(crate) fn load(
        &mut self,
        what: &str,
        shard: i32,
        epoch: Epoch,
        mut take: impl FnMut(Event),
    ) {
        self.under_way.remove(&shard);
        let result = self.load_records(shard, epoch, &mut take);
        match &result {
            Err(_) if self.is_superseded(shard, epoch) => return,
            Ok((_, 0)) => {}
            Ok((_, records)) => info!(partition = shard, records, "loaded {what}"),
            Err(reason) => warn!(
                partition = shard,
                "failed to load {what} from a partition: {reason}"
            ),
        }
        take(Event::Loaded {
            shard,
            epoch,
            result: result.map(|(end, _)| end),
        });
    }

    fn load_records(
        &self,
        shard: i32,
        epoch: Epoch,
        mut take: impl FnMut(Event),
    ) -> Result<(LogEnd, usize), String> {
        let (_, hosted) = self
            .hosted(shard)
            .ok_or("the partition is not hosted on this broker")?;
        let high_watermark = || {
            let offset = hosted.partition.high_watermark_in(epoch);
            offset.ok_or("this broker is not the leader of the partition")
        };
        let reader = hosted.partition.reader();
        let mut next = reader.log_start();
        let mut count = 0;
        while next < reader.log_end() {
            let read = reader.read(next, self.load_bytes, reader.log_end(), true);
            let slice = read.map_err(|error| format!("{error:?}"))?;
            let file = slice.file.ok_or("a batch can't be found")?;
            let bytes = Bytes::from(file.read().map_err(|error| error.to_string())?);
            let from = next;
            let last = batches(bytes.clone()).map_while(Result::ok).last();
            next = last.map_or(from, |batch| batch.header().next_offset());
            if next == from {
                return Err("a batch is truncated".into());
            }
            let take_part = |mut records: Vec<LoadedRecord>| {
                records.retain(|record| record.offset >= from);
                count += records.len();
                take(Event::Records {
                    shard,
                    epoch,
                    records,
                    high_watermark: high_watermark()?,
                });
                Ok(())
            };
            read_batches(bytes, |prefix| is_truncated(self.topic, prefix), take_part)?;
        }
        let end = LogEnd {
            log_end: next,
            high_watermark: high_watermark()?,
        };
        Ok((end, count))
    }
}
