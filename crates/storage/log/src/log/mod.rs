//! The log of one partition, as its writer uses it. The owner holds the partition's lock during each call.

mod append;
mod check;
mod close;
mod compacted_txns;
mod deferred;
mod delete;
mod duplicates;
mod epoch_starts;
mod findings;
mod flush;
mod gaps;
mod holes;
pub(crate) mod kept_tails;
mod open;
mod proven_start;
mod purge;
mod rebuilt_indexes;
mod recover;
mod removal;
mod repair;
mod replace;
mod roll;
mod scanning;
mod snapshots;
mod sound_reads;
mod stored_start;
mod suffix;
mod swap;
mod tiered;
mod truncate;
mod unflushed;

use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use milena_base::{Epoch, ErrorCode, Instant, Offset, Plant, TopicPartition, Uuid, planted};
use milena_disk::{Generation, commit_staged, replace, stage};

use crate::checkpoint_files::CheckpointFiles;
use crate::epochs::{EpochEntry, LeaderEpochs};
use crate::error::{AppendError, Fault};
use crate::names::PARTITION_METADATA;
use crate::options::LogOptions;
use crate::partition_metadata;
use crate::producers::{ProducerEntry, ProducerState};
use crate::reader::LogReader;
use crate::segment::{Appender, Env, Segment};
pub use append::LogAppended;
pub use check::{CheckOutcome, SegmentCheck};
pub use close::{Closed, Unsynced};
pub use delete::{Dropped, RetentionResult};
pub use flush::Flush;
use holes::HoleRules;
pub use open::{OpenHints, Opened};
use purge::PurgeOffset;
pub use removal::SegmentRemoval;
pub use repair::{RepairError, RepairStep, SegmentRepair};
pub use scanning::SegmentScan;
pub use swap::FileSwap;
use tiered::Tiers;
pub use tiered::{ClosedSegment, RemoteState, SegmentSummary};
use unflushed::Unflushed;

/// Segments by base offset. There is always at least one.
pub(crate) type Segments = Vec<Arc<Segment>>;

/// The state that the writer shares with readers. An append stores the segment's end first, and `log_end` afterwards.
/// When segments are added or removed, the list of segments is stored before any offset that refers to it.
#[derive(Debug)]
pub(crate) struct Shared {
    pub env: Arc<Env>,
    pub partition: TopicPartition,
    pub segments: ArcSwap<Segments>,
    pub epochs: ArcSwap<LeaderEpochs>,
    pub generation: Generation,
    pub unflushed: Unflushed,
    pub holes: HoleRules,
    pub purge: PurgeOffset,
    tiers: Tiers,
    stored_findings: Mutex<findings::FileState>,
    /// Each cleaning and each repair holds a clone, so the reference counts show whether there are any.
    pub cleanings: Arc<()>,
    repairs: Arc<()>,
    log_start: AtomicI64,
    /// See [`LogReader::stored_start`].
    stored_start: AtomicI64,
    /// See [`LogReader::recorded_start`].
    recorded_start: Offset,
    /// The records from here to `log_start` were lost, not deleted ([`proven_start`]). It is usually the largest offset.
    missing_from: AtomicI64,
    log_end: AtomicI64,
    recovery_point: AtomicI64,
    deferred_from: AtomicI64,
    /// The first offset of an open transaction; −1 if there is none.
    first_unstable: AtomicI64,
    truncated_to: AtomicI64,
    /// How often the log was emptied since it was opened.
    restarts: AtomicU64,
}

impl Shared {
    pub(crate) fn log_start(&self) -> Offset {
        Offset(self.log_start.load(Ordering::Acquire))
    }

    pub(crate) fn log_end(&self) -> Offset {
        Offset(self.log_end.load(Ordering::Acquire))
    }

    /// The lowest offset to which the log was truncated since the last call of [`Log::cleanable`], or the largest one.
    pub(crate) fn truncated_to(&self) -> Offset {
        Offset(self.truncated_to.load(Ordering::SeqCst))
    }

    pub(crate) fn record_truncation(&self, offset: Offset) {
        self.truncated_to.fetch_min(offset.0, Ordering::SeqCst);
    }

    pub(crate) fn forget_truncations(&self) {
        self.truncated_to.store(Offset::MAX.0, Ordering::SeqCst);
    }

