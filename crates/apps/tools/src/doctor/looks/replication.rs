//! Replicas: where there are too few, and where more are asked for than there are brokers.

use std::collections::BTreeSet;

use milena_protocol::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

use crate::doctor::cluster::Cluster;
use crate::doctor::report::{Report, counted, some};

const ABOUT: &str = "replication";

/// The keys that say how many replicas a topic gets, the topic that is made with its first use, and what can't begin without it.
const FACTORS: &[(&str, Option<&str>, &str)] = &[
    (
        "offsets.topic.replication.factor",
        Some("__consumer_offsets"),
        "consumer groups",
    ),
    (
        "transaction.state.log.replication.factor",
        Some("__transaction_state"),
        "transactions",
    ),
    (
        "share.coordinator.state.topic.replication.factor",
        Some("__share_group_state"),
        "share groups",
    ),
    (
        "default.replication.factor",
        None,
        "topics without a replication factor of their own",
    ),
];

pub fn look(cluster: &Cluster, report: &mut Report) {
    factors(cluster, report);
    partitions(cluster, report);
    alone(cluster, report);
}

/// Replication factors above the number of brokers.
fn factors(cluster: &Cluster, report: &mut Report) {
    let brokers = cluster.brokers.len();
    let exists = |name: &str| {
        cluster
            .topics
            .iter()
            .any(|topic| topic.name.as_deref() == Some(name))
    };
    let too_many = FACTORS.iter().filter(|(key, topic, _)| {
        let told = cluster.told(|told| told.configs.as_ref().ok()?.number(key));
        let wanted = told.into_iter().filter_map(|(_, factor)| factor).max();
        !topic.is_some_and(exists) && wanted.is_some_and(|wanted| wanted > brokers as i64)
    });
    let (keys, what): (Vec<&str>, Vec<&str>) = too_many.map(|(key, _, what)| (*key, *what)).unzip();
    if keys.is_empty() {
        return;
    }
    let lines: Vec<String> = keys.iter().map(|key| format!("{key}={brokers}")).collect();
    report.problem(
        ABOUT,
        format!(
            "More replicas are asked for than there {}, so these can't begin: {}.",
            are(brokers),
            what.join(", ")
        ),
        format!(
            "Set {} in the properties file of every broker, and start them again; or add brokers.",
            lines.join(", ")
        ),
    );
}

fn are(brokers: usize) -> String {
    match brokers {
        1 => "is 1 broker".to_owned(),
        _ => format!("are {brokers} brokers"),
    }
}

fn each<'a>(
    cluster: &'a Cluster,
    is_so: impl Fn(&MetadataResponseTopic, &MetadataResponsePartition) -> bool + 'a,
) -> Vec<String> {
    let topics = cluster.topics.iter();
    let found = topics.flat_map(|topic| {
        let name = topic.name.as_deref().unwrap_or_default();
        let partitions = topic
            .partitions
            .iter()
            .filter(|partition| is_so(topic, partition));
        partitions
            .map(move |partition| format!("{name}-{}", partition.partition_index))
            .collect::<Vec<_>>()
    });
    found.collect()
}

/// What is wrong with partitions, the worst first. Each partition is told once.
fn partitions(cluster: &Cluster, report: &mut Report) {
    let min_isr = |topic: &MetadataResponseTopic| {
        let name = topic.name.as_ref();
        name.and_then(|name| cluster.min_isr.get(name))
            .copied()
            .unwrap_or(1)
    };
    let leaderless = each(cluster, |_, p| p.leader_id < 0);
    let refusing = each(cluster, |topic, p| {
        p.leader_id >= 0 && p.isr_nodes.len() < min_isr(topic)
    });
    let last = each(cluster, |topic, p| {
        p.leader_id >= 0
            && p.isr_nodes.len() == 1
            && p.replica_nodes.len() > 1
            && min_isr(topic) < 2
    });
    let behind = each(cluster, |topic, p| {
        let isr = p.isr_nodes.len();
        p.leader_id >= 0 && isr > 1 && isr < p.replica_nodes.len() && isr >= min_isr(topic)
    });
    let away: BTreeSet<i32> = cluster
        .brokers
        .iter()
        .filter(|broker| broker.is_fenced)
        .map(|broker| broker.id)
        .collect();
    let start = match away.is_empty() {
        true => "Read the logs of the brokers that should have the other replicas: disks and connections are the usual reasons.".to_owned(),
        false => format!("Start broker {}.", some(away)),
    };
    for (found, so) in [
        (leaderless, "no leader: nobody can read or write there"),
        (
            refusing,
            "fewer replicas in sync than min.insync.replicas: writes with acks=all are refused",
        ),
        (
            last,
            "only one replica in sync: if its broker is lost, so are records",
        ),
        (behind, "replicas that are not in sync"),
    ] {
        if !found.is_empty() {
            let has = if found.len() == 1 { "has" } else { "have" };
            let count = counted(found.len(), "partition", "partitions");
            report.problem(
                ABOUT,
                format!("{count} ({}) {has} {so}.", some(found)),
                start.clone(),
            );
        }
    }
}

