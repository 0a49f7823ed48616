//! Takes a [`Snapshot`]. All brokers are queried concurrently, and nothing is awaited beyond the deadline.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::{BrokerId, TopicPartition};
use milena_client::configs::{BROKER, Detail, describe_request};
use milena_client::{Address, Client, Connection, Error, Target, now_millis};
use milena_protocol::describe_cluster_response::DescribeClusterBroker;
use milena_protocol::describe_configs_response::DescribeConfigsResult;
use milena_protocol::describe_log_dirs_response::DescribeLogDirsResult;
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_protocol::{
    ApiKey, DescribeClusterRequest, DescribeClusterResponse, DescribeLogDirsRequest,
    DescribeLogDirsResponse, ListPartitionReassignmentsRequest, MetadataResponse, Request, Str,
};
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, timeout_at};

use crate::configs::Configs;
use crate::damage::DamageReport;
use crate::reassignments::{self, Reassignments};
use crate::snapshot::{
    BackupHealth, Broker, Fetched, LoadFailure, LogDir, Partition, Quorum, RemoteFailure, Snapshot,
    StoredReplica, Topic,
};
use crate::topic_configs::{TopicConfigs, topic_configs};

/// The first version of DescribeCluster that lists fenced brokers.
const FENCED_BROKERS_SINCE: i16 = 2;
const BROKER_ENDPOINTS: i8 = 1;
/// An address that drops packets delays every snapshot by this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long brokers may need to find a new leader of the quorum. Their fetch timeout is 2 s by default.
const OBSERVER_WAIT: Duration = Duration::from_secs(3);
const OBSERVER_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Snapshot {
    /// Fetches the state of a cluster through its brokers. Each of the two rounds of requests takes at most `timeout`.
    ///
    /// # Errors
    /// If no broker returns the list of brokers and topics. Every other failure is recorded in the snapshot.
    pub async fn take(client: &mut Client, timeout: Duration) -> Result<Snapshot, Error> {
        let probing = unreachable_bypassed(client.config().address_overrides.clone());
        let (snapshot, unreachable_bypassed) =
            tokio::join!(Snapshot::fetch(client, timeout, true), probing);
        Ok(Snapshot {
            unreachable_bypassed,
            ..snapshot?
        })
    }

    /// Like [`Snapshot::take`], but the configs of all topics are unknown. With many topics, they take the most time.
    /// Bypassed addresses are not probed either.
    pub async fn take_without_topic_configs(
        client: &mut Client,
        timeout: Duration,
    ) -> Result<Snapshot, Error> {
        Snapshot::fetch(client, timeout, false).await
    }

    async fn fetch(
        client: &mut Client,
        timeout: Duration,
        has_topic_configs: bool,
    ) -> Result<Snapshot, Error> {
        let (entry, cluster, metadata) = client
            .retry_within("describeCluster", timeout, async |client: &mut Client| {
                describe_cluster(client, timeout).await
            })
            .await?;
        let deadline = Instant::now() + timeout;
        // Responses come in order, so requests that wait for a controller must not share the connection yet.
        let names: Vec<Str> = metadata
            .topics
            .iter()
            .filter_map(|topic| topic.name.clone().filter(|_| has_topic_configs))
            .collect();
        let early_deadline = Instant::now() + timeout / 2;
        let (default_configs, topic_configs, mut brokers) = tokio::join!(
            broker_configs(&entry, String::new(), early_deadline),
            topic_configs(&entry, names, early_deadline),
            brokers(client, cluster.brokers, early_deadline),
        );
        for demotion in cluster.demotions.into_iter().flatten() {
            if let Some(broker) = brokers.get_mut(&BrokerId(demotion.broker_id)) {
                // A broker can be both sick and demoted by the operator.
                broker.demotion.get_or_insert(demotion);
            }
        }
        let open = reconnect_if_closed(client, &entry, deadline).await;
        let (reassignments, quorum) = tokio::join!(
            ongoing(&open, deadline),
            settled_quorum(&open, &brokers, deadline)
        );
        let features = entry.api_versions().finalized_features.iter();
        Ok(Snapshot {
            cluster_id: cluster.cluster_id.to_string(),
            taken_ms: now_millis(),
            brokers,
            lists_fenced_brokers: lists_fenced_brokers(&entry),
            unreachable_bypassed: BTreeMap::new(),
            topics: topics(metadata.topics, topic_configs),
            default_configs,
            reassignments,
            quorum,
            features: features
                .map(|feature| (feature.name.to_string(), feature.max_version_level))
                .collect(),
        })
    }
}

