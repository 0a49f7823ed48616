//! Translates a snapshot into the planner's input, and checks the resulting moves against the in-sync replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_balancer::{self as planner, BrokerChange, BrokerState, Move, Request};
use milena_base::BrokerId;

use super::marks::{self, is_draining};
use super::{DEFAULT_THROTTLE, Failure, State, name};
use crate::snapshot::{Broker, LogDir, StoredReplica};
use crate::throttles::{DIR_RATE, FOLLOWER_RATE, LEADER_RATE};
use crate::{Replica, TopicPartition};

/// Replicas may fill this share of the space that they can use. The rest is for growth, and for copies during moves.
const FILL_PERCENT_MAX: u64 = 80;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Evens out the brokers and their log directories.
    Balance,
    ReplicationFactor {
        topic: String,
        factor: usize,
    },
    /// Moves every replica off a broker.
    Drain(i32),
    /// Replaces the replicas of a lost broker, except those that have no leader to copy from.
    Replace(i32),
}

impl Goal {
    pub(super) fn drained_broker(&self) -> Option<i32> {
        match self {
            Goal::Drain(broker) | Goal::Replace(broker) => Some(*broker),
            Goal::Balance | Goal::ReplicationFactor { .. } => None,
        }
    }
}

/// Moves a replica to another log directory of its broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirMove {
    pub replica: Replica,
    pub to: String,
    pub bytes: u64,
}

/// What a goal requires in the present state.
#[derive(Clone, Debug, Default)]
pub struct Proposal {
    pub moves: Vec<Move>,
    /// Only for brokers that `moves` does not change. The others are evened out after those moves.
    pub dir_moves: Vec<DirMove>,
    pub brokers: Vec<BrokerChange>,
    /// Partitions that the goal must move when their present reassignment has ended.
    pub deferred: Vec<TopicPartition>,
    /// The rate that will apply, in bytes per second.
    pub throttle: u64,
    /// How long the busiest broker copies at that rate. Records that arrive meanwhile add to it.
    pub estimated_time: Duration,
    /// Sentences about brokers that are excluded and throttles that take precedence.
    pub notes: Vec<String>,
}

impl Proposal {
    pub fn bytes(&self) -> u64 {
        let between_brokers: u64 = self.moves.iter().map(Move::bytes_copied).sum();
        between_brokers + self.dir_moves.iter().map(|moved| moved.bytes).sum::<u64>()
    }

    pub fn is_empty(&self) -> bool {
        self.moves.is_empty() && self.dir_moves.is_empty()
    }
}

/// Plans the moves for a goal, or names what makes it impossible. It changes nothing.
pub fn propose(state: &State, goal: &Goal, throttle: Option<u64>) -> Result<Proposal, Failure> {
    let mut request = Request::default();
    match goal {
        Goal::Balance => {
            // Without the sizes and cordons of every running broker, the plan could make the cluster less even.
            for broker in state.snapshot.live_brokers() {
                if let Err(error) = &broker.log_dirs {
                    return Err(Failure::incomplete(
                        format!("the log directories of broker {}", broker.id),
                        error,
                    ));
                }
            }
            request.rebalance = true;
        }
        Goal::ReplicationFactor { topic, factor } => {
            request.replication_factors.insert(topic.clone(), *factor);
        }
        Goal::Drain(broker) | Goal::Replace(broker) => {
            request.drain.insert(BrokerId(*broker));
        }
    }
    let cluster = planner::Cluster {
        brokers: brokers(state, goal),
        topics: topics(state, goal)?,
    };
    let plan = planner::plan(&cluster, &request)?;
    plan.moves
        .iter()
        .try_for_each(|moved| check_in_sync(state, moved))?;
    let operators = state
        .operators_rate(FOLLOWER_RATE)
        .and_then(|rate| rate.trim().parse().ok());
    let mut proposal = Proposal {
        dir_moves: if request.rebalance {
            dir_moves(state, &plan.moves)
        } else {
            Vec::new()
        },
        notes: notes(state, &cluster, goal, &plan.moves),
        moves: plan.moves,
        brokers: plan.brokers,
        deferred: plan.deferred,
        throttle: operators.unwrap_or(rate(state, throttle)),
        estimated_time: Duration::ZERO,
    };
    proposal.estimated_time = estimate(state, &proposal);
    Ok(proposal)
}

/// A resumed execution keeps its earlier rate, unless a new one is given.
pub(super) fn rate(state: &State, given: Option<u64>) -> u64 {
    given
        .or(state.our_rate().map(|(_, rate)| rate))
        .unwrap_or(DEFAULT_THROTTLE)
}

