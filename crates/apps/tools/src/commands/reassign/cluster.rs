//! Requests to the cluster.

use std::collections::BTreeSet;

use milena_admin::reassignments::describe_dirs;
use milena_base::{BrokerId, ErrorCode, TopicPartition};
use milena_client::{Client, Error};
use milena_protocol::Str;

use super::placement::Candidate;
use super::plan::Assignment;
use super::states::Dirs;

/// The replicas of topics. It is an error if a topic does not exist, unless `lenient` is set.
pub async fn replicas(
    client: &mut Client,
    topics: &BTreeSet<&str>,
    lenient: bool,
) -> Result<Assignment, Error> {
    let mut all = Assignment::new();
    if topics.is_empty() {
        return Ok(all);
    }
    let names: Vec<Str> = topics.iter().map(|name| Str::copy(name)).collect();
    let response = client.metadata("describeTopics", Some(&names)).await?;
    for topic in response.topics {
        let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
        let unknown = ErrorCode::UnknownTopicOrPartition;
        if topic.error_code == unknown.code() {
            if lenient {
                continue;
            }
            let text = format!("Topic {name} not found.");
            Error::check(topic.error_code, Some(&text))?;
        }
        Error::check_topic(&name, topic.error_code)?;
        for partition in topic.partitions {
            all.insert(
                TopicPartition::new(name.clone(), partition.partition_index),
                BrokerId::from_wire(&partition.replica_nodes),
            );
        }
    }
    Ok(all)
}

/// The live brokers with their racks.
pub async fn brokers(client: &mut Client) -> Result<Vec<Candidate>, Error> {
    let cluster = client.cluster("listNodes", false).await?;
    let rack = |rack: Option<Str>| rack.map(|rack| rack.to_string());
    let brokers = cluster.brokers.into_iter();
    Ok(brokers
        .map(|b| (BrokerId(b.broker_id), rack(b.rack)))
        .collect())
}

/// The log directories of all replicas on these brokers.
pub async fn dirs(client: &mut Client, brokers: &BTreeSet<BrokerId>) -> Result<Dirs, Error> {
    let mut all = Dirs::new();
    for broker in brokers {
        let found = describe_dirs(client, "describeReplicaLogDirs", *broker).await?;
        for dir in found.iter().filter(|dir| dir.error_code == 0) {
            for topic in &dir.topics {
                for partition in &topic.partitions {
                    let replica = (*broker, topic.name.to_string(), partition.partition_index);
                    let (current, future) = all.entry(replica).or_default();
                    let slot = if partition.is_future_key {
                        future
                    } else {
                        current
                    };
                    *slot = Some(dir.log_dir.to_string());
                }
            }
        }
    }
    Ok(all)
}

/// Kafka's message for partitions that do not exist.
pub fn unknown_partitions_error<'a>(missing: impl Iterator<Item = &'a TopicPartition>) -> Error {
    let names: Vec<String> = missing.map(ToString::to_string).collect();
    let text = format!("Unable to find partition: {}", names.join(", "));
    Error::refused(ErrorCode::UnknownTopicOrPartition, Some(&text))
}
