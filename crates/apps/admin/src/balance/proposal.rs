//! Translates a snapshot into the planner's input, and checks the resulting moves against the in-sync replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_balancer::{self as planner, BrokerChange, BrokerState, Move, Plan, PlanError, Request};
use milena_base::{BrokerId, TopicPartition};

use super::log_dirs::{self, DirMove, capacity, usable_dirs};
use super::status::{Status, Transfer};
use super::tags::is_draining;
use super::{DEFAULT_THROTTLE, Failure, State, estimate, name, notes, obsolete_moves};
use crate::demotion::FULL_DISK;
use crate::reassignments::Reassignment;
use crate::snapshot::Broker;
use crate::throttles::FOLLOWER_RATE;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Evens out the brokers and their log directories, and empties cordoned directories.
    Balance,
    ReplicationFactor {
        topic: String,
        factor: usize,
    },
    /// Moves every replica off a broker.
    Drain(BrokerId),
    /// Replaces the replicas of a lost broker, except those that cannot be replaced.
    Replace(BrokerId),
}

impl Goal {
    pub(super) fn drained_broker(&self) -> Option<BrokerId> {
        match self {
            Goal::Drain(broker) | Goal::Replace(broker) => Some(*broker),
            Goal::Balance | Goal::ReplicationFactor { .. } => None,
        }
    }

    /// Whether the goal depends on the result of a reassignment.
    pub(super) fn concerns(&self, key: &TopicPartition, reassignment: &Reassignment) -> bool {
        match self {
            Goal::Balance => true,
            Goal::ReplicationFactor { topic, .. } => *topic == key.topic,
            Goal::Drain(broker) | Goal::Replace(broker) => reassignment.replicas.contains(broker),
        }
    }
}

/// What a goal requires in the present state.
#[derive(Clone, Debug, Default)]
pub struct Proposal {
    pub moves: Vec<Move>,
    /// Only for brokers that `moves` does not change. The others are evened out after those moves.
    pub dir_moves: Vec<DirMove>,
    /// Our moves that have started and continue.
    pub in_progress: Vec<Transfer>,
    pub brokers: Vec<BrokerChange>,
    /// Partitions that the goal must move when another client's reassignment has ended.
    pub deferred: Vec<TopicPartition>,
    /// Partitions that [`Goal::Replace`] cannot repair.
    pub skipped: BTreeMap<TopicPartition, PlanError>,
    /// The rate that will apply, in bytes per second.
    pub throttle: u64,
    /// How long the moves take at that rate. Records that arrive meanwhile add to it.
    pub estimated_time: Duration,
    /// Sentences about brokers that are excluded, racks, and throttles that take precedence.
    pub notes: Vec<String>,
}

impl Proposal {
    pub fn bytes(&self) -> u64 {
        let between_brokers: u64 = self.moves.iter().map(Move::bytes_copied).sum();
        between_brokers
            + self
                .dir_moves
                .iter()
                .map(|planned_move| planned_move.bytes)
                .sum::<u64>()
    }

    /// The sentence that stands in place of a list of moves if [`Proposal::is_empty`].
    pub fn describe_empty(&self) -> &'static str {
        if self.in_progress.is_empty() && self.deferred.is_empty() {
            "Nothing needs to move."
        } else {
            "No further move can start until those in progress have ended."
        }
    }

    pub fn is_empty(&self) -> bool {
        self.moves.is_empty() && self.dir_moves.is_empty()
    }
}

/// Plans the moves for a goal, or names what makes it impossible. It changes nothing.
pub fn propose(state: &State, goal: &Goal, throttle: Option<u64>) -> Result<Proposal, Failure> {
    let our_moves = state.our_reassignments();
    let mut cancelled = obsolete_moves::to_drained_broker(state, goal, our_moves.keys().copied());
    cancelled.extend(obsolete_moves::to_offline_broker(
        state,
        goal,
        our_moves.keys().copied(),
    )?);
    let state = &*obsolete_moves::reverted(state, &cancelled);
    let plan = plan(state, goal, matches!(goal, Goal::Replace(_)))?;
    let operator_rate = state
        .operator_rate(FOLLOWER_RATE)
        .and_then(|rate| rate.trim().parse().ok());
    let mut proposal = Proposal {
        dir_moves: match goal {
            Goal::Balance => log_dirs::plan(state, &plan.moves),
            _ => Vec::new(),
        },
        in_progress: Status::from_state(state).transfers,
        notes: notes::all(state, goal, &plan, &cancelled),
        moves: plan.moves,
        brokers: plan.brokers,
        deferred: plan.deferred,
        skipped: plan.skipped,
        throttle: operator_rate.unwrap_or(rate(state, throttle)),
        estimated_time: Duration::ZERO,
    };
    proposal.deferred.retain(|key| !our_moves.contains_key(key));
    proposal.estimated_time = estimate::time(state, &proposal);
    Ok(proposal)
}

