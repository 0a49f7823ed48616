//! Determines what a backup can restore, without writing anything, so that the operator sees all losses first.
//!
//! The backed-up metadata names the partitions. The records of a tiered partition stay in its remote segments, which
//! `segments.rs` finds. Those of any other come from the objects (pieces) of its backup, all of which `stored_logs.rs`
//! verifies. The backed-up log start offsets and high watermarks then show which records were deleted, and how many are lost.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::ops::Range;

use futures_util::{StreamExt, TryStreamExt, stream};
use milena_base::{Epoch, Offset, Timestamp, TopicIdPartition};
use milena_config::NodeConfig;
use milena_log::RemoteState;
use milena_metadata::Image;
use milena_tiered::storage::NeededKey;
use milena_tiered::{RemoteStorage, SegmentMetadata};

use super::missing::{RetentionBounds, with_cluster_configs};
use super::offsets::{DroppedOffsets, StoredOffsets};
use super::ownership::Ownership;
use super::pieces::{CONCURRENT_LOGS, PieceReader};
use super::segments::TieredPartition;
use super::{Backup, Progress, Step, liveness, reject};
use crate::blobs::Position;
use crate::continuation::{Cause, Continuation, Loss};
use crate::end_offsets::{RECENT_PARTS, successors};
use crate::layout::{Layout, Piece, VERSION_1, are_related};
use crate::positions::StoredPositions;
use crate::topic_configs::is_mirror;
use crate::{Error, GROUP_OFFSETS_TOPIC};

/// The number of tiered partitions that are read at a time. Each takes several requests, one after the other.
const CONCURRENT_PARTITIONS: usize = 16;

pub(super) type PartitionPlans = BTreeMap<TopicIdPartition, PartitionPlan>;

/// What a restore brings back.
#[derive(Debug)]
pub struct Plan {
    /// The generation that is restored.
    pub backup: Backup,
    /// Its provenance has the time of the backup.
    pub image: Image,
    pub partitions: BTreeMap<TopicIdPartition, PartitionPlan>,
    pub findings: Findings,
    pub dropped_offsets: BTreeSet<DroppedOffsets>,
    /// Whether the cluster has uploaded segments after its heartbeats stopped, so that it may still be running.
    pub ran_unobserved: bool,
    /// All generations of the cluster, and of its copies or its original.
    pub(super) backups: Vec<Backup>,
}

/// Sentences about damaged or missing objects.
#[derive(Debug, Default)]
pub struct Findings {
    pub warnings: Vec<String>,
    /// Records that were backed up and are not restored. The operator has to accept these.
    pub losses: Vec<String>,
    /// Records and offsets that should have reached the bucket by the last backup. The operator has to accept these
    /// too.
    pub late: Vec<String>,
    /// The number of remote segments that other generations have uploaded.
    pub foreign_segments: usize,
    /// The key pairs that the restored cluster needs, by id.
    pub key_pairs: BTreeMap<String, KeyPairUse>,
}

/// The objects that are encrypted with one key pair.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyPairUse {
    pub backup_objects: usize,
    pub segments: usize,
    /// Whether the pair is not configured.
    pub is_missing: bool,
}

impl Findings {
    pub fn has_loss(&self) -> bool {
        !self.losses.is_empty() || !self.late.is_empty()
    }

    pub(super) fn skip_segment(&mut self, error: &dyn Display) {
        self.warnings.push(format!("Skipped a segment: {error}."));
    }

    pub(super) fn add_segment_key(&mut self, key: &NeededKey) {
        if let Some(pair) = &key.pair {
            let used = self.key_pairs.entry(pair.clone()).or_default();
            used.segments += 1;
            used.is_missing = !key.is_available;
        }
    }

    pub(super) fn add_backup_key(&mut self, pair: &str) {
        self.key_pairs
            .entry(pair.to_owned())
            .or_default()
            .backup_objects += 1;
    }

