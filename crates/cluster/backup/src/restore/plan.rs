//! Finds out what a bucket can restore, without writing anything.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use milena_base::{Epoch, Offset, Timestamp, TopicIdPartition};
use milena_log::checkpoint::parse_epochs;
use milena_log::{LeaderEpochs, RemoteState};
use milena_metadata::Image;
use milena_tiered::{IndexKind, RemoteStorage, SegmentMetadata};

use super::{liveness, refuse};
use crate::Error;
use crate::blobs::{self, Heartbeat, Position};
use crate::layout::{Layout, Piece, current_chain, list};

/// The number of tiered partitions that are read at a time. Each takes several requests, one after the other.
const CONCURRENT_PARTITIONS: usize = 16;

/// What a restore brings back.
#[derive(Debug)]
pub struct Plan {
    pub cluster_id: String,
    /// Its provenance has the time of the backup.
    pub image: Image,
    pub partitions: BTreeMap<TopicIdPartition, PartitionPlan>,
    /// Sentences about damaged or missing objects.
    pub warnings: Vec<String>,
    pub(super) layout: Layout,
    pub(super) heartbeats: Vec<Option<Heartbeat>>,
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
    pub(super) segments: Vec<SegmentMetadata>,
    pub(super) remote_state: Option<RemoteState>,
}

impl Plan {
    /// `cluster_id` is needed only if the bucket has backups of several clusters.
    pub async fn read(storage: &RemoteStorage, cluster_id: Option<&str>) -> Result<Plan, Error> {
        let cluster_id = choose_cluster(storage, cluster_id).await?;
        let layout = Layout::new(storage, &cluster_id);
        let mut plan = Plan {
            // These are read first, so that any later write shows that the cluster is running.
            heartbeats: liveness::heartbeats(storage, &layout).await?,
            cluster_id,
            image: Image::default(),
            partitions: BTreeMap::new(),
            warnings: Vec::new(),
            layout,
        };
        plan.image = plan.newest_metadata(storage).await?;
        plan.add_partitions(storage).await?;
        let segments = plan
            .partitions
            .values()
            .flat_map(|partition| &partition.segments);
        let last_upload = segments.map(|segment| segment.event_timestamp).max();
        if liveness::ran_unobserved(plan.last_heartbeat(), last_upload) {
            plan.warnings.push(
                "The cluster uploaded segments after its heartbeats stopped, so it may still be running with backups \
                 disabled. Make sure that it is stopped before you start the restored one."
                    .into(),
            );
        }
        Ok(plan)
    }

    /// When the cluster was last known to be running.
    pub fn last_heartbeat(&self) -> Option<Timestamp> {
        self.heartbeats
            .iter()
            .flatten()
            .map(|heartbeat| heartbeat.time)
            .max()
    }

    async fn newest_metadata(&mut self, storage: &RemoteStorage) -> Result<Image, Error> {
        for object in list(storage, &self.layout.metadata_dir())
            .await?
            .iter()
            .rev()
        {
            match blobs::read_metadata(storage, &object.key).await {
                Err(error) if error.is_damage() => self
                    .warnings
                    .push(format!("Skipped a metadata backup: {error}.")),
                read => return read,
            }
        }
        let first = self.warnings.first().map_or("", String::as_str);
        refuse(format!("no metadata backup can be read. {first}"))
    }

    /// The latest position of each partition, with its time.
    async fn positions(
        &mut self,
        storage: &RemoteStorage,
    ) -> Result<BTreeMap<TopicIdPartition, (Timestamp, Position)>, Error> {
        let mut files = Vec::new();
        for object in list(storage, &self.layout.positions_dir()).await? {
            match blobs::read_positions(storage, &object.key).await {
                Err(error) if error.is_damage() => self.warnings.push(format!(
                    "Deleted records may return, and lost offsets are not counted: {error}."
                )),
                read => files.push(read?),
            }
        }
        files.sort_by_key(|(time, _)| *time);
        let mut latest = BTreeMap::new();
        for (time, positions) in files {
            latest.extend(
                positions
                    .into_iter()
                    .map(|(id, position)| (id, (time, position))),
            );
        }
        Ok(latest)
    }

