//! Partitions without enough in-sync replicas, unsuitable replication factors, and leader imbalance.

use std::collections::BTreeSet;

use milena_base::{BrokerId, TopicPartition};

use super::report::partitions_have;
use super::{CommandLine, Report, abbreviated, brokers, pluralize, quorum};
use crate::snapshot::Partition;
use crate::wording::has_internal_name;
use crate::{Fetched, Snapshot};

const CHECK: &str = "replication";
/// The default of Kafka's `leader.imbalance.per.broker.percentage`.
const IMBALANCE_PERCENT_MAX: usize = 10;

/// A key that sets a replication factor, the internal topic that it applies to, and what depends on it.
const FACTORS: [(&str, &str, &str); 4] = [
    (
        "offsets.topic.replication.factor",
        "__consumer_offsets",
        "consumer groups",
    ),
    (
        "transaction.state.log.replication.factor",
        "__transaction_state",
        "transactions",
    ),
    (
        "share.coordinator.state.topic.replication.factor",
        "__share_group_state",
        "share groups",
    ),
    (
        "default.replication.factor",
        "",
        "topics with the default replication factor",
    ),
];

pub(super) fn check(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    if quorum::is_unavailable(snapshot) {
        report.not_checked(
            CHECK,
            "leaders and in-sync replicas are not updated without an active controller",
        );
    }
    incomplete_topics(snapshot, report);
    factors(snapshot, report);
    lowered_factors(snapshot, report);
    partitions(snapshot, command, report);
    single_replicas(snapshot, command, report);
    leader_imbalance(snapshot, command, report);
}

/// Reports topics whose partitions are missing from the snapshot. Metadata omits the topics that the principal may not
/// describe, but they appear in the log directories.
pub(super) fn incomplete_topics(snapshot: &Snapshot, report: &mut Report) {
    let stored = snapshot
        .stored_replicas()
        .map(|(_, _, replica)| replica.partition.topic.as_str());
    let is_hidden =
        |name: &&str| !snapshot.topics.contains_key(*name) && *name != "__cluster_metadata";
    let hidden: BTreeSet<&str> = stored.filter(is_hidden).collect();
    if !hidden.is_empty() {
        let topics = pluralize(hidden.len(), "topic", "topics");
        report.not_checked(
            CHECK,
            format!("{topics} that this user may not describe, or just created or deleted"),
        );
    }
    let failed = snapshot
        .topics
        .iter()
        .filter(|(_, topic)| topic.error.is_some());
    let failed: Vec<&String> = failed.map(|(name, _)| name).collect();
    if !failed.is_empty() {
        report.not_checked(
            CHECK,
            format!("the metadata of {} has an error", abbreviated(failed)),
        );
    }
}

/// Whether a replica is out of sync. Replicas that a reassignment is adding are not expected to be in sync.
pub fn under_replicated(
    snapshot: &Snapshot,
    topic: &str,
    index: i32,
    partition: &Partition,
) -> bool {
    let is_adding = |id: &BrokerId| {
        let all = snapshot.reassignments.as_ref().ok();
        let ongoing = all.and_then(|all| all.get(&TopicPartition::new(topic, index)));
        ongoing.is_some_and(|ongoing| ongoing.adding.contains(id))
    };
    partition
        .replicas
        .iter()
        .any(|id| !partition.isr.contains(id) && !is_adding(id))
}

/// The number of in-sync replicas that a write with `acks=all` needs. Brokers cap it at the replication factor.
pub(super) fn required_isr(
    snapshot: &Snapshot,
    topic: &str,
    partition: &Partition,
) -> Fetched<usize> {
    Ok(snapshot.topics[topic]
        .min_insync_replicas()?
        .min(partition.replicas.len()))
}

fn factors(snapshot: &Snapshot, report: &mut Report) {
    let brokers = snapshot.live_brokers().count() + brokers::offline(snapshot).len();
    let too_high = FACTORS.iter().filter(|(key, topic, _)| {
        let mut configs = snapshot.brokers.values().flat_map(|broker| &broker.configs);
        !snapshot.topics.contains_key(*topic)
            && configs.any(|configs| configs.number(key) > Some(brokers as i64))
    });
    let (settings, features): (Vec<String>, Vec<&str>) = too_high
        .map(|(key, _, feature)| (format!("{key}={brokers}"), *feature))
        .unzip();
    if !settings.is_empty() {
        report.problem(
            CHECK,
            format!(
                "A replication factor exceeds the number of brokers ({brokers}), so these cannot be used: {}.",
                features.join(", ")
            ),
            format!("Add brokers, or set {} on every broker and restart it.", settings.join(", ")),
        );
    }
}