    pub(super) fn merge(&mut self, other: Findings) {
        self.warnings.extend(other.warnings);
        self.losses.extend(other.losses);
        self.foreign_segments += other.foreign_segments;
        for (pair, used) in other.key_pairs {
            let sum = self.key_pairs.entry(pair).or_default();
            sum.backup_objects += used.backup_objects;
            sum.segments += used.segments;
            sum.is_missing |= used.is_missing;
        }
    }

    fn report_missing_key_pairs(&mut self) {
        let missing = self.key_pairs.iter().filter(|(_, it)| it.is_missing);
        self.losses.extend(missing.map(|(pair, used)| {
            format!(
                "The key pair {pair} is not configured, so {} of the remote segments cannot be read.",
                used.segments
            )
        }));
    }
}

/// Where a partition's records come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    RemoteSegments,
    Backup,
    /// The partition is restored without records.
    Nothing,
}

#[derive(Debug)]
pub struct PartitionPlan {
    pub source: Source,
    pub start: Offset,
    /// The offset after the last restored record.
    pub end: Offset,
    /// The number of offsets that are known to be lost. Those after the last backup are not known.
    pub lost: i64,
    /// The size of the batches that are written to the disk.
    pub bytes: u64,
    pub continuation: Continuation,
    /// The highest end offset that the bucket knows.
    pub(super) known_end: Offset,
    /// When the newest restored part was written to the bucket or confirmed as current.
    pub time: Option<Timestamp>,
    /// The highest leader epoch that the bucket shows.
    pub(super) epoch: Epoch,
    pub(super) pieces: Vec<Piece>,
    /// The remote segments that the restored cluster records.
    pub segments: Vec<SegmentMetadata>,
    pub(super) remote_state: Option<RemoteState>,
}

impl Plan {
    pub(super) fn empty(backups: &[Backup], backup: Backup, image: Image) -> Plan {
        let mut backups = backups.to_vec();
        backups.retain(|other| are_related(&other.cluster_id, &backup.cluster_id));
        let findings = Findings {
            warnings: backup.warnings.clone(),
            ..Findings::default()
        };
        Plan {
            backup,
            image,
            partitions: BTreeMap::new(),
            findings,
            dropped_offsets: BTreeSet::new(),
            ran_unobserved: false,
            backups,
        }
    }

    /// Plans the restore of `backup`, which is one of `backups`. `config` supplies the default retention.
    pub async fn read(
        storage: &RemoteStorage,
        backups: &[Backup],
        backup: &Backup,
        config: &NodeConfig,
        progress: &Progress,
    ) -> Result<Plan, Error> {
        let Some(image) = backup.image.clone() else {
            let first = backup.warnings.first().map_or("", String::as_str);
            return reject(format!("no metadata backup can be read. {first}"));
        };

        let mut plan = Plan::empty(backups, backup.clone(), image);
        if backup.layout.until().is_some() && backup.complete_at.is_none() {
            let loss = "The bucket has no complete backup from that time or before it.";
            plan.findings.losses.push(loss.into());
        }
        let warning = describe_successor(&plan.backups, backup);
        plan.findings.warnings.extend(warning);
        if let Some(key) = &backup.metadata_key
            && let Ok(NeededKey {
                pair: Some(pair), ..
            }) = storage.key_of_blob(key).await
        {
            plan.findings.add_backup_key(&pair);
        }

        let positions = plan.positions(storage).await?;
        let cause = backup
            .layout
            .until()
            .map_or(Cause::LostLog, |_| Cause::EarlierTime);
        plan.add_partitions(storage, &positions, cause, config, progress)
            .await?;

        plan.explain_tails(storage, config).await?;
        plan.check_positions(&positions);

        plan.dropped_offsets = plan.read_dropped_offsets(storage).await?;
        let segments = plan
            .partitions
            .values()
            .flat_map(|partition| &partition.segments);
        let last_upload = segments.map(|segment| segment.event_timestamp).max();
        plan.ran_unobserved = liveness::ran_unobserved(backup.last_heartbeat(), last_upload);
        Ok(plan)
    }