/// Topics that live on one broker of several.
fn alone(cluster: &Cluster, report: &mut Report) {
    if cluster.brokers.len() < 2 {
        return;
    }
    let is_alone = |topic: &&MetadataResponseTopic| {
        topic.partitions.iter().any(|p| p.replica_nodes.len() == 1)
    };
    let alone = cluster.topics.iter().filter(is_alone);
    let alone: Vec<&str> = alone.filter_map(|topic| topic.name.as_deref()).collect();
    if !alone.is_empty() {
        let has = if alone.len() == 1 { "has" } else { "have" };
        let (count, tool) = (
            counted(alone.len(), "topic", "topics"),
            crate::say::command("kafka-reassign-partitions"),
        );
        report.advice(
            ABOUT,
            format!("{count} ({}) {has} one replica: the records are away while its broker is, and lost with its disk.", some(alone)),
            format!("Give them more replicas by `{tool}`, and set default.replication.factor for new ones."),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(name: &'static str, partitions: &[(i32, &[i32], &[i32])]) -> MetadataResponseTopic {
        let partition = |(index, (leader_id, replicas, isr)): (usize, &(i32, &[i32], &[i32]))| {
            MetadataResponsePartition {
                partition_index: index as i32,
                leader_id: *leader_id,
                replica_nodes: replicas.to_vec(),
                isr_nodes: isr.to_vec(),
                ..Default::default()
            }
        };
        MetadataResponseTopic {
            name: Some(name.into()),
            partitions: partitions.iter().enumerate().map(partition).collect(),
            ..Default::default()
        }
    }

    fn said(cluster: &Cluster) -> Vec<String> {
        super::super::said(look, cluster)
    }

    #[test]
    fn each_partition_is_told_by_the_worst_that_it_has() {
        let mut cluster = Cluster::healthy(3);
        let all: &[i32] = &[1, 2, 3];
        cluster.topics = vec![
            topic("well", &[(1, all, all)]),
            topic("t", &[(-1, all, &[1]), (1, all, &[1]), (1, all, &[1, 2])]),
            topic("strict", &[(2, all, &[2])]),
        ];
        cluster.min_isr = [("strict".into(), 2)].into();
        assert_eq!(
            said(&cluster),
            [
                "1 partition (t-0) has no leader: nobody can read or write there.",
                "1 partition (strict-0) has fewer replicas in sync than min.insync.replicas: writes with acks=all are refused.",
                "1 partition (t-1) has only one replica in sync: if its broker is lost, so are records.",
                "1 partition (t-2) has replicas that are not in sync.",
            ]
        );
    }

    #[test]
    fn factors_above_the_number_of_brokers_are_a_problem_until_the_topic_is_there() {
        let mut cluster = Cluster::healthy(1);
        cluster.brokers[0].set("offsets.topic.replication.factor", "3");
        let expected = "More replicas are asked for than there is 1 broker, so these can't begin: consumer groups.";
        assert_eq!(said(&cluster), [expected]);
        cluster.topics = vec![topic("__consumer_offsets", &[(1, &[1], &[1])])];
        assert_eq!(said(&cluster), [""; 0]);
    }
}
