//! The metadata log as files: the directory `__cluster_metadata-0` with its segments, its snapshots and `quorum-state`.
//! Kafka class: `KafkaRaftLog`.
//!
//! At each start, all batches of the last two segments are checked, even after a clean stop. The reason: a node can
//! append metadata after its log directories were marked as cleanly stopped. Earlier segments are complete, since a
//! closed segment is synced before more than the first batches of the next one are written. `damage` decides what
//! happens if a batch is invalid, and `snapshot_damage` if the latest snapshot is.

mod bootstrap;
mod damage;
mod flushed;
mod recovery_stop;
mod replay;
mod snapshot_damage;
mod snapshots;
mod users;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use milena_base::{Epoch, Now, Offset, Plant, TopicPartition, Uuid, planted};
use milena_disk::{Disk, read_all};
use milena_log::{
    AppendError, AppendOrigin, Cleanup, DeletionRequest, Log, LogAppended, LogOptions, LogReader,
    LossFile, OpenHints, Opened, ReadError, names,
};
use milena_raft::{
    Fault, METADATA_TOPIC, OffsetAndEpoch, QUORUM_STATE_FILE, QuorumState, ReplicatedLog,
    SnapshotId,
};
use milena_records::ValidBatch;

pub use bootstrap::{BOOTSTRAP_FILE, bootstrap_records};
pub use damage::Damage;
pub(crate) use damage::{clear_lost_records, valid_positions};
pub(crate) use flushed::read_flushed_offset;
pub(crate) use recovery_stop::clear_recovery_stop;
pub use recovery_stop::{RECOVERY_STOP_FILE, check_recovery_stop};
pub use replay::{replay_batch, replay_snapshot};
pub use snapshot_damage::{SnapshotDamage, check_snapshot};
pub(crate) use snapshots::complete_snapshot;
pub use snapshots::remove_part;
pub use snapshots::{SnapshotWriter, snapshot_file_name};
pub use users::scram_users;

use flushed::FlushedOffset;
use snapshots::MetadataSnapshots;

/// The largest size of a `quorum-state` file.
const QUORUM_STATE_BYTES_MAX: u64 = 1 << 20;
/// Has the same bytes as `quorum-state`, which Strimzi deletes at every start.
const QUORUM_STATE_COPY_FILE: &str = "quorum-state-copy";

/// The settings of the metadata log.
#[derive(Clone, Copy, Debug)]
pub struct MetadataLogOptions {
    /// `metadata.log.segment.bytes`.
    pub segment_bytes: u32,
    /// `metadata.log.segment.ms`.
    pub segment_ms: i64,
}

impl Default for MetadataLogOptions {
    /// Kafka's defaults.
    fn default() -> MetadataLogOptions {
        MetadataLogOptions {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3_600_000,
        }
    }
}

/// The directory of the metadata partition within a log directory.
pub fn metadata_partition_dir(log_dir: &Path) -> PathBuf {
    log_dir.join(format!("{METADATA_TOPIC}-0"))
}

/// Reads the file `quorum-state`, or its copy if it was deleted; `None` if the node has not taken part in a quorum yet.
pub fn read_quorum_state(disk: &dyn Disk, dir: &Path) -> Result<Option<QuorumState>, Fault> {
    match read_state_file(disk, &dir.join(QUORUM_STATE_FILE))? {
        Some(state) => Ok(Some(state)),
        None => read_state_file(disk, &dir.join(QUORUM_STATE_COPY_FILE)),
    }
}

fn read_state_file(disk: &dyn Disk, path: &Path) -> Result<Option<QuorumState>, Fault> {
    let bytes = read_all(disk, path, QUORUM_STATE_BYTES_MAX)
        .map_err(|error| Fault::io("quorum-state can't be read", error))?;
    // Kafka deletes a damaged file, and may then vote twice in an epoch. It is safer not to start.
    bytes
        .map(|bytes| QuorumState::from_file(&bytes))
        .transpose()
        .map_err(|error| Fault::corrupt(format!("{}: {error}", path.display())))
}

/// Replaces `quorum-state` durably, for [`milena_raft::Effect::Persist`].
pub fn write_quorum_state(disk: &dyn Disk, dir: &Path, bytes: &[u8]) -> Result<(), Fault> {
    milena_disk::replace(disk, &dir.join(QUORUM_STATE_FILE), bytes)
        .map_err(|error| Fault::io("quorum-state could not be written", error))
}

/// Replaces the copy of `quorum-state` durably. It must be written first, so that it is never the older one.
pub fn write_quorum_state_copy(disk: &dyn Disk, dir: &Path, bytes: &[u8]) -> Result<(), Fault> {
    milena_disk::replace(disk, &dir.join(QUORUM_STATE_COPY_FILE), bytes)
        .map_err(|error| Fault::io("the copy of quorum-state could not be written", error))
}