/// Internal topics that would be created with one replica although more brokers have joined. The container lowers these
/// factors for a single node. [`single_replicas`] reports the topics that already exist.
fn lowered_factors(snapshot: &Snapshot, report: &mut Report) {
    let brokers = snapshot.live_brokers().count();
    let lowered = FACTORS.iter().filter(|(key, topic, _)| {
        let mut configs = snapshot.brokers.values().flat_map(|broker| &broker.configs);
        !topic.is_empty()
            && !snapshot.topics.contains_key(*topic)
            && configs.any(|configs| configs.number(key) == Some(1))
    });
    let settings: Vec<String> = lowered
        .map(|(key, ..)| format!("{key}={}", brokers.min(3)))
        .collect();
    if brokers > 1 && !settings.is_empty() {
        report.advice(
            CHECK,
            format!("Internal topics will be created with one replica, although the cluster has {brokers} brokers."),
            format!("Set {} on every broker and restart it.", settings.join(", ")),
        );
    }
}

/// Reports each partition once, under its most severe state.
fn partitions(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    let mut leaderless = Vec::new();
    let [
        mut under_min_isr,
        mut offsets_under_min_isr,
        mut single,
        mut lagging,
    ] = [const { Vec::new() }; 4];
    for (topic, index, partition) in snapshot.partitions() {
        if partition.leader.is_none() {
            leaderless.push(TopicPartition::new(topic, index));
        } else if partition.isr.len() < partition.replicas.len() {
            let required = required_isr(snapshot, topic, partition).unwrap_or_else(|error| {
                report.not_checked(CHECK, format!("min.insync.replicas: {error}"));
                0
            });
            let state = if partition.isr.len() < required && topic == "__consumer_offsets" {
                &mut offsets_under_min_isr
            } else if partition.isr.len() < required {
                &mut under_min_isr
            } else if !under_replicated(snapshot, topic, index, partition) {
                continue;
            } else if partition.isr.len() == 1 {
                &mut single
            } else {
                &mut lagging
            };
            state.push(format!("{topic}-{index}"));
        }
    }
    let offline = brokers::offline(snapshot);
    let remedy = if offline.is_empty() {
        "A restarted broker catches up by itself. If this persists, check the logs, disks and network of the brokers \
         that are out of sync."
            .to_owned()
    } else {
        format!("Start broker {}.", abbreviated(offline))
    };
    report_leaderless(&leaderless, &remedy, command, report);
    for (names, state) in [
        (
            under_min_isr,
            "fewer in-sync replicas than min.insync.replicas: writes with acks=all are rejected",
        ),
        (
            offsets_under_min_isr,
            "fewer in-sync replicas than min.insync.replicas: their groups cannot commit offsets, and consumers cannot \
             read them",
        ),
        (
            single,
            "only one in-sync replica: records are lost if its disk fails",
        ),
        (lagging, "replicas that are not in sync"),
    ] {
        if !names.is_empty() {
            report.problem(
                CHECK,
                format!("{} {state}.", partitions_have(&names)),
                &remedy,
            );
        }
    }
}

/// A reassignment cannot complete without a leader, so only an unclean election helps once the replicas are lost. The
/// command names one partition, because the replicas of others may still return.
fn report_leaderless(
    leaderless: &[TopicPartition],
    first_remedy: &str,
    command: CommandLine<'_>,
    report: &mut Report,
) {
    let example = leaderless
        .iter()
        .min_by_key(|it| has_internal_name(&it.topic));
    let Some(TopicPartition { topic, partition }) = example else {
        return;
    };
    let names = Vec::from_iter(leaderless.iter().map(ToString::to_string));
    let describe = command("kafka-topics", "--describe --unavailable-partitions");
    let elect = command(
        "kafka-leader-election",
        &format!("--election-type unclean --topic {topic} --partition {partition}"),
    );
    report.problem(
        CHECK,
        format!("{} no leader: reads and writes fail.", partitions_have(&names)),
        format!(
            "{first_remedy} A partition waits without a limit for the replicas that may have the only copy of \
             committed records, which `{describe}` lists as Elr and LastKnownElr. If one of them is permanently lost, \
             the partition needs an unclean election, which loses the records that the new leader lacks. If no replica \
             is left, first reassign the partition to a running broker. Then elect a leader, as in `{elect}`."
        ),
    );
}

