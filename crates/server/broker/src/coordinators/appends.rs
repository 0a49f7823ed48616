//! The appends of coordinators to their own logs.

use std::fmt;

use milena_base::{Epoch, ErrorCode, Now, Offset};
use milena_log::AppendOrigin;
use milena_records::ValidBatch;
use milena_replica::TransactionCheck;

use crate::broker::Broker;
use crate::dir_index::DirIndex;
use crate::events::coordinators::{Deferred, LogEvent};
use crate::events::reply::Outbox;
use crate::view::topics;

/// An append of a coordinator's records.
pub(crate) struct CoordinatorAppend {
    pub broker: Broker,
    /// The internal topic, which also identifies the coordinator.
    pub topic: &'static str,
    pub shard: i32,
    /// The leader epoch. If it has changed, the shard was reloaded without these records.
    pub epoch: Epoch,
    /// Identifies the append in its result.
    pub sequence: u64,
    pub batch: ValidBatch,
    pub origin: AppendOrigin,
    pub txn_check: TransactionCheck,
}

impl fmt::Debug for CoordinatorAppend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic = self.topic;
        let shard = self.shard;
        let sequence = self.sequence;
        write!(f, "{sequence}: {:?} for {topic}-{shard}", self.batch)
    }
}

impl Deferred for CoordinatorAppend {
    fn dir(&self) -> Option<DirIndex> {
        self.broker.partitions.dir_of(self.topic, self.shard)
    }

    fn execute(self: Box<Self>, now: Now, out: &mut Outbox) {
        let topic = self.topic;
        let shard = self.shard;
        let sequence = self.sequence;
        let appended = LogEvent::Appended {
            shard,
            sequence,
            result: self.append(now, out),
        };
        out.actions
            .extend(topics::coordinator_action(topic, appended));
    }
}

impl CoordinatorAppend {
    fn append(self, now: Now, out: &mut Outbox) -> Result<Offset, ErrorCode> {
        let Broker {
            partitions,
            waiting,
            ..
        } = &self.broker;
        let found = partitions.find_by_name(self.topic, self.shard);
        let (_, hosted) = found.map_err(|_| ErrorCode::NotLeaderOrFollower)?;
        partitions.check_leader(&hosted)?;
        if self.batch.len() > hosted.rules().check.message_bytes_max {
            return Err(ErrorCode::RecordListTooLarge);
        }
        let partition = &hosted.partition;
        let io_guard = partitions.begin_io(&hosted);
        let appended =
            partition.append_in_epoch(self.epoch, self.batch, self.origin, self.txn_check, now);
        drop(io_guard);
        let appended = waiting
            .on_appended(&hosted, appended, out)
            .map_err(|(code, _)| code)?;
        Ok(appended.first)
    }
}
