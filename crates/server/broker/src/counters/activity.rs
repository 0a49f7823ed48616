//! What each mailbox and background thread is doing, and since when. The I/O layer records it. The metrics, the health
//! checks and the thread dump read it.

use std::fmt::{self, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use milena_base::Instant;
use milena_metrics::WindowedStat;

use crate::dir_index::DirIndex;

/// A thread is stuck if it has work, but has made no progress for this long.
pub const STUCK_AFTER: Duration = Duration::from_secs(30);
const LABEL_BYTES_MAX: usize = 47;

/// The disks that a thread may wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskUse {
    /// It does no I/O. It can still wait for a lock that is held during I/O, or for a log that is being opened.
    None,
    /// Only the log directory with this index.
    Directory(DirIndex),
    Any,
}

/// A short name of a piece of work, which needs no allocation.
#[derive(Clone, Copy, Debug)]
pub struct WorkLabel {
    bytes: [u8; LABEL_BYTES_MAX],
    len: u8,
}

impl WorkLabel {
    /// The names of the nested variants with which a value begins. Formatting stops before its first field, so the
    /// label contains no data and costs little.
    pub fn of(value: &impl fmt::Debug) -> WorkLabel {
        let mut label = WorkLabel {
            bytes: [0; LABEL_BYTES_MAX],
            len: 0,
        };
        // The error only ends the formatting.
        let _ = write!(label, "{value:?}");
        label
    }
}

impl Write for WorkLabel {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            let slot = self.bytes.get_mut(usize::from(self.len));
            let is_name = byte.is_ascii_alphabetic() || byte == b'(';
            *slot.filter(|_| is_name).ok_or(fmt::Error)? = byte;
            self.len += 1;
        }
        Ok(())
    }
}

impl fmt::Display for WorkLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = String::from_utf8_lossy(&self.bytes[..usize::from(self.len)]);
        f.write_str(&text.trim_end_matches('(').replace('(', "/"))
    }
}

/// The activity of one thread, or of one mailbox on any thread.
#[derive(Debug)]
pub struct Activity {
    name: String,
    disk_use: DiskUse,
    queued: AtomicUsize,
    state: Mutex<State>,
    step_seconds: WindowedStat,
    queue_delay_seconds: WindowedStat,
}

#[derive(Clone, Copy, Debug)]
struct State {
    /// The step in progress.
    work: Option<WorkLabel>,
    /// When the last step began or ended.
    since: Instant,
    /// When the queue last ceased to be empty.
    queued_since: Instant,
    /// When the thread has to wake.
    wakes_at: Instant,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Activity {
    /// Counts an event, before it is put into the queue.
    pub fn on_queued(&self, now: Instant) {
        let mut state = lock(&self.state);
        if self.queued.fetch_add(1, Ordering::AcqRel) == 0 {
            state.queued_since = now;
        }
    }

    /// Records that an event was taken from the queue.
    pub fn on_dequeued(&self, queued_at: Instant, now: Instant) {
        self.queued.fetch_sub(1, Ordering::AcqRel);
        let delay = now.since(queued_at).as_secs_f64();
        self.queue_delay_seconds.record(delay, now);
    }

    pub fn queued(&self) -> usize {
        self.queued.load(Ordering::Acquire)
    }

    pub fn begin_step(&self, work: WorkLabel, now: Instant) {
        let mut state = lock(&self.state);
        state.work = Some(work);
        state.since = now;
    }

    pub fn end_step(&self, now: Instant) {
        let mut state = lock(&self.state);
        let elapsed = now.since(state.since);
        state.work = None;
        state.since = now;
        drop(state);
        self.step_seconds.record(elapsed.as_secs_f64(), now);
    }

    /// Records when the thread has to wake, so that it is noticed if it does not. A deadline that remains overdue keeps
    /// its age.
    pub fn set_deadline(&self, deadline: Instant, now: Instant) {
        let mut state = lock(&self.state);
        state.wakes_at = if deadline <= now {
            state.wakes_at.min(now)
        } else {
            deadline
        };
    }

    pub fn report(&self, now: Instant) -> ActivityReport {
        let (state, queued) = {
            let state = lock(&self.state);
            (*state, self.queued())
        };
        let elapsed = now.since(state.since);
        let recent =
            |seconds: &WindowedStat| Duration::from_secs_f64(seconds.max(now).unwrap_or(0.0));
        let step = state.work.map_or(Duration::ZERO, |_| elapsed);
        let queue_wait = match queued {
            0 => Duration::ZERO,
            _ => now.since(state.queued_since.max(state.since)),
        };
        // A step may begin after the deadline, if events were queued before it.
        let lateness = state
            .work
            .map_or(now.since(state.wakes_at), |_| Duration::ZERO);
        ActivityReport {
            name: self.name.clone(),
            disk_use: self.disk_use,
            work: state.work,
            elapsed,
            queued,
            blocked_for: step.max(queue_wait).max(lateness),
            step_max: recent(&self.step_seconds).max(step),
            queue_delay_max: recent(&self.queue_delay_seconds).max(queue_wait),
        }
    }
}

/// An [`Activity`] at one moment.
#[derive(Clone, Debug)]
pub struct ActivityReport {
    pub name: String,
    pub disk_use: DiskUse,
    /// The step in progress.
    pub work: Option<WorkLabel>,
    /// The age of that step, or the time since the last one.
    pub elapsed: Duration,
    pub queued: usize,
    /// For how long it has had work without making progress.
    pub blocked_for: Duration,
    /// The longest step of about the last minute, including the one in progress.
    pub step_max: Duration,
    /// The longest wait of an event in the same period.
    pub queue_delay_max: Duration,
}

impl ActivityReport {
    pub fn is_stuck(&self) -> bool {
        self.blocked_for >= STUCK_AFTER
    }
}

impl fmt::Display for ActivityReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        let seconds = self.elapsed.as_secs_f64();
        match self.work {
            Some(work) => write!(f, "{name}: in {work} for {seconds:.3} s")?,
            None if self.is_stuck() => {
                write!(f, "{name}: overdue by {} s", self.blocked_for.as_secs())?
            }
            None => write!(f, "{name}: idle for {seconds:.3} s")?,
        }
        match self.queued {
            0 => Ok(()),
            queued => write!(f, ", {queued} queued"),
        }
    }
}

