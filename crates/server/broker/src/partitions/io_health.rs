//! Detects unresponsive log directories. An append normally writes to the page cache in microseconds, but a frozen,
//! full or broken device can block it indefinitely, and it cannot be cancelled.
//!
//! A thread registers its I/O in a directory with [`IoHealth::begin_io`]. If I/O is in progress and none completes, the
//! directory is isolated in stages. First, its requests move to a dedicated thread. Then background work skips it.
//! Finally, its partitions move to other leaders if possible.
//!
//! Syncs are counted separately, because appends to the page cache still complete while a sync hangs. They run on
//! threads of their own, so they skip the first stage. So does background work that holds no partition's lock, such as
//! a checkpoint, which takes longer than an append even on a healthy device. While only syncs hang, new records are
//! still replicated, from and to the directory. Otherwise the failover would lose those that were acknowledged meanwhile.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use milena_base::{Instant, Now, TopicIdPartition};
use milena_log::Fault;
use tracing::{info, warn};

use super::Partitions;
use super::dirs::Dir;
use super::hosted::Hosted;
use crate::events::coordinators::Deferred;
use crate::events::metadata::LifecycleEvent;
use crate::events::replication::InSyncEvent;
use crate::events::reply::Outbox;
use crate::stripes::{Stripes, stripe_key};

/// A directory is slow if I/O is in progress and none has completed for this long. An append takes a thousandth of
/// this.
const SLOW_AFTER: Duration = Duration::from_millis(20);
/// After this long a directory is silent: it is reported in the log, and all mailboxes skip it.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// After this long the directory's partitions move to other leaders.
const FAILOVER_AFTER: Duration = Duration::from_secs(30);
/// How often to check whether other brokers can lead. The check scans all partitions.
const FAILOVER_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long the metadata may take to show a fencing after its disk responds again. It never does if the request has not
/// reached the controller.
const METADATA_CATCH_UP_MAX: Duration = Duration::from_secs(5);
/// A longer gap between checks means that the whole process was paused, which says nothing about a device.
const CHECK_GAP_MAX: Duration = Duration::from_secs(1);

const RESPONSIVE: u8 = 0;
const SLOW: u8 = 1;
const STALLED: u8 = 2;

/// Tracks the I/O in progress in one directory.
#[derive(Default)]
pub struct IoHealth {
    counts: Stripes<IoCounts>,
    sync_counts: IoCounts,
    /// The syncs that appends wait for. They are also in `sync_counts`.
    awaited_sync_counts: IoCounts,
    /// Since when appends or their syncs have been in progress with none completing. Zero if none is.
    writes_blocked_since: AtomicU64,
    stage: AtomicU8,
    /// Whether other I/O than syncs is slow.
    blocks_appends: AtomicBool,
}

#[derive(Default)]
struct IoCounts {
    started: AtomicU64,
    completed: AtomicU64,
}

/// A guard for I/O that may block on the device.
pub struct IoGuard<'a>(&'a IoCounts);

impl Drop for IoGuard<'_> {
    fn drop(&mut self) {
        self.0.completed.fetch_add(1, Ordering::Release);
    }
}

impl IoHealth {
    pub fn begin_io(&self) -> IoGuard<'_> {
        self.begin_io_on_stripe(0)
    }

    /// Registers a sync, or other I/O that blocks no append to the page cache.
    pub fn begin_sync(&self) -> IoGuard<'_> {
        self.sync_counts.started.fetch_add(1, Ordering::Release);
        IoGuard(&self.sync_counts)
    }

    /// Registers a sync that appends wait for.
    pub fn begin_awaited_sync(&self) -> [IoGuard<'_>; 2] {
        let counts = &self.awaited_sync_counts;
        counts.started.fetch_add(1, Ordering::Release);
        [self.begin_sync(), IoGuard(counts)]
    }

    /// Since when producers have been waiting for the device, as of the watchdog's last check. Background syncs do not
    /// count, because flushing a whole segment takes seconds on a healthy device.
    pub(crate) fn writes_blocked_since(&self) -> Option<Instant> {
        let since = Instant(self.writes_blocked_since.load(Ordering::Acquire));
        (since != Instant::ZERO).then_some(since)
    }

    /// A number that grows with each append.
    pub(crate) fn started_io(&self) -> u64 {
        self.sum_counter(|counts| &counts.started)
    }

    /// A number that grows with each completed call of [`IoHealth::begin_sync`].
    pub fn completed_syncs(&self) -> u64 {
        self.sync_counts.completed.load(Ordering::Acquire)
    }

    fn begin_io_on_stripe(&self, stripe: u64) -> IoGuard<'_> {
        let counts = self.counts.get(stripe);
        counts.started.fetch_add(1, Ordering::Release);
        IoGuard(counts)
    }

    fn sum_counter(&self, count: fn(&IoCounts) -> &AtomicU64) -> u64 {
        let counts = self.counts.iter().map(count);
        counts.map(|count| count.load(Ordering::Acquire)).sum()
    }

    /// Whether threads that serve many clients should avoid the directory.
    pub fn is_slow(&self) -> bool {
        self.stage.load(Ordering::Acquire) >= SLOW
    }

    /// Whether all threads should avoid the directory.
    pub fn is_stalled(&self) -> bool {
        self.stage.load(Ordering::Acquire) >= STALLED
    }
}

