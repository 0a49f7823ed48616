//! The work of an active controller that no request triggers, such as fencing a broker whose heartbeats have stopped.
//!
//! The controller has no thread and reads no clock. Each [`Task`] has a due time, and the caller runs
//! [`Controller::tick`] at the earliest one. A task with the interval `Duration::MAX` is not periodic, and runs only
//! when it is scheduled.
//!
//! Requests wait while a task runs, so a large task does a limited part of its work and continues after a short delay.
//! A tick returns one decision at a time, because the next task must see its records.

use std::time::Duration;

use milena_base::{BrokerId, Instant, Now, Timestamp};
use milena_config::keys;
use milena_protocol::NoOpRecord;

use crate::decision::{Decision, RecordList};
use crate::{Controller, QuorumFacts};

/// The delay before a task with remaining work runs again.
const RERUN_DELAY: Duration = Duration::from_millis(10);
const ELR_CHECK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Task {
    /// Appends a NoOpRecord to show other nodes that the log is live. A single node skips it, so that its disk can
    /// idle. So does a cluster with a full disk, whose reserve these records would use up.
    WriteNoOp,
    FenceStaleBroker,
    /// Returns leaderships to the first replica of each partition (`auto.leader.rebalance.enable`).
    ElectPreferred,
    /// Schedules `CompareLogs` periodically, so that a newly set `unclean.leader.election.enable` takes effect.
    ElectUnclean,
    /// Compares the logs of partitions without a leader: after a change, and when a wait ends.
    CompareLogs,
    RemoveExpiredTokens,
    /// Runs when this controller becomes active, and after a change of `min.insync.replicas`.
    CompleteReassignments,
    /// After a migration from ZooKeeper: turns eligible leader replicas on, once every replica is in sync
    /// (`migrated.rs`).
    EnableElr,
    /// Moves leaderships away from impaired brokers, and ends such *demotions* (`demotions.rs`). Runs after a heartbeat
    /// that reports a problem, and after any change during a demotion.
    ReviewDemotions,
}

#[derive(Clone, Copy, Debug)]
struct Timer {
    task: Task,
    interval: Duration,
    due: Instant,
}

/// When each task is due. There are no tasks while the controller is not active.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timers(Vec<Timer>);

impl Timers {
    pub fn start(controller: &Controller, now: Instant) -> Timers {
        let config = controller.layers.fixed();
        let idle =
            Duration::from_millis(config.get(keys::METADATA_MAX_IDLE_INTERVAL_MS).max(0) as u64);
        let balance = config
            .get(keys::LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS)
            .max(0) as u64;
        let balance = Duration::from_secs(balance);

        let intervals = [
            (Task::WriteNoOp, (idle > Duration::ZERO).then_some(idle)),
            (Task::FenceStaleBroker, Some(controller.session_timeout())),
            (
                Task::ElectPreferred,
                config
                    .get(keys::AUTO_LEADER_REBALANCE_ENABLE)
                    .then_some(balance),
            ),
            (
                Task::ElectUnclean,
                Some(config.millis(keys::UNCLEAN_LEADER_ELECTION_INTERVAL_MS)),
            ),
            (Task::CompareLogs, Some(Duration::MAX)),
            (Task::ReviewDemotions, Some(Duration::MAX)),
            (Task::CompleteReassignments, Some(Duration::MAX)),
            (
                Task::RemoveExpiredTokens,
                config
                    .token_secret()
                    .map(|_| config.millis(keys::DELEGATION_TOKEN_EXPIRY_CHECK_INTERVAL_MS)),
            ),
            (
                Task::EnableElr,
                controller.was_migrated().then_some(ELR_CHECK_INTERVAL),
            ),
        ];

        let task = |(task, interval): (Task, Option<Duration>)| {
            interval.map(|interval| Timer {
                task,
                interval,
                due: now + interval,
            })
        };
        let mut timers = Timers(Vec::from_iter(intervals.into_iter().filter_map(task)));

        if controller.state.index.reassigning().next().is_some() {
            timers.complete_reassignments_at(now);
        }
        timers
    }

    pub fn complete_reassignments_at(&mut self, now: Instant) {
        self.run_at(Task::CompleteReassignments, now);
    }