    pub(super) async fn positions(
        &self,
        storage: &RemoteStorage,
    ) -> Result<StoredPositions, Error> {
        let mut positions = StoredPositions::read(storage, &self.backup.layout, 1).await?;
        positions
            .add_former_leaders(storage, &self.backup.layout, &self.partition_ids())
            .await?;
        // Format version 1 does not show whether a part is complete.
        if self.backup.generation.id == VERSION_1 {
            positions.complete_ends.clear();
        }
        Ok(positions)
    }

    /// Without its latest offsets, a log can get deleted records back, and lack others unnoticed.
    fn check_positions(&mut self, positions: &StoredPositions) {
        let consequence = "Deleted records may return, and lost offsets are not counted";
        let time_of = |id| positions.latest.get(id).map(|(time, _)| *time);
        let oldest = self.partitions.keys().map(time_of).min();
        for skipped in &positions.unreadable {
            // The last part of a removed broker stays forever, and can need a retired key pair.
            if oldest.is_some_and(|oldest| oldest <= Some(skipped.time)) {
                let loss = format!("{consequence}: {}.", skipped.error);
                self.findings.late.push(loss);
            }
        }

        // A partition that is newer than its leader's last backup has nothing in the bucket, and has lost nothing.
        let is_complete = self.backup.complete_at.is_some();
        let is_unknown = |(id, log): &(_, &PartitionPlan)| {
            time_of(*id).is_none() && (log.source != Source::Nothing || !is_complete)
        };
        let unknown = self.partitions.iter().filter(is_unknown).count();
        if unknown > 0 {
            self.findings.late.push(format!(
                "{consequence}: the backup lacks the offsets of {unknown} of the partitions."
            ));
        }
    }

    pub(super) fn partition_ids(&self) -> Vec<TopicIdPartition> {
        let ids = self.image.topics.iter().flat_map(|topic| {
            let indexes = topic.partitions.keys();
            indexes.map(|index| TopicIdPartition::new(topic.id, *index))
        });
        ids.collect()
    }

    /// The high watermarks in the generations that have continued the restored one.
    async fn later_ends(
        &self,
        storage: &RemoteStorage,
    ) -> Result<BTreeMap<TopicIdPartition, Offset>, Error> {
        let generations = Vec::from_iter(self.backups.iter().map(|it| it.generation.clone()));
        let mut end_offsets = BTreeMap::new();
        for later in successors(&self.backup.generation.id, &generations) {
            let layout = Layout::new(storage, &self.backup.cluster_id, &later.id);
            let mut positions = StoredPositions::read(storage, &layout, RECENT_PARTS).await?;
            positions
                .add_former_leaders(storage, &layout, &self.partition_ids())
                .await?;
            for (id, (_, position)) in positions.latest {
                let end = end_offsets.entry(id).or_insert(Offset::ZERO);
                *end = position.high_watermark.max(*end);
            }
        }
        Ok(end_offsets)
    }

    /// Plans every partition of the metadata: where its records come from, and at which offset it continues.
    pub(super) async fn add_partitions(
        &mut self,
        storage: &RemoteStorage,
        positions: &StoredPositions,
        cause: Cause,
        config: &NodeConfig,
        progress: &Progress,
    ) -> Result<(), Error> {
        let mut plans = self
            .backed_up_partitions(storage, positions, progress)
            .await?;
        let tiered = self.tiered_partitions(storage, positions, cause, config, progress);
        for (id, tiered) in tiered.await? {
            let stream = plans.remove(&id);
            plans.insert(id, self.choose_source(id, tiered, stream, positions));
        }
        self.findings.report_missing_key_pairs();

        let later_ends = match cause {
            Cause::EarlierTime => BTreeMap::new(),
            _ => self.later_ends(storage).await?,
        };
        for topic in self.image.topics.iter() {
            let is_mirror = is_mirror(&self.image, &topic.name);
            for (index, partition) in &topic.partitions {
                let id = TopicIdPartition::new(topic.id, *index);
                let epoch = Epoch(partition.leader_epoch);
                let mut plan = plans.remove(&id).unwrap_or(PartitionPlan::empty(epoch));
                plan.epoch = plan.epoch.max(epoch);
                if let Some((time, position)) = positions.latest.get(&id) {
                    plan.apply(*time, *position);
                }
                if let Some(end) = later_ends.get(&id) {
                    plan.known_end = plan.known_end.max(*end);
                }
                plan.decide_continuation(cause, is_mirror);
                plan.lost += plan.gap_offsets();
                self.partitions.insert(id, plan);
            }
        }
        Ok(())
    }

