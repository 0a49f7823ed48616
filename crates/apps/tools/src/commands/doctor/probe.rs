//! Fetches the details of one broker that a snapshot lacks: its listeners, certificates, metrics, open transactions and
//! largest timestamps.

use std::net::SocketAddr;
use std::sync::Arc;

use milena_admin::Snapshot;
use milena_admin::configs::Configs;
use milena_admin::snapshot::Broker;
use milena_base::list_offsets::MAX_TIMESTAMP;
use milena_base::{BrokerId, TopicPartition};
use milena_cli::transactions::OpenTransaction;
use milena_client::{Address, Connection, Error, certificates, connect, now_millis};
use milena_protocol::describe_producers_request::TopicRequest;
use milena_protocol::list_offsets_request::ListOffsetsPartition;
use milena_protocol::{ApiKey, DescribeProducersRequest, ListOffsetsRequest, Str};
use milena_tls::Certificate;
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::cluster::{self, Probed, Settings, call};
use super::metrics::Metrics;
use crate::shared::listeners::{Listener, listeners};

/// The first version of ListOffsets that finds the largest timestamp.
const MAX_TIMESTAMP_SINCE: i16 = 7;
/// Kafka's default for `transaction.max.timeout.ms`.
const TRANSACTION_MS_MAX: i64 = 15 * 60 * 1000;

/// The results for one broker. Transactions and timestamps cover the partitions that it leads.
#[derive(Debug)]
pub struct Probe {
    pub connection: Option<Connection>,
    /// The open transactions whose last record has an old timestamp. Producers choose timestamps, so these may be healthy.
    pub open_transactions: Partial<OpenTransaction>,
    pub max_timestamps: Partial<(TopicPartition, i64)>,
    pub listeners: Probed<Vec<ProbedListener>>,
    pub metrics: Probed<Metrics>,
}

/// The results of a request in which single partitions can fail.
pub type Partial<T> = Probed<Vec<Probed<T>>>;

#[derive(Debug)]
pub struct ProbedListener {
    pub listener: Listener,
    pub is_reachable: bool,
    /// The host has IPv4 addresses, but only an IPv6 address accepts connections.
    pub refuses_ipv4: bool,
    /// `None` if the listener has no TLS or is unreachable.
    pub certificates: Option<Probed<Vec<Certificate>>>,
}

/// The partitions that a broker leads: each topic's name, whether it is internal, and the partition indexes.
#[derive(Clone, Debug, Default)]
pub struct LeaderPartitions(Vec<(Str, bool, Vec<i32>)>);

impl LeaderPartitions {
    pub fn for_broker(snapshot: &Snapshot, broker: BrokerId) -> LeaderPartitions {
        let indexes = snapshot.topics.iter().filter_map(|(name, topic)| {
            let indexes = topic
                .partitions
                .iter()
                .filter(|(_, partition)| partition.leader == Some(broker));
            let indexes: Vec<i32> = indexes.map(|(index, _)| *index).collect();
            (!indexes.is_empty()).then(|| (Str::copy(name), topic.is_internal, indexes))
        });
        LeaderPartitions(indexes.collect())
    }
}

pub async fn run(
    settings: Arc<Settings>,
    broker: Broker,
    leader_partitions: LeaderPartitions,
    deadline: Instant,
) -> (BrokerId, Probe) {
    let name = format!("broker {}", broker.id);
    let address = &broker.address;
    let partitions = async {
        match cluster::open(address, (&name, true), &settings.config, deadline).await {
            Ok(connection) => {
                let (open, timestamps) = tokio::join!(
                    open_transactions(&connection, &leader_partitions, deadline),
                    max_timestamps(&connection, &leader_partitions, deadline)
                );
                (Some(connection), open, timestamps)
            }
            Err(error) => (None, Err(error.to_string()), Err(error.to_string())),
        }
    };
    let endpoints = async {
        match &broker.configs {
            Ok(configs) => {
                let metrics = Metrics::fetch(
                    configs,
                    address,
                    &settings.properties,
                    deadline - Instant::now(),
                );
                let (listeners, metrics) =
                    tokio::join!(probe_listeners(configs, address, deadline), metrics);
                (Ok(listeners), metrics)
            }
            Err(error) => (Err(error.to_string()), Err(error.to_string())),
        }
    };
    let ((connection, open_transactions, max_timestamps), (listeners, metrics)) =
        tokio::join!(partitions, endpoints);
    (
        broker.id,
        Probe {
            connection,
            open_transactions,
            max_timestamps,
            listeners,
            metrics,
        },
    )
}

