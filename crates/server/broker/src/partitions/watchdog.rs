//! Isolates log directories that do not respond, and finally gives them up if other brokers can take over.
//!
//! Taking a directory offline lasts until the next restart, whereas Apache Kafka resumes when the device does. So it is
//! done only if every partition in it is known to be better off.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use milena_base::{BrokerId, Instant, Now, Uuid};
use milena_health::{DirState, Directory, Hang, PauseDetector, STALLED_AFTER, Successors};
use milena_log::Fault;
use tracing::{info, warn};

use super::Partitions;
use super::dirs::Dir;
use crate::dir_index::DirIndex;
use crate::events::metadata::{HealthEvent, LifecycleEvent};
use crate::events::replication::InSyncEvent;
use crate::events::reply::Outbox;

/// The longest time between two checks.
pub const WATCHDOG_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// After this long without a write, the broker is not ready.
const HUNG_AFTER: Duration = Duration::from_secs(5);
/// After this long, the followers are asked about their disks.
const INQUIRY_AFTER: Duration = Duration::from_secs(20);
/// After this long, the partitions move to other leaders.
const FAILOVER_AFTER: Duration = Duration::from_secs(30);
/// How often both are repeated. They scan all partitions.
const REVIEW_INTERVAL: Duration = Duration::from_secs(2);

/// Monitors all directories. The I/O layer drives it, because it owns the clock.
pub struct IoWatchdog {
    partitions: Arc<Partitions>,
    dirs: Vec<Directory>,
    pauses: PauseDetector,
    /// Since when the metadata log has been stalled.
    metadata_stalled_at: Option<Instant>,
    next_review: Instant,
}

/// A disk that can hang.
#[derive(Clone, Copy)]
enum WatchedDisk {
    LogDir(DirIndex),
    MetadataLog,
}

impl WatchedDisk {
    /// Whether a hang of this disk affects the partitions in a directory. All of them depend on the metadata log.
    fn affects(self, dir: DirIndex) -> bool {
        match self {
            WatchedDisk::LogDir(index) => index == dir,
            WatchedDisk::MetadataLog => true,
        }
    }
}

/// What giving up a disk would mean for its partitions.
#[derive(Default)]
struct Prospects {
    /// The in-sync followers of those that this broker leads.
    followers: BTreeSet<BrokerId>,
    /// Whether one of those has a healthy follower, and whether one has too few for writes to succeed.
    has_successor: bool,
    lacks_successors: bool,
    /// Whether a partition needs this replica to reach `min.insync.replicas`.
    needs_replica: bool,
}

impl IoWatchdog {
    pub fn new(partitions: Arc<Partitions>) -> IoWatchdog {
        IoWatchdog {
            dirs: vec![Directory::default(); partitions.dirs.all().len()],
            partitions,
            pauses: PauseDetector::default(),
            metadata_stalled_at: None,
            next_review: Instant::ZERO,
        }
    }

    /// Checks all directories and returns whether any I/O is in progress. Call it every few milliseconds while that is
    /// true, and at least every [`WATCHDOG_INTERVAL_MAX`].
    pub fn check(&mut self, now: Now, out: &mut Outbox) -> bool {
        let now = now.mono;
        let was_paused = self.pauses.observe(now);
        self.pauses.expect(now + WATCHDOG_INTERVAL_MAX);
        for index in self.partitions.dirs.indexes() {
            self.observe_dir(index, was_paused, now, out);
        }
        self.observe_metadata_log(was_paused, now, out);
        let partitions = &self.partitions;
        let is_any_slow = partitions.dirs.all().iter().any(|dir| dir.health.is_slow());
        partitions
            .has_slow_dir
            .store(is_any_slow, Ordering::Release);
        let hang = self.hang(now);
        partitions.view.status.update(|status| {
            status.hang = hang;
            status.tick(now);
        });
        if now >= self.next_review {
            self.review(now, out);
        }
        !self.dirs.iter().all(Directory::is_idle)
    }

    fn observe_dir(&mut self, index: DirIndex, was_paused: bool, now: Instant, out: &mut Outbox) {
        let dir = self.partitions.dirs.get(index);
        let state = self.dirs[index].observe(dir.health.sample(), was_paused, now);
        let previous = dir.health.publish(&self.dirs[index], state, now);
        let path = dir.log_dir.path().display();
        if previous != DirState::Responsive && state == DirState::Responsive {
            out.post(InSyncEvent::DirectoryResponsive);
        }
        if !previous.is_stalled() && state.is_stalled() {
            warn!(
                "log directory {path} has not responded for {} s: writes to it are blocked, while other directories \
                 are still served; check its device",
                STALLED_AFTER.as_secs()
            );
        }
        if previous.is_stalled() && !state.is_stalled() {
            let suffix = if dir.is_offline() {
                "; it stays offline until the next restart"
            } else {
                ""
            };
            info!("log directory {path} is responding again{suffix}");
            self.on_hang_ended(Hang::Directories, now, out);
        }
    }

    /// The directories may not show this hang: the metadata log can have its own disk, and housekeeping can be blocked
    /// in a sync that is not counted.
    fn observe_metadata_log(&mut self, was_paused: bool, now: Instant, out: &mut Outbox) {
        if self.partitions.is_metadata_stalled(now) {
            let since = self.metadata_stalled_at.filter(|_| !was_paused);
            self.metadata_stalled_at = since.or(Some(now));
        } else if self.metadata_stalled_at.take().is_some() {
            self.on_hang_ended(Hang::MetadataLog, now, out);
        }
    }