/// Only opens a socket to each address. A login would send the user's credentials to an address that may be wrong.
async fn unreachable_bypassed(overrides: BTreeMap<Address, Address>) -> BTreeMap<Address, String> {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    let mut unreachable = BTreeMap::new();
    for (advertised, used) in overrides {
        if advertised == used {
            continue;
        }
        let connecting = milena_client::connect(&advertised.host, advertised.port, PROBE_TIMEOUT);
        let connected = timeout_at(deadline, connecting).await;
        if let Err(reason) = connected.unwrap_or_else(|_| Err("timed out".into())) {
            unreachable.insert(advertised, reason);
        }
    }
    unreachable
}

pub(crate) fn lists_fenced_brokers(connection: &Connection) -> bool {
    connection.version(ApiKey::DescribeCluster) >= Some(FENCED_BROKERS_SINCE)
}

async fn describe_cluster(
    client: &mut Client,
    timeout: Duration,
) -> Result<(Arc<Connection>, DescribeClusterResponse, MetadataResponse), Error> {
    let entry = client.connection(Target::Any).await?;
    let request = DescribeClusterRequest {
        endpoint_type: BROKER_ENDPOINTS,
        include_fenced_brokers: lists_fenced_brokers(&entry),
        include_demotions: true,
        ..Default::default()
    };
    // If this broker is frozen, the connection is closed in time to try another broker.
    let cluster = call(&entry, &request, Instant::now() + timeout / 2).await?;
    Error::check(cluster.error_code, cluster.error_message.as_deref())?;
    let metadata = client.metadata_once(None, false).await?;
    Ok((entry, cluster, metadata))
}

/// A request that times out closes its connection. That must not be taken for a quorum that does not respond.
async fn reconnect_if_closed(
    client: &mut Client,
    entry: &Arc<Connection>,
    deadline: Instant,
) -> Arc<Connection> {
    if !entry.is_open()
        && let Ok(Ok(other)) = timeout_at(deadline, client.connection(Target::Any)).await
    {
        return other;
    }
    entry.clone()
}

async fn call<R: Request>(
    connection: &Connection,
    request: &R,
    deadline: Instant,
) -> Fetched<R::Response> {
    connection
        .send(request)?
        .with_timeout(deadline - Instant::now())
        .response()
        .await
}

async fn brokers(
    client: &mut Client,
    members: Vec<DescribeClusterBroker>,
    deadline: Instant,
) -> BTreeMap<BrokerId, Broker> {
    let live = members.iter().filter(|member| !member.is_fenced);
    let live: Vec<BrokerId> = live.map(|member| BrokerId(member.broker_id)).collect();
    // A broker that does not accept connections leaves the others half of the time for their responses.
    let halfway = deadline - (deadline - Instant::now()) / 2;
    let mut connections = client.connections(&live, halfway).await;
    let mut fetching = JoinSet::new();
    for member in members {
        let id = BrokerId(member.broker_id);
        let fenced = || Err(Error::NotKnown(format!("broker {id} is fenced")));
        fetching.spawn(broker(
            member,
            connections.remove(&id).unwrap_or_else(fenced),
            deadline,
        ));
    }
    let fetched = fetching.join_all().await;
    fetched
        .into_iter()
        .map(|broker| (broker.id, broker))
        .collect()
}

async fn broker(
    member: DescribeClusterBroker,
    connection: Fetched<Arc<Connection>>,
    deadline: Instant,
) -> Broker {
    let id = BrokerId(member.broker_id);
    let (configs, log_dirs) = match &connection {
        Ok(connection) => tokio::join!(
            broker_configs(connection, id.to_string(), deadline),
            log_dirs(connection, deadline)
        ),
        Err(error) => (Err(error.clone()), Err(error.clone())),
    };
    Broker {
        id,
        address: Address::new(member.host.as_str(), member.port as u16),
        rack: member.rack.map(|rack| rack.to_string()),
        is_fenced: member.is_fenced,
        connectivity: connection.map(drop),
        configs,
        remote_failure: log_dirs.as_ref().ok().and_then(remote_failure),
        stuck_threads: log_dirs.as_ref().ok().and_then(stuck_threads),
        audit_log_error: log_dirs.as_ref().ok().and_then(audit_log_error),
        demotion: None,
        awaits_peers: log_dirs.as_ref().is_ok_and(|it| it.awaits_peers),
        refusing_brokers: log_dirs
            .as_ref()
            .map_or(Vec::new(), |it| it.refusing_brokers.clone()),
        remote_segments: log_dirs.as_ref().map_or(0, |it| it.remote_segments),
        client_problems: log_dirs
            .as_ref()
            .map_or(Vec::new(), |it| it.client_problems.clone()),
        refusing_pools: log_dirs
            .as_ref()
            .map_or(Vec::new(), |it| it.refusing_pools.clone()),
        memory_wait_ms: log_dirs.as_ref().map_or(0, |it| it.memory_wait_ms),
        memory: log_dirs
            .as_ref()
            .map(|response| response.memory.clone())
            .unwrap_or_default(),
        exporter_problems: log_dirs
            .as_ref()
            .map_or(Vec::new(), |it| it.exporter_problems.clone()),
        ignored_configs: log_dirs
            .as_ref()
            .map_or(Vec::new(), |it| it.ignored_configs.clone()),
        backup: log_dirs.as_ref().map(backup).unwrap_or_default(),
        damage: log_dirs
            .as_ref()
            .map(DamageReport::from_response)
            .unwrap_or_default(),
        log_dirs: log_dirs.map(|response| response.results.into_iter().map(log_dir).collect()),
    }
}

