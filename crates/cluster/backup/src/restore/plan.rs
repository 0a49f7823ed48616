//! Finds out what a generation can restore, without writing anything. Every object of the backup is read and verified.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use futures_util::future::try_join_all;
use milena_base::{Epoch, Offset, Timestamp, TopicIdPartition};
use milena_config::NodeConfig;
use milena_log::RemoteState;
use milena_metadata::{ConfigResource, Image};
use milena_tiered::{RemoteStorage, SegmentMetadata, catalog};

use super::missing::{RetentionBounds, with_cluster_configs};
use super::offsets::{DroppedOffsets, StoredOffsets};
use super::ownership::Ownership;
use super::segments::TieredPartition;
use super::{Backup, liveness, reject};
use crate::blobs::{self, Input, Position};
use crate::layout::{Layout, Piece, VERSION_1, are_related, chain_with_gaps, list};
use crate::{Error, GROUP_OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};

/// The number of tiered partitions that are read at a time. Each takes several requests, one after the other.
const CONCURRENT_PARTITIONS: usize = 16;

/// The latest position of each partition, with its time.
type Positions = BTreeMap<TopicIdPartition, (Timestamp, Position)>;

/// For each partition, the high watermark at the last complete backup of its leader.
type CompleteEndOffsets = BTreeMap<TopicIdPartition, Offset>;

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
    /// All generations of the cluster, and of its copies or its original.
    pub(super) backups: Vec<Backup>,
}

/// Sentences about damaged or missing objects.
#[derive(Debug, Default)]
pub struct Findings {
    pub warnings: Vec<String>,
    /// Records that were backed up and are not restored. The operator has to accept these.
    pub losses: Vec<String>,
    /// The number of remote segments that other generations have uploaded.
    pub foreign_segments: usize,
}

