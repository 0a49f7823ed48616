//! Background work that no client waits for: flushing closed segments, retention, checkpoints and deletions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{Instant, Now, Offset, TopicIdPartition, reached};
use milena_log::{Fault, Flush, Log, LogDir, RetentionResult, TopicIdStep, remove_files};
use milena_metadata::Image;
use milena_node_dirs::metadata_log::SnapshotWriter;
use milena_raft::SnapshotBuilder;
use milena_replica::AppendFailure;
use tracing::{info, warn};

use crate::broker::Broker;
use crate::events::mailbox::Mailbox;
use crate::events::maintenance::HousekeepingTask;
use crate::events::metadata::{MetadataEvent, QuorumEvent};
use crate::events::reply::Outbox;
use crate::partitions::checkpoints::{self, CheckpointRow, checkpoint_rows};
use crate::partitions::hosted::Hosted;

/// The delay before opening the remaining logs, which gives priority to partitions that clients request.
const LAZY_LOG_OPEN_DELAY: Duration = Duration::from_millis(500);
/// The delay before writing `partition.metadata` for new logs, so that its I/O does not slow further topic creations.
/// An earlier first append writes the file itself.
const TOPIC_ID_WRITE_DELAY: Duration = Duration::from_secs(1);
/// The delay before syncing the renames of deleted partitions, so that thousands can share one sync.
const RENAME_SYNC_DELAY: Duration = Duration::from_millis(500);
/// How often the free space of the log directories is sampled.
const DISK_SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
/// Up to this many new logs are synced individually. More are synced together.
const INDIVIDUAL_SYNCS_MAX: usize = 32;

/// When each kind of repeated work is next due.
struct Schedule {
    /// When logs that no client has asked for since the start are opened.
    open_lazy_logs_at: Instant,
    retention_at: Instant,
    high_watermarks_at: Instant,
    recovery_points_at: Instant,
    log_starts_at: Instant,
    cleaner_offsets_at: Instant,
    flush_at: Instant,
    expire_producers_at: Instant,
    write_topic_ids_at: Instant,
    sync_renames_at: Instant,
    sample_disks_at: Instant,
}

pub struct Housekeeper {
    broker: Broker,
    schedule: Schedule,
    pending_dir_removals: BTreeMap<(Instant, PathBuf), usize>,
    /// Log directories in which partitions' directories were renamed.
    dirs_with_renames: BTreeSet<usize>,
    new_logs: Vec<TopicIdPartition>,
    /// Each partition's checkpointed offsets as of the last check.
    last_offsets: Vec<(TopicIdPartition, [Offset; 4])>,
    /// Which checkpoints are out of date. An idle node writes none.
    stale_checkpoints: [bool; 4],
    stopped: bool,
}

impl Housekeeper {
    pub fn new(broker: Broker, now: Now) -> Housekeeper {
        let settings = &broker.view.settings;
        let schedule = Schedule {
            open_lazy_logs_at: Instant::NEVER,
            // Scheduled once the logs are loaded.
            retention_at: Instant::NEVER,
            high_watermarks_at: now.mono + settings.high_watermark_checkpoint_interval,
            recovery_points_at: now.mono + settings.recovery_point_checkpoint_interval,
            log_starts_at: now.mono + settings.log_start_checkpoint_interval,
            cleaner_offsets_at: now.mono + settings.recovery_point_checkpoint_interval,
            flush_at: now.mono + settings.flush_check_interval,
            expire_producers_at: now.mono + settings.producer_expiry_interval,
            write_topic_ids_at: Instant::NEVER,
            sync_renames_at: Instant::NEVER,
            sample_disks_at: now.mono,
        };
        Housekeeper {
            broker,
            schedule,
            pending_dir_removals: BTreeMap::new(),
            dirs_with_renames: BTreeSet::new(),
            new_logs: Vec::new(),
            last_offsets: Vec::new(),
            stale_checkpoints: [false; 4],
            stopped: false,
        }
    }

    fn flush(&self, id: TopicIdPartition, flush: &Flush, now: Now, out: &mut Outbox) {
        let Some(hosted) = self.broker.partitions.hosted(id) else {
            return; // deleted meanwhile
        };
        if self.broker.partitions.is_stalled(&hosted) {
            return; // the next flush covers this one
        }
        match hosted.partition.make_durable(flush, now) {
            Ok(true) => self
                .broker
                .waiting
                .on_high_watermark_moved(id, &hosted, out),
            Ok(false) => {}
            Err(AppendFailure::Fault(fault)) => self.broker.partitions.on_fault(fault, out),
            Err(AppendFailure::Rejected(..)) => {}
        }
    }