fn single_replicas(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    let single = snapshot
        .partitions()
        .filter(|(_, _, partition)| partition.replicas.len() == 1);
    let topics: BTreeSet<&str> = single.map(|(topic, _, _)| topic).collect();
    let example = topics.iter().min_by_key(|topic| has_internal_name(topic));
    if let Some(first) = example.filter(|_| snapshot.brokers.len() > 1) {
        let factor = snapshot.brokers.len().min(3);
        let raise = command(
            "balance",
            &format!("--topic {first} --replication-factor {factor} --execute"),
        );
        report.advice(
            CHECK,
            format!(
                "{} replication factor 1 ({}): the records are unavailable while their broker is down, and lost if \
                 its disk fails.",
                pluralize(topics.len(), "topic has", "topics have"),
                abbreviated(topics)
            ),
            format!("Add replicas to each, as in `{raise}`, and set default.replication.factor for new topics."),
        );
    }
}

/// The controller does not return the leadership to a damaged replica, and the damage has a finding of its own.
fn is_damaged(snapshot: &Snapshot, broker: BrokerId, topic: &str, index: i32) -> bool {
    let broker = snapshot.brokers.get(&broker);
    broker.is_some_and(|broker| {
        broker
            .damage
            .replicas
            .contains_key(&TopicPartition::new(topic, index))
    })
}

fn leader_imbalance(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    let displaced = snapshot.partitions().filter(|(topic, index, partition)| {
        let preferred = partition
            .replicas
            .first()
            .filter(|id| partition.isr.contains(id) && !snapshot.is_demoted(**id))
            .filter(|id| !is_damaged(snapshot, **id, topic, *index));
        preferred
            .zip(partition.leader)
            .is_some_and(|(preferred, leader)| *preferred != leader)
    });
    let names: Vec<String> = displaced
        .map(|(topic, index, _)| format!("{topic}-{index}"))
        .collect();
    if names.len() * 100 > snapshot.partitions().count() * IMBALANCE_PERCENT_MAX {
        let elect = command(
            "kafka-leader-election",
            "--election-type preferred --all-topic-partitions",
        );
        report.advice(
            CHECK,
            format!(
                "{} a leader other than the preferred replica, so the load may be uneven.",
                partitions_have(&names)
            ),
            format!("Wait for the automatic leader rebalance, or run `{elect}`."),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;

    fn count_imbalances(snapshot: &Snapshot) -> usize {
        let mut report = Report::default();
        leader_imbalance(snapshot, &|_, _| String::new(), &mut report);
        report.findings.len()
    }

    #[test]
    fn findings_and_remedies_name_the_users_partitions_first() {
        let mut snapshot = fixtures::cluster(2);
        let mut partition = fixtures::partition(&[1], &[1]);
        partition.leader = None;
        for (name, count) in [("__consumer_offsets", 50), ("orders", 1)] {
            let topic = fixtures::topic(vec![partition.clone(); count], "1");
            snapshot.topics.insert(name.into(), topic);
        }

        let mut report = Report::default();
        check(&snapshot, &|_, arguments| arguments.into(), &mut report);

        assert_eq!(report.findings.len(), 2, "{report:?}");
        for finding in report.findings {
            assert!(finding.message.contains("(orders"), "{finding:?}");
            assert!(finding.remedy.contains("--topic orders"), "{finding:?}");
        }
    }

    #[test]
    fn no_election_of_a_damaged_replica_is_advised() {
        let mut snapshot = fixtures::cluster(2);
        let mut partition = fixtures::partition(&[1, 2], &[1, 2]);
        partition.leader = Some(BrokerId(2));
        snapshot
            .topics
            .insert("t".into(), fixtures::topic(vec![partition], "1"));
        assert_eq!(count_imbalances(&snapshot), 1);

        let damage = &mut snapshot.brokers.get_mut(&BrokerId(1)).unwrap().damage;
        damage
            .replicas
            .insert(TopicPartition::new("t", 0), Vec::new());
        assert_eq!(count_imbalances(&snapshot), 0);
    }
}
