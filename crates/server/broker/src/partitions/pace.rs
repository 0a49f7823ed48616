//! Detects unresponsive log directories. An append normally writes to the page cache in microseconds, but a frozen,
//! full or broken device can block it indefinitely, and it cannot be cancelled.
//!
//! A thread registers its I/O in a directory with [`IoHealth::begin`]. If I/O is in progress and none completes, the
//! directory is isolated in stages. First, its requests move to a dedicated thread. Then background work skips it.
//! Finally, its partitions move to other leaders if possible.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use milena_base::{Instant, Now, TopicIdPartition};
use milena_log::Fault;
use tracing::{info, warn};

use super::Partitions;
use super::dirs::Dir;
use super::hosted::Hosted;
use crate::events::coordinators::Deferred;
use crate::events::metadata::LifecycleEvent;
use crate::events::reply::Outbox;
use crate::stripes::{Stripes, key_of};

/// A directory is slow if I/O is in progress and none has completed for this long. An append takes a thousandth of
/// this.
const SLOW_AFTER: Duration = Duration::from_millis(20);
/// After this long a directory is silent: it is reported in the log, and all mailboxes skip it.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// After this long the directory's partitions move to other leaders.
const FAILOVER_AFTER: Duration = Duration::from_secs(30);
/// How often to check whether other brokers can lead. The check scans all partitions.
const FAILOVER_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// A longer gap between checks means that the whole process was paused, which says nothing about a device.
const CHECK_GAP_MAX: Duration = Duration::from_secs(1);

const RESPONSIVE: u8 = 0;
const SLOW: u8 = 1;
const STALLED: u8 = 2;

/// Tracks the I/O in progress in one directory.
#[derive(Default)]
pub struct IoHealth {
    calls: Stripes<IoCounts>,
    stage: AtomicU8,
}

#[derive(Default)]
struct IoCounts {
    begun: AtomicU64,
    ended: AtomicU64,
}

/// A guard for I/O that may block on the device.
pub struct IoGuard<'a>(&'a IoCounts);

impl Drop for IoGuard<'_> {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Ordering::Release);
    }
}

impl IoHealth {
    pub fn begin(&self) -> IoGuard<'_> {
        self.begin_on(0)
    }

    fn begin_on(&self, stripe: u64) -> IoGuard<'_> {
        let calls = self.calls.of(stripe);
        calls.begun.fetch_add(1, Ordering::Release);
        IoGuard(calls)
    }

    fn sum(&self, count: fn(&IoCounts) -> &AtomicU64) -> u64 {
        let counts = self.calls.iter().map(count);
        counts.map(|count| count.load(Ordering::Acquire)).sum()
    }

    /// Whether threads that serve many clients should avoid the directory.
    pub fn is_slow(&self) -> bool {
        self.stage.load(Ordering::Acquire) >= SLOW
    }

    /// Whether all threads should avoid the directory.
    pub fn is_silent(&self) -> bool {
        self.stage.load(Ordering::Acquire) >= STALLED
    }
}

/// The state of a directory at the last check.
#[derive(Clone, Copy, Default)]
struct DirState {
    ended: u64,
    was_idle: bool,
    /// Since when I/O has been in progress with none completing.
    since: Instant,
    /// When to check again whether other brokers can lead.
    next_failover_check: Instant,
}

/// Monitors all directories. The I/O layer drives it, because it owns the clock.
pub struct IoWatchdog {
    partitions: Arc<Partitions>,
    seen: Vec<DirState>,
    last_look: Instant,
    /// Whether this broker asked to be fenced because no directory is responsive.
    gave_way: bool,
}

impl IoWatchdog {
    pub fn new(partitions: Arc<Partitions>) -> IoWatchdog {
        IoWatchdog {
            seen: vec![DirState::default(); partitions.dirs.all().len()],
            partitions,
            last_look: Instant::ZERO,
            gave_way: false,
        }
    }

    /// Checks all directories and returns whether any I/O is in progress. Call it every few milliseconds while that is
    /// true, and occasionally otherwise.
    pub fn look(&mut self, now: Now, out: &mut Outbox) -> bool {
        let stood_still = now.mono.since(self.last_look) > CHECK_GAP_MAX;
        self.last_look = now.mono;
        let partitions = self.partitions.clone();
        for (index, dir) in partitions.dirs.all().iter().enumerate() {
            let ended = dir.pace.sum(|calls| &calls.ended);
            let is_idle = dir.pace.sum(|calls| &calls.begun) == ended;
            let seen = &mut self.seen[index];
            if is_idle || seen.was_idle || ended != seen.ended || stood_still {
                *seen = DirState {
                    ended,
                    was_idle: is_idle,
                    since: now.mono,
                    next_failover_check: now.mono + FAILOVER_AFTER,
                };
            }
            self.judge(index, now, out);
        }
        let slow = partitions.dirs.all().iter().any(|dir| dir.pace.is_slow());
        partitions.any_slow.store(slow, Ordering::Release);
        self.seen.iter().any(|seen| !seen.was_idle)
    }

