//! The background work in one log directory: flushing closed segments, retention, checkpoints and deletions.
//!
//! Ticks and events only request jobs. A job runs in parts, each of which is an event that this shard posts to itself.
//! The jobs thus take turns, and none can keep the others from running.
//!
//! A job is *scheduled* while it waits for its time, and *requested* while its next part is in the queue. For example,
//! retention becomes due in a directory with 600 logs. The tick requests it, and its first part visits 256 logs and
//! requests the next. A flush that was requested meanwhile runs before that. After the third part, only the next
//! periodic run remains scheduled.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use milena_base::{Epoch, Instant, Now, Offset, TopicIdPartition, reached};
use milena_log::{Fault, Flush, Log, LogDir, RetentionResult, TopicIdStep, remove_files};
use milena_replica::AppendFailure;
use tracing::{debug, info, warn};

use super::checkpoints::Checkpoints;
use super::flushes::FlushQueue;
use crate::broker::Broker;
use crate::dir_index::DirIndex;
use crate::events::maintenance::{CheckpointKind, DirJob, HousekeepingTask};
use crate::events::metadata::MetadataEvent;
use crate::events::reply::Outbox;
use crate::maintenance::retention;
use crate::partitions::dirs::Dir;
use crate::partitions::hosted::Hosted;
use crate::partitions::kept_tails::take_due_tails;
use crate::waiting::parked::WatchKey;
use crate::waiting::wakeups::Wakeups;

/// The delay before opening the remaining logs, which gives priority to partitions that clients request.
const LAZY_LOG_OPEN_DELAY: Duration = Duration::from_millis(500);
/// The delay before writing `partition.metadata` for new logs, so that its I/O does not slow further topic creations.
/// An earlier first append writes the file itself.
const TOPIC_ID_WRITE_DELAY: Duration = Duration::from_secs(1);
/// The delay before syncing the renames of deleted partitions, so that thousands can share one sync.
const RENAME_SYNC_DELAY: Duration = Duration::from_millis(500);
/// How often the free space of the log directories is sampled.
const DISK_SAMPLE_INTERVAL: Duration = Duration::from_mins(1);
/// Up to this many new logs are synced individually. More are synced together.
const INDIVIDUAL_SYNCS_MAX: usize = 32;
/// The number of logs that one step visits or opens.
const STEP_LOGS_MAX: usize = 256;
/// A step ends with the log that takes it to this many deleted segments, each of which needs a sync.
const STEP_DELETIONS_MAX: usize = 16;
/// The number of new logs that one step writes. It is larger, because they share two syncs of the file system.
const STEP_NEW_LOGS_MAX: usize = 4096;
/// The delay before a job tries a stalled or full directory again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

type HostedList = Vec<(TopicIdPartition, Arc<Hosted>)>;

pub(super) struct DirHousekeeper {
    broker: Broker,
    /// The index in `log.dirs`.
    pub(super) index: DirIndex,
    /// When jobs are due.
    schedule: BTreeMap<DirJob, Instant>,
    /// The jobs whose next part is in the mailbox's queue.
    requested: BTreeSet<DirJob>,
    /// The partitions that a job in progress has yet to visit.
    unvisited: BTreeMap<DirJob, HostedList>,
    flushes: FlushQueue,
    checkpoints: Checkpoints,
    pending_dir_removals: BTreeSet<(Instant, PathBuf)>,
    /// A replica that is removed and assigned again is added twice, but its new log must take each step only once.
    new_logs: BTreeSet<TopicIdPartition>,
}

impl DirHousekeeper {
    pub(super) fn new(broker: Broker, index: DirIndex, now: Now) -> DirHousekeeper {
        let mut housekeeper = DirHousekeeper {
            broker,
            index,
            schedule: BTreeMap::from([(DirJob::SampleFreeSpace, now.mono)]),
            requested: BTreeSet::new(),
            unvisited: BTreeMap::new(),
            flushes: FlushQueue::default(),
            checkpoints: Checkpoints::default(),
            pending_dir_removals: BTreeSet::new(),
            new_logs: BTreeSet::new(),
        };
        // Retention is scheduled once the logs are loaded.
        let checkpoints = CheckpointKind::ALL.map(DirJob::Checkpoint);
        for job in [DirJob::FlushCheck, DirJob::ExpireProducers]
            .into_iter()
            .chain(checkpoints)
        {
            housekeeper.schedule_next_run(job, now);
        }
        housekeeper
    }

