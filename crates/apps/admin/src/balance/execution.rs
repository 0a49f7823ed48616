//! Carries out a goal: starts the planned moves as others finish, follows them, and keeps their throttles in step.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use milena_balancer::Move;
use milena_base::TopicPartition;
use milena_client::{Client, Error, Target};
use milena_protocol::{AlterPartitionReassignmentsRequest, Request};
use tokio::time::Instant;

use super::admission::{Admission, Verdict};
use super::log_dirs::{self, DirMove};
use super::lost_throttles::LostThrottles;
use super::proposal::{self, Goal};
use super::status::{Obstacle, Sizes, Transfer};
use super::tags::{self, Owner, Tags};
use super::{
    Event, Failure, OUTAGE_MAX, Progress, State, key, name, notes, obsolete_moves, reassignment,
};
use crate::Replica;
use crate::reassignments::{self, Reassignment};

/// Sizes keep changing under load, so balancing ends after this many plans even if another would move something.
const BALANCE_PLANS_MAX: usize = 3;
/// How many plans in a row may end without one finished move.
const FUTILE_PLANS_MAX: usize = 10;
/// A copy that has come no closer to its leader for this long is reported.
const STALL_TIME: Duration = Duration::from_mins(1);
/// A target that goes offline gets this long to restart before its moves are planned again.
const TARGET_OUTAGE_MAX: Duration = Duration::from_secs(30);
/// A broker's metadata can lag behind the controller's, so a move that has vanished gets this long to show its result.
const METADATA_LAG_MAX: Duration = Duration::from_secs(10);

/// Carries out a goal and removes its throttles. It takes over moves of ours that are in progress.
pub async fn execute(
    client: &mut Client,
    goal: &Goal,
    throttle: Option<u64>,
    report: &mut dyn FnMut(Event),
) -> Result<(), Failure> {
    let mut state = State::fetch(client).await?;
    let mut execution = Execution::new(
        goal.clone(),
        Owner::Command,
        proposal::rate(&state, throttle),
    );
    let mut last_success = Instant::now();
    loop {
        match execution.step(client, &state, report).await {
            Ok(true) => return Ok(()),
            Ok(false) => last_success = Instant::now(),
            Err(failure) if failure.is_transient() && last_success.elapsed() < OUTAGE_MAX => {}
            Err(Failure::Cancelled) => return Err(Failure::Cancelled),
            Err(failure) => {
                // The first failure is the one to report. --status shows any throttle that is left.
                if let Ok(state) = state.next(client).await {
                    let _ = tags::release(client, &state).await;
                }
                return Err(failure);
            }
        }
        state = state.next(client).await?;
    }
}

/// A move that has been started.
#[derive(Debug)]
struct StartedMove<T> {
    destination: T,
    bytes: u64,
    bytes_done: u64,
    /// The fewest bytes that were left so far.
    remaining_bytes_min: u64,
    /// When the move last made progress, or had another obstacle.
    progressed_at: Instant,
    reported: Option<Obstacle>,
    /// Since when the move is neither in progress nor finished.
    missing_since: Option<Instant>,
}

impl<T> StartedMove<T> {
    fn new(destination: T, bytes: u64) -> StartedMove<T> {
        StartedMove {
            destination,
            bytes,
            bytes_done: 0,
            remaining_bytes_min: u64::MAX,
            progressed_at: Instant::now(),
            reported: None,
            missing_since: None,
        }
    }

    fn advance(&mut self, transfer: Transfer, report: &mut dyn FnMut(Event)) {
        let remaining = transfer.bytes_left();
        self.bytes = transfer.bytes;
        self.bytes_done = transfer.bytes_done;
        self.missing_since = None;
        if remaining < self.remaining_bytes_min || transfer.obstacle.is_some() {
            self.remaining_bytes_min = remaining;
            self.progressed_at = Instant::now();
        }
        let is_stalled = self.progressed_at.elapsed() >= STALL_TIME;
        let obstacle = transfer
            .obstacle
            .or(is_stalled.then_some(Obstacle::NotCatchingUp));
        if let Some(obstacle) = obstacle.filter(|_| obstacle != self.reported) {
            report(Event::Stalled(transfer.partition, obstacle));
        }
        self.reported = obstacle;
    }

