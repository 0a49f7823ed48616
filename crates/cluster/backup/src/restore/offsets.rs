//! Corrects the offsets of groups so that they fit the restored logs.
//!
//! A group can have committed an offset that the restored log does not reach. It would then skip the records that are
//! written there next, so its offset is moved to where the log continues. An offset for a partition that is not
//! restored would do the same harm once that partition is created again, so it is dropped.
//!
//! The backed-up records are not rewritten. [`StoredOffsets`] replays a coordinator's log while it is copied, and
//! returns the corrections as records to append.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use milena_base::{TopicIdPartition, Uuid};
use milena_protocol::{
    GroupCoordinatorKey, GroupCoordinatorValue, ShareCoordinatorKey, ShareCoordinatorValue,
    ShareSnapshotKey, ShareSnapshotValue,
};
use milena_records::{Batch, ControlType, ValidBatch};

use super::Plan;
use super::records::bounded_records;
use crate::{Error, GROUP_OFFSETS_TOPIC, SHARE_STATE_TOPIC};

/// A key, and its correction if one is needed.
type Correction = (Bytes, Option<Change>);

#[derive(Clone)]
enum Change {
    Replace(Bytes),
    Drop(DroppedOffsets),
}

/// The offsets of a group for partitions of a topic that are not restored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DroppedOffsets {
    pub group: String,
    pub topic: String,
}

/// Follows the records of a coordinator's partition, and ignores those of other topics.
pub(super) struct StoredOffsets<'a> {
    topic: &'a str,
    plan: &'a Plan,
    corrections: BTreeMap<Bytes, Change>,
    /// The offset commits of open transactions, by producer id.
    pending: BTreeMap<i64, Vec<Correction>>,
    /// The snapshot of each share partition without its batches, and the offset after the last acknowledged record.
    shares: BTreeMap<(String, Uuid, i32), (ShareSnapshotValue, i64)>,
}

