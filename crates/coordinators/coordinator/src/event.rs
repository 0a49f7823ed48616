//! The runtime's inputs ([`Event`]), and the actions that its owner must perform ([`Effect`]).

use std::fmt;

use milena_base::{Epoch, ErrorCode, Offset};

use crate::{KeyValue, Marker, Producer, Response};

/// An input to a shard. `shard` is always a partition index of the internal topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// This node leads the partition in `epoch`. [`Effect::Load`] follows, unless the shard is loaded already.
    Elected { shard: i32, epoch: Epoch },
    /// This node no longer leads the partition. `epoch` is the new leader epoch; `None` if the partition was deleted.
    Resigned { shard: i32, epoch: Option<Epoch> },
    /// The next records of the log, after [`Effect::Load`]. `high_watermark` is that of the partition at the time of the read.
    Records {
        shard: i32,
        epoch: Epoch,
        records: Vec<LoadedRecord>,
        high_watermark: Offset,
    },
    /// The log was read up to `log_end` (exclusive), or the read failed. A shard that failed to load returns
    /// `NOT_COORDINATOR` until this node is elected again.
    Loaded {
        shard: i32,
        epoch: Epoch,
        result: Result<LogEnd, String>,
    },
    /// The result of [`Effect::Append`]: the offset of the first record, or an error.
    Appended {
        shard: i32,
        result: Result<Offset, ErrorCode>,
    },
    /// The high watermark is now `offset`. It must have been read while this node led in the shard's epoch.
    HighWatermark { shard: i32, offset: Offset },
    /// Time has passed; see [`crate::Dispatcher::next_deadline`].
    Tick,
}

/// The end of a log that was loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    pub log_end: Offset,
    pub high_watermark: Offset,
}

/// An action that the owner of a [`crate::Dispatcher`] must perform. `K` is [`crate::Shard::Task`]; `To` is the destination
/// of a response.
#[derive(Debug)]
pub enum Effect<K, To> {
    /// Append one batch to the shard's partition as leader in `epoch`, and report [`Event::Appended`]. Until then nothing else may be
    /// appended to the partition.
    Append {
        shard: i32,
        epoch: Epoch,
        batch: Batch,
    },
    /// Read the whole log of the partition. Report [`Event::Records`] for each part, and [`Event::Loaded`] at the end.
    Load { shard: i32, epoch: Epoch },
    /// Send the response to a request.
    Respond {
        reply_to: To,
        response: Box<dyn Response>,
    },
    /// Build and send the response to a request. This can be slow and does not need the coordinator, so another thread
    /// should do it.
    DeferredResponse {
        reply_to: To,
        response: DeferredResponse,
    },
    /// The result of [`crate::Dispatcher::end_transaction`]; NONE if the marker is committed.
    TransactionEnded { reply_to: To, error: ErrorCode },
    /// A task of the shard itself, such as the markers of a transaction.
    Task(K),
}

/// See [`Effect::DeferredResponse`].
pub struct DeferredResponse(pub(crate) Box<dyn FnOnce() -> Box<dyn Response> + Send>);

impl DeferredResponse {
    pub fn build(self) -> Box<dyn Response> {
        (self.0)()
    }
}

impl fmt::Debug for DeferredResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeferredResponse")
    }
}

/// A batch to append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Batch {
    Records(Vec<KeyValue>),
    /// Records that belong to this producer's open transaction.
    Transactional(Producer, Vec<KeyValue>),
    /// A control batch that ends a transaction.
    Marker(Marker),
}

/// One record of a shard's log, or the end of a transaction in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedRecord {
    pub offset: Offset,
    /// −1 outside of transactions.
    pub producer_id: i64,
    pub payload: Payload,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    Data(KeyValue),
    /// A commit (`true`) or abort marker.
    EndTransaction {
        committed: bool,
    },
}