/// Probes all listeners except the controller's.
async fn probe_listeners(
    configs: &Configs,
    address: &Address,
    deadline: Instant,
) -> Vec<ProbedListener> {
    let value = |key| configs.value(key).unwrap_or_default();
    let controllers = value("controller.listener.names").to_uppercase();
    let all = listeners(
        &address.host,
        value("listeners"),
        value("advertised.listeners"),
        value("listener.security.protocol.map"),
    );
    let is_controller = |name: &str| controllers.split(',').any(|known| known.trim() == name);
    let broker_listeners = all
        .into_iter()
        .filter(|listener| !is_controller(&listener.name));
    let tasks: JoinSet<_> = broker_listeners
        .map(|listener| probe_listener(listener, deadline))
        .collect();
    let mut probed = tasks.join_all().await;
    probed.sort_by(|a, b| a.listener.cmp(&b.listener));
    probed
}

async fn probe_listener(listener: Listener, deadline: Instant) -> ProbedListener {
    let Address { host, port } = &listener.address;
    let timeout = deadline - Instant::now();
    let is_reachable = matches!(
        timeout_at(deadline, connect(host, *port, timeout)).await,
        Ok(Ok(_))
    );
    let certificates = if listener.has_tls && is_reachable {
        let presented = timeout_at(deadline, certificates(&listener.address, timeout)).await;
        Some(presented.unwrap_or_else(|_| Err("timed out".into())))
    } else {
        None
    };
    let refuses_ipv4 =
        is_reachable && timeout_at(deadline, refuses_ipv4(&listener.address)).await == Ok(true);
    ProbedListener {
        listener,
        is_reachable,
        refuses_ipv4,
        certificates,
    }
}

/// Java's clients try only the IPv4 addresses of a host that has both kinds.
async fn refuses_ipv4(address: &Address) -> bool {
    let found = lookup_host((address.host.as_str(), address.port)).await;
    let (ipv4, ipv6): (Vec<_>, Vec<_>) = found.into_iter().flatten().partition(SocketAddr::is_ipv4);
    !ipv4.is_empty() && !ipv6.is_empty() && TcpStream::connect(&ipv4[..]).await.is_err()
}

fn partition_error(code: i16) -> Probed<()> {
    Error::check(code, None).map_err(|error| format!("some partitions: {error}"))
}

pub async fn open_transactions(
    connection: &Connection,
    leader_partitions: &LeaderPartitions,
    deadline: Instant,
) -> Partial<OpenTransaction> {
    let topics = leader_partitions
        .0
        .iter()
        .map(|(name, _, partitions)| TopicRequest {
            name: name.clone(),
            partition_indexes: partitions.clone(),
        });
    let request = DescribeProducersRequest {
        topics: topics.collect(),
        ..Default::default()
    };
    let response = call(connection, &request, deadline).await?;
    let now_ms = now_millis();
    let mut open = Vec::new();
    for topic in response.topics {
        for partition in topic.partitions {
            open.extend(partition_error(partition.error_code).err().map(Err));
            let topic_partition =
                TopicPartition::new(topic.name.as_str(), partition.partition_index);
            let old = partition.active_producers.into_iter().filter(|producer| {
                producer.current_txn_start_offset >= 0
                    && now_ms - producer.last_timestamp > TRANSACTION_MS_MAX
            });
            open.extend(old.map(|producer| {
                Ok(OpenTransaction {
                    topic_partition: topic_partition.clone(),
                    producer,
                })
            }));
        }
    }
    Ok(open)
}

async fn max_timestamps(
    connection: &Connection,
    leader_partitions: &LeaderPartitions,
    deadline: Instant,
) -> Partial<(TopicPartition, i64)> {
    if connection.version(ApiKey::ListOffsets) < Some(MAX_TIMESTAMP_SINCE) {
        return Err(format!(
            "{} cannot list the largest timestamps",
            connection.peer()
        ));
    }
    let partition = |index: &i32| ListOffsetsPartition {
        partition_index: *index,
        current_leader_epoch: -1,
        timestamp: MAX_TIMESTAMP,
    };
    let external = leader_partitions
        .0
        .iter()
        .filter(|(_, is_internal, _)| !is_internal);
    let topics = external
        .map(|(name, _, partitions)| (name.clone(), partitions.iter().map(partition).collect()));
    let request = ListOffsetsRequest {
        timeout_ms: 1_000,
        ..ListOffsetsRequest::for_consumer(topics)
    };
    let response = call(connection, &request, deadline).await?;
    let found = response.topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |partition| {
            partition_error(partition.error_code)?;
            Ok((
                TopicPartition::new(topic.name.as_str(), partition.partition_index),
                partition.timestamp,
            ))
        })
    });
    Ok(found.collect())
}