    fn judge(&mut self, index: usize, now: Now, out: &mut Outbox) {
        let dir = self.partitions.dirs.get(index);
        let seen = &mut self.seen[index];
        let stage = match now.mono.since(seen.since) {
            silence if silence >= STALLED_AFTER => STALLED,
            silence if silence >= SLOW_AFTER => SLOW,
            _ => RESPONSIVE,
        };
        let path = dir.log_dir.path().display();
        let before = dir.pace.stage.swap(stage, Ordering::AcqRel);
        if before < STALLED && stage == STALLED {
            warn!(
                "log directory {path} has not responded for {} s: writes to it are blocked, while other directories \
                 are still served; check its device",
                STALLED_AFTER.as_secs()
            );
        }
        if before == STALLED && stage < STALLED {
            let suffix = if dir.is_offline() {
                "; it stays offline until the next restart"
            } else {
                ""
            };
            info!("log directory {path} is responding again{suffix}");
            if std::mem::take(&mut self.gave_way) {
                out.post(LifecycleEvent::DisksStalled(false));
            }
        } else if now.mono >= seen.next_failover_check {
            seen.next_failover_check = now.mono + FAILOVER_CHECK_INTERVAL;
            if !dir.is_offline() && self.others_can_lead(index) {
                self.give_up(index, out);
            }
        }
    }

    /// Whether this broker leads a partition in this directory that has another in-sync replica.
    fn others_can_lead(&self, index: usize) -> bool {
        let image = self.partitions.view.image();
        let me = self.partitions.view.node().0;
        let can = |(id, hosted): &(TopicIdPartition, Arc<Hosted>)| {
            let assigned = image.topics.partition(id.topic_id, id.partition);
            hosted.dir() == index
                && assigned.is_some_and(|p| p.leader == me && p.isr.iter().any(|id| *id != me))
        };
        self.partitions.all_open().iter().any(can)
    }

    /// If other directories are responsive, this one is treated as failed until the next restart. Otherwise the broker
    /// gives up leadership until a directory responds, which needs no restart.
    fn give_up(&mut self, index: usize, out: &mut Outbox) {
        let dirs = &self.partitions.dirs;
        let path = dirs.get(index).log_dir.path();
        let is_responsive = |dir: &Dir| !dir.is_offline() && !dir.pace.is_silent();
        if dirs.all().iter().any(is_responsive) {
            let error = std::io::ErrorKind::TimedOut.into();
            return self.partitions.take_offline(&Fault::new(path, error), out);
        }
        if !std::mem::replace(&mut self.gave_way, true) {
            warn!(
                "all log directories are unresponsive: other brokers lead the partitions until one recovers"
            );
            out.post(LifecycleEvent::DisksStalled(true));
        }
    }
}

impl Partitions {
    /// Whether any log directory is slow.
    pub(crate) fn is_any_slow(&self) -> bool {
        self.any_slow.load(Ordering::Acquire)
    }

    /// Whether a partition's directory is slow.
    pub(crate) fn is_slow(&self, hosted: &Hosted) -> bool {
        self.is_any_slow() && self.dirs.get(hosted.dir()).pace.is_slow()
    }

    /// Whether an append would block on a slow directory.
    pub fn keeps_waiting(&self, work: &dyn Deferred) -> bool {
        let is_slow = |dir| self.dirs.get(dir).pace.is_slow();
        self.is_any_slow() && work.dir().is_some_and(is_slow)
    }

    /// Whether a partition's directory is silent, in which case taking its lock might block forever.
    pub(crate) fn is_silent(&self, hosted: &Hosted) -> bool {
        self.dirs.get(hosted.dir()).pace.is_silent()
    }

    /// All hosted partitions except those in silent directories.
    pub(crate) fn all_responsive(&self) -> Vec<(TopicIdPartition, Arc<Hosted>)> {
        let mut all = self.all_hosted();
        all.retain(|(_, hosted)| !self.is_silent(hosted));
        all
    }

    /// Like [`Partitions::begin_in`], but returns `None` if the directory is silent.
    pub(crate) fn begin_unless_silent(&self, hosted: &Hosted) -> Option<IoGuard<'_>> {
        (!self.is_silent(hosted)).then(|| self.begin_in(hosted))
    }

    /// Registers I/O in a partition's directory that may block on the device.
    pub(crate) fn begin_in(&self, hosted: &Hosted) -> IoGuard<'_> {
        let pace = &self.dirs.get(hosted.dir()).pace;
        pace.begin_on(key_of(hosted.partition.id))
    }
}
