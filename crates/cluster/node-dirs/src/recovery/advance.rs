//! Changes recovered metadata so that it cannot conflict with decisions of the lost quorum.
//!
//! The lost records are unknown, so each counter advances by more than a cluster could plausibly have used.

use milena_base::Timestamp;
use milena_metadata::{Image, NO_LEADER, VersionedRecord};
use milena_protocol::{MetadataRecord, PartitionRecord};
use milena_raft::{Fault, OffsetAndEpoch, SnapshotId};

use super::read::corrupt;

/// The increase of the quorum's epoch, and of each partition's leader epoch and partition epoch.
pub const EPOCH_STEP: i32 = 1_000_000;
/// The increase of the metadata offset. Broker epochs are metadata offsets, so they advance too.
const OFFSET_STEP: i64 = 1_000_000_000;
/// The least increase of the next producer id.
const PRODUCER_ID_STEP: i64 = 1_000_000_000_000;
/// The next producer id is at least the time multiplied by this. Two recoveries from one backup then issue different
/// ids.
const PRODUCER_IDS_PER_MS: i64 = 1_000;
/// Leaves room for elections after the recovery.
const EPOCH_MAX: i32 = i32::MAX / 2 - EPOCH_STEP;

pub(super) fn snapshot_id(end: OffsetAndEpoch, voted_epoch: i32) -> Result<SnapshotId, Fault> {
    let epoch = advanced(end.epoch.0.max(voted_epoch))?;
    Ok(OffsetAndEpoch::new(end.offset.0 + OFFSET_STEP, epoch))
}

/// The records of the recovered snapshot.
pub(super) fn records(image: &Image, now: Timestamp) -> Result<Vec<VersionedRecord>, Fault> {
    let mut image = image.clone();
    let stepped = image.next_producer_id.unwrap_or(0);
    let stepped = stepped.saturating_add(PRODUCER_ID_STEP);
    image.next_producer_id = Some(stepped.max(now.0.saturating_mul(PRODUCER_IDS_PER_MS)));
    // Controllers register again when they start, possibly at other addresses.
    image.cluster.controllers.clear();
    let records = image.to_records(image.metadata_version());
    let mut records = records.map_err(|loss| corrupt(loss.0))?;
    for (record, _) in &mut records {
        match record {
            MetadataRecord::RegisterBroker(broker) => {
                broker.fenced = true;
                broker.in_controlled_shutdown = false;
            }
            MetadataRecord::Partition(partition) => {
                reset_leadership(partition, image.features.elr_enabled())?;
            }
            _ => {}
        }
    }
    Ok(records)
}

/// The recorded ISR may name a replica that fell behind later. If it became the leader, the other replicas would
/// truncate acknowledged records. Without a leader, an ISR and an ELR, the controller compares the logs instead.
fn reset_leadership(partition: &mut PartitionRecord, elr_enabled: bool) -> Result<(), Fault> {
    partition.leader_epoch = advanced(partition.leader_epoch)?;
    partition.partition_epoch = advanced(partition.partition_epoch)?;
    partition.leader = NO_LEADER;
    partition.isr.clear();
    partition.eligible_leader_replicas = None;
    partition.last_known_elr = None;
    // A single replica is not compared. It gets the state that it has after a crash.
    if let [only] = partition.replicas[..] {
        if elr_enabled {
            partition.last_known_elr = Some(vec![only]);
        } else {
            partition.isr.push(only);
        }
    }
    Ok(())
}

fn advanced(epoch: i32) -> Result<i32, Fault> {
    let next = epoch.checked_add(EPOCH_STEP);
    next.filter(|next| *next <= EPOCH_MAX)
        .ok_or_else(|| corrupt(format!("epoch {epoch} is too high to be advanced")))
}
