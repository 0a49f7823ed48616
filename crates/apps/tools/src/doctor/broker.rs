//! What one broker tells of itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::TopicPartition;
use milena_client::{Address, Connection, Error, certificates, now_millis, reach};
use milena_metadata::ConfigResource;
use milena_protocol::describe_cluster_response::DescribeClusterBroker;
use milena_protocol::describe_configs_request::DescribeConfigsResource;
use milena_protocol::describe_configs_response::DescribeConfigsResourceResult;
use milena_protocol::describe_log_dirs_response::DescribeLogDirsResult;
use milena_protocol::describe_producers_request::TopicRequest;
use milena_protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_protocol::{
    ApiKey, DescribeConfigsRequest, DescribeLogDirsRequest, DescribeProducersRequest,
    ListOffsetsRequest, Str,
};
use milena_tls::Certificate;
use tokio::time::{Instant, timeout_at};

use super::cluster::{Client, Seen, ask, silent};
use super::metrics::Metrics;
use crate::certs::listeners::{Listener, listeners};
use crate::offsets::MAX_TIMESTAMP;
use crate::transactions::hanging::Open;

/// The first version of ListOffsets that finds the largest timestamp.
const MAX_TIMESTAMP_FROM: i16 = 7;
/// Kafka's limit for the time of a transaction, `transaction.max.timeout.ms`.
const TRANSACTION_MS_MAX: i64 = 15 * 60 * 1000;

/// A broker of the cluster.
#[derive(Debug)]
pub struct Broker {
    pub id: i32,
    /// Where it tells clients to go.
    pub address: Address,
    /// It is registered, and does not serve.
    pub is_fenced: bool,
    /// The error is why it can't be reached there.
    pub told: Result<BrokerReport, Error>,
    pub connection: Option<Connection>,
}

/// What a broker tells of itself.
#[derive(Debug)]
pub struct BrokerReport {
    pub configs: Seen<Configs>,
    pub dirs: Seen<Vec<DescribeLogDirsResult>>,
    /// Transactions in the partitions that it leads that are open for too long.
    pub open: Seen<Vec<Open>>,
    /// The largest timestamp in each partition that it leads.
    pub newest: Seen<Vec<(TopicPartition, i64)>>,
    pub listeners: Vec<Heard>,
    pub metrics: Seen<Metrics>,
}

/// A listener of a broker, looked at from here.
#[derive(Debug)]
pub struct Heard {
    pub listener: Listener,
    /// `None` where it has no TLS.
    pub certificates: Option<Result<Vec<Certificate>, String>>,
    pub reached: Result<(), String>,
}

/// A broker's configs, by name.
#[derive(Debug, Default)]
pub struct Configs(pub BTreeMap<String, DescribeConfigsResourceResult>);

impl Configs {
    pub fn value(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.value.as_deref()
    }

    pub fn number(&self, key: &str) -> Option<i64> {
        self.value(key)?.parse().ok()
    }
}

/// The partitions that a broker leads, by topic.
#[derive(Clone, Debug, Default)]
pub struct Leads(Vec<(Str, bool, Vec<i32>)>);

impl Leads {
    pub fn of(topics: &[MetadataResponseTopic], broker: i32) -> Leads {
        let led = topics.iter().filter_map(|topic| {
            let partitions = topic.partitions.iter();
            let led = partitions.filter(|partition| partition.leader_id == broker);
            let led: Vec<i32> = led.map(|partition| partition.partition_index).collect();
            let name = topic.name.clone()?;
            (!led.is_empty()).then_some((name, topic.is_internal, led))
        });
        Leads(led.collect())
    }
}