fn backup(response: &DescribeLogDirsResponse) -> BackupHealth {
    BackupHealth {
        backlog: response.backup_backlog,
        age_ms: response.backup_age_ms.try_into().ok(),
        lost_logs: Vec::from_iter(response.lost_logs.iter().map(|it| {
            let name = TopicPartition::new(it.topic.as_str(), it.partition_index);
            (name, it.first_offset..it.end_offset)
        })),
        has_recent_loss: response.lost_logs.iter().any(|it| it.is_recent),
        second_writer: response.second_writer.as_ref().map(Str::to_string),
    }
}

fn audit_log_error(response: &DescribeLogDirsResponse) -> Option<String> {
    response.audit_log_error.as_ref().map(Str::to_string)
}

fn stuck_threads(response: &DescribeLogDirsResponse) -> Option<String> {
    response.stuck_threads.as_ref().map(Str::to_string)
}

fn remote_failure(response: &DescribeLogDirsResponse) -> Option<RemoteFailure> {
    let error = response.remote_storage_error.as_deref();
    Some(RemoteFailure {
        duration_ms: response.remote_storage_outage_ms.try_into().ok()?,
        last_error: error.unwrap_or("Unknown error").to_owned(),
    })
}

async fn log_dirs(connection: &Connection, deadline: Instant) -> Fetched<DescribeLogDirsResponse> {
    let response = call(
        connection,
        &DescribeLogDirsRequest { topics: None },
        deadline,
    )
    .await?;
    Error::check(response.error_code, None)?;
    Ok(response)
}

fn log_dir(dir: DescribeLogDirsResult) -> LogDir {
    let replicas = dir.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| StoredReplica {
            partition: TopicPartition::new(topic.name.to_string(), partition.partition_index),
            bytes: partition.partition_size.max(0) as u64,
            pending_upload_bytes: partition.pending_upload_size.try_into().ok(),
            held_tombstones: partition.held_tombstones.max(0) as u64,
            is_uncleanable: partition.is_uncleanable,
            is_future: partition.is_future_key,
            load_failure: partition.load_error.as_ref().map(|cause| LoadFailure {
                cause: cause.to_string(),
                remedy: partition.load_remedy.as_deref().unwrap_or_default().into(),
            }),
        })
    });
    LogDir {
        path: dir.log_dir.to_string(),
        error: Error::check(dir.error_code, None).err(),
        total_bytes: dir.total_bytes.try_into().ok(),
        usable_bytes: dir.usable_bytes.try_into().ok(),
        is_cordoned: dir.is_cordoned,
        strays: dir.stray_directories.try_into().unwrap_or(0),
        replicas: replicas.collect(),
    }
}

pub(crate) fn configs(result: DescribeConfigsResult) -> Fetched<Configs> {
    let message = result
        .error_message
        .as_deref()
        .filter(|message| !message.is_empty());
    Error::check(result.error_code, message)?;
    Ok(result.configs.into_iter().collect())
}

fn missing(description: &str) -> Error {
    Error::NotKnown(format!("the response does not describe {description}"))
}

/// The empty name stands for the cluster-wide defaults.
async fn broker_configs(
    connection: &Connection,
    name: String,
    deadline: Instant,
) -> Fetched<Configs> {
    let request = describe_request(BROKER, &[name.into()], None, Detail::Synonyms);
    let result = call(connection, &request, deadline).await?.results.pop();
    configs(result.ok_or_else(|| missing("the broker's configs"))?)
}