impl<'a> StoredOffsets<'a> {
    pub fn new(topic: &'a str, plan: &'a Plan) -> StoredOffsets<'a> {
        StoredOffsets {
            topic,
            plan,
            corrections: BTreeMap::new(),
            pending: BTreeMap::new(),
            shares: BTreeMap::new(),
        }
    }

    pub fn replay(&mut self, batch: &ValidBatch) -> Result<(), Error> {
        if ![GROUP_OFFSETS_TOPIC, SHARE_STATE_TOPIC].contains(&self.topic) {
            return Ok(());
        }

        let batch =
            Batch::parse(batch.to_bytes()).map_err(|reason| Error::corrupt(self.topic, reason))?;
        let header = batch.header();
        for record in bounded_records(self.topic, &batch) {
            let record = record.map_err(|error| Error::corrupt(self.topic, error))?;
            let Some(key) = record.key else { continue };
            if header.is_control() {
                let pending = self
                    .pending
                    .remove(&header.producer_id())
                    .unwrap_or_default();
                if ControlType::of_key(&key) == Some(ControlType::Commit) {
                    pending
                        .into_iter()
                        .for_each(|correction| self.set(correction));
                }
            } else if self.topic == SHARE_STATE_TOPIC {
                self.replay_share(&key, record.value.as_ref());
            } else {
                let value = record
                    .value
                    .and_then(|value| self.corrected_commit(&key, &value));
                let correction = (Bytes::copy_from_slice(&key), value);
                if header.is_transactional() {
                    self.pending
                        .entry(header.producer_id())
                        .or_default()
                        .push(correction);
                } else {
                    self.set(correction);
                }
            }
        }
        Ok(())
    }

    fn set(&mut self, (key, value): Correction) {
        match value {
            Some(value) => self.corrections.insert(key, value),
            None => self.corrections.remove(&key),
        };
    }

    /// The offset to use instead, if this one is outside of the restored log.
    fn clamped(&self, topic_id: Uuid, partition: i32, offset: i64) -> Option<i64> {
        let log = self.plan.partitions.get(&TopicIdPartition {
            topic_id,
            partition,
        })?;
        Some(log.continuation.group_offset(offset)).filter(|it| *it != offset)
    }

    fn corrected_commit(&self, key: &Bytes, value: &Bytes) -> Option<Change> {
        let key = GroupCoordinatorKey::decode(key).ok()?;
        let (group, topic, partition) = match &key {
            GroupCoordinatorKey::OffsetCommit(key) => (&key.group, &key.topic, key.partition),
            GroupCoordinatorKey::LegacyOffsetCommit(key) => (&key.group, &key.topic, key.partition),
            _ => return None,
        };

        let (mut value, version) = GroupCoordinatorValue::decode(key.type_id(), value).ok()?;
        let committed_id = match &value {
            GroupCoordinatorValue::OffsetCommit(commit) => commit.topic_id,
            _ => Uuid::ZERO,
        };
        let topics = &self.plan.image.topics;
        let is_restored = |id: &Uuid| {
            topics.partition(*id, partition).is_some()
                && (committed_id.is_zero() || committed_id == *id)
        };
        let Some(topic_id) = topics.id(topic).filter(is_restored) else {
            let group = group.to_string();
            let topic = topic.to_string();
            return Some(Change::Drop(DroppedOffsets { group, topic }));
        };

        match &mut value {
            GroupCoordinatorValue::OffsetCommit(commit) => {
                commit.offset = self.clamped(topic_id, partition, commit.offset)?;
                commit.leader_epoch = -1;
            }
            GroupCoordinatorValue::LegacyOffsetCommit(commit) => {
                commit.offset = self.clamped(topic_id, partition, commit.offset)?;
            }
            _ => return None,
        }
        value.encode(version).ok().map(Change::Replace)
    }

    /// Like the coordinator, this skips records that it cannot parse.
    fn replay_share(&mut self, key: &Bytes, value: Option<&Bytes>) -> Option<()> {
        let key = ShareCoordinatorKey::decode(key).ok()?;
        let id = match &key {
            ShareCoordinatorKey::ShareSnapshot(key) => {
                (key.group_id.to_string(), key.topic_id, key.partition)
            }
            ShareCoordinatorKey::ShareUpdate(key) => {
                (key.group_id.to_string(), key.topic_id, key.partition)
            }
        };
        let Some(value) = value else {
            return self.shares.remove(&id).map(drop);
        };

        match ShareCoordinatorValue::decode(key.type_id(), value).ok()?.0 {
            ShareCoordinatorValue::ShareSnapshot(mut snapshot) => {
                let batches = std::mem::take(&mut snapshot.state_batches);
                let end_offsets = batches
                    .iter()
                    .map(|batch| batch.last_offset.saturating_add(1));
                let acknowledged_end = end_offsets.fold(snapshot.start_offset, i64::max);
                self.shares.insert(id, (snapshot, acknowledged_end));
            }
            ShareCoordinatorValue::ShareUpdate(update) => {
                let (snapshot, acknowledged_end) = self.shares.get_mut(&id)?;
                snapshot.start_offset = snapshot.start_offset.max(update.start_offset);
                let end_offsets = update
                    .state_batches
                    .iter()
                    .map(|batch| batch.last_offset.saturating_add(1));
                *acknowledged_end =
                    end_offsets.fold(snapshot.start_offset.max(*acknowledged_end), i64::max);
            }
        }
        Some(())
    }

    /// A share partition that reaches beyond the log loses its acknowledgements after its start offset, so those
    /// records are delivered again.
    fn corrected_share(
        &self,
        (group, topic_id, partition): &(String, Uuid, i32),
        snapshot: &ShareSnapshotValue,
        acknowledged_end: i64,
    ) -> Option<(Bytes, Bytes)> {
        let end = self
            .clamped(*topic_id, *partition, acknowledged_end)
            .filter(|end| *end < acknowledged_end)?;
        let key = ShareCoordinatorKey::ShareSnapshot(ShareSnapshotKey {
            group_id: group.clone().into(),
            topic_id: *topic_id,
            partition: *partition,
        });
        let value = ShareCoordinatorValue::ShareSnapshot(ShareSnapshotValue {
            snapshot_epoch: snapshot.snapshot_epoch.wrapping_add(1),
            start_offset: snapshot.start_offset.min(end),
            delivery_complete_count: 0,
            ..snapshot.clone()
        });
        key.encode().ok().zip(value.encode(0).ok())
    }

    pub fn dropped(&self) -> BTreeSet<DroppedOffsets> {
        let dropped = self.corrections.values().filter_map(|change| match change {
            Change::Drop(dropped) => Some(dropped.clone()),
            Change::Replace(_) => None,
        });
        dropped.collect()
    }

    /// The keys and values to append.
    pub fn corrections(&self) -> Vec<(Option<Bytes>, Option<Bytes>)> {
        let commits = self.corrections.iter().map(|(key, change)| match change {
            Change::Replace(value) => (Some(key.clone()), Some(value.clone())),
            Change::Drop(_) => (Some(key.clone()), None),
        });
        let shares = self.shares.iter();
        let shares = shares.filter_map(|(id, (snapshot, acknowledged_end))| {
            self.corrected_share(id, snapshot, *acknowledged_end)
        });
        let shares = shares.map(|(key, value)| (Some(key), Some(value)));
        commits.chain(shares).collect()
    }
}