    /// Whether the move waits for a broker that is offline.
    fn is_blocked(&self) -> bool {
        let is_blocked = matches!(
            self.reported,
            Some(Obstacle::TargetOffline(_) | Obstacle::NoLeader)
        );
        is_blocked && self.missing_since.is_none()
    }

    fn is_overdue(&mut self) -> bool {
        self.missing_since
            .get_or_insert_with(Instant::now)
            .elapsed()
            >= METADATA_LAG_MAX
    }
}

#[derive(Debug)]
pub(super) struct Execution {
    goal: Goal,
    owner: Owner,
    rate: u64,
    queued: VecDeque<Move>,
    queued_dirs: VecDeque<DirMove>,
    started: BTreeMap<TopicPartition, StartedMove<Reassignment>>,
    started_dirs: BTreeMap<Replica, StartedMove<String>>,
    /// The tags that were last written. A snapshot can be too old to show them.
    written: Tags,
    has_set_rates: bool,
    lost_throttles: LostThrottles,
    /// Whether a snapshot has shown anything but a cancellation. One that was there from the start is a leftover.
    honors_cancellation: bool,
    has_seen_cordon: bool,
    plans: usize,
    dir_plans: usize,
    /// When the moves to offline brokers are planned again. This applies at once to those that were found at the start.
    target_deadline: Instant,
    futile_plans: usize,
    /// Why the last move was not started.
    last_refusal: String,
    waiting_for: Vec<TopicPartition>,
    finished: Progress,
}

impl Execution {
    pub fn new(goal: Goal, owner: Owner, rate: u64) -> Execution {
        Execution {
            goal,
            owner,
            rate,
            queued: VecDeque::new(),
            queued_dirs: VecDeque::new(),
            started: BTreeMap::new(),
            started_dirs: BTreeMap::new(),
            written: Tags::new(),
            has_set_rates: false,
            lost_throttles: LostThrottles::default(),
            honors_cancellation: false,
            has_seen_cordon: false,
            plans: 0,
            dir_plans: 0,
            target_deadline: Instant::now(),
            futile_plans: 0,
            last_refusal: "the cluster keeps changing".into(),
            waiting_for: Vec::new(),
            finished: Progress::default(),
        }
    }

    /// Acts on a new snapshot, and returns whether the goal is reached. After a transient failure it can be called again.
    pub async fn step(
        &mut self,
        client: &mut Client,
        state: &State,
        report: &mut dyn FnMut(Event),
    ) -> Result<bool, Failure> {
        self.check_cancelled(state)?;
        if let Some(warning) = self.lost_throttles.check(state, &self.written) {
            report(Event::Note(warning));
        }
        self.adopt(state);
        if self.cancel_futile_moves(client, state).await? {
            return Ok(false);
        }
        let sizes = Sizes::from_state(state);
        let needs_election = self.track_moves(state, &sizes, report)?;
        self.track_dir_moves(state, &sizes, report)?;
        if !self.started.values().any(StartedMove::is_blocked) {
            self.target_deadline = Instant::now() + TARGET_OUTAGE_MAX;
        }
        let is_idle = self.queued.is_empty()
            && self.queued_dirs.is_empty()
            && self.started.values().all(StartedMove::is_blocked)
            && self.started_dirs.values().all(StartedMove::is_blocked);
        // New plans wait for the next snapshot, which shows whether this one caught a partition in mid-change.
        let is_done = is_idle && self.plan(state, report)?;
        if is_idle {
            self.throttle(client, state, Tags::new(), is_done).await?;
        } else {
            self.start_moves(client, state, &sizes).await?;
        }
        reassignments::elect_preferred_leaders(client, &needs_election).await?;
        report(Event::Progress(self.progress()));
        Ok(is_done)
    }

