//! Lists, starts and cancels moves of replicas between brokers (KIP-455) and between log directories (KIP-113).

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, ErrorCode, TopicPartition};
use milena_client::{Client, Error, Target};
use milena_protocol::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use milena_protocol::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use milena_protocol::describe_log_dirs_response::DescribeLogDirsResult;
use milena_protocol::elect_leaders_request::TopicPartitions;
use milena_protocol::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use milena_protocol::{
    AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, DescribeLogDirsRequest,
    ElectLeadersRequest, ElectLeadersResponse, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, Str,
};

use crate::{Replica, controller};

const PREFERRED_ELECTION: i8 = 0;

/// A reassignment in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reassignment {
    /// The old and the new replicas together.
    pub replicas: Vec<BrokerId>,
    pub adding: Vec<BrokerId>,
    pub removing: Vec<BrokerId>,
}

impl Reassignment {
    /// The replicas after the reassignment.
    pub fn target(&self) -> Vec<BrokerId> {
        self.replicas
            .iter()
            .copied()
            .filter(|id| !self.removing.contains(id))
            .collect()
    }
}

pub type Reassignments = BTreeMap<TopicPartition, Reassignment>;

/// The replicas of partitions.
pub type Assignment = BTreeMap<TopicPartition, Vec<BrokerId>>;

#[derive(Debug, thiserror::Error)]
pub enum DirMoveError {
    #[error(transparent)]
    Request(#[from] Error),
    #[error("Failed to alter dir for {topic}-{partition}-{broker}: {error}")]
    Refused {
        broker: BrokerId,
        topic: String,
        partition: i32,
        error: Error,
    },
}

fn by_topic(partitions: &[TopicPartition]) -> BTreeMap<&str, Vec<i32>> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for TopicPartition {
        topic,
        partition: index,
    } in partitions
    {
        topics.entry(topic).or_default().push(*index);
    }
    topics
}

/// The ongoing reassignments of these partitions, or of all.
pub async fn list(
    client: &mut Client,
    filter: Option<&[TopicPartition]>,
) -> Result<Reassignments, Error> {
    let name = "listPartitionReassignments";
    let request = list_request(client, filter);
    controller::call(client, name, &request, from_response).await
}

pub fn list_request(
    client: &Client,
    filter: Option<&[TopicPartition]>,
) -> ListPartitionReassignmentsRequest {
    let topics = filter.map(|partitions| {
        let topic = |(name, partition_indexes)| ListPartitionReassignmentsTopics {
            name: Str::copy(name),
            partition_indexes,
        };
        by_topic(partitions).into_iter().map(topic).collect()
    });
    ListPartitionReassignmentsRequest {
        timeout_ms: client.request_timeout_ms(),
        topics,
    }
}

pub fn from_response(response: ListPartitionReassignmentsResponse) -> Result<Reassignments, Error> {
    Error::check(response.error_code, response.error_message.as_deref())?;
    let mut all = Reassignments::new();
    for topic in response.topics {
        for partition in topic.partitions {
            let ongoing = Reassignment {
                replicas: BrokerId::from_wire(&partition.replicas),
                adding: BrokerId::from_wire(&partition.adding_replicas),
                removing: BrokerId::from_wire(&partition.removing_replicas),
            };
            all.insert(
                TopicPartition::new(topic.name.to_string(), partition.partition_index),
                ongoing,
            );
        }
    }
    Ok(all)
}

/// Starts reassignments, or cancels them (`None`). Returns the errors by partition.
pub async fn alter(
    client: &mut Client,
    targets: &BTreeMap<TopicPartition, Option<Vec<BrokerId>>>,
    allow_replication_factor_change: bool,
) -> Result<BTreeMap<TopicPartition, Error>, Error> {
    let mut topics: BTreeMap<&str, Vec<ReassignablePartition>> = BTreeMap::new();
    for (
        TopicPartition {
            topic,
            partition: partition_index,
        },
        replicas,
    ) in targets
    {
        topics
            .entry(topic)
            .or_default()
            .push(ReassignablePartition {
                partition_index: *partition_index,
                replicas: replicas.as_deref().map(BrokerId::to_wire),
            });
    }
    let topic = |(name, partitions)| ReassignableTopic {
        name: Str::copy(name),
        partitions,
    };
    let request = AlterPartitionReassignmentsRequest {
        timeout_ms: client.request_timeout_ms(),
        allow_replication_factor_change,
        topics: topics.into_iter().map(topic).collect(),
    };
    let response = controller::call(
        client,
        "alterPartitionReassignments",
        &request,
        |response| {
            Error::check(response.error_code, response.error_message.as_deref()).map(|()| response)
        },
    )
    .await?;
    let mut errors = BTreeMap::new();
    for topic in response.responses {
        for partition in topic.partitions {
            let message = partition.error_message.as_deref();
            if let Err(error) = Error::check(partition.error_code, message) {
                let tp = TopicPartition::new(topic.name.to_string(), partition.partition_index);
                errors.insert(tp, error);
            }
        }
    }
    Ok(errors)
}