    /// Opens the remaining logs. Those that fail to open are left to the publisher.
    fn open_lazy_logs(&mut self, now: Now, out: &mut Outbox) {
        let broker = &self.broker;
        let unopened = broker.partitions.unopened.all();
        if unopened.is_empty() {
            return;
        }
        let logs = unopened.len();
        for (id, hosted) in broker
            .partitions
            .parallel_map(unopened, |id| (id, broker.partitions.open_log_now(id)))
        {
            let has_no_topic_id =
                |hosted: Arc<Hosted>| hosted.partition.with_log(|log| log.needs_topic_id_write());
            match hosted.map(has_no_topic_id) {
                Some(Some(true)) => self.new_logs.push(id),
                Some(_) => {}
                None => {
                    reached("a log that was left for later does not open");
                    out.post(MetadataEvent::OpenFailed(id));
                }
            }
            broker.partitions.unopened.remove(id);
        }
        if !self.new_logs.is_empty() {
            self.schedule.write_topic_ids_at = self
                .schedule
                .write_topic_ids_at
                .min(now.mono + TOPIC_ID_WRITE_DELAY);
        }
        info!(logs, "all logs are open");
    }

    fn apply_retention(&mut self, now: Now, out: &mut Outbox) {
        for (id, hosted) in self.broker.partitions.responsive_partitions() {
            let high_watermark = hosted.partition.high_watermark();
            let _io_guard = self.broker.partitions.begin_io(&hosted);
            let result = hosted.partition.with_log(|log| {
                log.close_idle_files();
                log.retention(now, high_watermark)
            });
            match result {
                Some(Ok(retention)) => {
                    log_retention_result(&hosted, &retention);
                    if let Some(flush) = retention.rolled {
                        self.flush(id, &flush, now, out);
                    }
                }
                Some(Err(fault)) => self.broker.partitions.on_fault(fault, out),
                None => {}
            }
        }
    }

    fn expire_producers(&self, now: Now) {
        for (_, hosted) in self.broker.partitions.responsive_partitions() {
            hosted.partition.expire_producers(now.wall);
        }
    }

    /// Flushes logs whose `flush.ms` has passed or that have deferred writes, and removes files whose delay has passed.
    fn flush_and_delete_files(&mut self, now: Now, out: &mut Outbox) {
        for (id, hosted) in self.broker.partitions.responsive_partitions() {
            let io_guard = self.broker.partitions.begin_io(&hosted);
            let is_full = self.broker.partitions.dirs.get(hosted.dir()).is_full();
            let work = hosted
                .partition
                .with_log(|log| due_deletions_and_flush(log, is_full, now));
            let Some((due_files, flush)) = work else {
                continue;
            };
            for path in due_files {
                // A directory that is missing had the name of one that was deleted later, and was removed with it.
                if let Err(error) = remove_files(&*self.broker.partitions.dirs.disk, &[path]) {
                    warn!("failed to remove a deleted segment's file: {error}");
                }
            }
            drop(io_guard);
            match flush {
                Ok(Some(flush)) => self.flush(id, &flush, now, out),
                Ok(None) => {}
                Err(fault) => self.broker.partitions.on_fault(fault, out),
            }
        }
    }

    /// Writes `partition.metadata` into new logs, so that their first records need not wait for that.
    fn write_topic_ids(&mut self, out: &mut Outbox) {
        self.schedule.write_topic_ids_at = Instant::NEVER;
        self.maintain_disk_reserves();
        let mut by_dir: BTreeMap<usize, Vec<Arc<Hosted>>> = BTreeMap::new();
        for id in std::mem::take(&mut self.new_logs) {
            if let Some(hosted) = self.broker.partitions.hosted(id) {
                by_dir.entry(hosted.dir()).or_default().push(hosted);
            }
        }
        for (dir, logs) in by_dir {
            let log_dir = &self.broker.partitions.dirs.get(dir).log_dir;
            let is_batched = logs.len() > INDIVIDUAL_SYNCS_MAX && log_dir.can_sync_file_system();
            let written = if is_batched {
                write_topic_ids_batched(log_dir, &logs)
            } else {
                for_each_log(&logs, Log::write_topic_id)
            };
            if let Err(fault) = written {
                self.broker.partitions.on_fault(fault, out);
            }
        }
    }