    pub(crate) fn recovery_point(&self) -> Offset {
        Offset(self.recovery_point.load(Ordering::Acquire))
    }

    pub(crate) fn first_unstable(&self) -> Option<Offset> {
        let offset = Offset(self.first_unstable.load(Ordering::Acquire));
        (offset >= Offset::ZERO).then_some(offset)
    }
}

/// Two version numbers of something that flushes make durable: the current version, and the durable one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Versions {
    current: u64,
    durable: u64,
}

impl Versions {
    fn new(dirty: bool) -> Versions {
        Versions {
            current: u64::from(dirty),
            durable: 0,
        }
    }

    pub(crate) fn change(&mut self) {
        self.current += 1;
    }

    fn is_dirty(self) -> bool {
        self.current > self.durable
    }
}

/// Files that were renamed to `.deleted`, and when to remove them.
#[derive(Debug)]
pub(crate) struct Deletion {
    pub(crate) due: Instant,
    pub(crate) paths: Vec<PathBuf>,
}

/// See [`Log::write_topic_id_step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicIdStep {
    Stage,
    Rename,
    Done,
}

/// The log of one partition. It has a single writer.
///
/// Invariants: `log_start <= log_end` and `recovery_point <= log_end`. The last segment of the list is `active`, and it
/// ends at `log_end`. Between two calls, `producers.end() == log_end`.
#[derive(Debug)]
pub struct Log {
    pub(crate) shared: Arc<Shared>,
    pub(crate) active: Arc<Segment>,
    appender: Appender,
    pub(crate) options: LogOptions,
    pub(crate) producers: ProducerState,
    pub(crate) snapshots: snapshots::ProducerSnapshots,
    topic_id: Option<Uuid>,
    /// Whether the file `partition.metadata` is durable. It always is before the first record.
    is_id_written: bool,
    epochs_version: Versions,
    /// Whether there was no append since the log was opened. Leader epochs without a record are not written then: at a
    /// start, thousands of leaders are elected.
    has_no_append: bool,
    /// Whether the log may lack the file of its purge offset, which an append to a compacted log creates.
    may_lack_purge_file: bool,
    /// The newest version of the leader epoch checkpoint that a flush has written.
    epochs_written: Arc<Mutex<u64>>,
    /// Whether the leader epoch checkpoint has to be written before the next record.
    are_epochs_due: bool,
    /// The checkpoints that must be corrected before the next record, because they name offsets beyond this log.
    pub(crate) wrong_checkpoints: Option<Arc<CheckpointFiles>>,
    /// See [`Log::expect_epochs`].
    expected_epochs: Vec<EpochEntry>,
    /// The leader epochs before a deletion that is not stored yet ([`stored_start`]).
    epochs_before_deletion: Option<LeaderEpochs>,
    /// See [`Log::is_source_emptied`].
    source_restarts: u64,
    /// Whether the indexes of the active segment may not be durable. Only a clean stop makes them durable.
    indexes_dirty: bool,
    /// The indexes of the active segment are durable below this offset.
    indexed_to: Offset,
    last_flush: Instant,
    /// Segments that have left the list, but still have their files.
    removal: Option<Arc<SegmentRemoval>>,
    /// Segments that were replaced in the list, but still have their files.
    swap: Option<Arc<FileSwap>>,
    pub(crate) deletions: Vec<Deletion>,
    kept_tails: Vec<kept_tails::KeptTail>,
    /// The last segment for which timestamps in the future were reported.
    pub(crate) reported_future: Option<Offset>,
    /// No batch at or above this offset belongs to a transaction.
    pub(crate) transactional_end: Offset,
    /// Why the log accepts no more records.
    pub(crate) broken: Option<String>,
}

impl Log {
    /// A reader of this log. It needs no lock, and cloning it is cheap.
    pub fn reader(&self) -> LogReader {
        LogReader::new(Arc::clone(&self.shared))
    }

    pub fn partition(&self) -> &TopicPartition {
        &self.shared.partition
    }

    /// The partition's directory.
    pub fn dir(&self) -> Arc<std::path::Path> {
        self.shared.env.dir()
    }

    pub fn options(&self) -> &LogOptions {
        &self.options
    }