/// The log directories of a broker, with all their replicas. `name` is the operation in the message of a timeout.
pub async fn describe_dirs(
    client: &mut Client,
    name: &'static str,
    broker: BrokerId,
) -> Result<Vec<DescribeLogDirsResult>, Error> {
    let request = DescribeLogDirsRequest { topics: None };
    let attempt = async |client: &mut Client| {
        let response = client.call_once(Target::Node(broker), &request).await?;
        Error::check(response.error_code, None)?;
        Ok(response.results)
    };
    client.retry(name, attempt).await
}

fn dir_topic((name, partitions): (&str, Vec<i32>)) -> AlterReplicaLogDirTopic {
    AlterReplicaLogDirTopic {
        name: Str::copy(name),
        partitions,
    }
}

/// Starts moves between log directories. Returns those that have begun.
pub async fn move_dirs(
    client: &mut Client,
    targets: &BTreeMap<Replica, String>,
) -> Result<BTreeSet<Replica>, DirMoveError> {
    let mut started = BTreeSet::new();
    for (replica, result) in alter_dirs(client, targets).await? {
        match result {
            Ok(()) => drop(started.insert(replica)),
            // The broker has not created the replica yet; the caller retries.
            Err(error) if is_replica_missing(&error) => {}
            Err(error) => {
                let (broker, topic, partition) = replica;
                return Err(DirMoveError::Refused {
                    broker,
                    topic,
                    partition,
                    error,
                });
            }
        }
    }
    Ok(started)
}

/// Names the directories in which brokers create the replicas that they are about to get. Returns the refusals.
pub(crate) async fn prefer_dirs(
    client: &mut Client,
    targets: &BTreeMap<Replica, String>,
) -> Result<BTreeMap<Replica, Error>, Error> {
    let results = alter_dirs(client, targets).await?.into_iter();
    let errors = results.filter_map(|(replica, result)| Some((replica, result.err()?)));
    Ok(errors
        .filter(|(_, error)| !is_replica_missing(error))
        .collect())
}

fn is_replica_missing(error: &Error) -> bool {
    error.code() == Some(ErrorCode::ReplicaNotAvailable)
}

async fn alter_dirs(
    client: &mut Client,
    targets: &BTreeMap<Replica, String>,
) -> Result<Vec<(Replica, Result<(), Error>)>, Error> {
    let mut by_broker: BTreeMap<BrokerId, BTreeMap<&str, BTreeMap<&str, Vec<i32>>>> =
        BTreeMap::new();
    for ((broker, topic, partition), dir) in targets {
        let dirs = by_broker.entry(*broker).or_default();
        let topics = dirs.entry(dir).or_default();
        topics.entry(topic).or_default().push(*partition);
    }
    let mut results = Vec::new();
    for (broker, dirs) in by_broker {
        let dir = |(path, topics): (&str, BTreeMap<&str, Vec<i32>>)| AlterReplicaLogDir {
            path: Str::copy(path),
            topics: topics.into_iter().map(dir_topic).collect(),
        };
        let request = AlterReplicaLogDirsRequest {
            dirs: dirs.into_iter().map(dir).collect(),
        };
        let target = Target::Node(broker);
        let response = client.call("alterReplicaLogDirs", target, &request).await?;
        for topic in response.results {
            for partition in topic.partitions {
                let replica = (
                    broker,
                    topic.topic_name.to_string(),
                    partition.partition_index,
                );
                results.push((replica, Error::check(partition.error_code, None)));
            }
        }
    }
    Ok(results)
}

/// Hands partitions to their preferred replicas. A partition whose preferred replica is not in sync keeps its leader.
pub async fn elect_preferred_leaders(
    client: &mut Client,
    partitions: &[TopicPartition],
) -> Result<(), Error> {
    if partitions.is_empty() {
        return Ok(());
    }
    let elected = elect_leaders(client, PREFERRED_ELECTION, Some(partitions)).await;
    elected.map(drop)
}

/// Elects leaders of these partitions, or of all. The errors of partitions are left in the response.
pub async fn elect_leaders(
    client: &mut Client,
    election_type: i8,
    partitions: Option<&[TopicPartition]>,
) -> Result<ElectLeadersResponse, Error> {
    let topic = |(name, partitions)| TopicPartitions {
        topic: Str::copy(name),
        partitions,
    };
    let request = ElectLeadersRequest {
        election_type,
        topic_partitions: partitions.map(|all| by_topic(all).into_iter().map(topic).collect()),
        timeout_ms: client.request_timeout_ms(),
    };
    controller::call(client, "electLeaders", &request, |response| {
        Error::check(response.error_code, None).map(|()| response)
    })
    .await
}
