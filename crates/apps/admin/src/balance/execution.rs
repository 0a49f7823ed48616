//! Carries out a goal: starts the planned moves a few at a time, follows them, and keeps their throttles in step.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use milena_balancer::{BrokerState, Move};
use milena_base::BrokerId;
use milena_client::{Client, Error, Target};
use milena_protocol::{AlterPartitionReassignmentsRequest, Request};
use tokio::time::Instant;

use super::cancel::check_revert;
use super::marks::{self, Marks, Owner};
use super::proposal::{self, DirMove, Goal, propose};
use super::status::{Obstacle, Sizes, Transfer};
use super::{Event, Failure, OUTAGE_MAX, Progress, State, name};
use crate::reassignments::{self, Reassignment};
use crate::{Replica, TopicPartition};

/// This also keeps a topic's list of throttled replicas below Kafka's limit of 32,767 characters.
const MOVES_MAX: usize = 200;
const COPIES_PER_BROKER_MAX: usize = 10;
const DIR_MOVES_PER_BROKER_MAX: usize = 2;
/// Moving the leader of an internal topic's partition also moves a coordinator, which then reloads its state.
const INTERNAL_MOVES_MAX: usize = 5;
/// Sizes keep changing under load, so balancing ends after this many plans even if another would move something.
const BALANCE_PLANS_MAX: usize = 3;
/// How many plans in a row may end without one finished move.
const FUTILE_PLANS_MAX: usize = 10;
/// A copy that has come no closer to its leader for this long is reported.
const STALL_TIME: Duration = Duration::from_secs(60);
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
                    let _ = marks::release(client, &state).await;
                }
                return Err(failure);
            }
        }
        state = state.next(client).await?;
    }
}

/// A move that has been started.
#[derive(Debug)]
struct Started<T> {
    destination: T,
    bytes: u64,
    bytes_done: u64,
    /// The fewest bytes that were left so far, and when.
    closest: (u64, Instant),
    reported: Option<Obstacle>,
    /// Since when the move is neither in progress nor finished.
    missing_since: Option<Instant>,
}

impl<T> Started<T> {
    fn new(destination: T, bytes: u64) -> Started<T> {
        let closest = (u64::MAX, Instant::now());
        Started {
            destination,
            bytes,
            bytes_done: 0,
            closest,
            reported: None,
            missing_since: None,
        }
    }

    fn advance(&mut self, transfer: Transfer, report: &mut dyn FnMut(Event)) {
        (self.bytes, self.bytes_done, self.missing_since) =
            (transfer.bytes, transfer.bytes_done, None);
        let left = transfer.bytes.saturating_sub(transfer.bytes_done);
        if left < self.closest.0 || transfer.obstacle.is_some() {
            self.closest = (left, Instant::now());
        }
        let is_stalled = self.closest.1.elapsed() >= STALL_TIME;
        let obstacle = transfer
            .obstacle
            .or(is_stalled.then_some(Obstacle::NotCatchingUp));
        if let Some(obstacle) = obstacle.filter(|_| obstacle != self.reported) {
            report(Event::Stalled(transfer.partition, obstacle));
        }
        self.reported = obstacle;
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
    started: BTreeMap<TopicPartition, Started<Reassignment>>,
    started_dirs: BTreeMap<Replica, Started<String>>,
    /// The marks that were last written. A snapshot can be too old to show them.
    written: Marks,
    has_set_rates: bool,
    /// Whether a snapshot has shown anything but a cancellation. One that was there from the start is a leftover.
    heeds_cancellation: bool,
    has_seen_cordon: bool,
    plans: usize,
    has_planned_dirs: bool,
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
            written: Marks::new(),
            has_set_rates: false,
            heeds_cancellation: false,
            has_seen_cordon: false,
            plans: 0,
            has_planned_dirs: false,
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
        self.adopt(state);
        self.abandon_moves_to_drained_broker(client, state).await?;
        let sizes = Sizes::of(state);
        let misled = self.follow(state, &sizes, report)?;
        self.follow_dirs(state, &sizes, report)?;
        let is_idle = self.queued.is_empty()
            && self.queued_dirs.is_empty()
            && self.started.is_empty()
            && self.started_dirs.is_empty();
        // New plans wait for the next snapshot, which shows whether this one caught a partition in mid-change.
        let is_done = is_idle && self.plan(state, report)?;
        if is_idle {
            self.throttle(client, state, Marks::new(), is_done).await?;
        } else {
            self.start_moves(client, state).await?;
        }
        reassignments::elect_preferred_leaders(client, &misled).await?;
        report(Event::Progress(self.progress()));
        Ok(is_done)
    }