    fn check_cancelled(&mut self, state: &State) -> Result<(), Failure> {
        let is_signalled = state
            .our_rate()
            .is_some_and(|(owner, _)| owner == Owner::Cancellation);
        self.honors_cancellation |= !is_signalled;
        let drained = self
            .goal
            .drained_broker()
            .and_then(|id| state.snapshot.brokers.get(&id));
        let drained = drained.filter(|broker| broker.log_dirs.is_ok() && broker.configs.is_ok());
        let is_cordoned = drained.map(tags::is_draining);
        self.has_seen_cordon |= is_cordoned == Some(true);
        if is_signalled && self.honors_cancellation
            || self.has_seen_cordon && is_cordoned == Some(false)
        {
            return Err(Failure::Cancelled);
        }
        Ok(())
    }

    fn adopt(&mut self, state: &State) {
        for (partition, ongoing) in state.our_reassignments() {
            self.started
                .entry(partition.clone())
                .or_insert_with(|| StartedMove::new(ongoing.clone(), 0));
        }
        for (replica, dir) in state.our_dir_moves() {
            self.started_dirs
                .entry(replica)
                .or_insert_with(|| StartedMove::new(dir, 0));
        }
    }

    /// Returns whether a move was cancelled, which makes `state` outdated.
    async fn cancel_futile_moves(
        &mut self,
        client: &mut Client,
        state: &State,
    ) -> Result<bool, Failure> {
        let drained = self.goal.drained_broker();
        self.started_dirs
            .retain(|(broker, _, _), _| Some(*broker) != drained);
        let mut keys = obsolete_moves::to_drained_broker(state, &self.goal, self.started.keys());
        if Instant::now() >= self.target_deadline {
            keys.extend(obsolete_moves::to_offline_broker(
                state,
                &self.goal,
                self.started.keys(),
            )?);
        }
        if keys.is_empty() {
            return Ok(false);
        }
        let targets = keys.iter().map(|key| (key.clone(), None)).collect();
        let rejected = reassignments::alter(client, &targets, true).await?;
        keys.retain(|key| !rejected.contains_key(key));
        self.started.retain(|key, _| !keys.contains(key));
        Ok(!keys.is_empty())
    }

    /// Updates the started reassignments. Returns the finished partitions that their preferred replica does not lead.
    fn track_moves(
        &mut self,
        state: &State,
        sizes: &Sizes,
        report: &mut dyn FnMut(Event),
    ) -> Result<Vec<TopicPartition>, Failure> {
        let mut finished = Vec::new();
        let mut needs_election = Vec::new();
        for (key, started) in &mut self.started {
            let target = started.destination.target();
            match (state.ongoing.get(key), state.snapshot.partition(key)) {
                (Some(ongoing), _) if ongoing.target() == target => {
                    started.advance(
                        sizes.reassignment(key, &ongoing.adding, &ongoing.removing),
                        report,
                    );
                }
                (Some(_), _) => return Err(Failure::Overridden(name(key))),
                (None, None) => finished.push(key.clone()),
                (None, Some(partition)) if partition.replicas == target => {
                    finished.push(key.clone());
                    if partition.leader != target.first().copied() {
                        needs_election.push(key.clone());
                    }
                }
                (None, Some(_)) if started.is_overdue() => {
                    return Err(Failure::Overridden(name(key)));
                }
                (None, Some(_)) => {}
            }
        }
        for key in finished {
            let bytes = self.started.remove(&key).map_or(0, |started| started.bytes);
            self.count_finished(bytes);
        }
        Ok(needs_election)
    }

