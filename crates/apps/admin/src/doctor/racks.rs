//! Partitions whose replicas are in fewer racks than they could be.

use milena_base::{BrokerId, TopicPartition};

use super::report::partitions_have;
use super::{CommandLine, Report, abbreviated, replication};
use crate::Snapshot;
use crate::balance::is_draining;
use crate::racks::{count_racks, crowding};

const CHECK: &str = "racks";

pub(super) fn check(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    missing_racks(snapshot, report);
    let racks = count_racks(
        snapshot
            .brokers
            .values()
            .filter(|broker| !is_draining(broker)),
    );
    if racks < 2 {
        return;
    }
    let [mut exposed, mut crowded] = [const { Vec::new() }; 2];
    for (topic, index, partition) in snapshot.partitions() {
        let ongoing = snapshot.reassignments.as_ref().ok();
        let ongoing = ongoing.and_then(|all| all.get(&TopicPartition::new(topic, index)));
        let replicas = ongoing.map_or_else(|| partition.replicas.clone(), |it| it.target());
        if let Some(in_one_rack) = crowding(snapshot, &replicas, racks) {
            let required = replication::required_isr(snapshot, topic, partition).unwrap_or(1);
            let is_exposed = replicas.len() - in_one_rack < required.max(1);
            let names = if is_exposed {
                &mut exposed
            } else {
                &mut crowded
            };
            names.push(format!("{topic}-{index}"));
        }
    }
    let remedy = format!(
        "Run `{}` while all brokers are online.",
        command("balance", "--execute")
    );
    if !exposed.is_empty() {
        let state = "so many replicas in one rack that its failure stops writes with acks=all";
        report.problem(
            CHECK,
            format!("{} {state}.", partitions_have(&exposed)),
            &remedy,
        );
    }
    if !crowded.is_empty() {
        let state = "several replicas in one rack and none in another";
        report.advice(
            CHECK,
            format!("{} {state}.", partitions_have(&crowded)),
            &remedy,
        );
    }
}

fn missing_racks(snapshot: &Snapshot, report: &mut Report) {
    let rackless = snapshot
        .brokers
        .values()
        .filter(|broker| broker.rack.is_none());
    let ids: Vec<BrokerId> = rackless.map(|broker| broker.id).collect();
    if !ids.is_empty() && ids.len() < snapshot.brokers.len() {
        report.advice(
            CHECK,
            format!(
                "Broker {} has no rack, although other brokers have one.",
                abbreviated(ids)
            ),
            "Set broker.rack in its properties file and restart it.",
        );
    }
}
