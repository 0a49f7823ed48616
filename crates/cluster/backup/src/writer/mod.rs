//! Writes a running broker's share of the backups.
//!
//! Each broker backs up the partitions that it leads, and the active one with the lowest id also backs up the metadata.
//! They need no coordinator, because they never write the same key of a backup. The metadata names the generation that
//! they write to, which keeps this history of the cluster apart from others with the same id. If a copy of the cluster
//! has written to that generation, a broker requests a new one, so both histories stay restorable.
//!
//! [`run`] starts five tasks, so that a slow one does not delay the others: `schedule` (the backups themselves),
//! `heartbeats`, `cleanup`, `verification` and `final_uploads`. A backup adds one for its ordinary logs (`stream_pass`).
//! They reach the broker only through [`Host`].

mod after_deletions;
mod age;
mod claims;
mod cleanup;
mod cuts;
mod deleted_log;
mod final_piece;
mod final_uploads;
mod heartbeats;
mod latest;
mod logs;
mod neighbors;
mod round;
mod schedule;
mod stream_cleanup;
mod stream_copy;
mod stream_pass;
#[cfg(test)]
mod stream_tests;
mod sweep;
#[cfg(test)]
mod testing;
mod throttle;
mod verification;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{BrokerId, Epoch, Instant, Offset, Timestamp, TopicIdPartition, Uuid};
use milena_disk::Disk;
use milena_log::LogReader;
use milena_metadata::Image;
use milena_node_dirs::recovery::Generation;
use milena_tiered::{RemoteStorage, catalog};

pub use claims::CHECKPOINT;
pub(crate) use claims::SoleWriter;
use cleanup::Cleanup;
pub use deleted_log::DeletedLog;
use final_piece::LastClaim;
use round::Round;
pub(crate) use stream_cleanup::delete_stream;
use stream_pass::Streams;
use throttle::Throttle;
use verification::Damaged;

use crate::blobs::Positions;
use crate::layout::{Chain, Layout, Part};
use crate::topic_configs::Exclusion;
use crate::topic_description::LogKind;
use crate::{Error, SHARE_STATE_TOPIC};

/// How often the configuration is read. It is also the shortest backup interval.
const TICK: Duration = Duration::from_millis(250);
/// The longest pause of a background task.
const BACKGROUND_PERIOD_MAX: Duration = Duration::from_secs(10);
/// The objects of an unchanged log are listed, and their key pair is checked, once in this many backup intervals.
const INSPECTION_INTERVALS: u32 = 12;

/// The broker that a writer runs in.
pub trait Host: Send + Sync {
    /// The current settings, or `None` while backups are disabled.
    fn settings(&self) -> Option<Settings>;

    /// Whether the store is configured as read-only, which also disables backups.
    fn is_read_only(&self) -> bool;

    /// The metadata, if it has the registration of this process.
    fn image(&self) -> Option<Arc<Image>>;

    /// The partition, if this broker leads it.
    fn leader_partition(&self, id: TopicIdPartition) -> Option<LeaderPartition>;

    /// Requests that the controller record a generation. The result appears in the metadata.
    fn propose(&self, generation: &Generation);

    /// Receives the result of each run of a task.
    fn report(&self, task: Task, result: Result<(), Error>);

    /// Receives the current state, or `None` while backups are disabled.
    fn publish(&self, status: Option<Status>);

    /// The number of topics that were deleted during a deletion delay since this broker has started.
    fn deleted_topic_count(&self) -> u64;

    /// The logs of deleted topics that were added since the last call.
    fn take_deleted_logs(&self) -> Vec<DeletedLog>;

    /// Allows the directory of such a log to be removed.
    fn release(&self, log: &DeletedLog);
}

/// The tasks of a writer, which fail and recover independently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    Backup,
    Cleanup,
    Verification,
    FinalUpload,
}

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub interval: Duration,
    /// Whether outdated backups are deleted.
    pub may_delete: bool,
    /// How long they stay first.
    pub deletion_delay: Duration,
    /// The limit for ordinary logs.
    pub copy_bytes_per_second: u64,
}