    async fn add_partitions(&mut self, storage: &RemoteStorage) -> Result<(), Error> {
        let positions = self.positions(storage).await?;
        let mut pieces = self.layout.pieces(storage, &self.layout.logs_dir()).await?;
        let image = self.image.clone();
        let mut tiered = tiered_partitions(storage, &image, &mut self.warnings).await?;
        for topic in image.topics.iter() {
            for (index, partition) in &topic.partitions {
                let id = TopicIdPartition {
                    topic_id: topic.id,
                    partition: *index,
                };
                let mut plan = PartitionPlan::empty(Epoch(partition.leader_epoch));
                if let Some(read) = tiered.remove(&id) {
                    plan = read;
                } else if let Some(pieces) = pieces.remove(&id) {
                    plan.use_pieces(
                        &pieces,
                        &format!("{}-{index}", topic.name),
                        &mut self.warnings,
                    );
                }
                if let Some((time, position)) = positions.get(&id) {
                    plan.apply(*time, *position);
                }
                self.partitions.insert(id, plan);
            }
        }
        let unknown = self
            .partitions
            .keys()
            .filter(|id| !positions.contains_key(*id))
            .count();
        if unknown > 0 {
            self.warnings.push(format!(
                "The backup lacks the offsets of {unknown} of the partitions: their deleted records may return, and \
                 their lost offsets are not counted."
            ));
        }
        Ok(())
    }
}

async fn choose_cluster(storage: &RemoteStorage, chosen: Option<&str>) -> Result<String, Error> {
    let ids = Vec::from_iter(Layout::clusters(storage).await?);
    match (chosen, &ids[..]) {
        (_, []) => refuse(
            "this location has no backup: a cluster writes one only if remote.storage.backup.interval.ms is set",
        ),
        (None, [only]) => Ok(only.clone()),
        (Some(id), _) if ids.iter().any(|known| known == id) => Ok(id.to_owned()),
        _ => refuse(format!(
            "choose one of these clusters with --cluster-id: {}",
            ids.join(", ")
        )),
    }
}

async fn tiered_partitions(
    storage: &RemoteStorage,
    image: &Image,
    warnings: &mut Vec<String>,
) -> Result<BTreeMap<TopicIdPartition, PartitionPlan>, Error> {
    let mut partitions: Vec<(&str, TopicIdPartition, Epoch)> = Vec::new();
    for topic in image.topics.iter() {
        if image.configs.is_tiered(&topic.name) {
            for (index, partition) in &topic.partitions {
                let id = TopicIdPartition::new(topic.id, *index);
                partitions.push((&*topic.name, id, Epoch(partition.leader_epoch)));
            }
        }
    }
    let mut plans = BTreeMap::new();
    for chunk in partitions.chunks(CONCURRENT_PARTITIONS) {
        let mut reads = Vec::new();
        for &(topic, id, epoch) in chunk {
            reads.push(tiered_partition(storage, topic, id, epoch));
        }
        for (id, plan, skipped) in try_join_all(reads).await? {
            plans.insert(id, plan);
            warnings.extend(skipped);
        }
    }
    Ok(plans)
}

/// The plan of one tiered partition, with the warnings about its segments.
async fn tiered_partition(
    storage: &RemoteStorage,
    topic: &str,
    id: TopicIdPartition,
    epoch: Epoch,
) -> Result<(TopicIdPartition, PartitionPlan, Vec<String>), Error> {
    let listing = storage.list_segments(topic, id).await?;
    let mut warnings = Vec::new();
    for error in &listing.damaged {
        warnings.push(format!("Skipped a segment: {error}."));
    }
    let mut plan = PartitionPlan::empty(epoch);
    plan.use_segments(storage, listing.segments, &mut warnings)
        .await?;
    Ok((id, plan, warnings))
}