    fn sync_renames(&mut self, out: &mut Outbox) {
        self.schedule.sync_renames_at = Instant::NEVER;
        for dir in std::mem::take(&mut self.dirs_with_renames) {
            if let Err(fault) = self.broker.partitions.dirs.get(dir).log_dir.sync_names() {
                self.broker.partitions.on_fault(fault, out);
            }
        }
    }

    fn maintain_disk_reserves(&self) {
        // The number of partitions is unknown until the logs are loaded.
        if self.broker.partitions.dirs.is_in_use() {
            self.broker.partitions.maintain_reserves();
        }
    }

    fn sample_disks(&self, now: Now) {
        let dirs = &self.broker.partitions.dirs;
        let stalled = dirs.stalled_dirs();
        for (index, dir) in dirs.all().iter().enumerate() {
            if !dir.is_offline()
                && !stalled.contains(&index)
                && let Ok(space) = dirs.disk.space(dir.log_dir.path())
            {
                let disks = &self.broker.view.counts.disks;
                disks.record(index, space.free, now.mono);
            }
        }
    }

    /// A full disk ends the delay of its deleted directories, because it rejects records until they are removed.
    fn end_removal_delays_if_full(&mut self, now: Now) {
        let dirs = &self.broker.partitions.dirs;
        if !dirs.all().iter().any(|dir| dir.is_full()) {
            return;
        }
        for ((due_at, path), dir) in std::mem::take(&mut self.pending_dir_removals) {
            let is_full = dirs.get(dir).is_full();
            let due_at = if is_full { now.mono } else { due_at };
            self.pending_dir_removals.insert((due_at, path), dir);
        }
    }

    fn remove_dirs(&mut self, now: Now, out: &mut Outbox) {
        self.end_removal_delays_if_full(now);
        while let Some(entry) = self.pending_dir_removals.first_entry() {
            if entry.key().0 > now.mono {
                return;
            }
            let ((_, path), dir) = entry.remove_entry();
            if let Err(fault) = self.broker.partitions.dirs.get(dir).log_dir.remove(&path) {
                self.broker.partitions.on_fault(fault, out);
            }
        }
    }

    fn checkpoint(
        &mut self,
        out: &mut Outbox,
        write: fn(&milena_log::LogDir, &[CheckpointRow]) -> Result<(), Fault>,
    ) {
        self.broker.partitions.open_all_logs();
        let stalled = self.broker.partitions.dirs.stalled_dirs();
        for (index, dir) in self.broker.partitions.dirs.all().iter().enumerate() {
            if dir.is_offline() || stalled.contains(&index) {
                continue;
            }
            let _io_guard = dir.health.begin_io();
            let _checkpoint_lock = dir.lock_checkpoints();
            if let Err(fault) = write(
                &dir.log_dir,
                &checkpoint_rows(self.broker.partitions.all_hosted(), index),
            ) {
                if fault.is_transient() {
                    self.stale_checkpoints = [true; 4];
                }
                self.broker.partitions.on_fault(fault, out);
            }
        }
    }

    /// Writes a snapshot to a temporary file, syncs it, and renames it.
    fn write_snapshot(
        &self,
        mut builder: SnapshotBuilder,
        image: &Image,
        now: Now,
    ) -> Result<(), String> {
        let disk = self.broker.partitions.dirs.disk.clone();
        let dir = &self.broker.view.settings.metadata_dir;
        let to_message = |fault: milena_raft::Fault| fault.to_string();
        let mut writer = SnapshotWriter::create(disk, dir, builder.id()).map_err(to_message)?;
        // One record at a time: together they may take more memory than the image itself.
        let mut result = Ok(());
        let written = image.write(image.metadata_version(), &mut |(record, version)| {
            if result.is_ok() {
                let value = record.encode(version).map_err(|e| e.to_string());
                result = value.and_then(|value| {
                    builder.append(value, now.wall);
                    writer.append(&builder.take()).map_err(to_message)
                });
            }
        });
        written.map_err(|e| e.0)?;
        result?;
        writer
            .append(&builder.finish(now.wall))
            .map_err(to_message)?;
        writer.freeze().map(|_| ()).map_err(to_message)
    }