impl Findings {
    pub(super) fn skip_segment(&mut self, error: &dyn Display) {
        self.warnings.push(format!("Skipped a segment: {error}."));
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
    /// `backup` is one of `backups`. `config` supplies the default retention.
    pub async fn read(
        storage: &RemoteStorage,
        backups: &[Backup],
        backup: &Backup,
        config: &NodeConfig,
    ) -> Result<Plan, Error> {
        let Some(image) = backup.image.clone() else {
            let first = backup.warnings.first().map_or("", String::as_str);
            return reject(format!("no metadata backup can be read. {first}"));
        };
        let mut backups = backups.to_vec();
        backups.retain(|other| are_related(&other.cluster_id, &backup.cluster_id));
        let mut plan = Plan {
            backup: backup.clone(),
            image,
            partitions: BTreeMap::new(),
            findings: Findings::default(),
            dropped_offsets: BTreeSet::new(),
            backups,
        };
        plan.findings.warnings.clone_from(&backup.warnings);
        plan.add_partitions(storage, config).await?;
        plan.dropped_offsets = plan.read_dropped_offsets(storage).await?;
        let segments = plan.partitions.values().flat_map(|it| &it.segments);
        let last_upload = segments.map(|segment| segment.event_timestamp).max();
        if liveness::ran_unobserved(backup.last_heartbeat(), last_upload) {
            plan.findings.warnings.push(
                "The cluster uploaded segments after its heartbeats stopped, so it may still be running with backups \
                 disabled. Make sure that it is stopped before you start the restored one."
                    .into(),
            );
        }
        Ok(plan)
    }

    /// Reads the newest intact positions of each broker. A partial backup can lack partitions, for example during a
    /// shutdown, so the newest complete one is read too.
    async fn positions(
        &mut self,
        storage: &RemoteStorage,
    ) -> Result<(Positions, CompleteEndOffsets), Error> {
        let layout = &self.backup.layout;
        let mut files = BTreeMap::new();
        for object in list(storage, &layout.positions_dir()).await?.iter().rev() {
            let part = layout.parse_positions(&object.key);
            let kind = part.map(|part| (part.broker, part.is_complete));
            let Some(kind) = kind.filter(|kind| !files.contains_key(kind)) else {
                continue;
            };
            match blobs::read_positions(storage, &object.key).await {
                Err(error) if error.is_damage() => self.findings.warnings.push(format!(
                    "Deleted records may return, and lost offsets are not counted: {error}."
                )),
                read => drop(files.insert(kind, read?)),
            }
        }
        let mut files = Vec::from_iter(files);
        files.sort_by_key(|(_, (time, _))| *time);
        let (mut latest, mut end_offsets) = (Positions::new(), CompleteEndOffsets::new());
        for ((_, is_complete), (time, positions)) in files {
            // Format version 1 does not show whether a part is complete.
            if is_complete && self.backup.generation.id != VERSION_1 {
                end_offsets.extend(positions.iter().map(|(id, it)| (*id, it.high_watermark)));
            }
            latest.extend(positions.into_iter().map(|(id, it)| (id, (time, it))));
        }
        Ok((latest, end_offsets))
    }

    async fn add_partitions(
        &mut self,
        storage: &RemoteStorage,
        config: &NodeConfig,
    ) -> Result<(), Error> {
        let (positions, end_offsets) = self.positions(storage).await?;
        let (image, layout) = (self.image.clone(), self.backup.layout.clone());
        let mut pieces = layout.pieces(storage, &layout.logs_dir()).await?;
        self.find_missing_last_pieces(&pieces, &positions, &end_offsets);
        let mut tiered = self.tiered_partitions(storage, &positions, config).await?;
        for topic in image.topics.iter() {
            for (index, partition) in &topic.partitions {
                let id = TopicIdPartition::new(topic.id, *index);
                let mut plan = PartitionPlan::empty(Epoch(partition.leader_epoch));
                if let Some(read) = tiered.remove(&id) {
                    plan = read;
                // A restore rebuilds the topic of remote segments from the segments that it finds.
                } else if let Some(pieces) = pieces.remove(&id)
                    && *topic.name != *catalog::TOPIC
                {
                    let name = format!("{}-{index}", topic.name);
                    let losses = plan.use_pieces(storage, &layout, id, &pieces).await?;
                    let describe = |loss| format!("The backup of {name} {loss}.");
                    self.findings
                        .losses
                        .extend(losses.into_iter().map(describe));
                }
                if let Some((time, position)) = positions.get(&id) {
                    plan.apply(*time, *position);
                }
                self.partitions.insert(id, plan);
            }
        }
        let ids = self.partitions.keys();
        let unknown = ids.filter(|id| !positions.contains_key(*id)).count();
        if unknown > 0 {
            self.findings.warnings.push(format!(
                "The backup lacks the offsets of {unknown} of the partitions: their deleted records may return, and \
                 their lost offsets are not counted."
            ));
        }
        Ok(())
    }

    /// No later piece shows that the last one of a log is missing, but the offsets of a complete backup do.
    fn find_missing_last_pieces(
        &mut self,
        pieces: &BTreeMap<TopicIdPartition, Vec<Piece>>,
        positions: &Positions,
        end_offsets: &CompleteEndOffsets,
    ) {
        for (id, end) in end_offsets {
            let topic = self.image.topics.get(id.topic_id);
            let Some(topic) = topic.filter(|it| has_log_backup(&self.image, &it.name)) else {
                continue;
            };
            let chain = chain_with_gaps(pieces.get(id).map_or(&[], Vec::as_slice));
            let found = chain.last().map_or(Offset::ZERO, |last| last.to);
            let from = found.max(positions[id].1.log_start);
            if from < *end {
                let (name, index, last) = (&topic.name, id.partition, *end - 1);
                self.findings.losses.push(format!(
                    "The backup of {name}-{index} lacks the object with the offsets {from} to {last}."
                ));
            }
        }
    }

    async fn tiered_partitions(
        &mut self,
        storage: &RemoteStorage,
        positions: &Positions,
        config: &NodeConfig,
    ) -> Result<BTreeMap<TopicIdPartition, PartitionPlan>, Error> {
        let config = with_cluster_configs(config, &self.image);
        let now = storage.runtime().now().wall;
        let (mut partitions, mut plans) = (Vec::new(), BTreeMap::new());
        for topic in self.image.topics.iter() {
            if self.image.configs.is_tiered(&topic.name) {
                let retention = RetentionBounds::for_topic(&self.image, &topic.name, &config, now);
                partitions.extend(topic.partitions.iter().map(|(index, partition)| {
                    let id = TopicIdPartition::new(topic.id, *index);
                    TieredPartition {
                        topic: &topic.name,
                        id,
                        epoch: Epoch(partition.leader_epoch),
                        log_start: positions.get(&id).map_or(Offset::ZERO, |it| it.1.log_start),
                        retention,
                    }
                }));
            }
        }
        if partitions.is_empty() {
            return Ok(plans);
        }
        let ownership = Ownership::read(storage, &self.backups, &self.backup).await?;
        self.findings.warnings.extend(ownership.warning.clone());
        for chunk in partitions.chunks(CONCURRENT_PARTITIONS) {
            let reads: Vec<_> = chunk
                .iter()
                .map(|it| it.read(storage, &ownership))
                .collect();
            for (id, plan, findings) in try_join_all(reads).await? {
                plans.insert(id, plan);
                self.findings.warnings.extend(findings.warnings);
                self.findings.losses.extend(findings.losses);
                self.findings.foreign_segments += findings.foreign_segments;
            }
        }
        Ok(plans)
    }

    async fn read_dropped_offsets(
        &self,
        storage: &RemoteStorage,
    ) -> Result<BTreeSet<DroppedOffsets>, Error> {
        let topic_id = self.image.topics.id(GROUP_OFFSETS_TOPIC);
        let mut dropped = BTreeSet::new();
        for (id, partition) in &self.partitions {
            if Some(id.topic_id) != topic_id {
                continue;
            }
            let mut stored = StoredOffsets::new(GROUP_OFFSETS_TOPIC, self);
            for piece in &partition.pieces {
                let mut input = Input::open(storage, &self.backup.layout.piece(*id, piece)).await?;
                while let Some(batch) = input.batch().await? {
                    stored.replay(&batch)?;
                }
            }
            dropped.extend(stored.dropped());
        }
        Ok(dropped)
    }
}

/// Whether a backup certainly includes the records of a topic. The defaults in the brokers' files are not known here.
fn has_log_backup(image: &Image, topic: &str) -> bool {
    let policy = image
        .configs
        .value(&ConfigResource::topic(topic), "cleanup.policy");
    let is_compacted = policy.is_some_and(|policy| policy.contains("compact"));
    topic == SHARE_STATE_TOPIC
        || (is_compacted && ![TRANSACTIONS_TOPIC, catalog::TOPIC].contains(&topic))
}

async fn verify(storage: &RemoteStorage, key: &str) -> Result<(), Error> {
    let mut input = Input::open(storage, key).await?;
    while input.batch().await?.is_some() {}
    Ok(())
}

impl PartitionPlan {
    pub(super) fn empty(epoch: Epoch) -> PartitionPlan {
        PartitionPlan {
            source: Source::Nothing,
            start: Offset::ZERO,
            end: Offset::ZERO,
            lost: 0,
            time: None,
            epoch,
            pieces: Vec::new(),
            segments: Vec::new(),
            remote_state: None,
        }
    }