impl PartitionPlan {
    fn empty(epoch: Epoch) -> PartitionPlan {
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

    fn use_pieces(&mut self, pieces: &[Piece], name: &str, warnings: &mut Vec<String>) {
        self.epoch = pieces
            .iter()
            .map(|piece| piece.chain.0.max(piece.last_epoch))
            .fold(self.epoch, Epoch::max);
        self.pieces = current_chain(pieces);
        if let Some((first, last)) = self.pieces.first().zip(self.pieces.last()) {
            (self.source, self.time) = (Source::Backup, Some(last.time));
            (self.start, self.end) = (first.from, last.to);
        }
        let current = self.pieces.first().map(|first| first.chain);
        if pieces.iter().any(|piece| {
            Some(piece.chain) >= current && piece.to > self.end && piece.from > self.end
        }) {
            warnings.push(format!(
                "The backup of {name} lacks an object, so it ends at offset {}.",
                self.end
            ));
        }
    }

    /// The log is the history of the latest leader's last segment. Other segments may be left from unclean elections.
    async fn use_segments(
        &mut self,
        storage: &RemoteStorage,
        mut segments: Vec<SegmentMetadata>,
        warnings: &mut Vec<String>,
    ) -> Result<(), Error> {
        segments.sort_by_key(|segment| (last_epoch(segment), segment.end_offset));
        self.epoch = segments.iter().map(last_epoch).fold(self.epoch, Epoch::max);
        while let Some(last) = segments.last() {
            match state_after(storage, last).await {
                Ok((state, epochs)) => {
                    (self.source, self.time) = (Source::RemoteSegments, Some(last.event_timestamp));
                    (self.start, self.end) =
                        (contiguous_start(&segments, &epochs, state.end), state.end);
                    self.remote_state = Some(state);
                    break;
                }
                Err(error) if error.is_damage() => {
                    warnings.push(format!("Skipped a segment: {error}."))
                }
                Err(error) => return Err(error),
            }
            segments.pop();
        }
        self.segments = segments;
        Ok(())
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

fn last_epoch(segment: &SegmentMetadata) -> Epoch {
    segment
        .epochs
        .last()
        .map_or(Epoch::NONE, |entry| entry.epoch)
}

async fn state_after(
    storage: &RemoteStorage,
    segment: &SegmentMetadata,
) -> Result<(RemoteState, LeaderEpochs), Error> {
    let epochs = storage
        .index(segment, IndexKind::LeaderEpoch)
        .await?
        .unwrap_or_default();
    let producers = storage
        .index(segment, IndexKind::ProducerSnapshot)
        .await?
        .unwrap_or_default();
    let corrupt = |why| Error::corrupt(&format!("of segment {}", segment.id.id), why);
    let state = RemoteState::parse(segment.end_offset + 1, &epochs, &producers).map_err(corrupt)?;
    Ok((
        state,
        parse_epochs(&String::from_utf8_lossy(&epochs)).map_err(corrupt)?,
    ))
}

/// The lowest offset from which the segments of this history reach `end` without a gap.
fn contiguous_start(segments: &[SegmentMetadata], epochs: &LeaderEpochs, end: Offset) -> Offset {
    // Two logs that have the same epoch at an offset are equal up to that offset.
    let is_in_history = |segment: &&SegmentMetadata| {
        segment.end_offset < end
            && epochs.epoch_for(segment.end_offset) == Some(last_epoch(segment))
    };
    let mut ranges: Vec<_> = segments
        .iter()
        .filter(is_in_history)
        .map(|s| (s.end_offset + 1, s.start_offset))
        .collect();
    ranges.sort_unstable();
    let reach = |start: Offset, (to, from): &(Offset, Offset)| {
        if *to >= start {
            start.min(*from)
        } else {
            start
        }
    };
    let start = ranges.iter().rev().fold(end, reach);
    start.max(epochs.earliest().map_or(end, |entry| entry.start_offset))
}

#[cfg(test)]
mod tests {
    use milena_base::{BrokerId, Uuid};
    use milena_log::EpochEntry;
    use milena_tiered::{SegmentId, SegmentState};

    use super::*;

    fn segment(start: i64, end: i64, epoch: i32) -> SegmentMetadata {
        let partition = TopicIdPartition {
            topic_id: Uuid::ONE,
            partition: 0,
        };
        SegmentMetadata {
            id: SegmentId {
                topic: "t".into(),
                partition,
                id: Uuid::ONE,
            },
            start_offset: Offset(start),
            end_offset: Offset(end),
            broker: BrokerId(1),
            max_timestamp: Timestamp(0),
            event_timestamp: Timestamp(0),
            epochs: vec![EpochEntry {
                epoch: Epoch(epoch),
                start_offset: Offset(start),
            }],
            size: 1,
            custom_metadata: None,
            state: SegmentState::CopyFinished,
            is_txn_index_empty: true,
        }
    }

    #[test]
    fn a_log_starts_after_its_last_gap_which_a_truncated_history_does_not_fill() {
        let mut epochs = LeaderEpochs::default();
        epochs.assign(Epoch(1), Offset(0));
        epochs.assign(Epoch(3), Offset(10));
        let mut segments = vec![
            segment(0, 9, 1),
            segment(10, 24, 2),
            segment(20, 29, 3),
            segment(25, 39, 3),
        ];
        assert_eq!(contiguous_start(&segments, &epochs, Offset(40)), Offset(20));
        segments.push(segment(10, 19, 3));
        assert_eq!(contiguous_start(&segments, &epochs, Offset(40)), Offset(0));
    }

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
