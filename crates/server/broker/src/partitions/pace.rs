//! Whether the devices under the log directories answer. An append is a write to the page cache and takes microseconds, but a
//! frozen, full or broken device makes it wait, for seconds or for ever, and nobody can call it back.
//!
//! A thread that works in a directory says so ([`Pace::begin`]). Where work is under way and none ends, others keep away: first
//! requests, which then wait in a thread of the directory's own, then this node's own work. At last the partitions go to
//! other leaders, if there are any.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use milena_base::{Instant, Now, TopicIdPartition};
use milena_log::Fault;
use tracing::{info, warn};

use super::Partitions;
use super::dirs::Dir;
use super::hosted::Hosted;
use crate::events::coordinators::Append;
use crate::events::metadata::LifecycleEvent;
use crate::events::reply::Outbox;

/// A directory is slow when work is under way and none has ended for so long. An append takes a thousandth of it.
const SLOW_AFTER: Duration = Duration::from_millis(20);
/// After so long a directory is silent: it is named in the log, and all mailboxes leave it alone.
const SILENT_AFTER: Duration = Duration::from_secs(2);
/// After so long the directory's partitions go to other leaders.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(30);
/// How often it is looked whether others can lead: that goes through all partitions.
const ASKED_AGAIN_AFTER: Duration = Duration::from_secs(5);
/// Looks that are further apart tell nothing of a device: the whole process stood still.
const LOOKS_APART_MAX: Duration = Duration::from_secs(1);

const ANSWERS: u8 = 0;
const SLOW: u8 = 1;
const SILENT: u8 = 2;

/// What is under way in one directory.
#[derive(Default)]
pub struct Pace {
    begun: AtomicU64,
    ended: AtomicU64,
    stage: AtomicU8,
}

/// Work that may wait for the device, until it is dropped.
pub struct Begun<'a>(&'a Pace);

impl Drop for Begun<'_> {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Ordering::Release);
    }
}

impl Pace {
    pub fn begin(&self) -> Begun<'_> {
        self.begun.fetch_add(1, Ordering::Release);
        Begun(self)
    }

    /// Threads that serve many clients keep away from the directory.
    pub fn is_slow(&self) -> bool {
        self.stage.load(Ordering::Acquire) >= SLOW
    }

    /// All threads keep away from the directory.
    pub fn is_silent(&self) -> bool {
        self.stage.load(Ordering::Acquire) >= SILENT
    }
}

/// What the last look found in a directory.
#[derive(Clone, Copy, Default)]
struct Seen {
    ended: u64,
    was_idle: bool,
    /// Since when something is under way and nothing has ended.
    since: Instant,
    /// When it is next looked whether others can lead.
    asked_again: Instant,
}

/// Looks at the pace of all directories. The edge calls it, since it has the clock.
pub struct PaceWatch {
    partitions: Arc<Partitions>,
    seen: Vec<Seen>,
    last_look: Instant,
    /// This broker asked to be fenced: it has no directory that answers.
    gave_way: bool,
}

impl PaceWatch {
    pub fn new(partitions: Arc<Partitions>) -> PaceWatch {
        PaceWatch {
            seen: vec![Seen::default(); partitions.dirs.all().len()],
            partitions,
            last_look: Instant::ZERO,
            gave_way: false,
        }
    }