    fn dir(&self) -> &Dir {
        self.broker.partitions.dirs.get(self.index)
    }

    /// Makes a job due at this time or earlier.
    fn schedule(&mut self, job: DirJob, at: Instant) {
        let due_at = self.schedule.entry(job).or_insert(at);
        *due_at = at.min(*due_at);
    }

    /// Does nothing for a job that is not periodic.
    fn schedule_next_run(&mut self, job: DirJob, now: Now) {
        let settings = &self.broker.view.settings;
        let interval = match job {
            DirJob::Retention => settings.retention_check_interval,
            DirJob::FlushCheck => settings.flush_check_interval,
            DirJob::Checkpoint(CheckpointKind::HighWatermarks) => {
                settings.high_watermark_checkpoint_interval
            }
            DirJob::Checkpoint(CheckpointKind::LogStarts) => settings.log_start_checkpoint_interval,
            DirJob::Checkpoint(_) => settings.recovery_point_checkpoint_interval,
            DirJob::ExpireProducers => settings.producer_expiry_interval,
            DirJob::SampleFreeSpace => DISK_SAMPLE_INTERVAL,
            DirJob::OpenLogs
            | DirJob::Flush
            | DirJob::WriteTopicIds
            | DirJob::SyncRenames
            | DirJob::RemoveDirs => return,
        };
        self.schedule(job, now.mono + interval);
    }

