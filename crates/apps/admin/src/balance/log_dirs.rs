//! The space in the brokers' log directories, and the moves between the directories of one broker.

use std::collections::{BTreeMap, BTreeSet};

use milena_balancer::{self as planner, DirLoad, Move};
use milena_base::BrokerId;

use super::tags::is_draining;
use super::{State, reassignment};
use crate::Replica;
use crate::snapshot::{Broker, LogDir, StoredReplica};

/// Replicas may fill this share of the space that they can use. The rest is for growth, and for copies during moves.
const FILL_PERCENT_MAX: u64 = 80;

/// Moves a replica to another log directory of its broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirMove {
    pub replica: Replica,
    pub to: String,
    pub bytes: u64,
    /// Whether the replica leaves a directory that is cordoned or exceeds its capacity.
    pub is_required: bool,
}

fn online_dirs(broker: &Broker) -> impl Iterator<Item = &LogDir> {
    let dirs = broker.log_dirs.iter().flatten();
    dirs.filter(|dir| dir.error.is_none())
}

pub(super) fn usable_dirs(broker: &Broker) -> impl Iterator<Item = &LogDir> {
    online_dirs(broker).filter(|dir| !dir.is_cordoned)
}

/// The space that a directory's replicas can use. Other files on its volume do not count.
pub(super) fn total_space(dir: &LogDir) -> Option<u64> {
    Some(dir.usable_bytes?.saturating_add(dir.stored_bytes()))
}

fn dir_capacity(dir: &LogDir) -> Option<u64> {
    Some(total_space(dir)? / 100 * FILL_PERCENT_MAX)
}

/// The bytes that a broker's replicas may take. Cordoned directories add nothing, so that the replicas that do not fit
/// into the others leave the broker.
pub(super) fn capacity(broker: &Broker) -> Option<u64> {
    broker.log_dirs.as_ref().ok()?;
    usable_dirs(broker).try_fold(0, |sum: u64, dir| {
        Some(sum.saturating_add(dir_capacity(dir)?))
    })
}

/// The directories among which the planner chooses. It leaves the choice to a broker that has only one directory, or
/// that does not report its space.
pub(super) fn choices(broker: &Broker) -> BTreeMap<String, DirLoad> {
    let load = |dir: &LogDir| {
        let load = DirLoad {
            capacity_bytes: dir_capacity(dir)?,
            bytes: dir.stored_bytes(),
            replicas: dir.replicas.len(),
        };
        Some((dir.path.clone(), load))
    };
    let loads: Option<_> = usable_dirs(broker).map(load).collect();
    let has_several = online_dirs(broker).count() > 1;
    loads.filter(|_| has_several).unwrap_or_default()
}

/// A replica that has just left the broker can still be on its disk.
fn assigned<'a>(state: &State, broker: BrokerId, dir: &'a LogDir) -> Vec<&'a StoredReplica> {
    let is_assigned = |stored: &&StoredReplica| {
        let partition = state.snapshot.partition(&stored.partition);
        partition.is_some_and(|partition| partition.replicas.contains(&broker))
    };
    dir.replicas.iter().filter(is_assigned).collect()
}

/// The broker and the path of each cordoned directory that holds replicas, unless the whole broker is cordoned.
pub(super) fn cordoned_in_use(state: &State) -> impl Iterator<Item = (BrokerId, &str)> {
    let brokers = state.snapshot.live_brokers();
    brokers
        .filter(|broker| !is_draining(broker))
        .flat_map(move |broker| {
            online_dirs(broker)
                .filter(move |dir| dir.is_cordoned && !assigned(state, broker.id, dir).is_empty())
                .map(|dir| (broker.id, dir.path.as_str()))
        })
}

/// Plans the moves within the brokers whose replicas are not about to change, through `moves` or moves in progress.
pub(super) fn plan(state: &State, moves: &[Move]) -> Vec<DirMove> {
    let mut changing: BTreeSet<BrokerId> = BTreeSet::new();
    for planned_move in moves {
        let planned = reassignment(planned_move);
        changing.extend(planned.adding.iter().chain(&planned.removing));
    }
    let ongoing = state.ongoing.values();
    changing.extend(ongoing.flat_map(|ongoing| ongoing.adding.iter().chain(&ongoing.removing)));
    let stored = state.snapshot.stored_replicas();
    changing.extend(
        stored
            .filter(|(.., stored)| stored.is_future)
            .map(|(id, ..)| id),
    );
    let settled = state
        .snapshot
        .live_brokers()
        .filter(|broker| !changing.contains(&broker.id) && !is_draining(broker));
    settled
        .flat_map(|broker| plan_broker(state, broker))
        .collect()
}

fn plan_broker(state: &State, broker: &Broker) -> Vec<DirMove> {
    let dirs: Vec<(&LogDir, Vec<&StoredReplica>)> = online_dirs(broker)
        .map(|dir| (dir, assigned(state, broker.id, dir)))
        .collect();
    let input = dirs.iter().map(|(dir, replicas)| planner::LogDir {
        capacity_bytes: dir_capacity(dir),
        replica_bytes: replicas.iter().map(|replica| replica.bytes).collect(),
        is_cordoned: dir.is_cordoned,
    });
    let planned = planner::plan_log_dirs(&input.collect::<Vec<_>>());
    let needs_relief = |dir: &LogDir| {
        dir.is_cordoned || dir_capacity(dir).is_some_and(|capacity| dir.stored_bytes() > capacity)
    };
    let required: Vec<bool> = dirs.iter().map(|(dir, _)| needs_relief(dir)).collect();
    let dir_move = |planned: planner::DirMove| {
        let (_, source_replicas) = &dirs[planned.from];
        let stored = source_replicas[planned.replica];
        DirMove {
            replica: stored.replica_on(broker.id),
            to: dirs[planned.to].0.path.clone(),
            bytes: stored.bytes,
            is_required: required[planned.from],
        }
    };
    planned.into_iter().map(dir_move).collect()
}