    /// Uses the intact pieces, and describes the offsets that are lost.
    async fn use_pieces(
        &mut self,
        storage: &RemoteStorage,
        layout: &Layout,
        id: TopicIdPartition,
        pieces: &[Piece],
    ) -> Result<Vec<String>, Error> {
        let epochs = pieces.iter().map(|it| it.chain.0.max(it.last_epoch));
        self.epoch = epochs.fold(self.epoch, Epoch::max);
        let (mut losses, mut end) = (Vec::new(), None);
        for piece in chain_with_gaps(pieces) {
            let (from, last) = (piece.from, piece.to - 1);
            match end.replace(piece.to) {
                None if !piece.is_first() => {
                    losses.push(format!("lacks the object with the offsets below {from}"));
                }
                Some(end) if end < from => losses.push(format!(
                    "lacks the object with the offsets {end} to {}",
                    from - 1
                )),
                _ => {}
            }
            match verify(storage, &layout.piece(id, &piece)).await {
                Ok(()) => self.pieces.push(piece),
                Err(error) if error.is_damage() => {
                    losses.push(format!("has lost the offsets {from} to {last}: {error}"));
                }
                Err(error) => return Err(error),
            }
        }
        if let Some((first, last)) = self.pieces.first().zip(self.pieces.last()) {
            (self.source, self.time) = (Source::Backup, Some(last.time));
            (self.start, self.end) = (first.from, last.to);
        }
        Ok(losses)
    }

    /// Deleted records stay deleted, and a partition without records continues at its last known offset.
    fn apply(&mut self, time: Timestamp, position: Position) {
        let Position {
            log_start,
            high_watermark,
        } = position;
        self.start = self.start.max(log_start);
        let restored = (self.end.min(high_watermark).0 - self.start.0).max(0);
        self.lost = (high_watermark.0 - log_start.0 - restored).max(0);
        if self.start >= self.end {
            self.start = high_watermark.max(self.end);
            self.end = self.start;
            (self.source, self.time, self.remote_state) = (Source::Nothing, None, None);
            self.pieces.clear();
        } else if self.end >= high_watermark {
            self.time = self.time.max(Some(time));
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
            (plan.start.0, plan.end.0, plan.lost)
        };
        assert_eq!(applied((0, 50), (10, 70)), (10, 50, 20));
        assert_eq!(applied((20, 90), (0, 70)), (20, 90, 20));
        assert_eq!(applied((0, 50), (60, 70)), (70, 70, 10));
        assert_eq!(applied((0, 0), (5, 70)), (70, 70, 65));
    }
}