    /// Checks whether any offset of a due checkpoint has changed, without locking any partition.
    fn mark_stale_checkpoints(&mut self, due: [bool; 4]) {
        let (last_offsets, stale) = (&mut self.last_offsets, &mut self.stale_checkpoints);
        let mut index = 0;
        self.broker.partitions.for_each_hosted(|(id, hosted)| {
            match last_offsets.get_mut(index) {
                Some((last_id, old)) if last_id == id => {
                    for kind in (0..4).filter(|kind| due[*kind]) {
                        let new = checkpoint_offset(hosted, kind);
                        stale[kind] |= std::mem::replace(&mut old[kind], new) != new;
                    }
                }
                // Partitions were added or removed.
                _ => {
                    last_offsets.truncate(index);
                    last_offsets.push((
                        *id,
                        [0, 1, 2, 3].map(|kind| checkpoint_offset(hosted, kind)),
                    ));
                    *stale = [true; 4];
                }
            }
            index += 1;
        });
        // A topic may have been created and deleted since the last check.
        let mut dirs = self.broker.partitions.dirs.all().iter();
        if index < last_offsets.len() || dirs.any(|dir| dir.log_dir.has_stale_lines()) {
            last_offsets.truncate(index);
            *stale = [true; 4];
        }
    }

    /// Writes the due checkpoints whose contents have changed.
    fn write_checkpoints(&mut self, due: [bool; 4], out: &mut Outbox) {
        if !due.contains(&true) {
            return;
        }
        self.mark_stale_checkpoints(due);
        let writes = [
            checkpoints::write_high_watermarks,
            checkpoints::write_recovery_points,
            checkpoints::write_log_starts,
            checkpoints::write_cleaner_offsets,
        ];
        for (kind, write) in writes.into_iter().enumerate() {
            if due[kind] && std::mem::take(&mut self.stale_checkpoints[kind]) {
                self.checkpoint(out, write);
            }
        }
    }
}

/// A partition's value in a checkpoint, indexed like [`Housekeeper::stale_checkpoints`].
fn checkpoint_offset(hosted: &Hosted, kind: usize) -> Offset {
    let partition = &hosted.partition;
    match kind {
        0 => partition.high_watermark(),
        1 => partition.reader().recovery_point(),
        2 => partition.reader().log_start(),
        _ => hosted.cleaned_to().unwrap_or(Offset::NONE),
    }
}

fn for_each_log(
    logs: &[Arc<Hosted>],
    mut work: impl FnMut(&mut Log) -> Result<(), Fault>,
) -> Result<(), Fault> {
    let result = logs
        .iter()
        .filter_map(|hosted| hosted.partition.with_log(&mut work));
    result.collect()
}

fn write_topic_ids_batched(dir: &LogDir, logs: &[Arc<Hosted>]) -> Result<(), Fault> {
    reached("many new logs get their topic's id together");
    for_each_log(logs, |log| log.write_topic_id_step(TopicIdStep::Stage))?;
    dir.sync()?;
    for_each_log(logs, |log| log.write_topic_id_step(TopicIdStep::Rename))?;
    dir.sync()?;
    for_each_log(logs, |log| log.write_topic_id_step(TopicIdStep::Done))
}

fn log_retention_result(hosted: &Hosted, retention: &RetentionResult) {
    let name = &hosted.partition.name;
    if retention.segments > 0 {
        let reason = retention.reasons.join(", ");
        info!(partition = %name, segments = retention.segments, bytes = retention.bytes, log_start = retention.log_start.0, "retention dropped segments: {reason}");
    }
    if let Some(time) = retention.future_timestamp {
        warn!(partition = %name, "records have future timestamps (up to {}): retention.ms uses the modification time of their file", time.0);
    }
}

fn due_deletions_and_flush(
    log: &mut Log,
    is_full: bool,
    now: Now,
) -> (Vec<PathBuf>, Result<Option<Flush>, Fault>) {
    let due_files = log.take_due_deletions(now.mono);
    let flush = if log.is_flush_due_by_time(now.mono) || log.has_deferred_writes() && !is_full {
        log.start_flush()
    } else {
        Ok(None)
    };
    (due_files, flush)
}

impl Mailbox for Housekeeper {
    type Event = HousekeepingTask;