pub async fn look(
    client: Arc<Client>,
    member: DescribeClusterBroker,
    leads: Leads,
    deadline: Instant,
) -> Broker {
    let (id, address) = (
        member.broker_id,
        Address::new(member.host.as_str(), member.port as u16),
    );
    let is_fenced = member.is_fenced;
    let (connection, told) = match is_fenced {
        // It does not serve, and may not even answer.
        true => (
            None,
            Err(Error::NotKnown(format!("broker {id} does not serve"))),
        ),
        false => reach_and_ask(client, id, &address, &leads, deadline).await,
    };
    Broker {
        id,
        address,
        is_fenced,
        told,
        connection,
    }
}

async fn reach_and_ask(
    client: Arc<Client>,
    id: i32,
    address: &Address,
    leads: &Leads,
    deadline: Instant,
) -> (Option<Connection>, Result<BrokerReport, Error>) {
    let named = format!("broker {id}");
    let opened = Connection::open(address, (&named, true), &client.config);
    let opened = timeout_at(deadline, opened).await;
    match opened.unwrap_or_else(|_| Err(silent(address, &named, true))) {
        Ok(connection) => {
            let told = tell(&client, &connection, id, address, leads, deadline).await;
            (Some(connection), Ok(told))
        }
        Err(error) => (None, Err(error)),
    }
}

async fn tell(
    client: &Client,
    connection: &Connection,
    id: i32,
    address: &Address,
    leads: &Leads,
    deadline: Instant,
) -> BrokerReport {
    let dirs = DescribeLogDirsRequest { topics: None };
    let ((configs, listeners, metrics), dirs, open, newest) = tokio::join!(
        configs_and_pages(client, connection, id, address, deadline),
        ask(connection, &dirs, deadline),
        open_transactions(connection, leads, deadline),
        newest(connection, leads, deadline),
    );
    BrokerReport {
        configs,
        dirs: dirs.map(|answer| answer.results),
        open,
        newest,
        listeners,
        metrics,
    }
}

/// A broker's configs, and what they lead to: its listeners and its metrics.
async fn configs_and_pages(
    client: &Client,
    connection: &Connection,
    id: i32,
    address: &Address,
    deadline: Instant,
) -> (Seen<Configs>, Vec<Heard>, Seen<Metrics>) {
    let configs = configs(connection, id, deadline).await;
    let known = match &configs {
        Ok(known) => known,
        Err(why) => {
            let why = why.clone();
            return (configs, Vec::new(), Err(why));
        }
    };
    let within = deadline - Instant::now();
    let (listeners, metrics) = tokio::join!(
        hear_all(known, address, deadline),
        Metrics::of(known, address, &client.properties, within),
    );
    (configs, listeners, metrics)
}

/// Its listeners for clients and brokers.
async fn hear_all(known: &Configs, address: &Address, deadline: Instant) -> Vec<Heard> {
    let value = |key| known.value(key).unwrap_or_default();
    let controllers = value("controller.listener.names").to_uppercase();
    let all = listeners(
        &address.host,
        value("listeners"),
        value("advertised.listeners"),
        value("listener.security.protocol.map"),
    );
    let is_controller = |name: &str| controllers.split(',').any(|known| known.trim() == name);
    let of_brokers = all
        .into_iter()
        .filter(|listener| !is_controller(&listener.name));
    let heard: Vec<_> = of_brokers
        .map(|listener| tokio::spawn(hear(listener, deadline)))
        .collect();
    let mut listeners = Vec::new();
    for heard in heard {
        listeners.extend(heard.await.ok());
    }
    listeners
}

/// Tries to reach a listener, and reads its certificates.
async fn hear(listener: Listener, deadline: Instant) -> Heard {
    let (Address { host, port }, within) = (&listener.address, deadline - Instant::now());
    let reached = match timeout_at(deadline, reach(host, *port, within)).await {
        Ok(tried) => tried.map(drop),
        Err(_) => Err("no answer in time".to_owned()),
    };
    let certificates = match listener.has_tls && reached.is_ok() {
        true => {
            let shown = timeout_at(deadline, certificates(&listener.address, within)).await;
            Some(shown.unwrap_or_else(|_| Err("no answer in time".into())))
        }
        false => None,
    };
    Heard {
        listener,
        certificates,
        reached,
    }
}