/// The progress of one kind of I/O at the last check.
#[derive(Clone, Copy, Default)]
struct IoProgress {
    completed: u64,
    was_idle: bool,
    /// Since when I/O has been in progress with none completing.
    busy_since: Instant,
}

impl IoProgress {
    fn update(&mut self, started: u64, completed: u64, was_paused: bool, now: Instant) {
        let is_idle = started == completed;
        if is_idle || self.was_idle || completed != self.completed || was_paused {
            *self = IoProgress {
                completed,
                was_idle: is_idle,
                busy_since: now,
            };
        }
    }
}

/// The state of a directory at the last check.
#[derive(Clone, Copy, Default)]
struct DirState {
    io: IoProgress,
    syncs: IoProgress,
    awaited_syncs: IoProgress,
    /// When to check again whether other brokers can lead.
    next_failover_check: Instant,
}

/// Why a broker has asked to be fenced.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FencingCause {
    /// No log directory is responsive.
    Directories,
    MetadataLog,
}

/// Monitors all directories. The I/O layer drives it, because it owns the clock.
pub struct IoWatchdog {
    partitions: Arc<Partitions>,
    states: Vec<DirState>,
    last_check: Instant,
    fencing_cause: Option<FencingCause>,
    /// When a stalled metadata log next leads to a check whether other brokers can lead.
    metadata_failover_at: Option<Instant>,
    /// When to trust the leaderships again, if the metadata has not shown the fencing by then.
    doubt_ends_at: Instant,
}

impl IoWatchdog {
    pub fn new(partitions: Arc<Partitions>) -> IoWatchdog {
        IoWatchdog {
            states: vec![DirState::default(); partitions.dirs.all().len()],
            partitions,
            last_check: Instant::ZERO,
            fencing_cause: None,
            metadata_failover_at: None,
            doubt_ends_at: Instant::NEVER,
        }
    }

    /// Checks all directories and returns whether any I/O is in progress. Call it every few milliseconds while that is
    /// true, and occasionally otherwise.
    pub fn check(&mut self, now: Now, out: &mut Outbox) -> bool {
        let was_paused = now.mono.since(self.last_check) > CHECK_GAP_MAX;
        self.last_check = now.mono;
        let partitions = self.partitions.clone();
        for (index, dir) in partitions.dirs.all().iter().enumerate() {
            let completed = dir.health.sum_counter(|counts| &counts.completed);
            let started = dir.health.sum_counter(|counts| &counts.started);
            let state = &mut self.states[index];
            state.io.update(started, completed, was_paused, now.mono);
            let completed = dir.health.completed_syncs();
            let started = dir.health.sync_counts.started.load(Ordering::Acquire);
            state.syncs.update(started, completed, was_paused, now.mono);
            let counts = &dir.health.awaited_sync_counts;
            let completed = counts.completed.load(Ordering::Acquire);
            let started = counts.started.load(Ordering::Acquire);
            (state.awaited_syncs).update(started, completed, was_paused, now.mono);
            let since = state.io.busy_since.min(state.awaited_syncs.busy_since);
            let since = if since < now.mono { since.0 } else { 0 };
            (dir.health.writes_blocked_since).store(since, Ordering::Release);
            self.update_stage(index, now, out);
        }
        self.check_metadata_log(was_paused, now, out);
        if now.mono >= self.doubt_ends_at {
            self.doubt_ends_at = Instant::NEVER;
            partitions.set_leadership_in_doubt(false);
        }
        let is_any_slow = partitions.dirs.all().iter().any(|dir| dir.health.is_slow());
        partitions
            .has_slow_dir
            .store(is_any_slow, Ordering::Release);
        let is_idle = |state: &DirState| state.io.was_idle && state.syncs.was_idle;
        !self.states.iter().all(is_idle)
    }