    fn metadata_blocked_for(&self, now: Instant) -> Duration {
        self.metadata_stalled_at
            .map_or(Duration::ZERO, |at| now.since(at) + STALLED_AFTER)
    }

    fn online_dirs(&self) -> impl Iterator<Item = (DirIndex, &Directory)> {
        let dirs = self.partitions.dirs.indexes().zip(&self.dirs);
        dirs.filter(|(index, _)| !self.partitions.dirs.get(*index).is_offline())
    }

    fn hang(&self, now: Instant) -> Option<Hang> {
        let shortest = self
            .online_dirs()
            .map(|(_, dir)| dir.writes_blocked_for(now))
            .min();
        if shortest.is_some_and(|time| time >= HUNG_AFTER) {
            return Some(Hang::Directories);
        }
        (self.metadata_blocked_for(now) >= HUNG_AFTER).then_some(Hang::MetadataLog)
    }

    /// Looks for successors for each disk that has been blocked for long.
    fn review(&mut self, now: Instant, out: &mut Outbox) {
        let dirs = self
            .online_dirs()
            .map(|(index, dir)| (WatchedDisk::LogDir(index), dir.blocked_for(now)));
        let disks = dirs.chain([(WatchedDisk::MetadataLog, self.metadata_blocked_for(now))]);
        let blocked: Vec<_> = disks.filter(|(_, time)| *time >= INQUIRY_AFTER).collect();
        if blocked.is_empty() || self.partitions.view.status.read(|it| it.has_resigned()) {
            return;
        }
        self.next_review = now + REVIEW_INTERVAL;
        let mut followers = BTreeSet::new();
        for (disk, blocked_for) in blocked {
            let prospects = self.prospects(disk, now);
            if blocked_for >= FAILOVER_AFTER && prospects.has_successor {
                self.fail_over(disk, &prospects, out);
            }
            followers.extend(prospects.followers);
        }
        if !followers.is_empty() {
            out.post(LifecycleEvent::Health(HealthEvent::CheckDisks(followers)));
        }
    }

    /// Examines the partitions that depend on a disk.
    fn prospects(&self, disk: WatchedDisk, now: Instant) -> Prospects {
        let image = self.partitions.view.image();
        let node = self.partitions.view.node();
        let affected = self
            .partitions
            .open_partitions_where(|hosted| disk.affects(hosted.dir()));
        let successors = self.partitions.successors();
        let mut prospects = Prospects::default();
        for (id, hosted) in affected {
            let Some(partition) = image.topics.partition(id.topic_id, id.partition) else {
                continue;
            };
            let min_isr = hosted.rules().min_isr.max(1) as usize;
            prospects.needs_replica |= partition.replicas.len() <= min_isr;
            if partition.leader == node {
                let healthy = successors.count(&image, partition, now);
                prospects.has_successor |= healthy > 0;
                prospects.lacks_successors |= healthy < min_isr;
                prospects
                    .followers
                    .extend(partition.isr.iter().filter(|id| **id != node));
            }
        }
        prospects
    }

    /// Fencing ends with the hang. It affects all partitions, so it needs successors for those that still work.
    fn fail_over(&self, disk: WatchedDisk, prospects: &Prospects, out: &mut Outbox) {
        let dirs = &self.partitions.dirs;
        let is_responsive = |dir: &Dir| !dir.is_offline() && !dir.health.is_stalled();
        match disk {
            WatchedDisk::LogDir(_) if !dirs.all().iter().any(is_responsive) => {
                self.resign(Hang::Directories, out)
            }
            _ if prospects.lacks_successors => {}
            WatchedDisk::LogDir(_) if prospects.needs_replica => {}
            WatchedDisk::LogDir(index) => {
                let error = std::io::ErrorKind::TimedOut.into();
                let fault = Fault::new(dirs.get(index).log_dir.path(), error);
                self.partitions.take_offline(&fault, out);
            }
            WatchedDisk::MetadataLog => self.resign(Hang::MetadataLog, out),
        }
    }

    fn resign(&self, cause: Hang, out: &mut Outbox) {
        if !self.partitions.view.status.update(|it| it.resign(cause)) {
            return;
        }
        match cause {
            Hang::Directories => warn!(
                "all log directories are unresponsive: other brokers lead the partitions until one recovers"
            ),
            Hang::MetadataLog => warn!(
                "the metadata log is unresponsive: other brokers lead the partitions until it recovers"
            ),
        }
        out.post(LifecycleEvent::DisksStalled(true));
    }

    fn on_hang_ended(&self, hang: Hang, now: Instant, out: &mut Outbox) {
        if self
            .partitions
            .view
            .status
            .update(|it| it.on_hang_ended(hang, now))
        {
            out.post(LifecycleEvent::DisksStalled(false));
        }
    }
}

impl Partitions {
    fn successors(&self) -> MutexGuard<'_, Successors> {
        self.successors
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the log directories that a peer has reported as writable.
    pub fn on_writable_dirs(&self, broker: BrokerId, dirs: &[Uuid], now: Instant) {
        self.successors().on_response(broker, dirs, now);
    }
}
