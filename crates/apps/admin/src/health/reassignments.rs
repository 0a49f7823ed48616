//! Reassignments that are in progress or blocked, and throttles that an earlier one left behind.

use std::collections::{BTreeMap, BTreeSet};

use super::report::partitions_have;
use super::{CommandLine, Report, abbreviated, brokers, quorum};
use crate::Snapshot;
use crate::configs::{Configs, Level};
use crate::throttles::{FOLLOWER_RATE, LEADER_RATE};

const ABOUT: &str = "reassignments";

pub(super) fn check(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    let ongoing = match &snapshot.reassignments {
        Ok(ongoing) if ongoing.is_empty() => return leftover_throttles(snapshot, command, report),
        Ok(ongoing) => ongoing,
        Err(_) if quorum::is_unavailable(snapshot) => {
            return report.not_checked(ABOUT, "no active controller responds");
        }
        Err(error) => return report.not_checked(ABOUT, error),
    };
    let offline = brokers::offline(snapshot);
    let (mut moving, mut blocked, mut targets) = (Vec::new(), Vec::new(), BTreeSet::new());
    for ((topic, index), reassignment) in ongoing {
        let missing: Vec<i32> = reassignment
            .adding
            .iter()
            .copied()
            .filter(|id| offline.contains(id))
            .collect();
        let state = if missing.is_empty() {
            &mut moving
        } else {
            &mut blocked
        };
        state.push(format!("{topic}-{index}"));
        targets.extend(missing);
    }
    if !blocked.is_empty() {
        let targets = abbreviated(targets);
        report.problem(
            ABOUT,
            format!("{} a reassignment to broker {targets}, which is offline.", partitions_have(&blocked)),
            format!("Start broker {targets}, or cancel the reassignment with kafka-reassign-partitions --cancel."),
        );
    }
    if !moving.is_empty() {
        let list = command("kafka-reassign-partitions", "--list");
        report.advice(
            ABOUT,
            format!("{} a reassignment in progress.", partitions_have(&moving)),
            format!(
                "No action is needed. If `{list}` shows no progress, check the throttles and disks."
            ),
        );
    }
}

fn leftover_throttles(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    let keys = |configs: &Configs, level| {
        let is_set = |key: &&str| {
            let rate = configs
                .set_at(level, key)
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
            let own = (
                format!("--entity-name {}", broker.id),
                keys(configs, Level::Broker),
            );
            throttled.insert(format!("broker {}", broker.id), own);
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
            ABOUT,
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
