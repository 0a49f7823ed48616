//! The log cleaner. It picks the dirtiest compacted log, cleans it incrementally, and maintains the cleaner checkpoint.
//! It has separate threads, so flushes and retention never wait for it.
//!
//! Up to `log.cleaner.threads` logs are cleaned concurrently. Each log directory has that many shards, and the directories
//! take turns (`claims`). A free shard claims the dirtiest partition of its directory that no other has, so a few large
//! logs never queue behind one another. A shard with several cleanings runs them round-robin. A cleaning's memory is
//! allocated when it starts and freed when it ends.
//!
//! # Steps
//!
//! 1. A shard *scans* its directory every `log.cleaner.backoff.ms`, and after each cleaning. The records after a log's
//!    cleaner checkpoint are *dirty*. A log is a *candidate* if enough of them are, if a time limit requires it, or if
//!    tombstones that it has kept for other replicas may now be removed.
//! 2. The dirtiest candidates are prepared (`candidate.rs`) and claimed, and their cleanings begin.
//! 3. Each tick runs one step of one cleaning, within the I/O rate. A step needs no partition lock. When a new segment
//!    is ready, it replaces the old ones under that lock, and the next step renames their files.
//! 4. After the last segment, the checkpoint is raised and written, and the claim is released.
//!
//! A cleaning is *abandoned* if its log is truncated, deleted or moved, or is no longer compacted. The segments that it
//! has replaced remain, and the checkpoint stays, so a later cleaning covers the same range. If the records themselves
//! make it fail, the replica gets [`Defect::FailedCleaning`], and scans skip it.

mod candidate;
mod claims;

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use milena_base::{Instant, Now, Offset, Plant, Prng, TopicIdPartition, planted};
use milena_config::keys;
use milena_coordinator::Owner;
use milena_log::{CleanError, CleanStep, Cleanable, CleanerOptions, Cleaning, Fault, Log};
use milena_replica::AppendFailure;
use tracing::{info, warn};

use crate::broker::Broker;
use crate::counters::activity::DiskUse;
use crate::dir_index::DirIndex;
use crate::events::mailbox::Mailbox;
use crate::events::maintenance::CleanerEvent;
use crate::events::reply::Outbox;
use crate::events::shards::{DeliverFn, Sharded, broadcast, shard_prng};
use crate::partitions::Partitions;
use crate::partitions::condition::{Activity, Defect};
use crate::partitions::held_tombstones::Observation;
use crate::partitions::hosted::Hosted;
use candidate::Candidate;
use claims::Claims;

/// A changed rate takes effect within this time.
const THROTTLE_PAUSE_SECS_MAX: f64 = 0.5;
/// The time that a shard leaves another directory to start a cleaning.
const TURN_DELAY: Duration = Duration::from_millis(100);

/// A log that is being cleaned.
struct CleaningJob {
    id: TopicIdPartition,
    hosted: Arc<Hosted>,
    cleaning: Cleaning,
    started_at: Instant,
    steps: u64,
    dedupe_bytes: i64,
}

/// The state that all shards share.
struct SharedState {
    /// Held while a shard scans a directory's logs and claims some, so that no other shard cleans a candidate in between.
    scan_locks: Vec<Mutex<()>>,
    claims: Mutex<Claims>,
    /// The highest dirty ratio in each directory, in percent.
    dirtiest_percent: Mutex<BTreeMap<DirIndex, i64>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex
        .lock()
        .expect("another cleaner thread broke an invariant")
}

/// One shard of the log cleaner.
pub struct Cleaner {
    broker: Broker,
    owner: Owner,
    /// The index of this shard's log directory.
    dir: DirIndex,
    shared: Arc<SharedState>,
    prng: Prng,
    jobs: VecDeque<CleaningJob>,
    next_scan_at: Instant,
    /// The bytes of I/O in excess of the throttle, and when they were counted.
    excess_bytes: f64,
    excess_counted_at: Instant,
    /// When to check the throttle again.
    next_step_at: Instant,
    stopped: bool,
}