    /// Uses a new topic configuration from now on. If some records are only in remote storage, the log stays tiered
    /// until [`Log::disable_tiering`] is called.
    pub fn set_options(&mut self, mut options: LogOptions) {
        self.keep_remote_part(&mut options);
        self.set_tiered(options.tiering.is_some());
        self.options = options;
    }

    /// The log start offset: the first one that can be read.
    pub fn log_start(&self) -> Offset {
        self.shared.log_start()
    }

    /// The log end offset: the next record gets it.
    pub fn log_end(&self) -> Offset {
        self.shared.log_end()
    }

    /// The recovery point: all records below it are on the disk.
    pub fn recovery_point(&self) -> Offset {
        self.shared.recovery_point()
    }

    /// The offset for the recovery point checkpoint. Records below it are on the disk, and so are their indexes and
    /// producer states. A flush moves the recovery point within the active segment, but it does not write the indexes,
    /// and so does not move this offset.
    pub fn recovered_from(&self) -> Offset {
        let indexed = self.indexed_to.max(self.active.base());
        let complete = indexed.min(self.shared.deferred_from());
        self.recovery_point().min(complete)
    }

    /// Base offset of the first segment. The log start offset is written to a checkpoint only if it is larger, or
    /// if the log is tiered.
    pub fn first_segment_base(&self) -> Offset {
        let segments = self.shared.segments.load();
        segments
            .first()
            .map_or(self.log_start(), |segment| segment.base())
    }

    /// The topic id, from `partition.metadata` or from [`Log::assign_topic_id`].
    pub fn topic_id(&self) -> Option<Uuid> {
        self.topic_id
    }

    /// Sets the topic id. It is written to the directory before the first record, by [`Log::write_topic_id`] or by the
    /// first append. Errors: `InconsistentTopicId` if the directory belongs to another topic.
    pub fn assign_topic_id(&mut self, topic_id: Uuid) -> Result<(), AppendError> {
        match self.topic_id {
            Some(known) if known == topic_id => Ok(()),
            Some(known) => {
                let message = format!(
                    "Tried to assign topic ID {topic_id} to log for topic partition {}, but log already contained \
                     topic ID {known}",
                    self.shared.partition
                );
                Err(refused(ErrorCode::InconsistentTopicId, message))
            }
            None => {
                self.topic_id = Some(topic_id);
                self.is_id_written = false;
                Ok(())
            }
        }
    }

    /// Whether `partition.metadata` has to be written.
    pub fn needs_topic_id_write(&self) -> bool {
        !self.is_id_written
    }

    /// Writes `partition.metadata` durably, unless it is there.
    pub fn write_topic_id(&mut self) -> Result<(), Fault> {
        if !self.is_id_written
            && let Some(id) = self.topic_id
        {
            let path = self.dir().join(PARTITION_METADATA);
            let text = partition_metadata::format(id);
            let written = replace(&*self.shared.env.disk, &path, text.as_bytes());
            self.guard(written)?;
            self.is_id_written = true;
        }
        Ok(())
    }

    /// Does one step of writing `partition.metadata` for many new logs together. The caller syncs the file system after
    /// each step. A log that has written its file meanwhile does nothing.
    pub fn write_topic_id_step(&mut self, step: TopicIdStep) -> Result<(), Fault> {
        if self.is_id_written {
            return Ok(());
        }
        let Some(id) = self.topic_id else {
            return Ok(());
        };
        let path = self.dir().join(PARTITION_METADATA);
        let disk = &*self.shared.env.disk;
        let result = match step {
            TopicIdStep::Stage => {
                stage(disk, &path, partition_metadata::format(id).as_bytes()).map(drop)
            }
            TopicIdStep::Rename => commit_staged(disk, &path),
            TopicIdStep::Done => {
                self.is_id_written = true;
                Ok(())
            }
        };
        self.guard(result)
    }

    /// The producers of the partition by id (DescribeProducers).
    pub fn active_producers(&self) -> impl ExactSizeIterator<Item = &ProducerEntry> {
        self.producers.entries()
    }

    /// The state of one producer.
    pub fn producer(&self, producer_id: i64) -> Option<&ProducerEntry> {
        self.producers.get(producer_id)
    }