    /// Plans the logs whose records are in remote segments.
    async fn tiered_partitions(
        &mut self,
        storage: &RemoteStorage,
        positions: &StoredPositions,
        cause: Cause,
        config: &NodeConfig,
        progress: &Progress,
    ) -> Result<PartitionPlans, Error> {
        let config = with_cluster_configs(config, &self.image);
        let now = storage.runtime().now().wall;
        let until = self.backup.layout.until();

        let mut partitions = Vec::new();
        let mut plans = PartitionPlans::new();
        for topic in self.image.topics.iter() {
            if self.image.configs.is_tiered(&topic.name) {
                let retention = RetentionBounds::for_topic(&self.image, &topic.name, &config, now);
                partitions.extend(topic.partitions.iter().map(|(index, partition)| {
                    let id = TopicIdPartition::new(topic.id, *index);
                    let position = positions.latest.get(&id).map(|(_, position)| *position);
                    let end = match cause {
                        Cause::EarlierTime => {
                            position.map_or(Offset::ZERO, |position| position.high_watermark)
                        }
                        _ => Offset::MAX,
                    };
                    TieredPartition {
                        topic: &topic.name,
                        id,
                        epoch: Epoch(partition.leader_epoch),
                        log_start: position.map_or(Offset::ZERO, |position| position.log_start),
                        retention,
                        as_of: until.map(|time| (time, end)),
                    }
                }));
            }
        }
        if partitions.is_empty() {
            return Ok(plans);
        }

        progress.begin(Step::ListSegments, partitions.len());
        let ownership = Ownership::read(storage, &self.backups, &self.backup).await?;
        self.findings.warnings.extend(ownership.warning.clone());
        for pair in ownership.key_pairs() {
            self.findings.add_backup_key(pair);
        }

        let reads = stream::iter(partitions).map(|it| it.read(storage, &ownership));
        let mut reads = reads.buffered(CONCURRENT_PARTITIONS);
        while let Some((id, plan, findings)) = reads.try_next().await? {
            plans.insert(id, plan);
            self.findings.merge(findings);
            progress.advance();
        }
        Ok(plans)
    }

    async fn read_dropped_offsets(
        &self,
        storage: &RemoteStorage,
    ) -> Result<BTreeSet<DroppedOffsets>, Error> {
        let read = async |pieces: &mut PieceReader<'_>| {
            let mut stored = StoredOffsets::new(GROUP_OFFSETS_TOPIC, self);
            while let Some((_, input)) = pieces.next().await {
                let mut input = input?;
                while let Some(batch) = input.batch().await? {
                    stored.replay(&batch)?;
                }
            }
            Ok(stored.dropped())
        };
        let read_log = async |(id, partition): (&TopicIdPartition, &PartitionPlan)| {
            let mut pieces =
                PieceReader::new(storage, &self.backup.layout, *id, partition.pieces.clone());
            loop {
                let dropped = read(&mut pieces).await;
                if !pieces.must_repeat(&dropped).await? {
                    return dropped;
                }
            }
        };
        let topic_id = self.image.topics.id(GROUP_OFFSETS_TOPIC);
        let logs = self
            .partitions
            .iter()
            .filter(|(id, _)| Some(id.topic_id) == topic_id);
        stream::iter(logs)
            .map(read_log)
            .buffered(CONCURRENT_LOGS)
            .try_concat()
            .await
    }
}

