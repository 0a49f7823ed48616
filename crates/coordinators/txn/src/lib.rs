//! `txn` is the transaction coordinator. For each transactional id it knows the producer id and epoch, and the
//! partitions of the open transaction. It decides the response to a request, which records are written to
//! `__transaction_state`, and which markers have to be written. It does not append records itself, has no connection to
//! partitions, and reads no clock.
//!
//! Start at [`TxnCoordinator`]. Each API has a file with its name. [`TxnShard`] is the state machine of one partition, and
//! [`Transaction`] is the state of one transactional id.
//!
//! Source: KIP-98, KIP-360, KIP-664, KIP-890; Kafka's `TransactionCoordinator` and `TransactionMetadata`.
//! Rules:
//! - `PrepareCommit` or `PrepareAbort` is committed before the first marker is written. After each load of the shard, the markers are
//!   written again, until `CompleteCommit` or `CompleteAbort` is in the log.
//! - No two producers get the same epoch of a producer id.
//! - After a timeout, a transaction is aborted with a new epoch, which its producer does not have.
//! - If a partition has a later epoch than the coordinator, the producer id is retired with an abort in its last epoch.
#![forbid(unsafe_code)]

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod config;
mod describe_transactions;
mod end;
mod end_txn;
mod init_producer_id;
mod list_transactions;
mod markers;
mod record;
mod shard;
mod state;
mod transaction;

use milena_base::ErrorCode;
use milena_coordinator::Dispatcher;

pub use config::TxnConfig;
pub use markers::{Markers, MarkersWritten};
/// Types for the owner of a [`TxnCoordinator`].
pub use milena_coordinator::{
    Batch, Effect, Event, KeyValue, LoadedRecord, LogEnd, Marker, Payload, Producer, Request,
    RequestContext, Response,
};
pub use record::TxnRecord;
pub use shard::{Cluster, ProducerIds, Transactions, TxnShard, TxnShared};
pub use state::State;
pub use transaction::Transaction;

/// The transaction coordinator of a node, with all partitions of `__transaction_state` that the node leads. After an [`Effect::Task`], the
/// owner writes the [`Markers`] to all partitions, on any node, and then reports [`MarkersWritten`]. The same task can come again.
pub type TxnCoordinator<To> = Dispatcher<TxnShard, To>;

pub(crate) type ShardContext<'a> = milena_coordinator::ShardContextOf<'a, TxnShard>;
pub(crate) type Write = milena_coordinator::WriteOf<TxnShard>;

/// The first `transaction.version` in which each transaction has its own epoch (KIP-890).
pub const EPOCH_BUMP_MIN_VERSION: i16 = 2;

/// The first version of AddPartitionsToTxn, AddOffsetsToTxn and EndTxn that supports PRODUCER_FENCED.
const PRODUCER_FENCED_MIN_VERSION: i16 = 2;

/// Older clients get INVALID_PRODUCER_EPOCH instead of PRODUCER_FENCED.
fn error_for_version(error: ErrorCode, version: i16, fenced_min_version: i16) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced if version < fenced_min_version => {
            ErrorCode::InvalidProducerEpoch
        }
        other => other,
    }
}
