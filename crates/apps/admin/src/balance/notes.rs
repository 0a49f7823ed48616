//! The sentences that accompany a plan.

use std::collections::{BTreeMap, BTreeSet};

use milena_balancer::{BrokerState, Move, Plan, PlanError};
use milena_base::{BrokerId, TopicPartition};

use super::proposal::broker_state;
use super::{Goal, State, Status, key, log_dirs, name, tags};
use crate::racks::{count_racks, crowding};
use crate::throttles::{DIR_RATE, FOLLOWER_RATE, LEADER_RATE};
use crate::wording::{abbreviated, pluralize};

/// `cancelled` are the moves in progress that the goal cancels. `state` no longer has them.
pub(super) fn all(
    state: &State,
    goal: &Goal,
    plan: &Plan,
    cancelled: &BTreeSet<TopicPartition>,
) -> Vec<String> {
    let mut notes = excluded_brokers(state, goal, plan);
    notes.extend(log_dirs_of(state, goal));
    notes.extend(throttles(state, &plan.moves));
    notes.extend(moves_in_progress(state, cancelled));
    notes.extend(shared_racks(state, &plan.moves));
    notes.extend(skipped(&plan.skipped));
    notes
}

fn excluded_brokers(state: &State, goal: &Goal, plan: &Plan) -> Vec<String> {
    let note = |id: BrokerId| {
        let reason = match broker_state(state, id) {
            BrokerState::Available => return None,
            BrokerState::Offline if state.snapshot.is_demoted(id) => "is demoted",
            BrokerState::Offline => "is offline",
            BrokerState::Cordoned if state.snapshot.brokers.contains_key(&id) => "is cordoned",
            BrokerState::Cordoned => "is not registered",
        };
        Some(format!(
            "Broker {id} {reason}. It gets no replicas, and its partitions are not moved for balance."
        ))
    };
    let ids = plan.brokers.iter().map(|broker| broker.id);
    ids.filter(|id| Some(*id) != goal.drained_broker())
        .filter_map(note)
        .collect()
}

fn log_dirs_of(state: &State, goal: &Goal) -> Vec<String> {
    let unknown = state.snapshot.live_brokers().filter_map(|broker| {
        let error = broker.log_dirs.as_ref().err()?;
        Some(format!(
            "The free space of broker {} is unknown: {error}",
            broker.id
        ))
    });
    let cordoned = log_dirs::cordoned_in_use(state).filter(|_| *goal == Goal::Balance);
    let cordoned = cordoned.map(|(id, path)| {
        format!("Directory {path} of broker {id} is cordoned. It is emptied as far as there is space elsewhere.")
    });
    unknown.chain(cordoned).collect()
}

fn throttles(state: &State, moves: &[Move]) -> Vec<String> {
    let mut notes = Vec::new();
    for key in [LEADER_RATE, FOLLOWER_RATE, DIR_RATE] {
        if let Some(rate) = state.operator_rate(key) {
            notes.push(format!(
                "The cluster has its own {key}={rate}, which applies instead of the throttle."
            ));
        }
        for broker in state.snapshot.live_brokers() {
            if let Some(rate) =
                tags::broker_override(broker, key).filter(|rate| *rate != tags::DRAINING)
            {
                let id = broker.id;
                notes.push(format!(
                    "Broker {id} has its own {key}={rate}, which applies instead of the throttle."
                ));
            }
        }
    }
    let moved: BTreeSet<&str> = moves.iter().map(|moved| moved.topic.as_str()).collect();
    for topic in moved.into_iter().filter(|topic| !state.can_tag(topic)) {
        notes.push(format!("Topic {topic} throttles all replicas with *, so --status and --cancel cannot recognize its moves."));
    }
    notes
}

fn moves_in_progress(state: &State, cancelled: &BTreeSet<TopicPartition>) -> Vec<String> {
    let status = Status::from_state(state);
    let mut notes = Vec::new();
    if !cancelled.is_empty() {
        notes.push(format!(
            "These moves are cancelled and planned again, because their target is offline or drained: {}.",
            abbreviated(cancelled.iter().map(name))
        ));
    }
    if !status.transfers.is_empty() {
        let moves = pluralize(
            status.transfers.len(),
            "earlier move is",
            "earlier moves are",
        );
        notes.push(format!("{moves} in progress."));
    }
    notes.extend(
        status
            .describe_stall()
            .map(|stall| format!("Stalled: {stall}.")),
    );
    if !status.others.is_empty() {
        let others = status.others.len();
        notes.push(format!(
            "Reassignments of other clients are in progress ({others}). They are left alone."
        ));
    }
    notes
}

/// Warns of partitions that get a second replica in one rack and have none in another. Racks count even if their
/// brokers are offline or drained.
pub(super) fn shared_racks(state: &State, moves: &[Move]) -> Option<String> {
    let racks = count_racks(state.snapshot.brokers.values());
    let crowding = |replicas| crowding(&state.snapshot, replicas, racks);
    let crowded = moves
        .iter()
        .filter(|planned_move| crowding(&planned_move.to) > crowding(&planned_move.from));
    let names: Vec<String> = crowded
        .map(|planned_move| name(&key(planned_move)))
        .collect();
    (!names.is_empty()).then(|| {
        format!(
            "Warning: {} several replicas in one rack ({}), because the brokers of another rack are offline, \
             cordoned, full or leaving. Run `milena balance` when that rack has a broker with free space.",
            pluralize(names.len(), "partition gets", "partitions get"),
            abbreviated(&names)
        )
    })
}

pub(super) fn skipped(partitions: &BTreeMap<TopicPartition, PlanError>) -> Option<String> {
    let reasons: BTreeSet<String> = partitions.values().map(PlanError::to_string).collect();
    (!partitions.is_empty()).then(|| {
        format!(
            "{} cannot be repaired ({}): {}.",
            pluralize(partitions.len(), "partition", "partitions"),
            abbreviated(partitions.keys().map(name)),
            abbreviated(reasons)
        )
    })
}