/// The files of the metadata partition.
#[derive(Debug)]
pub struct MetadataLog {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    log: Log,
    reader: LogReader,
    snapshots: MetadataSnapshots,
    flushed: FlushedOffset,
    /// What was removed when the log was opened.
    damage: Option<Damage>,
    snapshot_damage: Option<SnapshotDamage>,
    has_lost_records: bool,
}

impl MetadataLog {
    /// Opens the metadata partition in a locked log directory, or creates it. This waits for the disk. It fails if
    /// flushed records are damaged.
    pub fn open(
        disk: Arc<dyn Disk>,
        log_dir: &Path,
        options: MetadataLogOptions,
        now: Now,
    ) -> Result<(MetadataLog, Opened), Fault> {
        MetadataLog::open_replica(disk, log_dir, options, || false, now)
    }

    /// Like [`MetadataLog::open`], but removes damaged records if `has_other_copy` returns true. It is called before
    /// the log is changed.
    pub fn open_replica(
        disk: Arc<dyn Disk>,
        log_dir: &Path,
        options: MetadataLogOptions,
        has_other_copy: impl Fn() -> bool,
        now: Now,
    ) -> Result<(MetadataLog, Opened), Fault> {
        let dir = metadata_partition_dir(log_dir);
        let io = |error| io_fault(&dir, error);
        make_durable_dir(&*disk, log_dir, &dir).map_err(io)?;
        let mut flushed = FlushedOffset::open(&*disk, &dir).map_err(io)?;

        let mut snapshot_damage = SnapshotDamage::find(&*disk, &dir, flushed.get()).map_err(io)?;
        if let Some(damage) = &mut snapshot_damage {
            if !damage.is_in_log && !has_other_copy() {
                return Err(damage.only_copy_fault());
            }
            damage
                .set_aside(&*disk, &dir, &mut flushed, now.wall)
                .map_err(io)?;
        }

        let recovery_point = recovery_point(&*disk, &dir).map_err(io)?;
        let mut damage = Damage::find(&*disk, &dir, recovery_point, flushed.get()).map_err(io)?;
        let loss = damage.as_ref().filter(|it| it.flushed_end.is_some());
        let has_lost_records =
            loss.is_some() || LossFile::RecordsLost.exists(&*disk, &dir).map_err(io)?;
        if has_lost_records && !has_other_copy() {
            return Err(damage::only_copy_fault(&dir, loss));
        }
        if let Some(damage) = &mut damage {
            damage.set_aside(&*disk, &dir, now.wall).map_err(io)?;
        }

        let hints = OpenHints {
            clean: false,
            recovery_point,
            log_start: Offset::ZERO,
        };
        let partition = TopicPartition::new(METADATA_TOPIC, 0);
        let opened = Log::open(
            Arc::clone(&disk),
            &dir,
            partition,
            log_options(options),
            hints,
            now,
        );
        let (mut log, opened) = opened.map_err(log_fault)?;
        log.assign_topic_id(Uuid::METADATA_TOPIC)
            .map_err(append_fault)?;
        flushed.limit_to(log.log_end()).map_err(io)?;
        let snapshots = MetadataSnapshots::open(Arc::clone(&disk), &dir, log.log_start())?;
        let log = MetadataLog {
            reader: log.reader(),
            disk,
            dir,
            log,
            snapshots,
            flushed,
            damage,
            snapshot_damage,
            has_lost_records,
        };
        Ok((log, opened))
    }

    /// What was removed when the log was opened.
    pub fn damage(&self) -> Option<&Damage> {
        self.damage.as_ref()
    }

    /// The snapshot that was set aside when the log was opened.
    pub fn snapshot_damage(&self) -> Option<&SnapshotDamage> {
        self.snapshot_damage.as_ref()
    }

    fn limit_flushed_offset(&mut self, end: Offset) -> Result<(), Fault> {
        let limited = self.flushed.limit_to(end);
        limited.map_err(|error| io_fault(&self.dir, error))
    }

    /// The directory of the partition.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Closes the log cleanly.
    pub fn close_cleanly(self, now: Now) -> Result<(), Fault> {
        self.log.close_cleanly(now).map(|_| ()).map_err(log_fault)
    }

