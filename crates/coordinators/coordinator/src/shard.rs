//! The state machine that each kind of coordinator implements.

use std::fmt::Debug;

use bytes::Bytes;
use milena_base::{Epoch, ErrorCode, Offset};

use crate::context::{ShardContextOf, WriteOf};
use crate::runtime::Options;

/// The producer of a transactional batch or a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    pub id: i64,
    pub epoch: i16,
}

/// A transaction marker for one shard's partition, from WriteTxnMarkers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    pub producer: Producer,
    /// The leader epoch of the transaction coordinator.
    pub coordinator_epoch: i32,
    pub committed: bool,
    /// The `transaction.version` of the transaction. From 2 on, each transaction has its own producer epoch.
    pub transaction_version: i16,
    /// Set when it is sent to one partition, unless the sender is Apache Kafka or a tool.
    pub attempt: Option<Attempt>,
}

/// Lets a leader recognize a marker that arrives after its own retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The partition's leader epoch in the sender's metadata.
    pub leader_epoch: Epoch,
    /// Identifies the sender's partition of `__transaction_state`, within which epochs and numbers can be compared.
    pub coordinator_id: Option<i64>,
    pub number: i64,
}

/// A record of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    pub key: Bytes,
    /// `None` for a tombstone.
    pub value: Option<Bytes>,
}

/// The state machine of one partition.
pub trait Shard: Sized + 'static {
    /// The configuration and other state shared by all shards of this type.
    type Shared: Clone + Send + Sync;
    type Record: Debug + Send;
    /// The name of a timer. If a timer is scheduled again, its deadline moves.
    type Timer: Ord + Clone + Debug + Send;
    /// The follow-up action after a write is committed or has failed.
    type PostWriteAction: Debug + Send;
    /// A task for the owner; [`std::convert::Infallible`] if there are none.
    type Task: Debug + Send;
    /// Recent events, for diagnosis. They affect no decision, and are lost when the shard is unloaded.
    type History: Default + Send;
    /// The replicated state at one offset. It is cheap to create and clone.
    type Snapshot: Clone + Debug + Send + 'static;

    /// An empty shard for a partition of the internal topic.
    fn new(partition: i32, shared: &Self::Shared) -> Self;

    fn options(shared: &Self::Shared) -> Options;

    /// Handles an expired timer.
    fn on_timer(
        &mut self,
        timer: Self::Timer,
        context: &mut ShardContextOf<'_, Self>,
    ) -> Option<WriteOf<Self>>;

    /// A write was committed or has failed. After `REQUEST_TIMED_OUT` its records may still be committed later. This is not called when the
    /// shard is unloaded.
    fn on_write_complete(
        &mut self,
        post_write_action: Self::PostWriteAction,
        result: Result<(), ErrorCode>,
        context: &mut ShardContextOf<'_, Self>,
    ) -> Option<WriteOf<Self>>;

    /// Applies a record of the log to the replicated state. `producer_id` is −1 outside of transactions.
    fn replay(&mut self, offset: Offset, producer_id: i64, record: Self::Record);

    /// Replays a transaction marker.
    fn end_transaction(&mut self, producer_id: i64, committed: bool);

    /// Called after the whole log was replayed, so that the shard can set its timers.
    fn on_loaded(&mut self, context: &mut ShardContextOf<'_, Self>) -> Option<WriteOf<Self>>;

    /// Called before the shard is dropped. It must complete all reply handles that it kept.
    fn on_unloaded(&mut self, context: &mut ShardContextOf<'_, Self>);

    /// The current replicated state.
    fn snapshot(&self) -> Self::Snapshot;

    /// Encodes a record. If this fails, for example because a string is too long, the whole write fails with `UNKNOWN_SERVER_ERROR`.
    fn encode(record: &Self::Record) -> Result<KeyValue, String>;

    /// Like [`Shard::encode`], for a shard whose log needs another record version.
    fn encode_for_log(&self, record: &Self::Record) -> Result<KeyValue, String> {
        Self::encode(record)
    }

    /// Decodes a record. Returns `Ok(None)` for an unknown type, which a later release may have written.
    fn decode(record: KeyValue) -> Result<Option<Self::Record>, String>;

    /// Inspects a record before it is parsed, so that a shard can write the same versions that it finds in its log.
    fn inspect_raw_record(&mut self, _record: &KeyValue) {}
}