pub(super) fn usable_dirs(broker: &Broker) -> impl Iterator<Item = &LogDir> {
    broker
        .log_dirs
        .iter()
        .flatten()
        .filter(|dir| dir.error.is_none() && !dir.is_cordoned)
}

fn stored_bytes(dir: &LogDir) -> u64 {
    dir.replicas.iter().map(|replica| replica.bytes).sum()
}

/// The bytes that a broker's replicas may take. Other files on its volumes do not count as space.
pub(super) fn capacity(broker: &Broker) -> Option<u64> {
    let online = broker
        .log_dirs
        .as_ref()
        .ok()?
        .iter()
        .filter(|dir| dir.error.is_none());
    let of_dir = |dir: &LogDir| {
        if dir.is_cordoned {
            return Some(stored_bytes(dir));
        }
        Some(dir.usable_bytes?.saturating_add(stored_bytes(dir)) / 100 * FILL_PERCENT_MAX)
    };
    online
        .map(of_dir)
        .try_fold(0, |sum: u64, bytes| Some(sum.saturating_add(bytes?)))
}

pub(super) fn broker_state(state: &State, id: i32) -> BrokerState {
    match state.snapshot.brokers.get(&id) {
        // The controller rejects an unregistered broker in a reassignment, as it does a cordoned one.
        None if state.snapshot.lists_fenced_brokers => BrokerState::Cordoned,
        None => BrokerState::Offline,
        Some(broker) if broker.is_fenced => BrokerState::Offline,
        Some(broker) if is_draining(broker) => BrokerState::Cordoned,
        Some(broker) if broker.log_dirs.is_ok() && usable_dirs(broker).next().is_none() => {
            BrokerState::Offline
        }
        Some(_) => BrokerState::Available,
    }
}

fn brokers(state: &State, goal: &Goal) -> Vec<planner::Broker> {
    let snapshot = &state.snapshot;
    let mut ids: BTreeSet<i32> = snapshot.brokers.keys().copied().collect();
    ids.extend(
        snapshot
            .partitions()
            .flat_map(|(.., partition)| &partition.replicas),
    );
    ids.extend(state.ongoing.values().flat_map(|ongoing| &ongoing.replicas));
    ids.extend(goal.drained_broker());
    let broker = |id: i32| {
        let registered = snapshot.brokers.get(&id);
        planner::Broker {
            id: BrokerId(id),
            rack: registered.and_then(|broker| broker.rack.clone()),
            state: broker_state(state, id),
            capacity_bytes: registered.and_then(capacity),
        }
    };
    ids.into_iter().map(broker).collect()
}