impl Cleaner {
    pub fn sharded(broker: &Broker, mut prng: Prng, now: Now) -> Sharded<Cleaner> {
        let dirs = broker.partitions.dirs.all().len();
        let shared = Arc::new(SharedState {
            scan_locks: (0..dirs).map(|_| Mutex::default()).collect(),
            claims: Mutex::new(Claims::new(broker.partitions.clone())),
            dirtiest_percent: Mutex::default(),
        });
        let shard = |owner| {
            let prng = shard_prng(owner, &mut prng);
            Cleaner::new(broker.clone(), owner, shared.clone(), prng, now)
        };
        Sharded::new(dirs * broker.view.settings.threads.cleaners, shard, route)
    }

    fn new(
        broker: Broker,
        owner: Owner,
        shared: Arc<SharedState>,
        prng: Prng,
        now: Now,
    ) -> Cleaner {
        let layers = broker.view.layers();
        let is_enabled = layers.current().get(keys::LOG_CLEANER_ENABLE)
            && layers.current().get(keys::LOG_CLEANER_THREADS) > 0;
        Cleaner {
            next_scan_at: if is_enabled {
                now.mono + layers.current().millis(keys::LOG_CLEANER_BACKOFF_MS)
            } else {
                Instant::NEVER
            },
            dir: broker.partitions.dirs.dir_of_shard(owner.index),
            broker,
            prng,
            owner,
            shared,
            jobs: VecDeque::new(),
            excess_bytes: 0.0,
            excess_counted_at: now.mono,
            next_step_at: now.mono,
            stopped: false,
        }
    }

    fn jobs_max(&self) -> usize {
        let view = &self.broker.view;
        view.settings
            .threads
            .concurrent_cleanings(view.layers().current())
    }

    /// Starts as many cleanings as allowed, dirtiest logs first.
    fn scan(&mut self, now: Now, out: &mut Outbox) {
        let jobs_max = self.jobs_max();
        let layers = self.broker.view.layers();
        self.next_scan_at = now.mono + layers.current().millis(keys::LOG_CLEANER_BACKOFF_MS);

        let shard_capacity = jobs_max
            .div_ceil(self.broker.view.settings.threads.cleaners)
            .saturating_sub(self.jobs.len());
        if shard_capacity == 0 {
            return;
        }

        let shared = self.shared.clone();
        let _scan_guard = lock(&shared.scan_locks[self.dir]);
        if !lock(&shared.claims).has_capacity(self.owner.index, jobs_max) {
            return;
        }

        let mut candidates = self.find_candidates(now, out);
        self.update_metrics(now);
        candidates.sort_by(|a, b| {
            let ratio = |candidate: &Candidate| candidate.cleanable.dirty_ratio();
            ratio(b).total_cmp(&ratio(a))
        });

        let prepared: Vec<Candidate> = candidates
            .into_iter()
            .filter_map(|candidate| candidate.prepare(&self.broker, now, out))
            .take(shard_capacity)
            .collect();
        for candidate in prepared {
            self.start_cleaning(candidate, jobs_max, now, out);
        }
    }

    /// Updates the metrics with the results of the last scan.
    fn update_metrics(&self, now: Now) {
        let counts = &self.broker.view.counts.cleaner;
        let uncleanable = self.broker.partitions.open_partitions_where(|hosted| {
            hosted.is_compacted() && !hosted.may(Activity::Compact)
        });
        counts.record_scan(now.mono, uncleanable.iter().map(|(_, hosted)| hosted.dir()));
        let dirtiest_percent = lock(&self.shared.dirtiest_percent).values().copied().max();
        counts.dirtiest_percent.set(dirtiest_percent.unwrap_or(0));
    }