    fn step(&mut self, task: HousekeepingTask, now: Now, out: &mut Outbox) {
        match task {
            // Shutdown syncs all pending data together.
            HousekeepingTask::Flush { .. } if self.broker.partitions.is_stopping() => {}
            HousekeepingTask::Flush { partition, flush } => self.flush(partition, &flush, now, out),
            HousekeepingTask::RemoveDir { dir, path, due_at } => {
                self.pending_dir_removals.insert((due_at, path), dir);
                self.dirs_with_renames.insert(dir);
                self.schedule.sync_renames_at = self
                    .schedule
                    .sync_renames_at
                    .min(now.mono + RENAME_SYNC_DELAY);
            }
            HousekeepingTask::Checkpoint => self.checkpoint(out, checkpoints::write_checkpoints),
            HousekeepingTask::Snapshot { builder, image } => {
                let id = builder.id();
                let written = self.write_snapshot(*builder, &image, now);
                match &written {
                    Ok(()) => info!(offset = id.offset.0, "wrote a metadata snapshot"),
                    Err(reason) => warn!("a metadata snapshot was not written: {reason}"),
                }
                out.post(QuorumEvent::SnapshotWritten(id, written.is_ok()));
            }
            HousekeepingTask::NewLogs(ids) => {
                self.new_logs.extend(ids);
                self.schedule.write_topic_ids_at = self
                    .schedule
                    .write_topic_ids_at
                    .min(now.mono + TOPIC_ID_WRITE_DELAY);
            }
            HousekeepingTask::LogsLoaded => {
                // As in Kafka, the first check runs soon after startup.
                let settings = &self.broker.view.settings;
                let delay = settings
                    .retention_check_interval
                    .min(settings.initial_task_delay);
                self.schedule.retention_at = now.mono + delay;
                self.schedule.open_lazy_logs_at = now.mono + LAZY_LOG_OPEN_DELAY;
            }
            HousekeepingTask::Stop => self.stopped = true,
        }
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        let s = self.broker.view.settings.clone();
        let take_if_due = |at: &mut Instant, interval| {
            let is_due = *at <= now.mono;
            if is_due {
                *at = now.mono + interval;
            }
            is_due
        };
        if self.schedule.open_lazy_logs_at <= now.mono {
            self.schedule.open_lazy_logs_at = Instant::NEVER;
            self.open_lazy_logs(now, out);
        }
        if take_if_due(&mut self.schedule.retention_at, s.retention_check_interval) {
            self.apply_retention(now, out);
        }
        if take_if_due(&mut self.schedule.flush_at, s.flush_check_interval) {
            self.flush_and_delete_files(now, out);
            self.maintain_disk_reserves();
        }
        let checkpoints = [
            take_if_due(
                &mut self.schedule.high_watermarks_at,
                s.high_watermark_checkpoint_interval,
            ),
            take_if_due(
                &mut self.schedule.recovery_points_at,
                s.recovery_point_checkpoint_interval,
            ),
            take_if_due(
                &mut self.schedule.log_starts_at,
                s.log_start_checkpoint_interval,
            ),
            take_if_due(
                &mut self.schedule.cleaner_offsets_at,
                s.recovery_point_checkpoint_interval,
            ),
        ];
        self.write_checkpoints(checkpoints, out);
        if take_if_due(
            &mut self.schedule.expire_producers_at,
            s.producer_expiry_interval,
        ) {
            self.expire_producers(now);
            self.broker.waiting.sessions.expire(now.mono);
            self.broker.view.topic_creations.expire(now);
            self.broker.view.quotas.expire(now.mono);
        }
        if self.schedule.write_topic_ids_at <= now.mono {
            self.write_topic_ids(out);
        }
        if self.schedule.sync_renames_at <= now.mono {
            self.sync_renames(out);
        }
        self.remove_dirs(now, out);
        if take_if_due(&mut self.schedule.sample_disks_at, DISK_SAMPLE_INTERVAL) {
            self.sample_disks(now);
        }
    }

    fn deadline(&self) -> Instant {
        let s = &self.schedule;
        let times = [
            s.open_lazy_logs_at,
            s.retention_at,
            s.high_watermarks_at,
            s.recovery_points_at,
            s.log_starts_at,
            s.cleaner_offsets_at,
            s.flush_at,
            s.expire_producers_at,
            s.write_topic_ids_at,
            s.sync_renames_at,
            s.sample_disks_at,
        ];
        let removal = self.pending_dir_removals.keys().map(|(at, _)| *at).next();
        times
            .into_iter()
            .chain(removal)
            .min()
            .unwrap_or(Instant::NEVER)
    }

    fn is_finished(&self) -> bool {
        self.stopped
    }
}