    /// Forgets the producers that have sent nothing for `producer.id.expiration.ms`. The owner calls this regularly.
    pub fn expire_producers(&mut self, now: milena_base::Timestamp) {
        self.producers
            .expire(now, self.options.producer_id_expiration_ms);
    }

    /// Notes that `epoch` begins at `start`. A new leader calls this with the log end offset.
    pub fn assign_epoch_start(&mut self, epoch: Epoch, start: Offset) {
        let latest = self.shared.epochs.load().latest();
        let is_new = latest.is_none_or(|latest| latest.epoch != epoch);
        if is_new && self.change_epochs(|epochs| epochs.assign(epoch, start)) && !self.has_no_append
        {
            self.epochs_version.change();
        }
    }

    /// Takes the new high watermark. Transactions whose marker is below it no longer hold back the last stable offset.
    pub fn on_high_watermark(&mut self, high_watermark: Offset) {
        if self.producers.has_unreplicated() && self.producers.remove_replicated(high_watermark) {
            self.publish_first_unstable();
        }
    }

    /// Changes the leader epochs. Returns whether anything changed and has to be written.
    fn change_epochs(&mut self, change: impl FnOnce(&mut LeaderEpochs) -> bool) -> bool {
        let mut epochs = LeaderEpochs::clone(&self.shared.epochs.load());
        let changed = change(&mut epochs);
        if changed {
            self.shared.epochs.store(Arc::new(epochs));
        }
        changed
    }

    fn set_epochs(&mut self, epochs: &LeaderEpochs) {
        self.update_epochs(|current| {
            let differs = current != epochs;
            current.clone_from(epochs);
            differs
        });
    }

    fn update_epochs(&mut self, change: impl FnOnce(&mut LeaderEpochs) -> bool) {
        if self.change_epochs(change) {
            self.epochs_version.change();
        }
    }

    fn publish_first_unstable(&self) {
        let first = self.producers.first_unstable_offset();
        let first = first.map_or(Offset::NONE, |first| first.max(self.log_start()));
        self.shared.first_unstable.store(first.0, Ordering::Release);
    }

    fn publish_log_end(&self) {
        let end = self.active.next_offset();
        self.shared.log_end.store(end.0, Ordering::Release);
        if self.recovery_point() > end {
            self.set_recovery_point(end);
        }
    }

    /// Checks the order of the log's offsets after a change.
    fn check_offset_order(&self) {
        let start = self.log_start();
        let end = self.log_end();
        let flushed = self.recovery_point();
        let unstable = self.shared.first_unstable();
        milena_base::invariant!(
            start <= end && flushed <= end && unstable.is_none_or(|first| first <= end),
            "the log of {} ends at {end}, but has the start offset {start}, the recovery point {flushed} and the \
             first unstable offset {unstable:?}",
            self.shared.partition
        );
    }

    fn set_recovery_point(&self, offset: Offset) {
        self.shared
            .recovery_point
            .store(offset.0, Ordering::Release);
    }

    fn set_log_start(&mut self, offset: Offset) {
        if offset != self.log_start() {
            self.raise_proven_start(Offset::MAX);
            self.epochs_before_deletion = None;
        }
        self.shared
            .stored_start
            .fetch_min(offset.0, Ordering::AcqRel);
        self.shared.log_start.store(offset.0, Ordering::Release);
        if self.recovery_point() < offset {
            self.set_recovery_point(offset);
        }
    }

    /// Passes on the result of a disk operation. After a failure the log accepts no more records, since the state of
    /// the disk is unknown. The exceptions are a full disk, and a lack of files or memory.
    pub(crate) fn guard<T>(&mut self, result: std::io::Result<T>) -> Result<T, Fault> {
        result.map_err(|source| {
            let fault = self.shared.env.fault(source);
            if !fault.is_transient() && self.broken.is_none() {
                self.broken = Some(fault.source.to_string());
            }
            fault
        })
    }

    pub(crate) fn check_writable(&self) -> Result<(), Fault> {
        match &self.broken {
            Some(reason) if !planted(Plant::Kafka10778) => {
                let text = format!("the log is offline since an earlier failure: {reason}");
                Err(self.shared.env.fault(std::io::Error::other(text)))
            }
            _ => Ok(()),
        }
    }
}

/// An error for the producer.
fn refused(code: ErrorCode, message: String) -> AppendError {
    AppendError::Refused(code, message)
}