    fn update_stage(&mut self, index: usize, now: Now, out: &mut Outbox) {
        let dir = self.partitions.dirs.get(index);
        let state = &mut self.states[index];
        let blocked_for = now
            .mono
            .since(state.io.busy_since.min(state.syncs.busy_since));
        let blocks_appends = now.mono.since(state.io.busy_since) >= SLOW_AFTER;
        (dir.health.blocks_appends).store(blocks_appends, Ordering::Release);
        let stage = if blocked_for >= STALLED_AFTER {
            STALLED
        } else if blocks_appends {
            SLOW
        } else {
            RESPONSIVE
        };
        let path = dir.log_dir.path().display();
        let previous_stage = dir.health.stage.swap(stage, Ordering::AcqRel);
        if previous_stage > RESPONSIVE && stage == RESPONSIVE {
            out.post(InSyncEvent::DirectoryResponsive);
        }
        if previous_stage < STALLED && stage == STALLED {
            warn!(
                "log directory {path} has not responded for {} s: writes to it are blocked, while other directories \
                 are still served; check its device",
                STALLED_AFTER.as_secs()
            );
        }
        if previous_stage == STALLED && stage < STALLED {
            let suffix = if dir.is_offline() {
                "; it stays offline until the next restart"
            } else {
                ""
            };
            info!("log directory {path} is responding again{suffix}");
            self.end_fencing(FencingCause::Directories, now, out);
        } else if blocked_for >= FAILOVER_AFTER && now.mono >= state.next_failover_check {
            state.next_failover_check = now.mono + FAILOVER_CHECK_INTERVAL;
            if !dir.is_offline() && self.has_failover_candidate(index) {
                self.fail_over(index, out);
            }
        }
    }

    /// The directories may not show this hang: the metadata log can have its own disk, and housekeeping can be blocked
    /// in a sync that is not counted.
    fn check_metadata_log(&mut self, was_paused: bool, now: Now, out: &mut Outbox) {
        if !self.partitions.is_metadata_stalled(now.mono) {
            self.metadata_failover_at = None;
            return self.end_fencing(FencingCause::MetadataLog, now, out);
        }
        let due_at = self.metadata_failover_at.filter(|_| !was_paused);
        let due_at = due_at.unwrap_or(now.mono + (FAILOVER_AFTER - STALLED_AFTER));
        self.metadata_failover_at = Some(due_at);
        if now.mono < due_at || self.fencing_cause.is_some() {
            return;
        }
        self.metadata_failover_at = Some(now.mono + FAILOVER_CHECK_INTERVAL);
        if (0..self.states.len()).any(|index| self.has_failover_candidate(index)) {
            warn!(
                "the metadata log is unresponsive: other brokers lead the partitions until it recovers"
            );
            self.request_fencing(FencingCause::MetadataLog, out);
        }
    }

    fn request_fencing(&mut self, cause: FencingCause, out: &mut Outbox) {
        (self.fencing_cause, self.doubt_ends_at) = (Some(cause), Instant::NEVER);
        self.partitions.set_leadership_in_doubt(true);
        out.post(LifecycleEvent::DisksStalled(true));
    }

    /// Does nothing if the fencing has another cause.
    fn end_fencing(&mut self, cause: FencingCause, now: Now, out: &mut Outbox) {
        if self.fencing_cause.take_if(|it| *it == cause).is_some() {
            self.doubt_ends_at = now.mono + METADATA_CATCH_UP_MAX;
            out.post(LifecycleEvent::DisksStalled(false));
        }
    }