impl Settings {
    fn intervals(self, count: u32) -> Duration {
        self.interval.max(TICK).saturating_mul(count)
    }
}

/// The state of the cluster's backups, as one broker sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub interval: Duration,
    /// The age of the last complete backup that can be restored. Without one, how long one has been expected.
    pub age: Duration,
    pub measured_at: Instant,
    /// The offsets of this broker's ordinary logs that its latest round has yet to copy.
    pub backlog: i64,
    /// Describes another cluster that writes to the store. Nothing is deleted while there is one.
    pub second_writer: Option<String>,
}

/// Identifies the broker that writes.
pub struct Identity {
    pub cluster_id: String,
    pub node: BrokerId,
    pub disk: Arc<dyn Disk>,
    /// The path of [`CHECKPOINT`].
    pub checkpoint: PathBuf,
}

pub struct LeaderPartition {
    pub reader: LogReader,
    pub leader_epoch: Epoch,
    pub high_watermark: Offset,
    pub is_compacted: bool,
    pub delete_retention_ms: i64,
    /// Grows with every change of `delete_retention_ms`.
    pub retention_changes: u64,
    /// The end of the last compaction.
    pub cleaned_to: Offset,
}

/// Writes one broker's part of the backups.
struct Writer<H> {
    host: H,
    storage: Arc<RemoteStorage>,
    identity: Identity,
    last_claim: LastClaim,
    cleanup: Cleanup,
    damaged: Damaged,
    streams: Streams,
    throttle: Throttle,
}

/// What one backup leaves for the next one of its generation.
#[derive(Default)]
struct Progress {
    logs: BTreeMap<TopicIdPartition, LogProgress>,
    /// The leader epoch in which each log was found to reach the end offset of its backup.
    compared: BTreeMap<TopicIdPartition, i32>,
    /// Whether the backup of a log cannot be restored, and no backup has been completed since that was found.
    is_broken: bool,
    /// When the bucket was last searched for what no backup replaces.
    swept_at: Option<Instant>,
    has_streams_marker: bool,
    /// The part that is complete once the running pass is.
    unfinished_part: Option<(Part, Positions)>,
}

#[derive(Clone, Copy)]
struct LogProgress {
    /// When the log's backup was last known to be complete, and up to which offset.
    complete_at: Timestamp,
    end: Offset,
    inspected_at: Option<Instant>,
    retention_changes: u64,
    /// How far the log was compacted when this process began its current chain.
    copied_clean_to: Option<(Chain, Offset)>,
}

/// The partitions that this broker led at a metadata offset.
#[derive(Default)]
struct Leadership {
    offset: Option<Offset>,
    partitions: BTreeSet<TopicIdPartition>,
}

impl Leadership {
    /// Whether the broker leads a partition that it did not lead at the previous call.
    fn has_grown(
        &mut self,
        offset: Offset,
        current_partitions: impl FnOnce() -> BTreeSet<TopicIdPartition>,
    ) -> bool {
        if self.offset.replace(offset) == Some(offset) {
            return false;
        }
        let before = std::mem::replace(&mut self.partitions, current_partitions());
        !self.partitions.is_subset(&before)
    }
}

/// Starts the tasks that write, verify and clean up backups. They run until the runtime of `storage` stops.
pub fn run(host: impl Host + 'static, storage: Arc<RemoteStorage>, identity: Identity) {
    let runtime = storage.runtime().clone();
    let writer = Arc::new(Writer::new(host, storage, identity));
    runtime.spawn(Box::pin(heartbeats::run(writer.clone())));
    runtime.spawn(Box::pin(cleanup::run(writer.clone())));
    runtime.spawn(Box::pin(final_uploads::run(writer.clone())));
    runtime.spawn(Box::pin(verification::run(writer.clone())));
    runtime.spawn(Box::pin(schedule::run(writer)));
}

impl<H: Host> Writer<H> {
    fn new(host: H, storage: Arc<RemoteStorage>, identity: Identity) -> Writer<H> {
        Writer {
            throttle: Throttle::new(storage.runtime().clone()),
            host,
            storage,
            identity,
            last_claim: LastClaim::default(),
            cleanup: Cleanup::default(),
            damaged: Damaged::default(),
            streams: Streams::default(),
        }
    }