    /// Syncs a segment that this append closed, before anything else is written. The recovery relies on it.
    fn after_append(&mut self, appended: &LogAppended, now: Now) -> Result<(), Fault> {
        if let Some(flush) = &appended.rolled {
            if let Err(fault) = flush.run() {
                self.log.flush_failed(&fault);
                // The batch was written, so the caller must not append it again.
                return Err(Fault::corrupt(format!(
                    "a closed segment of the metadata log could not be synced: {fault}"
                )));
            }
            self.log.finish_flush(flush, now.mono);
        }
        Ok(())
    }
}

fn log_options(options: MetadataLogOptions) -> LogOptions {
    LogOptions {
        segment_bytes: options.segment_bytes,
        segment_ms: options.segment_ms,
        retention_ms: None,
        retention_bytes: None,
        cleanup: Cleanup {
            delete: true,
            compact: false,
        },
        ..LogOptions::default()
    }
}

/// Creates the directory and makes its name durable, since it will hold a vote.
fn make_durable_dir(disk: &dyn Disk, parent: &Path, dir: &Path) -> io::Result<()> {
    disk.create_dir_all(dir)?;
    disk.sync_dir(parent)
}

/// The base offset of the second-to-last segment. All earlier segments are complete.
fn recovery_point(disk: &dyn Disk, dir: &Path) -> io::Result<Offset> {
    let bases = segment_bases(disk, dir)?;
    Ok(bases.iter().rev().nth(1).copied().unwrap_or(Offset::ZERO))
}

