//! Reassignments that have not ended, and throttles that an earlier one has left.

use std::collections::BTreeSet;

use crate::doctor::cluster::Cluster;
use crate::doctor::report::{Report, counted, some};

const ABOUT: &str = "reassignments";
const RATES: [&str; 2] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
];

pub fn look(cluster: &Cluster, report: &mut Report) {
    let moves = match &cluster.moves {
        Ok(moves) => moves,
        Err(why) => return report.unseen(ABOUT, why.as_str()),
    };
    let tool = crate::say::command("kafka-reassign-partitions");
    let partitions = moves
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |p| (&topic.name, p)));
    let names: Vec<String> = partitions
        .clone()
        .map(|(name, p)| format!("{name}-{}", p.partition_index))
        .collect();
    if names.is_empty() {
        return left(cluster, &tool, report);
    }
    let alive: BTreeSet<i32> = cluster.alive().map(|broker| broker.id).collect();
    let added = partitions.flat_map(|(_, p)| &p.adding_replicas).copied();
    let missing: BTreeSet<i32> = added.filter(|id| !alive.contains(id)).collect();
    let moving = format!(
        "{} ({})",
        counted(names.len(), "partition", "partitions"),
        some(names)
    );
    match missing.is_empty() {
        true => report.advice(
            ABOUT,
            format!("{moving} on the way to other brokers."),
            format!(
                "`{tool} --list` shows them. Where nothing moves, look at throttles and disks."
            ),
        ),
        false => report.problem(
            ABOUT,
            format!(
                "{moving} can't get to broker {}, which does not run.",
                some(missing)
            ),
            format!("Start it, or take the reassignment back by `{tool} --cancel`."),
        ),
    }
}

fn left(cluster: &Cluster, tool: &str, report: &mut Report) {
    let is_throttled = |told: &crate::doctor::broker::BrokerReport| {
        let configs = told.configs.as_ref().ok();
        configs.is_some_and(|configs| {
            RATES
                .iter()
                .any(|key| configs.number(key).is_some_and(|rate| rate < i64::MAX))
        })
    };
    let throttled = cluster.told(is_throttled).into_iter().filter(|(_, is)| *is);
    let throttled: Vec<i32> = throttled.map(|(id, _)| id).collect();
    if !throttled.is_empty() {
        report.advice(
            ABOUT,
            format!(
                "A throttle for replication is set on broker {}, and nothing is being reassigned.",
                some(throttled)
            ),
            format!("`{tool} --verify` with the file of the last reassignment takes it away."),
        );
    }
}