    fn layout(&self, generation: &Generation) -> Layout {
        Layout::new(&self.storage, &self.identity.cluster_id, &generation.id)
    }

    /// The partition, if this broker leads it and the generation of `layout` has not ended.
    ///
    /// A log that has lost records continues only in the next generation. Its new start offset would hide the records
    /// that this one keeps. The generation is read last, because it ends before the log continues.
    fn leader_in(&self, layout: &Layout, id: TopicIdPartition) -> Option<LeaderPartition> {
        let leader = self.host.leader_partition(id)?;
        let current = Generation::from_image(&*self.host.image()?)?;
        (current.id == layout.generation()).then_some(leader)
    }

    /// Whether the topic of a partition that a round has found no longer exists. No backup waits for such a log.
    fn is_deleted(&self, id: TopicIdPartition) -> bool {
        let image = self.host.image();
        image.is_some_and(|it| it.topics.get(id.topic_id).is_none())
    }

    fn suspend_deletions(&self, reason: Option<&str>) {
        let gate = self.storage.gate();
        gate.suspend_deletions(reason.map(str::to_owned));
    }

    /// This broker's place among the active brokers, by id.
    fn rank(&self, image: &Image) -> Option<usize> {
        let brokers = image.cluster.brokers.values();
        let mut active = brokers.filter(|broker| broker.is_active());
        active.position(|broker| broker.id == self.identity.node)
    }

    /// Pauses a background task, and waits until backups are being written.
    async fn next_background_step(&self) -> (Settings, Arc<Image>) {
        loop {
            let interval = self.host.settings().map(|it| it.intervals(1));
            let pause = interval.unwrap_or(Duration::MAX).min(BACKGROUND_PERIOD_MAX);
            self.storage.runtime().sleep(pause).await;
            if let Some(state) = self.host.settings().zip(self.host.image())
                && self.storage.gate().may_write()
            {
                return state;
            }
        }
    }
}

/// Decides how the records of a log reach the bucket.
struct Kinds<'a> {
    image: &'a Image,
    exclusion: Exclusion,
}

impl Kinds<'_> {
    fn new(image: &Image) -> Kinds<'_> {
        Kinds {
            image,
            exclusion: Exclusion::read(image),
        }
    }

    fn of(&self, topic: Uuid, leader: &LeaderPartition) -> Option<LogKind> {
        let name = self.image.topics.get(topic)?.name.as_str();
        Some(match name {
            SHARE_STATE_TOPIC | catalog::TOPIC => LogKind::Compacted,
            _ if self.image.configs.is_tiered(name) && !leader.is_compacted => LogKind::Tiered,
            _ if self.exclusion.has(name) => LogKind::Plain,
            _ if leader.is_compacted => LogKind::Compacted,
            _ => LogKind::Ordinary,
        })
    }
}

fn leader_partitions(image: &Image, node: BrokerId) -> Vec<(TopicIdPartition, &str)> {
    let mut partitions = Vec::new();
    for topic in image.topics.iter() {
        let with_leader = topic.partitions.iter().filter(|(_, it)| it.leader == node);
        partitions.extend(
            with_leader.map(|(index, _)| (TopicIdPartition::new(topic.id, *index), &*topic.name)),
        );
    }
    partitions
}

fn has_tiered_topic(image: &Image) -> bool {
    image
        .topics
        .iter()
        .any(|topic| image.configs.is_tiered(&topic.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_leadership_causes_an_early_backup() {
        let mut leadership = Leadership::default();
        let mut has_grown = |offset, indexes: &[i32]| {
            let id = |index: &i32| TopicIdPartition {
                topic_id: Uuid::ONE,
                partition: *index,
            };
            leadership.has_grown(Offset(offset), || indexes.iter().map(id).collect())
        };
        assert!(has_grown(1, &[0, 1]));
        assert!(!has_grown(1, &[0, 1]) && !has_grown(2, &[0, 1]) && !has_grown(3, &[0]));
        assert!(has_grown(4, &[1]));
    }
}