    /// Whether this broker leads a partition in this directory that has another in-sync replica.
    fn has_failover_candidate(&self, index: usize) -> bool {
        let image = self.partitions.view.image();
        let node_id = self.partitions.view.node();
        let has_other_isr = |(id, hosted): &(TopicIdPartition, Arc<Hosted>)| {
            let assigned = image.topics.partition(id.topic_id, id.partition);
            hosted.dir() == index
                && assigned
                    .is_some_and(|p| p.leader == node_id && p.isr.iter().any(|id| *id != node_id))
        };
        self.partitions.all_open().iter().any(has_other_isr)
    }

    /// If other directories are responsive, this one is treated as failed until the next restart. Otherwise the broker
    /// gives up leadership until a directory responds, which needs no restart.
    fn fail_over(&mut self, index: usize, out: &mut Outbox) {
        let dirs = &self.partitions.dirs;
        let path = dirs.get(index).log_dir.path();
        let is_responsive = |dir: &Dir| !dir.is_offline() && !dir.health.is_stalled();
        if dirs.all().iter().any(is_responsive) {
            let error = std::io::ErrorKind::TimedOut.into();
            return self.partitions.take_offline(&Fault::new(path, error), out);
        }
        if self.fencing_cause.is_none() {
            warn!(
                "all log directories are unresponsive: other brokers lead the partitions until one recovers"
            );
            self.request_fencing(FencingCause::Directories, out);
        }
    }
}

impl Partitions {
    /// Whether this broker has given up its leaderships because all its disks hang. The roles may not show that yet,
    /// because the metadata log waits for a disk too.
    pub(crate) fn is_leadership_in_doubt(&self) -> bool {
        self.is_leadership_in_doubt.load(Ordering::Acquire)
    }

    pub(crate) fn set_leadership_in_doubt(&self, is_in_doubt: bool) {
        self.is_leadership_in_doubt
            .store(is_in_doubt, Ordering::Release);
    }

    /// Runs a step of the quorum's mailbox, which may wait for the disk of the metadata log.
    pub fn run_metadata_step<T>(&self, now: Instant, step: impl FnOnce() -> T) -> T {
        let stalls_at = &self.metadata_stalls_at;
        stalls_at.store((now + STALLED_AFTER).0, Ordering::Release);
        let result = step();
        stalls_at.store(Instant::NEVER.0, Ordering::Release);
        result
    }

    /// Whether the metadata log has been waiting for its disk, so that this broker would not learn of another leader.
    pub(crate) fn is_metadata_stalled(&self, now: Instant) -> bool {
        now.0 >= self.metadata_stalls_at.load(Ordering::Acquire)
    }

    /// Whether any log directory is slow.
    pub(crate) fn is_any_slow(&self) -> bool {
        self.has_slow_dir.load(Ordering::Acquire)
    }

    /// Whether a partition's directory is slow.
    pub(crate) fn is_slow(&self, hosted: &Hosted) -> bool {
        self.is_any_slow() && self.dirs.get(hosted.dir()).health.is_slow()
    }

    /// Whether an append would block on a slow directory.
    pub fn would_block(&self, work: &dyn Deferred) -> bool {
        let is_slow = |dir| self.dirs.get(dir).health.is_slow();
        self.is_any_slow() && work.dir().is_some_and(is_slow)
    }

    /// Whether a partition's directory is silent, in which case taking its lock might block forever.
    pub(crate) fn is_stalled(&self, hosted: &Hosted) -> bool {
        self.dirs.get(hosted.dir()).health.is_stalled()
    }

    /// Whether an append in a partition's directory may be waiting for the device, with the lock of its partition.
    pub(crate) fn blocks_appends(&self, hosted: &Hosted) -> bool {
        let health = &self.dirs.get(hosted.dir()).health;
        health.blocks_appends.load(Ordering::Acquire)
    }

    /// Like [`Partitions::begin_io`], but returns `None` if the directory is silent.
    pub(crate) fn begin_io_unless_stalled(&self, hosted: &Hosted) -> Option<IoGuard<'_>> {
        (!self.is_stalled(hosted)).then(|| self.begin_io(hosted))
    }

    /// Registers I/O in a partition's directory that may block on the device.
    pub(crate) fn begin_io(&self, hosted: &Hosted) -> IoGuard<'_> {
        let health = &self.dirs.get(hosted.dir()).health;
        health.begin_io_on_stripe(stripe_key(hosted.partition.id))
    }
}