    fn check_cancelled(&mut self, state: &State) -> Result<(), Failure> {
        let is_signalled = state
            .our_rate()
            .is_some_and(|(owner, _)| owner == Owner::Cancellation);
        self.heeds_cancellation |= !is_signalled;
        let drained = self
            .goal
            .drained_broker()
            .and_then(|id| state.snapshot.brokers.get(&id));
        let drained = drained.filter(|broker| broker.log_dirs.is_ok() && broker.configs.is_ok());
        let is_cordoned = drained.map(marks::is_draining);
        self.has_seen_cordon |= is_cordoned == Some(true);
        if is_signalled && self.heeds_cancellation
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
                .or_insert_with(|| Started::new(ongoing.clone(), 0));
        }
        for (replica, dir) in state.our_dir_moves() {
            self.started_dirs
                .entry(replica)
                .or_insert_with(|| Started::new(dir, 0));
        }
    }

    /// Such a move is wasted, and it never ends if the broker is dead.
    async fn abandon_moves_to_drained_broker(
        &mut self,
        client: &mut Client,
        state: &State,
    ) -> Result<(), Error> {
        let Some(broker) = self.goal.drained_broker() else {
            return Ok(());
        };
        self.started_dirs.retain(|replica, _| replica.0 != broker);
        let wasted = self
            .started
            .iter()
            .filter(|(_, started)| started.destination.adding.contains(&broker))
            .filter(|(key, started)| check_revert(state, key, &started.destination.adding).is_ok());
        let targets: BTreeMap<_, _> = wasted
            .map(|(partition, _)| (partition.clone(), None))
            .collect();
        if !targets.is_empty() {
            let refused = reassignments::alter(client, &targets, true).await?;
            self.started.retain(|partition, _| {
                !targets.contains_key(partition) || refused.contains_key(partition)
            });
        }
        Ok(())
    }

    /// Updates the started reassignments. Returns the finished partitions that their preferred replica does not lead.
    fn follow(
        &mut self,
        state: &State,
        sizes: &Sizes,
        report: &mut dyn FnMut(Event),
    ) -> Result<Vec<TopicPartition>, Failure> {
        let (mut ended, mut misled) = (Vec::new(), Vec::new());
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
                (None, None) => ended.push(key.clone()),
                (None, Some(partition)) if partition.replicas == target => {
                    ended.push(key.clone());
                    if partition.leader != target.first().copied() {
                        misled.push(key.clone());
                    }
                }
                (None, Some(_)) if started.is_overdue() => {
                    return Err(Failure::Overridden(name(key)));
                }
                (None, Some(_)) => {}
            }
        }
        for key in ended {
            let bytes = self.started.remove(&key).map_or(0, |started| started.bytes);
            self.count_finished(bytes);
        }
        Ok(misled)
    }

    fn follow_dirs(
        &mut self,
        state: &State,
        sizes: &Sizes,
        report: &mut dyn FnMut(Event),
    ) -> Result<(), Failure> {
        let mut ended = Vec::new();
        for (replica, started) in &mut self.started_dirs {
            let key = (replica.1.clone(), replica.2);
            let dirs = state
                .snapshot
                .brokers
                .get(&replica.0)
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
                .is_some_and(|partition| partition.replicas.contains(&replica.0));
            if !is_assigned || stored.is_some_and(|stored| !stored.is_future) {
                ended.push(replica.clone());
            } else if stored.is_some() || dirs.is_none() {
                started.advance(sizes.dir_move(replica, &started.destination), report);
            } else if started.is_overdue() {
                return Err(Failure::Overridden(name(&key)));
            }
        }
        for replica in ended {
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

    /// Fills the queues, and returns whether nothing is left to do.
    fn plan(&mut self, state: &State, report: &mut dyn FnMut(Event)) -> Result<bool, Failure> {
        let proposal = propose(state, &self.goal, Some(self.rate))?;
        let may_plan =
            self.goal != Goal::Balance || self.plans < BALANCE_PLANS_MAX || self.futile_plans > 0;
        if !proposal.moves.is_empty() && may_plan {
            if self.futile_plans >= FUTILE_PLANS_MAX {
                return Err(Failure::NoProgress(self.last_refusal.clone()));
            }
            self.plans += 1;
            self.futile_plans += 1;
            self.queued = proposal.moves.into();
            return Ok(false);
        }
        if !proposal.dir_moves.is_empty() && !self.has_planned_dirs {
            self.has_planned_dirs = true;
            self.queued_dirs = proposal.dir_moves.into();
            return Ok(false);
        }
        let waiting_for = match self.goal {
            // This includes replicas that another client is moving away.
            Goal::Drain(broker) => state.partitions_on(broker).collect(),
            _ => proposal.deferred,
        };
        if !waiting_for.is_empty() && waiting_for != self.waiting_for {
            report(Event::WaitingFor(waiting_for.clone()));
        }
        self.waiting_for = waiting_for;
        Ok(self.waiting_for.is_empty())
    }

    /// Writes the marks of the moves in progress and of `starting`, and sets or removes the rates.
    async fn throttle(
        &mut self,
        client: &mut Client,
        state: &State,
        starting: Marks,
        is_done: bool,
    ) -> Result<(), Error> {
        let mut needed = starting;
        for (partition, started) in self
            .started
            .iter()
            .filter(|(_, started)| started.missing_since.is_none())
        {
            needed.extend(state.marks_for(partition, &started.destination));
        }
        needed.extend(
            self.started_dirs
                .keys()
                .filter_map(|replica| state.mark_for_dir_move(replica)),
        );
        if is_done {
            if self.has_set_rates || state.our_rate().is_some() {
                marks::set_rates(client, state, None).await?;
            }
        } else if !self.has_set_rates || state.lacks_a_rate() {
            // Another execution removes the rates when it finishes, so they may have to be set again.
            marks::set_rates(client, state, Some((self.owner, self.rate))).await?;
            self.has_set_rates = true;
        }
        self.written.extend(needed.iter().cloned());
        marks::update(client, state, &self.written, &needed).await?;
        self.written = needed;
        Ok(())
    }

    async fn start_moves(&mut self, client: &mut Client, state: &State) -> Result<(), Failure> {
        let is_in_doubt = self
            .started
            .values()
            .any(|started| started.missing_since.is_some());
        let (moves, dir_moves) = (
            if is_in_doubt {
                Vec::new()
            } else {
                self.select(state)
            },
            self.select_dirs(state),
        );
        let mut starting = Marks::new();
        // A new order of the same replicas takes effect at once, and copies nothing.
        for moved in moves
            .iter()
            .filter(|moved| moved.added().next().is_some() || moved.to.len() < moved.from.len())
        {
            starting.extend(state.marks_for(&key(moved), &reassignment(moved)));
        }
        starting.extend(
            dir_moves
                .iter()
                .filter_map(|moved| state.mark_for_dir_move(&moved.replica)),
        );
        self.throttle(client, state, starting, false).await?;
        if !moves.is_empty() {
            // The controller then rejects a plan that was made while a partition had its old and its new replicas.
            let connection = client.connection(Target::Controller).await?;
            let can_guard =
                connection.version(AlterPartitionReassignmentsRequest::API_KEY) >= Some(1);
            let changes_factor = matches!(self.goal, Goal::ReplicationFactor { .. });
            let targets = moves
                .iter()
                .map(|moved| (key(moved), Some(ids(&moved.to))))
                .collect();
            let mut refused =
                reassignments::alter(client, &targets, changes_factor || !can_guard).await?;
            for moved in moves {
                match refused.remove(&key(&moved)) {
                    Some(error) => self.last_refusal = format!("{}: {error}", name(&key(&moved))),
                    None => drop(self.started.insert(
                        key(&moved),
                        Started::new(reassignment(&moved), moved.bytes_copied()),
                    )),
                }
            }
        }
        let targets = dir_moves
            .iter()
            .map(|moved| (moved.replica.clone(), moved.to.clone()))
            .collect();
        let accepted = reassignments::move_dirs(client, &targets).await?;
        for moved in dir_moves
            .into_iter()
            .filter(|moved| accepted.contains(&moved.replica))
        {
            self.started_dirs
                .insert(moved.replica, Started::new(moved.to, moved.bytes));
        }
        Ok(())
    }

    /// Takes the moves from the queue that can start now. It drops those that the cluster has outdated; the next plan
    /// replaces them.
    fn select(&mut self, state: &State) -> Vec<Move> {
        let is_internal = |topic: &str| {
            state
                .snapshot
                .topics
                .get(topic)
                .is_some_and(|topic| topic.is_internal)
        };
        let mut internal = self
            .started
            .keys()
            .filter(|(topic, _)| is_internal(topic))
            .count();
        let mut incoming: BTreeMap<i32, (usize, u64)> = BTreeMap::new();
        for started in self.started.values() {
            for broker in &started.destination.adding {
                let (copies, bytes) = incoming.entry(*broker).or_default();
                (*copies, *bytes) = (
                    *copies + 1,
                    *bytes + started.bytes.saturating_sub(started.bytes_done),
                );
            }
        }
        let mut selected = Vec::new();
        for moved in std::mem::take(&mut self.queued) {
            let load = |broker: BrokerId| incoming.get(&broker.0).copied().unwrap_or_default();
            let lacks_space = moved
                .added()
                .find(|id| free_bytes(state, id.0) < load(*id).1 + moved.bytes);
            let must_wait = self.started.len() + selected.len() >= MOVES_MAX
                || is_internal(&moved.topic) && internal >= INTERNAL_MOVES_MAX
                || moved
                    .added()
                    .any(|broker| load(broker).0 >= COPIES_PER_BROKER_MAX)
                || lacks_space.is_some() && !(self.started.is_empty() && selected.is_empty());
            if must_wait {
                self.queued.push_back(moved);
            } else if let Some(broker) = lacks_space {
                self.last_refusal =
                    format!("broker {} has no room for {}", broker.0, name(&key(&moved)));
            } else if is_current(state, &moved) {
                internal += usize::from(is_internal(&moved.topic));
                for broker in moved.added() {
                    let (copies, bytes) = incoming.entry(broker.0).or_default();
                    (*copies, *bytes) = (*copies + 1, *bytes + moved.bytes);
                }
                selected.push(moved);
            }
        }
        selected
    }

    fn select_dirs(&mut self, state: &State) -> Vec<DirMove> {
        let mut selected: Vec<DirMove> = Vec::new();
        for moved in std::mem::take(&mut self.queued_dirs) {
            let (broker, topic, index) = &moved.replica;
            let running = self
                .started_dirs
                .keys()
                .chain(selected.iter().map(|moved| &moved.replica));
            if running.filter(|replica| replica.0 == *broker).count() >= DIR_MOVES_PER_BROKER_MAX {
                self.queued_dirs.push_back(moved);
            } else if state.snapshot.is_live(*broker)
                && !state.ongoing.contains_key(&(topic.clone(), *index))
                && !has_future_copy(state, &moved.replica)
            {
                selected.push(moved);
            }
        }
        selected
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
        let queued = self
            .queued
            .iter()
            .map(Move::bytes_copied)
            .chain(self.queued_dirs.iter().map(|moved| moved.bytes));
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

fn key(moved: &Move) -> TopicPartition {
    (moved.topic.clone(), moved.partition)
}

fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}

/// The reassignment as the controller will list it.
fn reassignment(moved: &Move) -> Reassignment {
    let removing: Vec<i32> = moved
        .from
        .iter()
        .filter(|id| !moved.to.contains(id))
        .map(|id| id.0)
        .collect();
    Reassignment {
        replicas: [ids(&moved.to), removing.clone()].concat(),
        adding: moved.added().map(|id| id.0).collect(),
        removing,
    }
}

/// Whether a replica is moving between log directories. Another request would replace that move.
pub(super) fn has_future_copy(state: &State, replica: &Replica) -> bool {
    let broker = state.snapshot.brokers.get(&replica.0);
    let dirs = broker.and_then(|broker| broker.log_dirs.as_ref().ok());
    let mut stored = dirs.into_iter().flatten().flat_map(|dir| &dir.replicas);
    stored.any(|copy| {
        copy.is_future && copy.partition.0 == replica.1 && copy.partition.1 == replica.2
    })
}

/// The free space of a broker, or the maximum if it is unknown.
fn free_bytes(state: &State, broker: i32) -> u64 {
    let dirs = state
        .snapshot
        .brokers
        .get(&broker)
        .into_iter()
        .flat_map(proposal::usable_dirs);
    dirs.map(|dir| dir.usable_bytes.unwrap_or(u64::MAX))
        .reduce(u64::saturating_add)
        .unwrap_or(u64::MAX)
}

/// Whether the assumptions of a planned move still hold.
pub(super) fn is_current(state: &State, moved: &Move) -> bool {
    let partition = state.snapshot.partition(&key(moved));
    let state_of = |id: BrokerId| proposal::broker_state(state, id.0);
    partition.is_some_and(|partition| {
        partition.replicas == ids(&moved.from) && partition.leader.is_some()
    }) && !state.ongoing.contains_key(&key(moved))
        && moved
            .added()
            .all(|id| state_of(id) == BrokerState::Available)
        && moved
            .to
            .iter()
            .all(|id| state_of(*id) != BrokerState::Cordoned)
        && proposal::check_in_sync(state, moved).is_ok()
}