    /// The logs that need cleaning. Also corrects checkpoints that are inconsistent with their logs.
    fn find_candidates(&mut self, now: Now, out: &mut Outbox) -> Vec<Candidate> {
        let mut found = Vec::new();
        let mut is_checkpoint_stale = false;
        let mut max_dirty_ratio = 0.0;
        let mut logs = self.broker.partitions.hosted_in(self.dir);
        logs.retain(|(_, hosted)| hosted.is_compacted() && hosted.dir() == self.dir);
        for (id, hosted) in logs {
            let is_busy =
                lock(&self.shared.claims).contains(id) || hosted.future_replica().is_some();
            let dir = self.broker.partitions.dirs.get(hosted.dir());
            let is_unavailable = dir.is_offline() || dir.health.is_stalled();
            if is_busy || is_unavailable || !hosted.may(Activity::Compact) {
                continue;
            }

            // Find the range that may be cleaned.
            self.flush_closed_segments(id, &hosted, now, out);
            let cleaned_to = hosted.cleaned_to();
            let high_watermark = hosted.partition.high_watermark();
            let partitions = &self.broker.partitions;
            let end = partitions.removable_end(&hosted, high_watermark, now.mono);
            let checked = hosted.partition.with_log(|log| {
                contain_panic(|| {
                    cleanable_range(log, cleaned_to, end, now).map_err(CleanError::Fault)
                })
            });
            match checked {
                Some(Ok((cleanable, is_due))) => {
                    if cleanable.is_reset {
                        hosted.lower_cleaned_to(cleanable.first_dirty);
                        is_checkpoint_stale = true;
                    }
                    max_dirty_ratio = cleanable.dirty_ratio().max(max_dirty_ratio);

                    // Tombstones that were kept for other replicas need another cleaning, even if the log has no new
                    // records.
                    let held_from = self.tombstones_held_from(&hosted, now);
                    let held_from = held_from.min(hosted.partition.held_for_copies(now.mono));
                    let are_released = hosted.held_tombstones().are_released(held_from);
                    let is_repeatable = cleanable.first_dirty <= cleanable.first_uncleanable;
                    if is_due || (are_released && is_repeatable) {
                        found.push(Candidate {
                            id,
                            hosted,
                            cleanable,
                            high_watermark,
                            held_from,
                        });
                    }
                }
                None => {}
                Some(Err(error)) => self.on_error(&hosted, error, out),
            }
        }

        if is_checkpoint_stale {
            self.write_checkpoint(out);
        }
        lock(&self.shared.dirtiest_percent).insert(self.dir, (100.0 * max_dirty_ratio) as i64);
        found
    }

    /// The offset from which another replica may lack the tombstones and markers.
    fn tombstones_held_from(&self, hosted: &Hosted, now: Now) -> Offset {
        let view = &self.broker.view;
        let partition = &hosted.partition;
        // In this order, the image is at least as new as its offset.
        let layers = view.layers();
        let metadata_offset = view.published_offset();
        let image = view.image();

        let Some(assigned) = image
            .topics
            .partition(partition.id.topic_id, partition.id.partition)
        else {
            return Offset::ZERO;
        };

        let config = layers.current();
        let waits = config.get(keys::LOG_CLEANER_WAIT_FOR_REPLICAS);
        if assigned.replicas.len() == 1 || !waits || planted(Plant::UnreplicatedTombstone) {
            return Offset::MAX;
        }

        let has_no_ops = config.get(keys::METADATA_MAX_IDLE_INTERVAL_MS) > 0;
        let current = Observation {
            at: now.mono,
            high_watermark: partition.high_watermark(),
            metadata_offset: has_no_ops.then_some(metadata_offset),
            are_all_in_sync: assigned.replicas.iter().all(|id| assigned.isr.contains(id)),
        };
        let retention_ms = partition.with_log(|log| log.options().delete_retention_ms);
        let retention = Duration::from_millis(retention_ms.unwrap_or(0).max(0) as u64);
        let mut held = hosted.held_tombstones();
        held.set_replicas(&assigned.replicas, &assigned.directories);
        held.observe(current, retention)
    }