/// The base offsets of all segments, in ascending order.
fn segment_bases(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<Offset>> {
    let mut bases = Vec::new();
    for entry in disk.list(dir)? {
        if let Some((names::FileKind::Log, base)) = names::FileKind::parse(&entry.name) {
            bases.push(base);
        }
    }
    bases.sort();
    Ok(bases)
}

pub(crate) fn io_fault(path: &Path, source: io::Error) -> Fault {
    Fault::io(path.display().to_string(), source)
}

fn log_fault(fault: milena_log::Fault) -> Fault {
    io_fault(&fault.dir, fault.source)
}

fn append_fault(error: AppendError) -> Fault {
    match error {
        AppendError::Fault(fault) => log_fault(fault),
        AppendError::Refused(code, message) => Fault::corrupt(format!(
            "the metadata log rejected a batch: {code}: {message}"
        )),
    }
}

impl ReplicatedLog for MetadataLog {
    fn start_offset(&self) -> Offset {
        self.log.log_start()
    }

    fn end_offset(&self) -> Offset {
        self.log.log_end()
    }

    fn last_epoch(&self) -> Epoch {
        match self.reader.latest_epoch() {
            Some(epoch) => epoch,
            None => self.latest_snapshot().map_or(Epoch::ZERO, |id| id.epoch),
        }
    }

    fn end_offset_for_epoch(&self, epoch: Epoch) -> OffsetAndEpoch {
        match (
            self.reader.end_offset_for_epoch(epoch),
            self.earliest_snapshot(),
        ) {
            // The epoch is older than the log, so it ends with the snapshot at the beginning of the log.
            (Some((found, offset)), Some(id)) if id.offset == offset && found == epoch => id,
            (Some((epoch, offset)), _) => OffsetAndEpoch { offset, epoch },
            (None, _) => OffsetAndEpoch {
                offset: self.end_offset(),
                epoch: self.last_epoch(),
            },
        }
    }

    fn append_as_leader(
        &mut self,
        batch: ValidBatch,
        epoch: Epoch,
        now: Now,
    ) -> Result<(Offset, Offset), Fault> {
        let appended = self
            .log
            .append_as_leader(batch, epoch, AppendOrigin::RaftLeader, now)
            .map_err(append_fault)?;
        self.after_append(&appended, now)?;
        Ok((appended.first, appended.last))
    }

    fn append_as_follower(&mut self, batches: Vec<ValidBatch>, now: Now) -> Result<(), Fault> {
        let appended = self
            .log
            .append_as_follower(&batches, now)
            .map_err(append_fault)?;
        match appended {
            Some(appended) => self.after_append(&appended, now),
            None => Ok(()),
        }
    }

    fn truncate_to(&mut self, offset: Offset, now: Now) -> Result<(), Fault> {
        self.limit_flushed_offset(offset)?;
        self.log.truncate_to(offset, now).map_err(log_fault)?;
        Ok(())
    }

    fn clear(&mut self, now: Now) -> Result<(), Fault> {
        self.limit_flushed_offset(Offset::ZERO)?;
        // With this order, a crash in between leaves a log that begins at its latest snapshot.
        self.log
            .truncate_fully_and_start_at(Offset::ZERO, now)
            .map_err(log_fault)?;
        self.snapshots.remove_all(now)
    }

    fn truncate_to_latest_snapshot(&mut self, now: Now) -> Result<bool, Fault> {
        let Some(id) = self.latest_snapshot() else {
            return Ok(false);
        };
        let epoch = self.reader.latest_epoch().unwrap_or(Epoch::ZERO);
        let is_ahead = id.epoch > epoch || (id.epoch == epoch && id.offset > self.end_offset());
        if is_ahead {
            self.limit_flushed_offset(id.offset)?;
            self.log
                .truncate_fully_and_start_at(id.offset, now)
                .map_err(log_fault)?;
            self.snapshots.remove_before(id, now)?;
        }
        Ok(is_ahead)
    }

    fn start_epoch(&mut self, epoch: Epoch) -> Result<(), Fault> {
        self.log.assign_epoch_start(epoch, self.log.log_end());
        Ok(())
    }

    fn set_high_watermark(&mut self, offset: Offset) {
        self.log.on_high_watermark(offset);
    }

    fn flush(&mut self, now: Now) -> Result<(), Fault> {
        self.log.flush(now.mono).map_err(log_fault)?;
        let offset = self.end_offset();
        let epoch = self.last_epoch();
        self.flushed.raise_to(OffsetAndEpoch { offset, epoch });
        Ok(())
    }

    fn read(&self, from: Offset, max_bytes: usize) -> Result<Bytes, Fault> {
        let max_bytes = u32::try_from(max_bytes).unwrap_or(u32::MAX);
        let end = self.end_offset();
        let slice = match self.reader.read(from, max_bytes, end, true) {
            Ok(slice) => slice,
            Err(ReadError::Fault(fault)) => return Err(log_fault(fault)),
            Err(ReadError::OutOfRange) => {
                return Err(Fault::corrupt(format!(
                    "offset {from} is not in the metadata log, which holds {} to {end}",
                    self.start_offset()
                )));
            }
            Err(ReadError::Corrupt(reason)) => return Err(Fault::corrupt(reason)),
            Err(ReadError::Damaged(damage)) => return Err(Fault::corrupt(damage.to_string())),
        };
        let Some(file) = slice.file else {
            return Ok(Bytes::new());
        };
        let bytes = file.read().map_err(|error| io_fault(&self.dir, error))?;
        Ok(Bytes::from(bytes))
    }

    fn snapshots(&self) -> Vec<SnapshotId> {
        self.snapshots.ids()
    }

    fn snapshot_size(&self, id: SnapshotId) -> Result<Option<u64>, Fault> {
        self.snapshots.size(id)
    }

    fn read_snapshot(
        &self,
        id: SnapshotId,
        position: u64,
        max_bytes: usize,
    ) -> Result<Bytes, Fault> {
        self.snapshots.read(id, position, max_bytes)
    }

    fn snapshot_frozen(&mut self, id: SnapshotId) {
        self.snapshots.add_frozen(id);
    }

    fn size(&self) -> u64 {
        self.log.size_bytes()
    }

    fn delete_before(&mut self, id: SnapshotId, now: Now) -> Result<(), Fault> {
        self.log.advance_log_start(&DeletionRequest(id.offset));
        // The high watermark is at least the end of the snapshot, and only segments below the log start offset are
        // deleted.
        while self
            .log
            .retention(now, id.offset)
            .map_err(log_fault)?
            .is_unfinished
        {}
        self.snapshots.remove_before(id, now)
    }

    fn remove_deleted(&mut self, now: Now) -> Result<(), Fault> {
        for path in self.log.take_due_deletions(now.mono) {
            snapshots::remove_if_exists(&*self.disk, &path)?;
        }
        self.snapshots.remove_deleted(now)
    }

    fn write_downloaded(
        &mut self,
        id: SnapshotId,
        position: u64,
        bytes: &[u8],
    ) -> Result<(), Fault> {
        self.snapshots.write_downloaded(id, position, bytes)
    }

    fn freeze_downloaded(&mut self, id: SnapshotId) -> Result<(), Fault> {
        self.snapshots.freeze_downloaded(id)
    }

    fn has_lost_records(&self) -> bool {
        self.has_lost_records && !planted(Plant::DamagedVoterVotes)
    }

    fn set_records_lost(&mut self) -> Result<(), Fault> {
        let recorded = damage::record_loss(&*self.disk, &self.dir);
        recorded.map_err(|error| io_fault(&self.dir, error))?;
        self.has_lost_records = true;
        Ok(())
    }

    fn set_caught_up(&mut self) -> Result<(), Fault> {
        clear_lost_records(&*self.disk, &self.dir)?;
        self.has_lost_records = false;
        Ok(())
    }

    fn stop_for_recovery(&mut self) -> Fault {
        recovery_stop::record(&*self.disk, &self.dir)
    }
}