/// Plans the moves between brokers.
pub(super) fn plan(state: &State, goal: &Goal, allows_skipping: bool) -> Result<Plan, Failure> {
    let mut request = Request {
        allows_skipping,
        ..Request::default()
    };
    match goal {
        Goal::Balance => {
            check_log_dirs_are_known(state)?;
            request.rebalance = true;
        }
        Goal::ReplicationFactor { topic, factor } => {
            request.replication_factors.insert(topic.clone(), *factor);
        }
        Goal::Drain(broker) | Goal::Replace(broker) => {
            request.drain.insert(*broker);
        }
    }
    let cluster = planner::Cluster {
        brokers: brokers(state, goal),
        topics: topics(state)?,
    };
    let plan = planner::plan(&cluster, &request)?;
    plan.moves
        .iter()
        .try_for_each(|planned_move| check_in_sync(state, planned_move))?;
    Ok(plan)
}

/// Without the sizes and cordons of every running broker, a plan could make the cluster less even.
fn check_log_dirs_are_known(state: &State) -> Result<(), Failure> {
    for broker in state.snapshot.live_brokers() {
        if let Err(error) = &broker.log_dirs {
            let description = format!("the log directories of broker {}", broker.id);
            return Err(Failure::incomplete(description, error));
        }
    }
    Ok(())
}

/// A resumed execution keeps its earlier rate, unless a new one is given.
pub(super) fn rate(state: &State, requested: Option<u64>) -> u64 {
    requested
        .or(state.our_rate().map(|(_, rate)| rate))
        .unwrap_or(DEFAULT_THROTTLE)
}

pub(super) fn broker_state(state: &State, id: BrokerId) -> BrokerState {
    let is_full = |broker: &Broker| broker.demotion.iter().any(|it| *it.cause == *FULL_DISK);
    match state.snapshot.brokers.get(&id) {
        // The controller rejects an unregistered broker in a reassignment, as it does a cordoned one.
        None if state.snapshot.lists_fenced_brokers => BrokerState::Cordoned,
        None => BrokerState::Offline,
        Some(broker) if broker.is_fenced => BrokerState::Offline,
        Some(broker) if is_draining(broker) => BrokerState::Cordoned,
        // It keeps its replicas, and receives no others. A full one stays demoted until replicas move away, and its
        // capacity keeps others out.
        Some(broker) if broker.is_demoted() && !is_full(broker) => BrokerState::Offline,
        Some(broker) if broker.log_dirs.is_ok() && usable_dirs(broker).next().is_none() => {
            BrokerState::Offline
        }
        Some(_) => BrokerState::Available,
    }
}

fn brokers(state: &State, goal: &Goal) -> Vec<planner::Broker> {
    let snapshot = &state.snapshot;
    let mut ids: BTreeSet<BrokerId> = snapshot.brokers.keys().copied().collect();
    ids.extend(
        snapshot
            .partitions()
            .flat_map(|(.., partition)| &partition.replicas),
    );
    ids.extend(state.ongoing.values().flat_map(|ongoing| &ongoing.replicas));
    ids.extend(goal.drained_broker());
    let broker = |id: BrokerId| {
        let registered = snapshot.brokers.get(&id);
        planner::Broker {
            id,
            rack: registered.and_then(|broker| broker.rack.clone()),
            state: broker_state(state, id),
            capacity_bytes: registered.and_then(capacity),
            log_dirs: registered.map(log_dirs::choices).unwrap_or_default(),
        }
    };
    ids.into_iter().map(broker).collect()
}

fn topics(state: &State) -> Result<Vec<planner::Topic>, Failure> {
    let sizes = state.snapshot.partition_bytes();
    let mut topics = Vec::new();
    for (name, topic) in &state.snapshot.topics {
        let mut key = TopicPartition::new(name.clone(), 0);
        let mut partitions = Vec::new();
        for (index, partition) in &topic.partitions {
            key.partition = *index;
            let ongoing = state.ongoing.get(&key);
            let replicas =
                ongoing.map_or_else(|| partition.replicas.clone(), |ongoing| ongoing.target());
            let lagging = replicas.iter().filter(|id| !partition.isr.contains(id));
            partitions.push(planner::Partition {
                index: *index,
                lagging: lagging.copied().collect(),
                replicas,
                leader: partition.leader,
                bytes: sizes.get(&key).copied().unwrap_or(0),
                is_reassigning: ongoing.is_some(),
            });
        }
        topics.push(planner::Topic {
            name: name.clone(),
            min_insync_replicas: topic.min_insync_replicas()?,
            partitions,
        });
    }
    Ok(topics)
}

/// Refuses a move that would take in-sync replicas from a partition and leave it below `min.insync.replicas`. New
/// replicas count as in sync, because the controller completes a reassignment only when they are.
pub(super) fn check_in_sync(state: &State, planned_move: &Move) -> Result<(), Failure> {
    let key = TopicPartition::new(planned_move.topic.clone(), planned_move.partition);
    let (Some(topic), Some(partition)) = (
        state.snapshot.topics.get(&key.topic),
        state.snapshot.partition(&key),
    ) else {
        return Ok(());
    };
    let staying = planned_move
        .to
        .iter()
        .filter(|id| partition.isr.contains(id))
        .count();
    let in_sync = staying + planned_move.added().count();
    let minimum = topic.min_insync_replicas()?;
    if in_sync < minimum.min(partition.isr.len()) {
        return Err(Failure::BelowMinInsyncReplicas {
            partition: name(&key),
            in_sync,
            minimum,
        });
    }
    Ok(())
}