    /// Flushes segments that a crash left unflushed, since those are not cleaned. Usually there are none.
    fn flush_closed_segments(
        &self,
        id: TopicIdPartition,
        hosted: &Hosted,
        now: Now,
        out: &mut Outbox,
    ) {
        let flushed = match hosted.partition.with_log(Log::start_flush_of_closed) {
            Some(Ok(Some(flush))) => hosted.partition.make_durable(&flush, now),
            Some(Err(fault)) => Err(AppendFailure::Fault(fault)),
            Some(Ok(None)) | None => return,
        };
        match flushed {
            Ok(true) => self.broker.waiting.wake(id, out),
            Err(AppendFailure::Fault(fault)) => self.broker.partitions.on_fault(fault, out),
            Ok(false) | Err(AppendFailure::Rejected(..)) => {}
        }
    }

    /// Claims a candidate and begins its cleaning, unless other shards have used up the limit meanwhile.
    fn start_cleaning(
        &mut self,
        candidate: Candidate,
        jobs_max: usize,
        now: Now,
        out: &mut Outbox,
    ) {
        let Candidate {
            id,
            hosted,
            cleanable,
            high_watermark,
            held_from,
        } = candidate;

        if !lock(&self.shared.claims).claim(id, self.owner.index, jobs_max) {
            return;
        }

        let options = self.cleaner_options(jobs_max);
        let started = hosted.partition.with_log(|log| {
            contain_panic(|| log.begin_cleaning(&cleanable, high_watermark, now.wall, &options))
        });
        if !matches!(started, Some(Ok(_))) {
            lock(&self.shared.claims).release(id);
        }
        match started {
            Some(Ok(mut cleaning)) => {
                cleaning.hold_tombstones_from(held_from);
                let dedupe_bytes = options.dedupe_buffer_bytes as i64;
                self.count_dedupe_bytes(dedupe_bytes);
                self.jobs.push_back(CleaningJob {
                    id,
                    hosted,
                    cleaning,
                    started_at: now.mono,
                    steps: 0,
                    dedupe_bytes,
                });
            }
            Some(Err(error)) => self.on_error(&hosted, error, out),
            None => {}
        }
    }

    /// Each cleaning gets an equal share of the buffers, however many are running.
    fn cleaner_options(&mut self, jobs_max: usize) -> CleanerOptions {
        let layers = self.broker.view.layers();
        let config = layers.current();
        let jobs = jobs_max as u64;
        let cleaner_key = &self.broker.view.settings.cleaner_key;
        CleanerOptions {
            dedupe_buffer_bytes: self.broker.view.memory_budget().dedupe_bytes(config) / jobs,
            dedupe_buffer_load_factor: config.get(keys::LOG_CLEANER_IO_BUFFER_LOAD_FACTOR),
            io_buffer_bytes: config.get(keys::LOG_CLEANER_IO_BUFFER_SIZE).max(0) as usize
                / jobs_max
                / 2,
            secret: cleaner_key.secret(self.prng.next_u64()),
        }
    }

    /// Runs one step of the next job.
    fn step_next_job(&mut self, now: Now, out: &mut Outbox) {
        let Some(mut job) = self.jobs.pop_front() else {
            return;
        };

        // The log may have been removed, moved or reconfigured since the last step.
        let hosted = self.broker.partitions.hosted_if_open(job.id);
        let is_still_cleanable = hosted.is_some_and(|hosted| Arc::ptr_eq(&hosted, &job.hosted))
            && job.hosted.future_replica().is_none()
            && job.hosted.dir() == self.dir
            && job.hosted.rules().check.compacted;

        job.steps += 1;
        let step_result = if is_still_cleanable {
            let _scope = job.hosted.partition.scope();
            if job.cleaning.is_swapping() {
                job.cleaning.step()
            } else {
                contain_panic(|| job.cleaning.step())
            }
        } else {
            Err(CleanError::LogChanged)
        };

        match step_result {
            Ok(CleanStep::Worked { bytes }) => {
                self.throttle(bytes, now);
                self.jobs.push_back(job);
            }
            Ok(CleanStep::Ready) => self.swap_segments(job, now, out),
            Ok(CleanStep::Done { cleaned_to }) => self.finish_cleaning(job, cleaned_to, now, out),
            Err(error) => self.abandon_cleaning(job, error, out),
        }
    }

