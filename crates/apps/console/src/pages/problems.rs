//! What is wrong in a cluster right now: one sentence each, with the command that mends it or shows more.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::describe_log_dirs_response::DescribeLogDirsResult;
use milena_protocol::metadata_response::MetadataResponsePartition;

use super::cluster::Cluster;
use crate::parts::{Tools, bytes, many, names};

/// A disk with less than a tenth left is nearly full.
const DISK_FREE_MIN: i64 = 10;
/// Controllers write a record every half second, so one that is further behind does not follow.
const RECORDS_BEHIND_MAX: i64 = 100;
/// Leaderships wander by themselves: only where more than a tenth is not where it should be, somebody has to know.
const ASTRAY_MAX: usize = 10;

#[derive(Debug, PartialEq, Eq)]
pub struct Problem {
    pub why: String,
    pub command: String,
}

/// The worst first.
pub fn problems(cluster: &Cluster, tools: &Tools) -> Vec<Problem> {
    let mut found = Vec::new();
    found.extend(brokers_away(cluster));
    found.extend(without_leader(cluster, tools));
    found.extend(disks(cluster, tools));
    found.extend(refusing(cluster, tools));
    found.extend(behind(cluster, tools));
    found.extend(controllers(cluster, tools));
    found.extend(astray(cluster, tools));
    found
}

/// Brokers that partitions count on, and that do not serve.
fn away(cluster: &Cluster) -> BTreeMap<i32, usize> {
    let live = cluster.brokers.iter().filter(|broker| !broker.is_fenced);
    let live: BTreeSet<i32> = live.map(|broker| broker.broker_id).collect();
    let mut away = BTreeMap::new();
    for (_, partition) in cluster.partitions() {
        for replica in partition
            .replica_nodes
            .iter()
            .filter(|id| !live.contains(id))
        {
            *away.entry(*replica).or_default() += 1;
        }
    }
    away
}

fn brokers_away(cluster: &Cluster) -> impl Iterator<Item = Problem> {
    away(cluster).into_iter().map(|(broker, replicas)| Problem {
        why: format!(
            "Broker {broker} does not serve, and {} are on it. Start it again.",
            many(replicas, "replica")
        ),
        command: "kafka-server-start.sh server.properties".into(),
    })
}

fn named(
    cluster: &Cluster,
    wanted: impl Fn(&str, &MetadataResponsePartition) -> bool,
) -> Vec<String> {
    let found = cluster
        .partitions()
        .filter(|(topic, partition)| wanted(topic, partition));
    found
        .map(|(topic, partition)| format!("{topic}-{}", partition.partition_index))
        .collect()
}

fn without_leader(cluster: &Cluster, tools: &Tools) -> Option<Problem> {
    let found = named(cluster, |_, partition| partition.leader_id < 0);
    (!found.is_empty()).then(|| Problem {
        why: format!(
            "{} can't be read or written, since no broker that serves has all its records: {}. They come back with the brokers in their column Isr.",
            many(found.len(), "partition"),
            names(&found)
        ),
        command: tools.text("kafka-topics", "--describe --unavailable-partitions", &[]),
    })
}

/// Names the topic that takes most, if there is any.
fn nearly_full(dir: &DescribeLogDirsResult, at: &str, tools: &Tools) -> Problem {
    let sizes = dir.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter();
        let size: i64 = partitions.map(|partition| partition.partition_size).sum();
        (size, &*topic.name)
    });
    let free = format!("Only {} are free on {at}.", bytes(dir.usable_bytes));
    match sizes.max().filter(|(size, _)| *size > 0) {
        Some((size, topic)) => Problem {
            why: format!(
                "{free} The topic {topic} takes most there, {}: keep its records for a shorter time.",
                bytes(size)
            ),
            command: tools.text(
                "kafka-configs",
                "--alter --topic {topic} --add-config retention.ms=86400000",
                &[("topic", topic)],
            ),
        },
        None => Problem {
            why: format!("{free} Records take none of it."),
            command: tools.text("kafka-log-dirs", "--describe", &[]),
        },
    }
}

fn disks(cluster: &Cluster, tools: &Tools) -> Vec<Problem> {
    let mut found = Vec::new();
    for (broker, told) in &cluster.directories {
        for dir in told.iter().flatten() {
            let at = format!("the disk of {} on broker {broker}", dir.log_dir);
            if dir.error_code != 0 {
                found.push(Problem {
                    why: format!("The log directory {} of broker {broker} does not work. Mend its disk, then start the broker again.", dir.log_dir),
                    command: "kafka-server-start.sh server.properties".into(),
                });
            } else if dir.total_bytes > 0 && dir.usable_bytes < dir.total_bytes / DISK_FREE_MIN {
                found.push(nearly_full(dir, &at, tools));
            }
        }
    }
    found
}

/// Too few in-sync replicas for a producer with acks=all.
fn refusing(cluster: &Cluster, tools: &Tools) -> Option<Problem> {
    let found = named(cluster, |topic, partition| {
        let needed = cluster.min_isr.get(topic).copied().unwrap_or_default();
        partition.leader_id >= 0 && partition.isr_nodes.len() < needed
    });
    (!found.is_empty()).then(|| Problem {
        why: format!(
            "{} take no records with acks=all, since too few replicas are in sync: {}.",
            many(found.len(), "partition"),
            names(&found)
        ),
        command: tools.text("kafka-topics", "--describe --under-min-isr-partitions", &[]),
    })
}