    fn track_dir_moves(
        &mut self,
        state: &State,
        sizes: &Sizes,
        report: &mut dyn FnMut(Event),
    ) -> Result<(), Failure> {
        let mut finished = Vec::new();
        for (replica, started) in &mut self.started_dirs {
            let (broker, topic, index) = replica;
            let key = TopicPartition::new(topic.clone(), *index);
            let dirs = state
                .snapshot
                .brokers
                .get(broker)
                .and_then(|broker| broker.log_dirs.as_ref().ok());
            let destination = dirs
                .into_iter()
                .flatten()
                .filter(|dir| dir.path == started.destination);
            let stored = destination
                .flat_map(|dir| &dir.replicas)
                .find(|stored| stored.partition == key);
            let is_assigned = state
                .snapshot
                .partition(&key)
                .is_some_and(|partition| partition.replicas.contains(broker));
            if !is_assigned || stored.is_some_and(|stored| !stored.is_future) {
                finished.push(replica.clone());
            } else if stored.is_some() || dirs.is_none() {
                started.advance(sizes.dir_move(replica, &started.destination), report);
            } else if started.is_overdue() {
                return Err(Failure::Overridden(name(&key)));
            }
        }
        for replica in finished {
            let bytes = self
                .started_dirs
                .remove(&replica)
                .map_or(0, |started| started.bytes);
            self.count_finished(bytes);
        }
        Ok(())
    }

    fn count_finished(&mut self, bytes: u64) {
        self.finished.moves_done += 1;
        self.finished.bytes_done += bytes;
        self.futile_plans = 0;
    }

    /// Fills the queues, and returns whether nothing is left to do. The only moves in progress are blocked ones.
    fn plan(&mut self, state: &State, report: &mut dyn FnMut(Event)) -> Result<bool, Failure> {
        let is_repair = matches!(self.goal, Goal::Replace(_));
        let is_waiting = self.waits_for_blocked_move();
        // What is impossible now may be possible when the broker that blocks a move has returned.
        let plan = proposal::plan(state, &self.goal, is_repair || is_waiting)?;
        let may_plan =
            self.goal != Goal::Balance || self.plans < BALANCE_PLANS_MAX || self.futile_plans > 0;
        if !plan.moves.is_empty() && may_plan {
            if self.futile_plans >= FUTILE_PLANS_MAX {
                return Err(Failure::NoProgress(self.last_refusal.clone()));
            }
            let warnings = [
                notes::shared_racks(state, &plan.moves),
                notes::skipped(&plan.skipped).filter(|_| is_repair),
            ];
            warnings
                .into_iter()
                .flatten()
                .map(Event::Note)
                .for_each(report);
            self.plans += 1;
            self.futile_plans += 1;
            self.queued = plan.moves.into();
            return Ok(false);
        }
        if self.goal == Goal::Balance && !self.plan_dirs(state)? {
            return Ok(false);
        }
        self.wait_for_other_clients(state, plan.deferred, report);
        Ok(self.waiting_for.is_empty() && (is_repair || !is_waiting))
    }

    fn waits_for_blocked_move(&self) -> bool {
        let mut started = self.started.iter();
        started.any(|(key, started)| self.goal.concerns(key, &started.destination))
            || self.goal == Goal::Balance && !self.started_dirs.is_empty()
    }

    /// Fills the queue of moves between directories, and returns whether none is needed.
    fn plan_dirs(&mut self, state: &State) -> Result<bool, Failure> {
        let mut moves = log_dirs::plan(state, &[]);
        moves.retain(|planned_move| self.dir_plans == 0 || planned_move.is_required);
        if !moves.is_empty() && self.dir_plans < BALANCE_PLANS_MAX {
            self.dir_plans += 1;
            self.queued_dirs = moves.into();
            return Ok(false);
        }
        match log_dirs::cordoned_in_use(state).next() {
            Some((broker, path)) if !self.waits_for_blocked_move() => Err(Failure::DirNotEmptied {
                broker,
                path: path.to_owned(),
            }),
            _ => Ok(true),
        }
    }