async fn configs(connection: &Connection, id: i32, deadline: Instant) -> Seen<Configs> {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: ConfigResource::BROKER,
            resource_name: id.to_string().into(),
            configuration_keys: None,
        }],
        include_synonyms: true,
        ..Default::default()
    };
    let answer = ask(connection, &request, deadline).await?;
    let mut configs = Configs::default();
    for result in answer.results {
        Error::check(result.error_code, result.error_message.as_deref())
            .map_err(|error| error.to_string())?;
        let named = result.configs.into_iter();
        configs
            .0
            .extend(named.map(|config| (config.name.to_string(), config)));
    }
    Ok(configs)
}

async fn open_transactions(
    connection: &Connection,
    leads: &Leads,
    deadline: Instant,
) -> Seen<Vec<Open>> {
    let topics = leads.0.iter().map(|(name, _, partitions)| TopicRequest {
        name: name.clone(),
        partition_indexes: partitions.clone(),
    });
    let request = DescribeProducersRequest {
        topics: topics.collect(),
        ..Default::default()
    };
    let answer = ask(connection, &request, deadline).await?;
    let now_ms = now_millis();
    let mut open = Vec::new();
    for topic in answer.topics {
        for partition in topic.partitions {
            let at = TopicPartition::new(topic.name.as_str(), partition.partition_index);
            let old = partition.active_producers.into_iter().filter(|producer| {
                producer.current_txn_start_offset >= 0
                    && now_ms - producer.last_timestamp > TRANSACTION_MS_MAX
            });
            open.extend(old.map(|producer| Open {
                at: at.clone(),
                producer,
            }));
        }
    }
    Ok(open)
}

async fn newest(
    connection: &Connection,
    leads: &Leads,
    deadline: Instant,
) -> Seen<Vec<(TopicPartition, i64)>> {
    if connection.version(ApiKey::ListOffsets) < Some(MAX_TIMESTAMP_FROM) {
        return Err(format!("{} is too old to tell", connection.peer()));
    }
    let of_clients = leads.0.iter().filter(|(_, is_internal, _)| !is_internal);
    let topics = of_clients.map(|(name, _, partitions)| ListOffsetsTopic {
        name: name.clone(),
        partitions: partitions
            .iter()
            .map(|index| ListOffsetsPartition {
                partition_index: *index,
                current_leader_epoch: -1,
                timestamp: MAX_TIMESTAMP,
            })
            .collect(),
    });
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: topics.collect(),
        timeout_ms: 1_000,
        ..Default::default()
    };
    let answer = ask(connection, &request, deadline).await?;
    let found = answer.topics.into_iter().flat_map(|topic| {
        let partitions = topic.partitions.into_iter();
        partitions.map(move |partition| {
            let at = TopicPartition::new(topic.name.as_str(), partition.partition_index);
            (at, partition.timestamp)
        })
    });
    Ok(found.collect())
}

#[cfg(test)]
impl Broker {
    pub fn healthy(id: i32) -> Broker {
        Broker {
            id,
            address: Address::new(format!("10.0.0.{id}"), 9092),
            is_fenced: false,
            told: Ok(BrokerReport {
                configs: Ok(Configs::default()),
                dirs: Ok(Vec::new()),
                open: Ok(Vec::new()),
                newest: Ok(Vec::new()),
                listeners: Vec::new(),
                metrics: Ok(Metrics::default()),
            }),
            connection: None,
        }
    }

    /// Sets a config that it tells.
    pub fn set(&mut self, key: &str, value: &str) {
        let told = self.told.as_mut().expect("it was reached");
        let configs = told.configs.as_mut().expect("it tells them");
        let config = DescribeConfigsResourceResult {
            name: Str::copy(key),
            value: Some(Str::copy(value)),
            ..Default::default()
        };
        configs.0.insert(key.to_owned(), config);
    }
}