fn topics(state: &State, goal: &Goal) -> Result<Vec<planner::Topic>, Failure> {
    let sizes = state.snapshot.partition_bytes();
    let mut topics = Vec::new();
    for (name, topic) in &state.snapshot.topics {
        let mut key = (name.clone(), 0);
        let mut partitions = Vec::new();
        for (index, partition) in &topic.partitions {
            if partition.leader.is_none() && matches!(goal, Goal::Replace(_)) {
                continue;
            }
            key.1 = *index;
            let ongoing = state.ongoing.get(&key);
            let replicas =
                ongoing.map_or_else(|| partition.replicas.clone(), |ongoing| ongoing.target());
            partitions.push(planner::Partition {
                index: *index,
                replicas: replicas.into_iter().map(BrokerId).collect(),
                leader: partition.leader.map(BrokerId),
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
pub(super) fn check_in_sync(state: &State, moved: &Move) -> Result<(), Failure> {
    let key = (moved.topic.clone(), moved.partition);
    let (Some(topic), Some(partition)) = (
        state.snapshot.topics.get(&key.0),
        state.snapshot.partition(&key),
    ) else {
        return Ok(());
    };
    let staying = moved
        .to
        .iter()
        .filter(|id| partition.isr.contains(&id.0))
        .count();
    let (in_sync, minimum) = (
        staying + moved.added().count(),
        topic.min_insync_replicas()?,
    );
    if in_sync < minimum.min(partition.isr.len()) {
        return Err(Failure::BelowMinInsyncReplicas {
            partition: name(&key),
            in_sync,
            minimum,
        });
    }
    Ok(())
}

fn dir_moves(state: &State, moves: &[Move]) -> Vec<DirMove> {
    let mut changing: BTreeSet<i32> = BTreeSet::new();
    for moved in moves {
        let removed = moved
            .from
            .iter()
            .copied()
            .filter(|id| !moved.to.contains(id));
        changing.extend(moved.added().chain(removed).map(|id| id.0));
    }
    changing.extend(
        state
            .ongoing
            .values()
            .flat_map(|ongoing| ongoing.adding.iter().chain(&ongoing.removing)),
    );
    changing.extend(
        state
            .snapshot
            .stored_replicas()
            .filter(|(.., stored)| stored.is_future)
            .map(|(id, ..)| id),
    );
    let settled = state
        .snapshot
        .live_brokers()
        .filter(|broker| !changing.contains(&broker.id) && !is_draining(broker));
    settled
        .flat_map(|broker| dir_moves_of(state, broker))
        .collect()
}

fn dir_moves_of(state: &State, broker: &Broker) -> Vec<DirMove> {
    // A replica that has just left the broker can still be on its disk.
    let is_assigned = |stored: &&StoredReplica| {
        let partition = state.snapshot.partition(&stored.partition);
        partition.is_some_and(|partition| partition.replicas.contains(&broker.id))
    };
    let dirs: Vec<(&LogDir, Vec<&StoredReplica>)> = usable_dirs(broker)
        .map(|dir| (dir, dir.replicas.iter().filter(is_assigned).collect()))
        .collect();
    let input = dirs.iter().map(|(dir, replicas)| planner::LogDir {
        capacity_bytes: dir
            .usable_bytes
            .map(|usable| usable.saturating_add(stored_bytes(dir))),
        replica_bytes: replicas.iter().map(|replica| replica.bytes).collect(),
    });
    let planned = planner::plan_log_dirs(&input.collect::<Vec<_>>());
    let dir_move = |planned: planner::DirMove| {
        let stored = dirs[planned.from].1[planned.replica];
        DirMove {
            replica: (broker.id, stored.partition.0.clone(), stored.partition.1),
            to: dirs[planned.to].0.path.clone(),
            bytes: stored.bytes,
        }
    };
    planned.into_iter().map(dir_move).collect()
}

/// A broker's throttles for sending, receiving and moving between directories are independent.
fn estimate(state: &State, proposal: &Proposal) -> Duration {
    let mut bytes: BTreeMap<(i32, &str), u64> = BTreeMap::new();
    for moved in &proposal.moves {
        let partition = state
            .snapshot
            .partition(&(moved.topic.clone(), moved.partition));
        if let Some(leader) = partition.and_then(|partition| partition.leader) {
            *bytes.entry((leader, LEADER_RATE)).or_default() += moved.bytes_copied();
        }
        for broker in moved.added() {
            *bytes.entry((broker.0, FOLLOWER_RATE)).or_default() += moved.bytes;
        }
    }
    for moved in &proposal.dir_moves {
        *bytes.entry((moved.replica.0, DIR_RATE)).or_default() += moved.bytes;
    }
    Duration::from_secs(
        bytes
            .into_values()
            .max()
            .unwrap_or(0)
            .div_ceil(proposal.throttle.max(1)),
    )
}

fn notes(state: &State, cluster: &planner::Cluster, goal: &Goal, moves: &[Move]) -> Vec<String> {
    let mut notes = Vec::new();
    for id in cluster
        .brokers
        .iter()
        .map(|broker| broker.id.0)
        .filter(|id| Some(*id) != goal.drained_broker())
    {
        let reason = match broker_state(state, id) {
            BrokerState::Available => continue,
            BrokerState::Offline => "is offline",
            BrokerState::Cordoned if state.snapshot.brokers.contains_key(&id) => "is cordoned",
            BrokerState::Cordoned => "is not registered",
        };
        notes.push(format!("Broker {id} {reason}. It gets no replicas, and its partitions are not moved for balance."));
    }
    let rates = [LEADER_RATE, FOLLOWER_RATE, DIR_RATE];
    for (key, rate) in rates
        .iter()
        .filter_map(|key| Some((key, state.operators_rate(key)?)))
    {
        notes.push(format!(
            "The cluster has its own {key}={rate}, which applies instead of the throttle."
        ));
    }
    for broker in state.snapshot.live_brokers() {
        let id = broker.id;
        if let Err(error) = &broker.log_dirs {
            notes.push(format!("The free space of broker {id} is unknown: {error}"));
        }
        let own = rates
            .iter()
            .filter_map(|key| Some((key, marks::own_config(broker, key)?)));
        for (key, rate) in own.filter(|(_, rate)| *rate != marks::DRAINING) {
            notes.push(format!(
                "Broker {id} has its own {key}={rate}, which applies instead of the throttle."
            ));
        }
    }
    let moved: BTreeSet<&str> = moves.iter().map(|moved| moved.topic.as_str()).collect();
    for topic in moved.into_iter().filter(|topic| !state.can_mark(topic)) {
        notes.push(format!("Topic {topic} throttles all replicas with *, so --status and --cancel cannot recognize its moves."));
    }
    let others = state.ongoing.len() - state.our_reassignments().len();
    if others > 0 {
        notes.push(format!(
            "Reassignments of other clients are in progress ({others}). They are left alone."
        ));
    }
    notes
}