    fn wait_for_other_clients(
        &mut self,
        state: &State,
        deferred: Vec<TopicPartition>,
        report: &mut dyn FnMut(Event),
    ) {
        let mut waiting_for = match self.goal {
            // This includes replicas that another client is moving away.
            Goal::Drain(broker) if self.started.is_empty() => state.partitions_on(broker).collect(),
            _ => deferred,
        };
        waiting_for.retain(|key| !self.started.contains_key(key));
        if !waiting_for.is_empty() && waiting_for != self.waiting_for {
            report(Event::WaitingFor(waiting_for.clone()));
        }
        self.waiting_for = waiting_for;
    }

    /// Writes the tags of the moves in progress and of `starting`, and sets or removes the rates.
    async fn throttle(
        &mut self,
        client: &mut Client,
        state: &State,
        starting: Tags,
        is_done: bool,
    ) -> Result<(), Error> {
        let mut needed = starting;
        for (partition, started) in self
            .started
            .iter()
            .filter(|(_, started)| started.missing_since.is_none())
        {
            needed.extend(state.tags_for(partition, &started.destination));
        }
        needed.extend(
            self.started_dirs
                .keys()
                .filter_map(|replica| state.tag_for_dir_move(replica)),
        );
        if is_done && self.started.is_empty() {
            if self.has_set_rates || state.our_rate().is_some() {
                tags::set_rates(client, state, None).await?;
            }
        } else if !self.has_set_rates || state.is_rate_missing() {
            // Another execution removes the rates when it finishes, so they may have to be set again.
            tags::set_rates(client, state, Some((self.owner, self.rate))).await?;
            self.has_set_rates = true;
        }
        self.written.extend(needed.iter().cloned());
        tags::update(client, state, &self.written, &needed).await?;
        self.written = needed;
        Ok(())
    }

    async fn start_moves(
        &mut self,
        client: &mut Client,
        state: &State,
        sizes: &Sizes<'_>,
    ) -> Result<(), Failure> {
        let (mut moves, dir_moves) = self.select(state, sizes);
        self.assign_log_dirs(client, &mut moves).await?;
        let mut starting = Tags::new();
        // A new order of the same replicas takes effect at once, and copies nothing.
        for planned_move in moves.iter().filter(|planned_move| {
            planned_move.added().next().is_some() || planned_move.to.len() < planned_move.from.len()
        }) {
            starting.extend(state.tags_for(&key(planned_move), &reassignment(planned_move)));
        }
        starting.extend(
            dir_moves
                .iter()
                .filter_map(|planned_move| state.tag_for_dir_move(&planned_move.replica)),
        );
        self.throttle(client, state, starting, false).await?;
        if !moves.is_empty() {
            self.reassign(client, moves).await?;
        }
        let targets = dir_moves
            .iter()
            .map(|planned_move| (planned_move.replica.clone(), planned_move.to.clone()))
            .collect();
        let accepted = reassignments::move_dirs(client, &targets).await?;
        for planned_move in dir_moves
            .into_iter()
            .filter(|planned_move| accepted.contains(&planned_move.replica))
        {
            self.started_dirs.insert(
                planned_move.replica,
                StartedMove::new(planned_move.to, planned_move.bytes),
            );
        }
        Ok(())
    }

    /// Names the directory of each new replica to its broker, and drops the moves whose directory is refused.
    async fn assign_log_dirs(
        &mut self,
        client: &mut Client,
        moves: &mut Vec<Move>,
    ) -> Result<(), Error> {
        let targets = moves.iter().flat_map(|planned_move| {
            let dirs = planned_move.log_dirs.iter();
            dirs.map(|(id, path)| {
                (
                    (*id, planned_move.topic.clone(), planned_move.partition),
                    path.clone(),
                )
            })
        });
        let mut rejected = BTreeSet::new();
        for ((broker, topic, index), error) in
            reassignments::prefer_dirs(client, &targets.collect()).await?
        {
            let key = TopicPartition::new(topic, index);
            self.last_refusal = format!(
                "broker {broker} refused the directory for {}: {error}",
                name(&key)
            );
            rejected.insert(key);
        }
        moves.retain(|planned_move| !rejected.contains(&key(planned_move)));
        Ok(())
    }