fn topics(
    listed: Vec<MetadataResponseTopic>,
    mut configs: TopicConfigs,
) -> BTreeMap<String, Topic> {
    let topic = |topic: MetadataResponseTopic| {
        let name = topic.name?;
        let partitions = topic.partitions.into_iter().map(|listed| {
            let partition = Partition {
                leader: Some(BrokerId(listed.leader_id)).filter(|id| id.0 >= 0),
                replicas: BrokerId::from_wire(&listed.replica_nodes),
                isr: BrokerId::from_wire(&listed.isr_nodes),
                offline_replicas: BrokerId::from_wire(&listed.offline_replicas),
            };
            (listed.partition_index, partition)
        });
        let configs = match &mut configs {
            Ok(all) => all
                .remove(&name)
                .unwrap_or_else(|| Err(missing("the topic's configs"))),
            Err(error) => Err(error.clone()),
        };
        let topic = Topic {
            is_internal: topic.is_internal,
            error: Error::check_topic(&name, topic.error_code).err(),
            partitions: partitions.collect(),
            configs,
        };
        Some((name.to_string(), topic))
    };
    listed.into_iter().filter_map(topic).collect()
}

async fn ongoing(connection: &Connection, deadline: Instant) -> Fetched<Reassignments> {
    let request = ListPartitionReassignmentsRequest {
        timeout_ms: (deadline - Instant::now()).as_millis() as i32,
        topics: None,
    };
    reassignments::from_response(call(connection, &request, deadline).await?)
}

impl Quorum {
    /// The quorum that the node at the other end belongs to. A controller responds only if it is the leader.
    pub async fn describe(connection: &Connection, deadline: Instant) -> Fetched<Quorum> {
        quorum(connection, deadline).await
    }
}

/// Describes the quorum, and repeats that briefly while a serving broker is missing. A new leader knows no observers at
/// first, which must not be taken for brokers that have stopped fetching.
async fn settled_quorum(
    connection: &Connection,
    brokers: &BTreeMap<BrokerId, Broker>,
    deadline: Instant,
) -> Fetched<Quorum> {
    let mut described = quorum(connection, deadline).await?;
    let now = Instant::now();
    let wait_until = now + OBSERVER_WAIT.min(deadline.saturating_duration_since(now) / 2);
    while Instant::now() + OBSERVER_POLL_INTERVAL <= wait_until
        && brokers.values().any(|it| described.lacks_observer(it))
    {
        tokio::time::sleep(OBSERVER_POLL_INTERVAL).await;
        described = quorum(connection, deadline).await?;
    }
    Ok(described)
}

async fn quorum(connection: &Connection, deadline: Instant) -> Fetched<Quorum> {
    let request = crate::quorum::describe_request();
    let response = call(connection, &request, deadline).await?;
    Error::check(response.error_code, response.error_message.as_deref())?;
    let mut partitions = response
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions);
    let partition = partitions
        .next()
        .ok_or_else(|| missing("the metadata log"))?;
    Error::check(partition.error_code, partition.error_message.as_deref())?;
    Ok(Quorum {
        leader: BrokerId(partition.leader_id),
        leader_epoch: partition.leader_epoch,
        high_watermark: partition.high_watermark,
        voters: partition.current_voters,
        observers: partition.observers,
        nodes: response.nodes,
    })
}

#[cfg(test)]
mod tests {
    use milena_protocol::describe_log_dirs_response::{
        DescribeLogDirsPartition, DescribeLogDirsTopic,
    };

    use super::*;

    #[test]
    fn the_size_that_the_balancer_uses_excludes_remote_segments() {
        let tiered = DescribeLogDirsPartition {
            partition_size: 10,
            remote_size: 9_000,
            pending_upload_size: 4,
            ..Default::default()
        };
        let dir = log_dir(DescribeLogDirsResult {
            topics: vec![DescribeLogDirsTopic {
                name: "t".into(),
                partitions: vec![tiered, DescribeLogDirsPartition::default()],
            }],
            ..Default::default()
        });
        let sizes = dir
            .replicas
            .iter()
            .map(|replica| (replica.bytes, replica.pending_upload_bytes));
        assert_eq!(Vec::from_iter(sizes), [(10, Some(4)), (0, None)]);
    }

    #[test]
    fn an_error_is_a_failure_only_until_the_outage_ends() {
        let mut response = DescribeLogDirsResponse {
            remote_storage_error: Some("refused".into()),
            ..Default::default()
        };
        assert_eq!(remote_failure(&response), None);
        response.remote_storage_outage_ms = 0;
        assert_eq!(remote_failure(&response).unwrap().last_error, "refused");
    }
}
