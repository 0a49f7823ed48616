//! Finds the offsets that groups had in a deleted topic, so that `milena undo` can commit them again.
//!
//! The coordinators drop these offsets when the topic is deleted, but the backups of their logs still have the commits.
//! This module replays those backups. The last commits are only in a backup from after the deletion, which also has the
//! deletion's tombstones. So the replay continues beyond the deletion, and ignores the tombstones that it may have
//! caused. Commits for a later topic with the same name are recognized by their topic id, or else by their time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use milena_base::{Offset, Timestamp, TopicIdPartition};
use milena_protocol::{
    GroupCoordinatorKey, GroupCoordinatorValue, ShareCoordinatorKey, ShareCoordinatorValue,
};
use milena_records::{Batch, ControlType};
use milena_tiered::RemoteStorage;

use super::pieces::{CONCURRENT_LOGS, PieceReader};
use super::records::bounded_records;
use super::{DeletedTopic, Plan};
use crate::deletions::{BACKUP_DELAY, BACKUP_GRACE_MS};
use crate::end_offsets::RECENT_PARTS;
use crate::layout::{Piece, chain_with_gaps};
use crate::positions::StoredPositions;
use crate::{Error, GROUP_OFFSETS_TOPIC, SHARE_STATE_TOPIC};

/// A tombstone that is this much older than the last backup with the topic has another cause, even if clocks differ.
const TOMBSTONE_MARGIN_MS: i64 = 60_000;
/// The tombstones of a deletion precede its first note by less than this.
const NOTE_MARGIN_MS: i64 = 5_000;
/// The delivery states of KIP-932 in which a record is not delivered again.
const ACKNOWLEDGED: i8 = 2;
const ARCHIVED: i8 = 4;

/// A group and a partition.
type Key = (String, i32);
/// An offset and its metadata, or a tombstone.
type Commit = Option<(i64, String)>;

/// The offsets of the groups in one topic.
#[derive(Debug, Default)]
pub struct GroupOffsets {
    /// The committed offsets with their metadata, by group and partition.
    pub consumers: BTreeMap<String, BTreeMap<i32, (i64, String)>>,
    /// The progress of share groups, by group and partition.
    pub shares: BTreeMap<String, BTreeMap<i32, ShareProgress>>,
    /// The groups with offsets in a transaction whose outcome no backup has yet.
    pub undecided: BTreeSet<String>,
    /// Whether later offsets may have been in a missing or damaged object, or were compacted before their backup.
    pub is_incomplete: bool,
}

/// How far a share group has processed one partition.
#[derive(Debug)]
pub struct ShareProgress {
    pub start: i64,
    /// The finished offsets beyond `start`, in order. The state omits offsets without a record, so only the log shows
    /// whether a record between them is unfinished.
    pub finished: Vec<Range<i64>>,
}

struct Replay<'a> {
    deleted: &'a DeletedTopic,
    first_tombstone_time: Timestamp,
    offsets: BTreeMap<Key, (i64, String)>,
    /// The commits of open transactions, by producer id.
    pending: BTreeMap<i64, Vec<(Key, Commit)>>,
    /// After the deletion, a commit without a topic id belongs to another topic.
    ended: BTreeSet<Key>,
    /// The first and last offsets of the finished records beyond the start offset of each share partition.
    finished: BTreeMap<Key, BTreeSet<(i64, i64)>>,
    /// The offset after the last batch.
    next: Offset,
    /// The time of the deletion, until a later piece is read.
    deleted_at: Option<Timestamp>,
    /// All commits for the topic precede this offset, so a later gap is harmless.
    commits_end: Offset,
    is_incomplete: bool,
}

/// Whether a backup certainly began after the deletion. The two times come from different brokers, whose clocks may
/// differ by half of [`BACKUP_DELAY`].
fn is_after_deletion(backup_time: Timestamp, deleted_at: Timestamp) -> bool {
    backup_time.0.saturating_sub(deleted_at.0) >= BACKUP_DELAY.as_millis() as i64 / 2
}