    async fn reassign(&mut self, client: &mut Client, moves: Vec<Move>) -> Result<(), Error> {
        // The controller then rejects a plan that was made while a partition had its old and its new replicas.
        let connection = client.connection(Target::Controller).await?;
        let can_guard = connection.version(AlterPartitionReassignmentsRequest::API_KEY) >= Some(1);
        let changes_factor = matches!(self.goal, Goal::ReplicationFactor { .. });
        let targets = moves
            .iter()
            .map(|planned_move| (key(planned_move), Some(planned_move.to.clone())))
            .collect();
        let mut rejected =
            reassignments::alter(client, &targets, changes_factor || !can_guard).await?;
        for planned_move in moves {
            match rejected.remove(&key(&planned_move)) {
                Some(error) => {
                    self.last_refusal = format!("{}: {error}", name(&key(&planned_move)))
                }
                None => drop(self.started.insert(
                    key(&planned_move),
                    StartedMove::new(reassignment(&planned_move), planned_move.bytes_copied()),
                )),
            }
        }
        Ok(())
    }

    /// Takes the moves that can start now from the queues.
    fn select(&mut self, state: &State, sizes: &Sizes) -> (Vec<Move>, Vec<DirMove>) {
        let mut admission = Admission::new(state, sizes, self.rate);
        for (key, ongoing) in self
            .started
            .keys()
            .filter_map(|key| state.ongoing.get_key_value(key))
        {
            admission.count(sizes, key, ongoing);
        }
        for (replica, started) in &self.started_dirs {
            let (broker, _, _) = replica;
            admission.count_dir_move(*broker, &sizes.dir_move(replica, &started.destination));
        }
        let mut moves = Vec::new();
        if !self.may_be_overridden(state) {
            moves = take_admitted(&mut self.queued, &mut self.last_refusal, |it| {
                admission.admit(it)
            });
        }
        let admit = |planned_move: &DirMove| admission.admit_dir_move(planned_move);
        (
            moves,
            take_admitted(&mut self.queued_dirs, &mut self.last_refusal, admit),
        )
    }

    /// Whether a move has ended without its new replicas. Either the metadata lags, or another client cancelled it.
    fn may_be_overridden(&self, state: &State) -> bool {
        self.started.iter().any(|(key, started)| {
            let replicas = state
                .snapshot
                .partition(key)
                .map(|partition| &partition.replicas);
            let is_added = |id| replicas.is_some_and(|replicas| replicas.contains(id));
            started.missing_since.is_some() && !started.destination.adding.iter().all(is_added)
        })
    }

    fn progress(&self) -> Progress {
        let started = self
            .started
            .values()
            .map(|started| (started.bytes_done, started.bytes));
        let started_dirs = self
            .started_dirs
            .values()
            .map(|started| (started.bytes_done, started.bytes));
        let queued = self.queued.iter().map(Move::bytes_copied).chain(
            self.queued_dirs
                .iter()
                .map(|planned_move| planned_move.bytes),
        );
        let mut progress = Progress {
            moves: self.finished.moves_done,
            bytes: self.finished.bytes_done,
            ..self.finished
        };
        for (done, bytes) in started
            .chain(started_dirs)
            .chain(queued.map(|bytes| (0, bytes)))
        {
            progress.moves += 1;
            progress.bytes += bytes;
            progress.bytes_done += done.min(bytes);
        }
        progress
    }
}

/// Removes and returns the moves that can start, and drops those that never can. The next plan replaces them.
fn take_admitted<T>(
    queue: &mut VecDeque<T>,
    last_refusal: &mut String,
    mut admit: impl FnMut(&T) -> Verdict,
) -> Vec<T> {
    let mut admitted = Vec::new();
    for planned_move in std::mem::take(queue) {
        match admit(&planned_move) {
            Verdict::Start => admitted.push(planned_move),
            Verdict::Wait => queue.push_back(planned_move),
            Verdict::Outdated => {}
            Verdict::Refused(reason) => *last_refusal = reason,
        }
    }
    admitted
}