    /// Delays the next step until recent I/O is within the rate. It rechecks at least once a second, because the rate
    /// may change.
    fn throttle(&mut self, bytes: u64, now: Now) {
        let layers = self.broker.view.layers();
        let config = layers.current();
        let rate = config
            .get(keys::LOG_CLEANER_IO_MAX_BYTES_PER_SECOND)
            .max(1.0)
            * lock(&self.shared.claims).fraction_of(self.owner.index);
        let elapsed = now.mono.since(self.excess_counted_at).as_secs_f64();
        self.excess_bytes = (self.excess_bytes - elapsed * rate).max(0.0) + bytes as f64;
        self.excess_counted_at = now.mono;
        let pause = (self.excess_bytes / rate).min(THROTTLE_PAUSE_SECS_MAX);
        self.next_step_at = now.mono + Duration::from_secs_f64(pause);
    }

    /// Replaces a group of segments by their cleaned copy. The check for a move is repeated under the partition's lock.
    fn swap_segments(&mut self, mut job: CleaningJob, now: Now, out: &mut Outbox) {
        let is_purging = job.cleaning.is_purging();
        let cleaning = &mut job.cleaning;
        let hosted = &job.hosted;
        let swap = |log: &mut Log| match hosted.future_replica() {
            None => log.replace_segments(cleaning, now),
            Some(_) => Ok(false), // it is copied as it is
        };
        let swapped = if is_purging {
            hosted.partition.with_log_for_purge(now.mono, swap)
        } else {
            hosted.partition.with_log(swap)
        };
        match swapped {
            Some(Ok(true)) => self.jobs.push_back(job),
            Some(Ok(false)) | None => self.abandon_cleaning(job, CleanError::LogChanged, out),
            Some(Err(fault)) => self.abandon_cleaning(job, CleanError::Fault(fault), out),
        }
    }

    /// Reports a complete cleaning, stores its checkpoint, and passes the turn on.
    fn finish_cleaning(
        &mut self,
        job: CleaningJob,
        cleaned_to: Offset,
        now: Now,
        out: &mut Outbox,
    ) {
        let name = job.hosted.partition.name.clone();
        let stats = job.cleaning.stats();
        info!(
            partition = %name,
            to = cleaned_to.0,
            keys = stats.keys,
            records = stats.records_read,
            kept = stats.records_kept,
            held_for_replicas = stats.held,
            bytes = stats.bytes_read,
            bytes_kept = stats.bytes_written,
            steps = job.steps,
            ms = now.mono.since(job.started_at).as_millis() as u64,
            "cleaned"
        );
        if stats.keyless > 0 {
            warn!(partition = %name, records = stats.keyless, "records without a key were dropped");
        }

        let elapsed = now.mono.since(job.started_at);
        let counts = &self.broker.view.counts.cleaner;
        counts.record_cleaning(elapsed, stats.bytes_read, stats.bytes_written);
        job.hosted.held_tombstones().record_cleaning(&stats);

        // Under the lock, no truncation comes between the check and the new offset.
        job.hosted.partition.with_log(|_| {
            if !job.cleaning.is_outdated() {
                job.hosted.set_cleaned_to(cleaned_to);
            }
        });
        self.write_checkpoint(out);

        // The memory is freed before another shard can start a cleaning in its place.
        drop(job.cleaning);
        self.count_dedupe_bytes(-job.dedupe_bytes);
        let mut claims = lock(&self.shared.claims);
        claims.release(job.id);

        // There may be more to clean, in this log or another.
        self.next_scan_at = now.mono;
        if let Some(shard) = claims.next_in_other_dir(self.owner.index) {
            out.post(CleanerEvent::Scan { shard });
            self.next_scan_at += TURN_DELAY;
        }
    }

    /// Ends a cleaning without raising the checkpoint, and removes its unfinished files.
    fn abandon_cleaning(&mut self, job: CleaningJob, error: CleanError, out: &mut Outbox) {
        self.count_dedupe_bytes(-job.dedupe_bytes);
        let CleaningJob {
            id,
            hosted,
            cleaning,
            ..
        } = job;
        let removed = cleaning.abandon();
        let swapped = hosted.partition.with_log(Log::complete_swap);
        let abandoned = removed.and(swapped.unwrap_or(Ok(())));
        self.on_error(&hosted, error, out);
        lock(&self.shared.claims).release(id);
        if let Err(fault) = abandoned {
            self.broker.partitions.on_fault(fault, out);
        }
    }