/// An earlier generation keeps its last backup, so it can have one from long before the time to return to.
fn describe_successor(backups: &[Backup], backup: &Backup) -> Option<String> {
    let until = backup.layout.until()?;
    let id = &backup.generation.id;
    let mut generations = backups.iter().map(|it| &it.generation);
    let next = generations.find(|it| it.is_child_of(id) && it.started <= until)?;
    Some(format!(
        "Generation {} had already continued generation {id} at that time, so this backup can be much older.",
        next.id
    ))
}

impl PartitionPlan {
    pub(super) fn empty(epoch: Epoch) -> PartitionPlan {
        PartitionPlan {
            source: Source::Nothing,
            start: Offset::ZERO,
            end: Offset::ZERO,
            lost: 0,
            bytes: 0,
            continuation: Continuation::default(),
            known_end: Offset::ZERO,
            time: None,
            epoch,
            pieces: Vec::new(),
            segments: Vec::new(),
            remote_state: None,
        }
    }

    /// The offsets that are missing between the restored records.
    pub(super) fn gaps(&self) -> impl Iterator<Item = Range<Offset>> {
        let pairs = self.pieces.windows(2);
        let gaps = pairs.map(|pair| pair[0].to.max(self.start)..pair[1].from);
        gaps.filter(|it| !it.is_empty())
    }

    fn gap_offsets(&self) -> i64 {
        self.gaps().map(|it| it.end - it.start).sum()
    }

    /// The number of offsets that are restored.
    pub fn offset_count(&self) -> i64 {
        self.end - self.start - self.gap_offsets()
    }

    /// Applies the partition's backed-up offsets: records below its log start offset stay deleted, and those that are
    /// missing below its high watermark count as lost.
    fn apply(&mut self, time: Timestamp, position: Position) {
        let Position {
            log_start,
            high_watermark,
        } = position;
        self.start = self.start.max(log_start);
        let restored = self.end.min(high_watermark).max(self.start) - self.start;
        let committed = high_watermark.0.saturating_sub(log_start.0);
        self.lost = (committed - restored).max(0);
        self.known_end = self.known_end.max(high_watermark);
        if self.end >= high_watermark {
            self.time = self.time.max(Some(time));
        }
    }

    fn decide_continuation(&mut self, cause: Cause, is_mirror: bool) {
        let loss = Loss {
            cause,
            surviving: self.start..self.end,
            known_end: self.known_end,
            is_mirror,
        };
        self.continuation = loss.continuation();
        if self.start >= self.end {
            self.start = self.continuation.log_start;
            self.end = self.start;
            self.source = Source::Nothing;
            self.time = None;
            self.remote_state = None;
            self.pieces.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_limit_the_restored_offsets_and_count_the_lost_ones() {
        let applied = |(start, end), (log_start, high_watermark)| {
            let mut plan = PartitionPlan {
                start: Offset(start),
                end: Offset(end),
                ..PartitionPlan::empty(Epoch(0))
            };
            plan.apply(
                Timestamp(1),
                Position {
                    log_start: Offset(log_start),
                    high_watermark: Offset(high_watermark),
                },
            );
            plan.decide_continuation(Cause::LostLog, false);
            (plan.start.0, plan.end.0, plan.lost)
        };

        // The stored records and the backed-up position give the start, the end and the number of lost offsets.
        assert_eq!(applied((0, 50), (10, 70)), (10, 50, 20));
        assert_eq!(applied((20, 90), (0, 70)), (20, 90, 20));
        assert_eq!(applied((0, 50), (60, 70)), (70, 70, 10));
        assert_eq!(applied((0, 0), (5, 70)), (70, 70, 65));
    }
}