    /// Posts the job's next part, unless it is in the queue already.
    fn request(&mut self, job: DirJob, out: &mut Outbox) {
        if self.requested.insert(job) {
            out.post(HousekeepingTask::Run(job, self.index));
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.schedule
            .values()
            .copied()
            .min()
            .unwrap_or(Instant::NEVER)
    }

    /// Requests the jobs that are due. The interval of a periodic job counts from here, not from the job's end.
    pub(super) fn tick(&mut self, now: Now, out: &mut Outbox) {
        let due = self.schedule.iter().filter(|(_, at)| **at <= now.mono);
        for job in Vec::from_iter(due.map(|(job, _)| *job)) {
            self.schedule.remove(&job);
            self.schedule_next_run(job, now);
            self.request(job, out);
        }
    }

    pub(super) fn step(&mut self, task: HousekeepingTask, now: Now, out: &mut Outbox) {
        match task {
            // Shutdown syncs all pending data together.
            _ if self.broker.partitions.is_stopping() => {}
            HousekeepingTask::Run(job, _) => {
                self.requested.remove(&job);
                if self.dir().health.is_stalled() {
                    self.schedule(job, now.mono + RETRY_DELAY);
                } else if self.run(job, now, out) {
                    self.request(job, out);
                }
            }
            HousekeepingTask::Flush { partition, flush } => self.queue_flush(partition, flush, out),
            HousekeepingTask::Prune { partition, before } => {
                self.prune(partition, before, now, out)
            }
            HousekeepingTask::ApplyMissedDeletion {
                partition,
                leader_epoch,
                before,
            } => self.apply_missed_deletion(partition, leader_epoch, before, out),
            HousekeepingTask::LogStartRaised(_) => {
                self.request(DirJob::Checkpoint(CheckpointKind::LogStarts), out)
            }
            HousekeepingTask::RemoveDir { path, due_at, .. } => {
                self.pending_dir_removals.insert((due_at, path));
                self.schedule(DirJob::RemoveDirs, due_at);
                self.schedule(DirJob::SyncRenames, now.mono + RENAME_SYNC_DELAY);
            }
            HousekeepingTask::Checkpoint => {
                self.checkpoints.mark_all_stale();
                for kind in CheckpointKind::ALL {
                    self.request(DirJob::Checkpoint(kind), out);
                }
            }
            HousekeepingTask::NewLogs(ids) => {
                ids.into_iter().for_each(|id| self.add_new_log(id, now))
            }
            HousekeepingTask::LogsLoaded => {
                let delay = self.broker.view.settings.initial_task_delay;
                self.schedule(DirJob::Retention, now.mono + delay);
                self.schedule(DirJob::OpenLogs, now.mono + LAZY_LOG_OPEN_DELAY);
            }
            HousekeepingTask::Snapshot { .. } | HousekeepingTask::Stop => {}
        }
    }

    /// Runs a part of a job. Returns whether another part follows.
    fn run(&mut self, job: DirJob, now: Now, out: &mut Outbox) -> bool {
        match job {
            DirJob::OpenLogs => return self.open_lazy_logs(now, out),
            DirJob::Retention | DirJob::FlushCheck | DirJob::ExpireProducers => {
                return self.visit_logs(job, now, out);
            }
            DirJob::Flush => return self.flush_next_log(now, out),
            DirJob::WriteTopicIds => return self.write_topic_ids(out),
            DirJob::RemoveDirs => return self.remove_next_dir(now, out),
            DirJob::Checkpoint(CheckpointKind::LogStarts) => self.store_log_starts(now, out),
            DirJob::Checkpoint(kind) => {
                self.checkpoints
                    .write(kind, &self.broker.partitions, self.index, out)
            }
            DirJob::SyncRenames => self.check(self.dir().log_dir.sync_names(), out),
            DirJob::SampleFreeSpace => self.sample_free_space(now),
        }
        false
    }

    /// DeleteRecords and followers outside of the ISR wait for this checkpoint, so a failed write is repeated soon.
    fn store_log_starts(&mut self, now: Now, out: &mut Outbox) {
        let kind = CheckpointKind::LogStarts;
        let mut unstored = self.broker.partitions.hosted_in(self.index);
        unstored.retain(|(_, hosted)| hosted.partition.reader().has_unstored_start());
        self.checkpoints
            .write(kind, &self.broker.partitions, self.index, out);
        if self.checkpoints.is_stale(kind) && !unstored.is_empty() && !self.dir().is_offline() {
            self.schedule(DirJob::Checkpoint(kind), now.mono + RETRY_DELAY);
        }

        let mut wakeups = Wakeups::default();
        for (id, _) in unstored {
            wakeups.add(WatchKey::LowWatermark(id), id);
        }
        self.broker.waiting.wake_all(wakeups, out);
    }

    fn check(&self, result: Result<(), Fault>, out: &mut Outbox) {
        if let Err(fault) = result {
            self.broker.partitions.on_fault(fault, out);
        }
    }

    fn queue_flush(&mut self, id: TopicIdPartition, flush: Flush, out: &mut Outbox) {
        self.flushes.push(id, flush);
        self.request(DirJob::Flush, out);
    }

    /// The flush is not registered as I/O, because a large segment can take seconds on a healthy device.
    fn flush_next_log(&mut self, now: Now, out: &mut Outbox) -> bool {
        let Some((id, flushes)) = self.flushes.pop() else {
            return false;
        };
        // The partition may have been deleted meanwhile.
        if let Some(hosted) = self.broker.partitions.hosted_if_open(id) {
            for flush in flushes {
                match hosted.partition.make_durable(&flush, now) {
                    Ok(true) => self
                        .broker
                        .waiting
                        .on_high_watermark_moved(id, &hosted, out),
                    Ok(false) | Err(AppendFailure::Rejected(..)) => {}
                    Err(AppendFailure::Fault(fault)) => self.broker.partitions.on_fault(fault, out),
                }
            }
        }
        !self.flushes.is_empty()
    }

    /// Followers receive the new log start offset with their next fetch. After a failure, the coordinator's next request
    /// covers these records too.
    fn prune(&self, id: TopicIdPartition, before: Offset, now: Now, out: &mut Outbox) {
        let partitions = &self.broker.partitions;
        let hosted = partitions.hosted_if_open(id);
        let Some(hosted) = hosted.filter(|it| it.partition.role().is_leader) else {
            return;
        };
        let before = partitions.removable_end(&hosted, before, now.mono);
        if let Err(error) = hosted.prune(before, now) {
            let (code, _) = partitions.append_error(error, out);
            debug!(partition = %hosted.partition.name, "failed to prune old records: {}", code.name());
        }
        // The flush may have moved it, and this also wakes the followers' fetches.
        self.broker
            .waiting
            .on_high_watermark_moved(id, &hosted, out);
    }

    /// If the replica has a later epoch or has failed, the controller no longer waits for this.
    fn apply_missed_deletion(
        &mut self,
        id: TopicIdPartition,
        leader_epoch: Epoch,
        before: Offset,
        out: &mut Outbox,
    ) {
        let hosted = self.broker.partitions.hosted_if_open(id);
        if hosted.is_some_and(|it| it.partition.adopt_deletion(leader_epoch, before).is_ok()) {
            self.request(DirJob::Checkpoint(CheckpointKind::LogStarts), out);
        }
    }

    /// Opens some of the remaining logs. Those that fail to open are left to the publisher.
    fn open_lazy_logs(&mut self, now: Now, out: &mut Outbox) -> bool {
        let partitions = self.broker.partitions.clone();
        let mut unopened = partitions.unopened.in_dir(self.index);
        if unopened.is_empty() {
            return false;
        }

        unopened.truncate(STEP_LOGS_MAX);
        for (id, hosted) in
            partitions.parallel_map_in_dir(unopened, |id| (id, partitions.open_log_now(id)))
        {
            let has_no_topic_id =
                |hosted: Arc<Hosted>| hosted.partition.with_log(|log| log.needs_topic_id_write());
            match hosted.map(has_no_topic_id) {
                Some(Some(true)) => self.add_new_log(id, now),
                Some(_) => {}
                None => {
                    reached("a log that was left for later does not open");
                    out.post(MetadataEvent::OpenFailed(id, self.index));
                }
            }
            partitions.unopened.remove(id);
        }

        if !partitions.unopened.has_any() {
            info!(logs = partitions.all_open().len(), "all logs are open");
        }
        true
    }

    /// Runs a job on the next logs.
    fn visit_logs(&mut self, job: DirJob, now: Now, out: &mut Outbox) -> bool {
        // The first part lists the logs, and the later ones continue with that list.
        let unvisited = self.unvisited.remove(&job);
        let mut unvisited =
            unvisited.unwrap_or_else(|| self.broker.partitions.hosted_in(self.index));

        let mut next = unvisited
            .split_off(unvisited.len().saturating_sub(STEP_LOGS_MAX))
            .into_iter();
        let mut deletions = 0;
        while deletions < STEP_DELETIONS_MAX
            && let Some((id, hosted)) = next.next()
        {
            let flush = match job {
                _ if hosted.dir() != self.index => continue, // only its future replica is here
                DirJob::Retention => self.check_retention(&hosted, now, out).map(|retention| {
                    deletions += retention.segments;
                    if retention.is_unfinished {
                        unvisited.insert(0, (id, hosted));
                    }
                    retention.rolled
                }),
                DirJob::FlushCheck => self.delete_files_and_check_flush(&hosted, now),
                _ => {
                    hosted.partition.expire_producers(now.wall);
                    continue;
                }
            };

            match flush {
                Ok(Some(flush)) => self.queue_flush(id, flush, out),
                Ok(None) => {}
                Err(fault) => self.broker.partitions.on_fault(fault, out),
            }
        }

        unvisited.extend(next);
        if !unvisited.is_empty() {
            self.unvisited.insert(job, unvisited);
            return true;
        }

        if job == DirJob::FlushCheck {
            self.maintain_free_space(out);
        }
        false
    }

    fn check_retention(
        &self,
        hosted: &Hosted,
        now: Now,
        out: &mut Outbox,
    ) -> Result<RetentionResult, Fault> {
        let io_guard = self.broker.partitions.begin_io(hosted);
        hosted.partition.with_log(|log| log.close_idle_files());
        drop(io_guard);
        retention::apply(&self.broker, hosted, now, out)
    }

    /// Removes the files whose delay has passed. Returns a flush if `flush.ms` has passed or writes were deferred.
    fn delete_files_and_check_flush(
        &self,
        hosted: &Hosted,
        now: Now,
    ) -> Result<Option<Flush>, Fault> {
        let io_guard = self.broker.partitions.begin_io(hosted);
        let is_full = self.dir().is_full();
        let work = hosted
            .partition
            .with_log(|log| due_deletions_and_flush(log, is_full, now));
        drop(io_guard);

        let (due_files, flush) = work.unwrap_or((Vec::new(), Ok(None)));
        for path in due_files {
            let _io_guard = self.dir().health.begin_sync();
            // A directory that is missing had the name of one that was deleted later, and was removed with it.
            if let Err(error) = remove_files(&*self.broker.partitions.dirs.disk, &[path]) {
                warn!("failed to remove a deleted segment's file: {error}");
            }
        }
        flush
    }

    fn add_new_log(&mut self, id: TopicIdPartition, now: Now) {
        self.new_logs.insert(id);
        self.schedule(DirJob::WriteTopicIds, now.mono + TOPIC_ID_WRITE_DELAY);
    }

    /// Writes `partition.metadata` into new logs, so that their first records need not wait for that.
    fn write_topic_ids(&mut self, out: &mut Outbox) -> bool {
        self.maintain_free_space(out);

        let ids = std::iter::from_fn(|| self.new_logs.pop_first()).take(STEP_NEW_LOGS_MAX);
        let logs = ids.filter_map(|id| self.broker.partitions.hosted_if_open(id));
        let logs = Vec::from_iter(logs.filter(|hosted| hosted.dir() == self.index));

        let log_dir = &self.dir().log_dir;
        let written = if logs.len() > INDIVIDUAL_SYNCS_MAX && log_dir.can_sync_file_system() {
            write_topic_ids_batched(log_dir, &logs)
        } else {
            for_each_log(&logs, Log::write_topic_id)
        };
        self.check(written, out);
        !self.new_logs.is_empty()
    }

    /// Maintains the directory's reserve file. If the disk is full, deleted directories are removed without their
    /// delay.
    fn maintain_free_space(&mut self, out: &mut Outbox) {
        let partitions = &self.broker.partitions;
        // The number of partitions is unknown until the logs are loaded.
        if partitions.dirs.is_in_use() && !self.dir().is_offline() {
            partitions.maintain_reserve(self.dir());
        }
        if self.dir().is_full() && !self.pending_dir_removals.is_empty() {
            self.request(DirJob::RemoveDirs, out);
        }
    }

    fn sample_free_space(&self, now: Now) {
        let disk = &self.broker.partitions.dirs.disk;
        if !self.dir().is_offline()
            && let Ok(space) = disk.space(self.dir().log_dir.path())
        {
            let disks = &self.broker.view.counts.disks;
            disks.record(self.index, space.free, now.mono);
        }
    }

    /// A full disk ends the delay of its deleted directories, because it rejects records until they are removed.
    fn remove_next_dir(&mut self, now: Now, out: &mut Outbox) -> bool {
        let Some((due_at, path)) = self.pending_dir_removals.pop_first() else {
            return false;
        };
        if due_at > now.mono && !self.dir().is_full() {
            self.pending_dir_removals.insert((due_at, path));
            self.schedule(DirJob::RemoveDirs, due_at);
            return false;
        }
        self.check(self.dir().log_dir.remove(&path), out);
        !self.pending_dir_removals.is_empty()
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

/// Takes all logs through each step together, so that they share two syncs: the files are durable before they are
/// renamed, and the names before a log relies on them.
fn write_topic_ids_batched(dir: &LogDir, logs: &[Arc<Hosted>]) -> Result<(), Fault> {
    reached("many new logs get their topic's id together");
    for_each_log(logs, |log| log.write_topic_id_step(TopicIdStep::Stage))?;
    dir.sync()?;
    for_each_log(logs, |log| log.write_topic_id_step(TopicIdStep::Rename))?;
    dir.sync()?;
    for_each_log(logs, |log| log.write_topic_id_step(TopicIdStep::Done))
}

fn due_deletions_and_flush(
    log: &mut Log,
    is_full: bool,
    now: Now,
) -> (Vec<PathBuf>, Result<Option<Flush>, Fault>) {
    let mut due_files = log.take_due_deletions(now.mono);
    due_files.extend(take_due_tails(log, is_full, now.wall));
    let flush = if log.is_flush_due_by_time(now.mono) || log.has_deferred_writes() && !is_full {
        log.start_flush()
    } else {
        Ok(None)
    };
    (due_files, flush)
}