impl DeletedTopic {
    /// Whether every log of the coordinators was backed up after the deletion, or the topic returns from a backup.
    pub async fn has_last_offsets(&self, storage: &RemoteStorage) -> Result<bool, Error> {
        let Some((image, deleted_at)) = self.later_image.as_ref().zip(self.deleted_at()) else {
            return Ok(!self.ends_at_deletion());
        };
        let layout = &self.backup.layout;
        let positions = StoredPositions::read(storage, layout, RECENT_PARTS).await?;
        let topics = [GROUP_OFFSETS_TOPIC, SHARE_STATE_TOPIC].map(|it| image.topics.named(it));
        for topic in topics.into_iter().flatten() {
            let logs = layout.pieces(storage, &layout.topic_dir(topic.id)).await?;
            for (index, partition) in &topic.partitions {
                let id = TopicIdPartition::new(topic.id, *index);
                let end_offsets = logs.get(&id).into_iter().flatten().map(|it| it.to);
                let is_current = positions.latest.get(&id).is_some_and(|(time, it)| {
                    let end = end_offsets.fold(it.log_start, Offset::max);
                    is_after_deletion(*time, deleted_at) && end >= it.high_watermark
                });
                // A backup repeats the old position of a partition without a leader.
                if !is_current || !partition.has_leader() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// The high watermarks of the logs that were backed up soon after the deletion.
    async fn ends_after_deletion(
        &self,
        storage: &RemoteStorage,
    ) -> Result<BTreeMap<TopicIdPartition, Offset>, Error> {
        let Some(deleted_at) = self.deleted_at() else {
            return Ok(BTreeMap::new());
        };
        let until = Timestamp(deleted_at.0.saturating_add(BACKUP_GRACE_MS));
        let layout = self.backup.layout.as_of(Some(until));
        let mut positions = StoredPositions::read(storage, &layout, RECENT_PARTS)
            .await?
            .latest;
        positions.retain(|_, (time, _)| is_after_deletion(*time, deleted_at));
        Ok(positions
            .into_iter()
            .map(|(id, (_, it))| (id, it.high_watermark))
            .collect())
    }

    /// The offsets of its groups, within the logs of `plan`.
    pub async fn group_offsets(
        &self,
        storage: &RemoteStorage,
        plan: &Plan,
    ) -> Result<GroupOffsets, Error> {
        let mut found = GroupOffsets::default();
        let end_offsets = self.ends_after_deletion(storage).await?;
        // The first group can be newer than the last backup with the topic.
        let image = self.later_image.as_ref().unwrap_or(&self.image);
        for name in [GROUP_OFFSETS_TOPIC, SHARE_STATE_TOPIC] {
            let Some(topic_id) = image.topics.id(name) else {
                continue;
            };
            let layout = self.backup.layout.as_of(self.as_of);
            let logs = layout.pieces(storage, &layout.topic_dir(topic_id)).await?;
            let reads = stream::iter(logs).map(|(id, pieces)| {
                let commits_end = end_offsets.get(&id).copied().unwrap_or(Offset::MAX);
                self.replay_log(storage, name, id, pieces, commits_end)
            });
            let mut reads = reads.buffered(CONCURRENT_LOGS);
            while let Some(replay) = reads.try_next().await? {
                replay.add_to(&mut found, name, plan);
            }
        }
        Ok(found)
    }

    /// Replays the backup of one coordinator partition. Its newest copy (chain) may have lost the commits to
    /// compaction. So this begins with the chain that was current at the last backup with the topic, continues through
    /// the first one after the deletion, and reads further ones only while a transaction is undecided.
    async fn replay_log(
        &self,
        storage: &RemoteStorage,
        name: &str,
        id: TopicIdPartition,
        pieces: Vec<Piece>,
        commits_end: Offset,
    ) -> Result<Replay<'_>, Error> {
        let mut replay = Replay {
            deleted: self,
            first_tombstone_time: self.first_tombstone_time(),
            offsets: BTreeMap::new(),
            pending: BTreeMap::new(),
            ended: BTreeSet::new(),
            finished: BTreeMap::new(),
            next: Offset::ZERO,
            deleted_at: self.deleted_at(),
            commits_end,
            is_incomplete: false,
        };

        let chains = Vec::from_iter(BTreeSet::from_iter(pieces.iter().map(|piece| piece.chain)));
        let began_by = |time: Timestamp| {
            // The time in the name of a chain is not corrected after a clock was ahead.
            let written = pieces.iter().filter(|piece| piece.time <= time);
            let latest = written.map(|piece| piece.chain).max()?;
            chains.binary_search(&latest).ok()
        };
        let first = began_by(self.as_of.unwrap_or(self.seen_at())).unwrap_or(0);
        let count = self.absent_at.map_or(chains.len(), |time| {
            began_by(time).map_or(1, |last| last + 2)
        });

        for (number, chain) in chains.iter().enumerate().skip(first) {
            if number >= count && replay.pending.is_empty() {
                break;
            }
            let own = Vec::from_iter(pieces.iter().copied().filter(|piece| piece.chain == *chain));
            let reader = PieceReader::new(storage, &self.backup.layout, id, chain_with_gaps(&own));
            match replay.apply_chain(name, reader).await {
                Err(error) if error.is_damage() => replay.is_incomplete = true,
                applied => applied?,
            }
        }
        Ok(replay)
    }

    /// No tombstone of the deletion is older than this.
    fn first_tombstone_time(&self) -> Timestamp {
        let noted = self.deleted_at().filter(|_| !self.deletions.is_empty());
        let earliest = noted.map_or(0, |time| time.0.saturating_sub(NOTE_MARGIN_MS));
        self.seen_at().max(Timestamp(earliest))
    }
}

impl Replay<'_> {
    fn add_to(mut self, found: &mut GroupOffsets, name: &str, plan: &Plan) {
        found.is_incomplete |= self.is_incomplete;
        if self.deleted.ends_at_deletion() {
            let pending = self.pending.into_values().flatten();
            found.undecided.extend(pending.map(|((group, _), _)| group));
        }
        for (key, (offset, metadata)) in self.offsets {
            let finished = self.finished.remove(&key).unwrap_or_default();
            let (group, index) = key;
            let id = TopicIdPartition::new(self.deleted.id, index);
            let Some(log) = plan.partitions.get(&id).filter(|_| offset >= 0) else {
                continue;
            };
            let offset = log.continuation.group_offset(offset);
            if name == SHARE_STATE_TOPIC {
                let within_log = finished.iter().map(|(first, last)| {
                    *first..last.saturating_add(1).min(log.continuation.next.0)
                });
                let progress = ShareProgress {
                    start: offset,
                    finished: within_log.filter(|it| !it.is_empty()).collect(),
                };
                let partitions = found.shares.entry(group).or_default();
                partitions.insert(index, progress);
            } else {
                let partitions = found.consumers.entry(group).or_default();
                partitions.insert(index, (offset, metadata));
            }
        }
    }

    async fn apply_chain(&mut self, name: &str, mut pieces: PieceReader<'_>) -> Result<(), Error> {
        let mut end = None;
        while let Some((piece, input)) = pieces.next().await {
            let previous_end = end.replace(piece.to);
            if !piece.is_first() && previous_end != Some(piece.from) {
                return Err(Error::corrupt(name, "an object of its backup is missing"));
            }

            // If the first piece after the deletion was written late, compaction may have removed commits before it.
            let deleted_at = self.deleted_at.take_if(|it| *it < piece.time);
            // Release 0.4.0, which writes no description, does not delay the compaction.
            let grace_ms = self
                .deleted
                .description
                .as_ref()
                .map_or(0, |_| BACKUP_GRACE_MS);
            let is_late = deleted_at.is_some_and(|it| piece.time.0.saturating_sub(it.0) > grace_ms);

            let mut input = input?;
            while let Some(batch) = input.batch().await? {
                // A later chain repeats the records of the earlier one.
                if batch.header().next_offset() > self.next {
                    let offsets = batch.header().next_offset() - self.next;
                    let has_gap = i64::from(batch.header().count()) < offsets;
                    self.is_incomplete |= is_late && has_gap && self.next < self.commits_end;
                    self.next = batch.header().next_offset();
                    let batch = Batch::parse(batch.to_bytes())
                        .map_err(|reason| Error::corrupt(name, reason))?;
                    self.apply(name, &batch)?;
                }
            }
        }
        Ok(())
    }

    fn apply(&mut self, name: &str, batch: &Batch) -> Result<(), Error> {
        let header = batch.header();
        for record in bounded_records(name, batch) {
            let record = record.map_err(|error| Error::corrupt(name, error))?;
            let Some(key) = record.key else { continue };
            if header.is_control() {
                let pending = self
                    .pending
                    .remove(&header.producer_id())
                    .unwrap_or_default();
                if ControlType::of_key(&key) == Some(ControlType::Commit) {
                    pending
                        .into_iter()
                        .for_each(|(key, commit)| self.set(key, commit, record.timestamp));
                }
                continue;
            }

            let parsed = match name {
                SHARE_STATE_TOPIC => self.parse_share(&key, record.value.as_ref()),
                _ => self.parse_commit(&key, record.value.as_ref(), record.timestamp),
            };
            match parsed {
                Some(change) if header.is_transactional() => self
                    .pending
                    .entry(header.producer_id())
                    .or_default()
                    .push(change),
                Some((key, commit)) => self.set(key, commit, record.timestamp),
                None => {}
            }
        }
        Ok(())
    }

    fn set(&mut self, key: Key, commit: Commit, time: Timestamp) {
        let deleted = self.deleted;
        let is_before_deletion = !deleted.ends_at_deletion()
            || time.0 < deleted.seen_at().0.saturating_sub(TOMBSTONE_MARGIN_MS);
        match commit {
            Some(commit) => drop(self.offsets.insert(key, commit)),
            None if is_before_deletion => drop(self.offsets.remove(&key)),
            None if time >= self.first_tombstone_time => drop(self.ended.insert(key)),
            None => {}
        }
    }

    /// Returns the commit or tombstone in a record, if it belongs to the deleted topic. Like the coordinators, this
    /// skips records that it cannot parse.
    fn parse_commit(
        &self,
        key: &Bytes,
        value: Option<&Bytes>,
        time: Timestamp,
    ) -> Option<(Key, Commit)> {
        let stored = GroupCoordinatorKey::decode(key).ok()?;
        let (group, topic, partition) = match &stored {
            GroupCoordinatorKey::OffsetCommit(key) => (&key.group, &key.topic, key.partition),
            GroupCoordinatorKey::LegacyOffsetCommit(key) => (&key.group, &key.topic, key.partition),
            _ => return None,
        };
        let key = (*topic == self.deleted.name).then(|| (group.to_string(), partition))?;
        let Some(value) = value else {
            return Some((key, None));
        };

        let (offset, metadata, topic_id) =
            match GroupCoordinatorValue::decode(stored.type_id(), value)
                .ok()?
                .0
            {
                GroupCoordinatorValue::OffsetCommit(it) => (
                    it.offset,
                    it.metadata,
                    Some(it.topic_id).filter(|id| !id.is_zero()),
                ),
                GroupCoordinatorValue::LegacyOffsetCommit(it) => (it.offset, it.metadata, None),
                _ => return None,
            };

        let is_in_time = !self.ended.contains(&key)
            && self
                .deleted
                .absent_at
                .is_none_or(|absent_at| time <= absent_at);
        let is_own = topic_id.map_or(is_in_time, |id| id == self.deleted.id);
        is_own.then(|| (key, Some((offset, metadata.to_string()))))
    }

    /// Returns the start offset of a share partition after this record, or `None` if the record is invalid or concerns
    /// another topic.
    fn parse_share(&mut self, key: &Bytes, value: Option<&Bytes>) -> Option<(Key, Commit)> {
        let stored = ShareCoordinatorKey::decode(key).ok()?;
        let (group, topic_id, partition) = match &stored {
            ShareCoordinatorKey::ShareSnapshot(key) => (&key.group_id, key.topic_id, key.partition),
            ShareCoordinatorKey::ShareUpdate(key) => (&key.group_id, key.topic_id, key.partition),
        };
        let key = (topic_id == self.deleted.id).then(|| (group.to_string(), partition))?;
        let Some(value) = value else {
            return Some((key, None));
        };

        // A snapshot replaces the finished ranges, and an update adds to them.
        let finished = self.finished.entry(key.clone()).or_default();
        let is_finished = |state: i8| [ACKNOWLEDGED, ARCHIVED].contains(&state);
        let mut start = match ShareCoordinatorValue::decode(stored.type_id(), value)
            .ok()?
            .0
        {
            ShareCoordinatorValue::ShareSnapshot(snapshot) => {
                let batches = snapshot
                    .state_batches
                    .iter()
                    .filter(|batch| is_finished(batch.delivery_state));
                *finished = batches
                    .map(|batch| (batch.first_offset, batch.last_offset))
                    .collect();
                snapshot.start_offset
            }
            ShareCoordinatorValue::ShareUpdate(update) => {
                let batches = update
                    .state_batches
                    .iter()
                    .filter(|batch| is_finished(batch.delivery_state));
                finished.extend(batches.map(|batch| (batch.first_offset, batch.last_offset)));
                let known = self.offsets.get(&key).map_or(-1, |(offset, _)| *offset);
                update.start_offset.max(known)
            }
        };

        // The stored start offset can precede records that are finished, so it is moved past them.
        while let Some((_, last)) = finished
            .first()
            .copied()
            .filter(|(first, _)| *first <= start)
        {
            finished.pop_first();
            start = start.max(last.saturating_add(1));
        }
        Some((key, Some((start, String::new()))))
    }
}
