//! Requests to the cluster.

use std::collections::BTreeSet;

use milena_admin::reassignments::describe_dirs;
use milena_base::{BrokerId, ErrorCode, TopicPartition};
use milena_cli::output::err;
use milena_client::configs::{self, BROKER, set_or_delete};
use milena_client::{Client, Error, Target};
use milena_protocol::Str;

use super::offline::unless_offline;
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

/// The log directories of all replicas on these brokers. An offline broker is omitted with a warning.
pub async fn dirs(client: &mut Client, brokers: &BTreeSet<BrokerId>) -> Result<Dirs, Error> {
    let mut all = Dirs::new();
    for broker in brokers {
        let describe = async |client: &mut Client| {
            describe_dirs(client, "describeReplicaLogDirs", *broker).await
        };
        let Some(found) = unless_offline(client, *broker, describe).await? else {
            err(format_args!(
                "Warning: Broker {broker} is offline, so the moves between its log directories cannot be checked or \
                 cancelled.\n"
            ));
            continue;
        };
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

/// Sets a broker's throttle rates, or deletes them if `rate` is `None`. An offline broker is skipped with a warning.
pub async fn alter_rates(
    client: &mut Client,
    broker: BrokerId,
    keys: &[&str],
    rate: Option<i64>,
) -> Result<(), Error> {
    let rate = rate.map(|rate| rate.to_string());
    let changes = keys.iter().map(|key| set_or_delete(key, rate.as_deref()));
    let resources = vec![configs::resource(
        BROKER,
        &broker.to_string(),
        changes.collect(),
    )];
    // Unlike a broker, the active controller accepts changes for any broker.
    let target = if client.config().controllers {
        Target::Controller
    } else {
        Target::Node(broker)
    };

    let alter =
        async |client: &mut Client| configs::alter_each(client, target, resources, false).await;
    if let Some(failures) = unless_offline(client, broker, alter).await? {
        return failures.into_iter().try_for_each(|(_, error)| Err(error));
    }

    let consequence = match rate {
        Some(_) => "its throttle was not set. If it returns, repeat this command with --additional",
        None => "its throttles were not cleared. If it returns, run --verify with this file",
    };
    err(format_args!(
        "Warning: Broker {broker} is offline, so {consequence}.\n"
    ));
    Ok(())
}

/// Kafka's message for partitions that do not exist.
pub fn unknown_partitions_error<'a>(missing: impl Iterator<Item = &'a TopicPartition>) -> Error {
    let names: Vec<String> = missing.map(ToString::to_string).collect();
    let text = format!("Unable to find partition: {}", names.join(", "));
    Error::refused(ErrorCode::UnknownTopicOrPartition, Some(&text))
}