    /// Whether something is under way. To be called every few milliseconds while it is, and now and then when nothing is.
    pub fn look(&mut self, now: Now, out: &mut Outbox) -> bool {
        let stood_still = now.mono.since(self.last_look) > LOOKS_APART_MAX;
        self.last_look = now.mono;
        let partitions = self.partitions.clone();
        for (index, dir) in partitions.dirs.all().iter().enumerate() {
            let ended = dir.pace.ended.load(Ordering::Acquire);
            let is_idle = dir.pace.begun.load(Ordering::Acquire) == ended;
            let seen = &mut self.seen[index];
            if is_idle || seen.was_idle || ended != seen.ended || stood_still {
                *seen = Seen {
                    ended,
                    was_idle: is_idle,
                    since: now.mono,
                    asked_again: now.mono + GIVEN_UP_AFTER,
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
            silence if silence >= SILENT_AFTER => SILENT,
            silence if silence >= SLOW_AFTER => SLOW,
            _ => ANSWERS,
        };
        let path = dir.log_dir.path().display();
        let before = dir.pace.stage.swap(stage, Ordering::AcqRel);
        if before < SILENT && stage == SILENT {
            warn!(
                "log directory {path} does not answer for {} s: what is written there waits, other directories are served; look at its device",
                SILENT_AFTER.as_secs()
            );
        }
        if before == SILENT && stage < SILENT {
            let then = if dir.is_offline() {
                "; it stays offline until the next start"
            } else {
                ""
            };
            info!("log directory {path} answers again{then}");
            if std::mem::take(&mut self.gave_way) {
                out.post(LifecycleEvent::GivesWay(false));
            }
        } else if now.mono >= seen.asked_again {
            seen.asked_again = now.mono + ASKED_AGAIN_AFTER;
            if !dir.is_offline() && self.others_can_lead(index) {
                self.give_up(index, out);
            }
        }
    }

    /// Whether a partition in this directory is led here and in sync elsewhere.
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

    /// A directory beside others that answer is given up until the next start, as one that failed. Where there is none, the
    /// broker stands back until its directories answer: nobody has to start it again.
    fn give_up(&mut self, index: usize, out: &mut Outbox) {
        let dirs = &self.partitions.dirs;
        let path = dirs.get(index).log_dir.path();
        let answers = |dir: &Dir| !dir.is_offline() && !dir.pace.is_silent();
        if dirs.all().iter().any(answers) {
            let why = std::io::ErrorKind::TimedOut.into();
            return self.partitions.take_offline(&Fault::new(path, why), out);
        }
        if !std::mem::replace(&mut self.gave_way, true) {
            warn!("no log directory answers: other brokers lead until one does");
            out.post(LifecycleEvent::GivesWay(true));
        }
    }
}

impl Partitions {
    /// Whether the device of any log directory keeps others waiting.
    pub(crate) fn is_any_slow(&self) -> bool {
        self.any_slow.load(Ordering::Acquire)
    }

    /// Whether the directory of a partition keeps others waiting.
    pub(crate) fn is_slow(&self, hosted: &Hosted) -> bool {
        self.is_any_slow() && self.dirs.get(hosted.dir()).pace.is_slow()
    }

    /// Whether the thread that carries out an append would wait for its directory.
    pub fn keeps_waiting(&self, append: &dyn Append) -> bool {
        let is_slow = |dir| self.dirs.get(dir).pace.is_slow();
        self.is_any_slow() && append.dir().is_some_and(is_slow)
    }

    /// Whether the directory of a partition is silent: what takes its lock might wait for ever.
    pub(crate) fn is_silent(&self, hosted: &Hosted) -> bool {
        self.dirs.get(hosted.dir()).pace.is_silent()
    }

    /// All partitions held here except those in silent directories.
    pub(crate) fn all_answering(&self) -> Vec<(TopicIdPartition, Arc<Hosted>)> {
        let mut all = self.all_hosted();
        all.retain(|(_, hosted)| !self.is_silent(hosted));
        all
    }

    /// As [`Partitions::begin_in`]; `None` where the directory is silent.
    pub(crate) fn begin_unless_silent(&self, hosted: &Hosted) -> Option<Begun<'_>> {
        (!self.is_silent(hosted)).then(|| self.begin_in(hosted))
    }

    /// Work in a partition's directory that may wait for the device.
    pub(crate) fn begin_in(&self, hosted: &Hosted) -> Begun<'_> {
        self.dirs.get(hosted.dir()).pace.begin()
    }
}