/// The activities of a node.
#[derive(Debug, Default)]
pub struct Activities(Mutex<Vec<Registration>>);

#[derive(Debug)]
struct Registration {
    activity: Weak<Activity>,
    /// Whether it has metrics. The others come and go, and share their names.
    is_permanent: bool,
}

impl Activities {
    /// Registers a mailbox, or a thread that runs as long as the node. It is removed when the result is dropped.
    pub fn register(&self, name: &str, disk_use: DiskUse) -> Arc<Activity> {
        self.add(name, disk_use, true)
    }

    /// Registers a thread that is started on demand.
    pub fn register_temporary(&self, name: &str, disk_use: DiskUse) -> Arc<Activity> {
        self.add(name, disk_use, false)
    }

    fn add(&self, name: &str, disk_use: DiskUse, is_permanent: bool) -> Arc<Activity> {
        let activity = Arc::new(Activity {
            name: name.to_owned(),
            disk_use,
            queued: AtomicUsize::new(0),
            state: Mutex::new(State {
                work: None,
                since: Instant::ZERO,
                queued_since: Instant::ZERO,
                wakes_at: Instant::NEVER,
            }),
            step_seconds: WindowedStat::default(),
            queue_delay_seconds: WindowedStat::default(),
        });
        let mut all = lock(&self.0);
        all.retain(|it| it.activity.strong_count() > 0);
        all.push(Registration {
            activity: Arc::downgrade(&activity),
            is_permanent,
        });
        activity
    }

    pub fn reports(&self, now: Instant) -> Vec<ActivityReport> {
        self.reports_where(|_| true, now)
    }

    pub(crate) fn permanent_reports(&self, now: Instant) -> Vec<ActivityReport> {
        self.reports_where(|it| it.is_permanent, now)
    }

    pub fn stuck(&self, now: Instant) -> Vec<ActivityReport> {
        let mut all = self.reports(now);
        all.retain(ActivityReport::is_stuck);
        all
    }

    fn reports_where(
        &self,
        predicate: impl Fn(&&Registration) -> bool,
        now: Instant,
    ) -> Vec<ActivityReport> {
        let all = lock(&self.0);
        let matching = all.iter().filter(predicate);
        let activities = matching.filter_map(|it| it.activity.upgrade());
        activities.map(|activity| activity.report(now)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::from_millis(seconds * 1000)
    }

    #[test]
    fn a_label_has_names_but_no_data() {
        assert_eq!(
            WorkLabel::of(&Some(Ok::<_, ()>("secret"))).to_string(),
            "Some/Ok"
        );
    }

    #[test]
    fn a_thread_is_stuck_in_a_step_before_an_event_or_after_its_deadline() {
        let all = Activities::default();
        let stuck = |now| Vec::from_iter(all.stuck(at(now)).iter().map(ToString::to_string));
        let activity = all.register("groups", DiskUse::None);
        assert!(stuck(100).is_empty(), "it is idle");
        activity.on_queued(at(100));
        assert!(stuck(129).is_empty());
        assert_eq!(stuck(130), ["groups: overdue by 30 s, 1 queued"]);
        activity.on_dequeued(at(100), at(131));
        activity.begin_step(WorkLabel::of(&Some(1)), at(131));
        assert!(stuck(160).is_empty());
        assert_eq!(stuck(161), ["groups: in Some for 30.000 s"]);
        activity.end_step(at(163));
        let report = activity.report(at(164));
        assert_eq!(
            (report.step_max.as_secs(), report.queue_delay_max.as_secs()),
            (32, 31)
        );
        activity.set_deadline(at(200), at(164));
        assert!(stuck(229).is_empty());
        assert_eq!(stuck(230).len(), 1);
        drop(activity);
        assert!(stuck(230).is_empty());
    }
}