    /// Schedules an immediate check for expired broker sessions.
    pub fn fence_brokers_at(&mut self, now: Instant) {
        self.run_at(Task::FenceStaleBroker, now);
    }

    /// Checks the partitions without a leader as soon as possible.
    pub fn compare_logs_at(&mut self, now: Instant) {
        self.run_at(Task::CompareLogs, now);
    }

    /// Reviews the demotions at this time, or as soon as possible.
    pub fn review_demotions_at(&mut self, at: Instant) {
        self.run_at(Task::ReviewDemotions, at);
    }

    /// Makes a task due at this time, unless it is due earlier. Callers without a clock pass `Instant::ZERO` for "now".
    fn run_at(&mut self, task_to_run: Task, now: Instant) {
        for Timer { task, due, .. } in &mut self.0 {
            if *task == task_to_run {
                *due = now.min(*due);
            }
        }
    }

    pub fn next_deadline(&self) -> Instant {
        let due = self.0.iter().map(|timer| timer.due);
        due.min().unwrap_or(Instant::NEVER)
    }
}

impl Controller {
    /// Brokers without a heartbeat for a third of their session timeout. If the owner detects that such a broker has
    /// exited, it calls [`Controller::presume_exited`].
    pub fn silent_brokers(&self, now: Now) -> Vec<BrokerId> {
        self.heartbeats.silent(now.mono).collect()
    }

    /// The last heartbeat time of each unfenced broker.
    pub fn contacts(&self) -> impl Iterator<Item = (BrokerId, Instant)> + '_ {
        self.heartbeats.contacts()
    }

    /// Expires the session of a broker whose address refuses connections, provided that it sent no heartbeat since the
    /// connection was lost or, if that time is unknown, it is silent. The broker is then fenced as after a session
    /// timeout, unless a heartbeat shows that it is alive. Returns whether there was a session.
    pub fn presume_exited(&mut self, broker: BrokerId, lost_at: Option<Instant>, now: Now) -> bool {
        let ended = self.heartbeats.presume_exited(broker, lost_at, now.mono);
        if ended {
            self.timers.fence_brokers_at(now.mono);
        }
        ended
    }

    /// Runs the tasks that are due, until one returns a decision. The owner calls this until it returns `None`.
    pub fn tick(&mut self, quorum: QuorumFacts, now: Now) -> Option<Decision> {
        let wall = now.wall;
        let now = now.mono;
        loop {
            let index = self.timers.0.iter().position(|timer| timer.due <= now)?;
            let Timer { task, interval, .. } = self.timers.0[index];
            let (decision, more) = self.run(task, quorum, now, wall);

            let wait = match task {
                _ if more => RERUN_DELAY,
                Task::FenceStaleBroker => self.heartbeats.until_next_expiry(now),
                Task::CompareLogs => self.log_comparison.next_check.since(now),
                Task::ReviewDemotions => self.demotions.next_review.since(now),
                _ => interval,
            };
            self.timers.0[index].due = now + wait;
            if !decision.records.is_empty() || decision.resigns {
                return Some(decision);
            }
        }
    }

    /// Runs one task. Returns its decision, and whether it may have more work.
    fn run(
        &mut self,
        task: Task,
        quorum: QuorumFacts,
        now: Instant,
        wall: Timestamp,
    ) -> (Decision, bool) {
        let (records, more) = match task {
            Task::WriteNoOp => {
                let mut records = RecordList::default();
                if quorum.has_followers && !self.reports.has_full_metadata_disk(&self.state.image) {
                    records.push(NoOpRecord::default(), 0);
                }
                (records, false)
            }
            // One broker is fenced per run, so that the elections for the next one see the result.
            Task::FenceStaleBroker => match self.fence_one_stale_broker(now) {
                Some(records) => (records, true),
                None => (RecordList::default(), false),
            },
            Task::ElectPreferred => self.balance_leaders(),
            Task::ElectUnclean => {
                self.timers.compare_logs_at(now);
                (RecordList::default(), false)
            }
            Task::CompareLogs => self.compare_logs(now),
            Task::RemoveExpiredTokens => self.remove_expired_tokens(wall),
            Task::CompleteReassignments => self.complete_reassignments(),
            Task::EnableElr => (self.elr_after_migration(), false),
            Task::ReviewDemotions => return self.review_demotions(quorum, now),
        };
        (Decision::records(records), more)
    }
}
