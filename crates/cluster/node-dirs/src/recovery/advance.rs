//! Changes recovered metadata so that it cannot conflict with decisions of the lost quorum.
//!
//! The lost records are unknown, so each counter advances by more than a cluster could plausibly have used.

use milena_base::{Plant, Timestamp, planted};
use milena_metadata::{ConfigResource, Image, NO_LEADER, VersionedRecord};
use milena_protocol::{ConfigRecord, MetadataRecord, PartitionRecord, Str};
use milena_raft::{Fault, OffsetAndEpoch, RECOVERY_EPOCH_STEP, RECOVERY_OFFSET_STEP, SnapshotId};

use super::read::corrupt;
use super::{GENERATION, Generation};

/// The least increase of each partition's leader epoch and partition epoch.
pub const EPOCH_STEP: i32 = 1_000_000;
/// The least increase of the next producer id.
const PRODUCER_ID_STEP: i64 = 1_000_000_000_000;
/// The next producer id is at least the time multiplied by this. Two recoveries from one backup then issue different
/// ids.
const PRODUCER_IDS_PER_MS: i64 = 1_000;
/// Epochs also advance with the time, by one in this many milliseconds. Two recoveries from one backup then use
/// different epochs.
const MS_PER_EPOCH: i64 = 4_000;
/// The time from which epochs are counted: 2026-01-01.
const EPOCHS_SINCE_MS: i64 = 1_767_225_600_000;
/// The most epochs that the time adds. It bounds the effect of a wrong clock.
const TIME_EPOCHS_MAX: i64 = 400_000_000;
/// Leaves room for elections after the recovery.
const EPOCH_MAX: i32 = i32::MAX / 2 - EPOCH_STEP;
/// The cluster-wide key that allows brokers to delete objects in remote storage.
pub const REMOTE_DELETION: &str = "remote.storage.deletion.enable";
/// The key that keeps brokers from writing to remote storage.
pub const REMOTE_READ_ONLY: &str = "remote.storage.read.only";
/// This topic is created together with the first tiered topic.
pub(super) const REMOTE_METADATA_TOPIC: &str = "__remote_log_metadata";

/// The epochs that correspond to the time of a recovery.
#[derive(Clone, Copy)]
pub(super) struct Epochs {
    /// Grows with the age of the recovered log, and so separates two recoveries from the same log.
    age: i32,
    /// Grows with the date, and so separates recoveries from different logs.
    floor: i32,
}

impl Epochs {
    pub fn at(now: Timestamp, last_append: Option<Timestamp>) -> Epochs {
        let since =
            |ms: i64| (now.0.saturating_sub(ms) / MS_PER_EPOCH).clamp(0, TIME_EPOCHS_MAX) as i32;
        Epochs {
            age: last_append.map_or(0, |time| since(time.0.max(EPOCHS_SINCE_MS))),
            floor: since(EPOCHS_SINCE_MS),
        }
    }

    fn advance(self, epoch: i32, step: i32) -> Result<i32, Fault> {
        let next = epoch
            .checked_add(step + self.age)
            .map(|next| next.max(self.floor + step));
        next.filter(|next| *next <= EPOCH_MAX)
            .ok_or_else(|| corrupt(format!("epoch {epoch} is too high to be advanced")))
    }
}

pub(super) fn snapshot_id(
    end: OffsetAndEpoch,
    voted_epoch: i32,
    epochs: Epochs,
) -> Result<SnapshotId, Fault> {
    let epoch = epochs.advance(end.epoch.0.max(voted_epoch), RECOVERY_EPOCH_STEP)?;
    Ok(OffsetAndEpoch::new(
        end.offset.0 + RECOVERY_OFFSET_STEP,
        epoch,
    ))
}

/// How the new cluster uses the remote storage of the one that it continues.
#[derive(Clone, Debug, Default)]
pub struct StoreAccess {
    /// `None` leaves it to the brokers to begin a generation.
    pub generation: Option<Generation>,
    pub is_read_only: bool,
}

impl StoreAccess {
    /// Disables deletions, because older metadata may lack a tiered topic or have a shorter retention, and for a copy
    /// all writes. The values of single brokers would override these, so they are removed. Writes are never enabled
    /// here, because that would override a properties file that disables them.
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Fault> {
        let record = |broker: &str, key: &'static str, value: Option<&str>| {
            MetadataRecord::Config(ConfigRecord {
                resource_type: ConfigResource::BROKER,
                resource_name: Str::copy(broker),
                name: key.into(),
                value: value.map(Str::copy),
            })
        };
        let mut records = Vec::new();
        for (resource, values) in image.configs.iter() {
            if resource.kind == ConfigResource::BROKER {
                records.push(record(&resource.name, REMOTE_DELETION, None));
                let value = values.get(REMOTE_READ_ONLY);
                if value.is_some_and(|value| !value.trim().eq_ignore_ascii_case("true")) {
                    records.push(record(&resource.name, REMOTE_READ_ONLY, None));
                }
            }
        }
        if !planted(Plant::RecoveryDeletes) {
            records.push(record("", REMOTE_DELETION, Some("false")));
        }
        if self.is_read_only {
            records.push(record("", REMOTE_READ_ONLY, Some("true")));
        }
        let generation = self.generation.as_ref().map(Generation::to_string);
        records.push(record("", GENERATION, generation.as_deref()));
        let replay = |record| image.replay(record).map_err(corrupt);
        records.iter().try_for_each(replay)
    }
}

/// The records of the recovered snapshot.
pub(super) fn records(
    mut image: Image,
    now: Timestamp,
    epochs: Epochs,
) -> Result<Vec<VersionedRecord>, Fault> {
    let advanced = image.next_producer_id.unwrap_or(0);
    let advanced = advanced.saturating_add(PRODUCER_ID_STEP);
    image.next_producer_id = Some(advanced.max(now.0.saturating_mul(PRODUCER_IDS_PER_MS)));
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
                partition.leader_epoch = epochs.advance(partition.leader_epoch, EPOCH_STEP)?;
                partition.partition_epoch =
                    epochs.advance(partition.partition_epoch, EPOCH_STEP)?;
                reset_leadership(partition, image.features.elr_enabled());
            }
            _ => {}
        }
    }
    Ok(records)
}

/// The recorded ISR may name a replica that fell behind later. If it became the leader, the other replicas would
/// truncate acknowledged records. Without a leader, an ISR and an ELR, the controller compares the logs instead.
fn reset_leadership(partition: &mut PartitionRecord, elr_enabled: bool) {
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
}
