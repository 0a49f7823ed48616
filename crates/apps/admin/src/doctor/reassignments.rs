//! Reassignments that are in progress or blocked, and throttles that an earlier one left behind.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, TopicPartition};

use super::report::partitions_have;
use super::{CommandLine, Report, abbreviated, brokers, quorum};
use crate::Snapshot;
use crate::balance::{State, Status, is_our_rate, name};
use crate::configs::{Configs, Level};
use crate::reassignments::Reassignments;
use crate::throttles::{FOLLOWER_RATE, LEADER_RATE};

const CHECK: &str = "reassignments";

pub(super) fn check(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    let ongoing = match &snapshot.reassignments {
        Ok(ongoing) => ongoing,
        Err(_) if quorum::is_unavailable(snapshot) => {
            return report.not_checked(CHECK, "no active controller responds");
        }
        Err(error) => return report.not_checked(CHECK, error),
    };
    let status = match State::new(snapshot.clone()) {
        Ok(state) => Status::from_state(&state),
        Err(failure) => {
            report.not_checked(CHECK, format!("the moves of milena balance: {failure}"));
            Status::default()
        }
    };
    let our_moves: BTreeSet<&TopicPartition> = status
        .transfers
        .iter()
        .map(|transfer| &transfer.partition)
        .collect();
    let mut others = ongoing.clone();
    others.retain(|partition, _| !our_moves.contains(partition));
    let remedies = [
        "cancel the reassignment with kafka-reassign-partitions --cancel".to_owned(),
        command("kafka-reassign-partitions", "--list"),
    ];
    in_progress(
        snapshot,
        targets(&others),
        "a reassignment",
        remedies,
        report,
    );
    let moves = status.transfers.iter();
    let moves = moves
        .map(|transfer| (&transfer.partition, &transfer.adding[..]))
        .collect();
    let description = if status.is_automatic {
        "a move of the automatic balancer"
    } else {
        "a move of milena balance or decommission"
    };
    let cancel = command("balance", "--cancel");
    let remedies = [
        format!("cancel all moves with `{cancel}`"),
        command("balance", "--status"),
    ];
    in_progress(snapshot, moves, description, remedies, report);
    if status.has_idle_throttles {
        report.advice(
            CHECK,
            "The throttles of milena balance or decommission are set, but none of their moves is in progress.",
            format!("If that command was interrupted, run it again to resume, or remove its throttles with `{cancel}`."),
        );
    }
    if ongoing.is_empty() && status.transfers.is_empty() {
        leftover_throttles(snapshot, command, report);
    }
}

/// The brokers that get a copy of each partition.
type Targets<'a> = BTreeMap<&'a TopicPartition, &'a [BrokerId]>;

fn targets(reassignments: &Reassignments) -> Targets<'_> {
    let all = reassignments.iter();
    all.map(|(partition, ongoing)| (partition, &ongoing.adding[..]))
        .collect()
}

/// `cancel` says how to cancel these moves, and `list` is the command that shows them.
fn in_progress(
    snapshot: &Snapshot,
    moves: Targets<'_>,
    description: &str,
    [cancel, list]: [String; 2],
    report: &mut Report,
) {
    let offline = brokers::offline(snapshot);
    let mut moving = Vec::new();
    let mut postponed = Vec::new();
    let mut blocked = Vec::new();
    let mut leaderless = Vec::new();
    let mut missing = BTreeSet::new();
    for (partition, adding) in moves {
        let mut stopped = adding.iter().filter(|id| offline.contains(id)).peekable();
        let current = snapshot.partition(partition);
        let state = if stopped.peek().is_some() {
            &mut blocked
        } else if current.is_some_and(|it| it.leader.is_none()) {
            &mut leaderless
        } else if waits_for_old_replicas(snapshot, partition) {
            &mut postponed
        } else {
            &mut moving
        };
        state.push(name(partition));
        missing.extend(stopped.copied());
    }
    if !blocked.is_empty() {
        let missing = abbreviated(missing);
        report.problem(
            CHECK,
            format!(
                "{} {description} to broker {missing}, which is offline.",
                partitions_have(&blocked)
            ),
            format!("Start broker {missing}, or {cancel}."),
        );
    }

    let no_action = format!(
        "No action is needed. If `{list}` shows no progress, check the throttles and disks."
    );
    for (partitions, state, remedy) in [
        (
            leaderless,
            "that waits for a leader",
            "Follow the remedy for the missing leader. The move then continues.",
        ),
        (
            postponed,
            "that waits until more of the remaining replicas are in sync",
            "Start the brokers of those replicas, or reassign them too. The move then completes.",
        ),
        (moving, "in progress", &no_action),
    ] {
        if !partitions.is_empty() {
            let subject = partitions_have(&partitions);
            report.advice(CHECK, format!("{subject} {description} {state}."), remedy);
        }
    }
}

/// Whether a reassignment has not completed although all replicas that it adds are in sync.
fn waits_for_old_replicas(snapshot: &Snapshot, partition: &TopicPartition) -> bool {
    let all = snapshot.reassignments.as_ref().ok();
    let ongoing = all.and_then(|all| all.get(partition));
    ongoing
        .zip(snapshot.partition(partition))
        .is_some_and(|(ongoing, current)| {
            let is_in_sync = |id| current.isr.contains(id);
            ongoing.adding.iter().all(is_in_sync) && !ongoing.replicas.iter().all(is_in_sync)
        })
}

fn leftover_throttles(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    let keys = |configs: &Configs, level| {
        let is_set = |key: &&str| {
            let rate = configs
                .set_at(level, key)
                .filter(|rate| level != Level::Cluster || !is_our_rate(rate))
                .and_then(|rate| rate.parse::<i64>().ok());
            rate.is_some_and(|rate| rate < i64::MAX)
        };
        [LEADER_RATE, FOLLOWER_RATE]
            .into_iter()
            .filter(is_set)
            .collect::<Vec<_>>()
            .join(",")
    };
    let mut throttled = BTreeMap::new();
    for broker in snapshot.brokers.values() {
        if let Ok(configs) = &broker.configs {
            let entry = (
                format!("--entity-name {}", broker.id),
                keys(configs, Level::Broker),
            );
            throttled.insert(format!("broker {}", broker.id), entry);
        }
    }
    if let Ok(configs) = &snapshot.default_configs {
        throttled.insert(
            "all brokers".into(),
            ("--entity-default".into(), keys(configs, Level::Cluster)),
        );
    }
    throttled.retain(|_, (_, keys)| !keys.is_empty());
    if let Some((first, (entity, keys))) = throttled.first_key_value() {
        let delete = command(
            "kafka-configs",
            &format!("--alter --entity-type brokers {entity} --delete-config {keys}"),
        );
        report.advice(
            CHECK,
            format!(
                "A replication throttle is set on {}, but no reassignment is in progress.",
                abbreviated(throttled.keys())
            ),
            format!(
                "Run kafka-reassign-partitions --verify with the file of the last reassignment, or remove each \
                 throttle. For {first}: `{delete}`."
            ),
        );
    }
}
