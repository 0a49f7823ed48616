//! The state machine that each kind of coordinator implements.

use std::fmt::Debug;

use bytes::Bytes;
use milena_base::{ErrorCode, Offset};

use crate::runtime::Options;
use crate::turn::{TurnOf, WriteOf};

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
    /// Configuration, and whatever else all shards of this kind share.
    type Shared: Clone + Send + Sync;
    type Record: Debug + Send;
    /// The name of a timer. If a timer is scheduled again, its deadline moves.
    type Timer: Ord + Clone + Debug + Send;
    /// What the shard does after a write was committed or has failed.
    type After: Debug + Send;
    /// A task for the owner; [`std::convert::Infallible`] if there are none.
    type Task: Debug + Send;
    /// The replicated state at one offset. It is cheap to make and to clone.
    type Snapshot: Clone + Debug + Send + 'static;

    /// An empty shard for a partition of the internal topic.
    fn new(partition: i32, shared: &Self::Shared) -> Self;

    fn options(shared: &Self::Shared) -> Options;

    /// Decides what happens after a timer's deadline.
    fn timer(&mut self, timer: Self::Timer, turn: &mut TurnOf<'_, Self>) -> Option<WriteOf<Self>>;

    /// A write was committed or has failed. After `REQUEST_TIMED_OUT` its records may still be committed later. This is not called when the
    /// shard is unloaded.
    fn after(
        &mut self,
        after: Self::After,
        result: Result<(), ErrorCode>,
        turn: &mut TurnOf<'_, Self>,
    ) -> Option<WriteOf<Self>>;

    /// Applies a record of the log to the replicated state. `producer_id` is −1 outside of transactions.
    fn replay(&mut self, offset: Offset, producer_id: i64, record: Self::Record);

    /// The log has the end of a transaction.
    fn end_transaction(&mut self, producer_id: i64, committed: bool);

    /// The whole log was replayed. The shard sets its timers.
    fn loaded(&mut self, turn: &mut TurnOf<'_, Self>) -> Option<WriteOf<Self>>;

    /// The shard is being dropped. It has to answer all tickets that it kept.
    fn unloaded(&mut self, turn: &mut TurnOf<'_, Self>);

    /// The current replicated state.
    fn snapshot(&self) -> Self::Snapshot;

    /// Encodes a record. If this fails, for example because a string is too long, the whole write fails with `UNKNOWN_SERVER_ERROR`.
    fn encode(record: &Self::Record) -> Result<KeyValue, String>;

    /// As [`Shard::encode`], if the shard's log needs another version of its records.
    fn encode_here(&self, record: &Self::Record) -> Result<KeyValue, String> {
        Self::encode(record)
    }

    /// Decodes a record. `Ok(None)`: its type is unknown, a later release may have written it.
    fn decode(record: KeyValue) -> Result<Option<Self::Record>, String>;

    /// Sees a record of the log before it is parsed, for a shard that writes in the versions that it finds.
    fn look_at(&mut self, _record: &KeyValue) {}
}