    fn count_dedupe_bytes(&self, change: i64) {
        self.broker.view.counts.cleaner.dedupe_bytes.add(change);
    }

    fn on_error(&mut self, hosted: &Hosted, error: CleanError, out: &mut Outbox) {
        match error {
            // The log was deleted or truncated. The next scan reconsiders it.
            CleanError::LogChanged => {}
            CleanError::Fault(fault) => self.broker.partitions.on_fault(fault, out),
            CleanError::Uncleanable(reason) => {
                let name = &hosted.partition.name;
                warn!(partition = %name, "the log will not be cleaned until it is repaired or reopened: {reason}");
                hosted.condition.set(Defect::FailedCleaning, true);
            }
        }
    }

    fn write_checkpoint(&self, out: &mut Outbox) {
        let partitions = &self.broker.partitions;
        partitions.rewrite_checkpoint(self.dir, out, Partitions::write_cleaner_offsets);
    }
}

/// Turns a panic into an uncleanable log. The same records would otherwise halt every replica, again after each restart.
///
/// `work` may only read the log and write `.cleaned` files, which the next start removes. A panic while segments are
/// replaced may leave the files inconsistent, so it still halts the node, whose recovery completes the replacement.
fn contain_panic<T>(work: impl FnOnce() -> Result<T, CleanError>) -> Result<T, CleanError> {
    let reason = "the cleaner panicked, which is a bug in Milena";
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|_| Err(CleanError::Uncleanable(reason.into())))
}

fn route(event: CleanerEvent, count: usize, deliver: DeliverFn<'_, CleanerEvent>) {
    match event {
        CleanerEvent::Scan { shard } => deliver(shard, event),
        CleanerEvent::Reconfigured | CleanerEvent::Stop => broadcast(count, deliver, || event),
    }
}

/// The cleanable range of a log below `end`, and whether it needs cleaning.
fn cleanable_range(
    log: &mut Log,
    cleaned_to: Option<Offset>,
    end: Offset,
    now: Now,
) -> Result<(Cleanable, bool), Fault> {
    let cleanable = log.cleanable(cleaned_to, end, now.wall)?;
    let is_due = cleanable.is_due(log.options().min_cleanable_dirty_ratio);
    Ok((cleanable, is_due))
}

impl Mailbox for Cleaner {
    type Event = CleanerEvent;

    fn step(&mut self, event: CleanerEvent, now: Now, out: &mut Outbox) {
        match event {
            CleanerEvent::Reconfigured => {
                if self.next_scan_at != Instant::NEVER {
                    let layers = self.broker.view.layers();
                    self.next_scan_at = self
                        .next_scan_at
                        .min(now.mono + layers.current().millis(keys::LOG_CLEANER_BACKOFF_MS));
                }
            }
            CleanerEvent::Scan { .. } if self.stopped => {}
            CleanerEvent::Scan { .. } => self.scan(now, out),
            CleanerEvent::Stop => {
                for job in std::mem::take(&mut self.jobs) {
                    self.abandon_cleaning(job, CleanError::LogChanged, out);
                }
                self.stopped = true;
            }
        }
    }

    fn tick(&mut self, now: Now, out: &mut Outbox) {
        if self.next_scan_at <= now.mono {
            self.scan(now, out);
        }
        if self.next_step_at <= now.mono && !self.jobs.is_empty() {
            self.throttle(0, now);
            if self.next_step_at <= now.mono {
                self.step_next_job(now, out);
            }
        }
    }

    fn deadline(&self) -> Instant {
        if self.jobs.is_empty() {
            self.next_scan_at
        } else {
            self.next_scan_at.min(self.next_step_at)
        }
    }

    fn disk_use(&self) -> DiskUse {
        DiskUse::Directory(self.dir)
    }

    fn is_finished(&self) -> bool {
        self.stopped
    }
}