/// Replicas that are not in sync although their brokers serve.
fn behind(cluster: &Cluster, tools: &Tools) -> Option<Problem> {
    let away = away(cluster);
    let found = named(cluster, |_, partition| {
        let mut replicas = partition.replica_nodes.iter();
        partition.leader_id >= 0
            && replicas.any(|id| !partition.isr_nodes.contains(id) && !away.contains_key(id))
    });
    (!found.is_empty()).then(|| Problem {
        why: format!(
            "{} have replicas that are still copying, or can't keep up: {}.",
            many(found.len(), "partition"),
            names(&found)
        ),
        command: tools.text(
            "kafka-topics",
            "--describe --under-replicated-partitions",
            &[],
        ),
    })
}

fn controllers(cluster: &Cluster, tools: &Tools) -> Option<Problem> {
    let quorum = cluster.quorum.as_ref()?;
    let behind = |voter: &i64| quorum.high_watermark - voter > RECORDS_BEHIND_MAX;
    let voters = quorum.current_voters.iter();
    let found = voters.filter(|voter| behind(&voter.log_end_offset));
    let found: Vec<String> = found.map(|voter| voter.replica_id.to_string()).collect();
    (!found.is_empty()).then(|| Problem {
        why: format!(
            "{} of {} do not follow the others: {}. With more than half of them away nothing can be changed.",
            many(found.len(), "controller"),
            quorum.current_voters.len(),
            names(&found)
        ),
        command: tools.text("kafka-metadata-quorum", "describe --replication", &[]),
    })
}

/// Partitions that another broker leads than the first of their list, where that one could.
fn astray(cluster: &Cluster, tools: &Tools) -> Option<Problem> {
    let found = named(cluster, |_, partition| {
        let preferred = partition.replica_nodes.first();
        preferred.is_some_and(|id| *id != partition.leader_id && partition.isr_nodes.contains(id))
    });
    let all = cluster.partitions().count();
    (found.len() * ASTRAY_MAX > all).then(|| Problem {
        why: format!(
            "{} are led by other brokers than planned, so that some have more work than others.",
            many(found.len(), "partition")
        ),
        command: tools.text(
            "kafka-leader-election",
            "--election-type preferred --all-topic-partitions",
            &[],
        ),
    })
}

#[cfg(test)]
mod tests {
    use milena_protocol::describe_cluster_response::DescribeClusterBroker;
    use milena_protocol::describe_log_dirs_response::DescribeLogDirsResult;
    use milena_protocol::metadata_response::MetadataResponseTopic;

    use super::*;

    /// Brokers 1 and 2 serve. Each partition has a leader, its replicas and those in sync.
    fn cluster(partitions: &[(i32, &[i32], &[i32])]) -> Cluster {
        let broker = |broker_id| DescribeClusterBroker {
            broker_id,
            ..Default::default()
        };
        let partitions = partitions
            .iter()
            .enumerate()
            .map(|(at, (leader, replicas, isr))| MetadataResponsePartition {
                partition_index: at as i32,
                leader_id: *leader,
                replica_nodes: replicas.to_vec(),
                isr_nodes: isr.to_vec(),
                ..Default::default()
            });
        let topic = MetadataResponseTopic {
            name: Some("t".into()),
            partitions: partitions.collect(),
            ..Default::default()
        };
        Cluster {
            brokers: vec![broker(1), broker(2)],
            topics: vec![topic],
            min_isr: BTreeMap::from([("t".into(), 2)]),
            ..Cluster::default()
        }
    }

    fn told(cluster: &Cluster) -> String {
        let found = problems(cluster, &Tools::new("h:1", false));
        found
            .into_iter()
            .map(|problem| problem.why + "\n")
            .collect()
    }

    #[test]
    fn each_problem_is_a_sentence() {
        assert_eq!(
            told(&cluster(&[(1, &[1, 2], &[1, 2]), (2, &[2, 1], &[1, 2])])),
            ""
        );
        let lost = told(&cluster(&[(-1, &[3], &[3]), (1, &[1, 3], &[1])]));
        assert!(
            lost.starts_with("Broker 3 does not serve, and 2 replicas are on it."),
            "{lost}"
        );
        assert!(
            lost.contains("\n1 partition can't be read or written"),
            "{lost}"
        );
        assert!(
            lost.contains("\n1 partition take no records with acks=all"),
            "{lost}"
        );
        assert!(!lost.contains("copying"), "{lost}");
        let late = told(&cluster(&[(1, &[1, 2], &[1])]));
        assert!(
            late.contains("still copying") && late.ends_with(": t-0.\n"),
            "{late}"
        );
        assert!(told(&cluster(&[(2, &[1, 2], &[1, 2])])).contains("led by other brokers"));
    }

    #[test]
    fn a_disk_that_is_nearly_full_is_told_with_its_largest_topic() {
        let mut cluster = cluster(&[]);
        let dir = DescribeLogDirsResult {
            log_dir: "/data".into(),
            total_bytes: 1000,
            usable_bytes: 50,
            ..Default::default()
        };
        cluster.directories.insert(1, Ok(vec![dir]));
        assert!(told(&cluster).starts_with("Only 50 B are free on the disk of /data on broker 1."));
    }
}
