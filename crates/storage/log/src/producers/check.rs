//! Checks a batch of an idempotent or transactional producer before the append, as Kafka does: producer epoch, sequence
//! number, duplicates, coordinator epoch. It does not change the producer state.

use std::fmt::Display;

use milena_base::{ErrorCode, Offset, Timestamp};

use crate::producers::entry::{BatchMetadata, NO_EPOCH, ProducerEntry};

/// The source of a batch. It decides which checks apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendOrigin {
    /// A producer. Its epoch, its sequence number and duplicates are checked.
    Client,
    /// A coordinator of this node. Producer epochs are checked.
    Coordinator,
    /// A transaction marker, with the `transaction.version` of the transaction. Producer epochs are checked. From
    /// version 2 on, each marker needs a new epoch (KIP-890).
    Marker { transaction_version: i16 },
    /// Batches from the leader. They are not checked.
    Replication,
    /// Batches of the quorum's leader, which has set offsets and epoch itself.
    RaftLeader,
}

/// The end of a transaction, from its marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndMarker {
    pub abort: bool,
    pub coordinator_epoch: i32,
    /// The `transaction.version` of the transaction, if the caller knows it. From 2 on, each marker has a new epoch
    /// (KIP-890).
    pub transaction_version: Option<i16>,
}

/// The part of a batch that matters for the producer state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerBatch {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    pub last_sequence: i32,
    pub base_offset: Offset,
    pub last_offset: Offset,
    pub max_timestamp: Timestamp,
    pub transactional: bool,
    /// The transaction marker, if this is a control batch.
    pub marker: Option<EndMarker>,
}

/// The result of the check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchCheck {
    Append,
    /// The producer has sent one of its last batches again. The answer has the offsets of the first append.
    Duplicate(BatchMetadata),
}

pub type AppendRejection = (ErrorCode, String);

pub(crate) fn check(
    entry: &ProducerEntry,
    batch: &ProducerBatch,
    origin: AppendOrigin,
    partition: &dyn Display,
) -> Result<BatchCheck, AppendRejection> {
    if matches!(origin, AppendOrigin::Replication | AppendOrigin::RaftLeader) {
        return Ok(BatchCheck::Append);
    }
    if let Some(mut marker) = batch.marker {
        if let AppendOrigin::Marker {
            transaction_version,
        } = origin
        {
            marker.transaction_version = Some(transaction_version);
        }
        check_marker(entry, batch, marker, partition)?;
        return Ok(BatchCheck::Append);
    }
    if origin == AppendOrigin::Client {
        let repeated = entry.duplicate_of(
            batch.producer_epoch,
            batch.base_sequence,
            batch.last_sequence,
        );
        if let Some(repeated) = repeated {
            return Ok(BatchCheck::Duplicate(repeated));
        }
    }
    if batch.producer_epoch < entry.producer_epoch {
        return Err(stale_epoch(entry, batch, None, partition));
    }
    if origin == AppendOrigin::Client {
        check_sequence(entry, batch, partition)?;
    }
    if entry.txn_first_offset.is_some() && !batch.transactional {
        let message = format!(
            "Expected transactional write from producer {} at offset {} in partition {partition}",
            batch.producer_id, batch.base_offset
        );
        return Err((ErrorCode::InvalidTxnState, message));
    }
    Ok(BatchCheck::Append)
}

fn check_sequence(
    entry: &ProducerEntry,
    batch: &ProducerBatch,
    partition: &dyn Display,
) -> Result<(), AppendRejection> {
    let first = batch.base_sequence;
    let id = batch.producer_id;
    let offset = batch.base_offset;
    if entry.producer_epoch == NO_EPOCH {
        return Ok(());
    }
    let message = if batch.producer_epoch != entry.producer_epoch {
        if first == 0 {
            return Ok(());
        }
        format!(
            "Invalid sequence number for new epoch of producer {id} at offset {offset} in partition {partition}: \
             {} (request epoch), {first} (seq. number), {} (current producer epoch)",
            batch.producer_epoch, entry.producer_epoch
        )
    } else {
        let last = entry.last_sequence();
        let follows = i64::from(first) == i64::from(last) + 1 || (first == 0 && last == i32::MAX);
        if follows {
            return Ok(());
        }
        format!(
            "Out of order sequence number for producer {id} at offset {offset} in partition {partition}: \
             {first} (incoming seq. number), {last} (current end sequence number)"
        )
    };
    Err((ErrorCode::OutOfOrderSequenceNumber, message))
}

fn check_marker(
    entry: &ProducerEntry,
    batch: &ProducerBatch,
    marker: EndMarker,
    partition: &dyn Display,
) -> Result<(), AppendRejection> {
    let bumps = marker
        .transaction_version
        .is_some_and(|version| version >= 2);
    let same = batch.producer_epoch == entry.producer_epoch;
    let repeated = same && (entry.txn_first_offset.is_none() || batch.producer_epoch == i16::MAX);
    if batch.producer_epoch < entry.producer_epoch || (bumps && same && !repeated) {
        return Err(stale_epoch(
            entry,
            batch,
            marker.transaction_version,
            partition,
        ));
    }
    if entry.coordinator_epoch > marker.coordinator_epoch {
        let message = format!(
            "Invalid coordinator epoch for producerId {} at offset {} in partition {partition}: {} (zombie), {} (current)",
            batch.producer_id, batch.base_offset, marker.coordinator_epoch, entry.coordinator_epoch
        );
        return Err((ErrorCode::TransactionCoordinatorFenced, message));
    }
    Ok(())
}

fn stale_epoch(
    entry: &ProducerEntry,
    batch: &ProducerBatch,
    version: Option<i16>,
    partition: &dyn Display,
) -> AppendRejection {
    let bumps = version.is_some_and(|version| version >= 2);
    let relation = if bumps { "<=" } else { "<" };
    let message = format!(
        "Epoch of producer {} at offset {} in {partition} is {}, which is {relation} the last seen epoch {} (TV{})",
        batch.producer_id,
        batch.base_offset,
        batch.producer_epoch,
        entry.producer_epoch,
        version.unwrap_or(-1)
    );
    (ErrorCode::InvalidProducerEpoch, message)
}
