//! Asks a cluster for what the looks need: all nodes at once, each thing once, and nothing beyond a deadline.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use milena_client::{Address, ClientConfig, Connection, Error, now_millis, port_mismatch};
use milena_metadata::ConfigResource;
use milena_protocol::describe_cluster_response::DescribeClusterBroker;
use milena_protocol::describe_configs_request::DescribeConfigsResource;
use milena_protocol::describe_quorum_request::{PartitionData as AskedPartition, TopicData};
use milena_protocol::describe_quorum_response::PartitionData;
use milena_protocol::list_partition_reassignments_response::OngoingTopicReassignment;
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_protocol::{
    DescribeClusterRequest, DescribeConfigsRequest, DescribeQuorumRequest, DescribeQuorumResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, MetadataRequest,
    Request, Str,
};
use tokio::net::lookup_host;
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, timeout_at};

use super::broker::{self, Broker};
use crate::connect::Properties;

/// What was asked for, or why it was not seen.
pub type Seen<T> = Result<T, String>;

/// Nodes that say nothing are given up so long before the end: what follows from the others' answers is still asked.
const LAST_QUESTIONS: Duration = Duration::from_millis(400);
const MIN_ISR: &str = "min.insync.replicas";

/// A cluster, as it was when it was looked at.
#[derive(Debug)]
pub struct Cluster {
    /// The address by which it was found.
    pub entrance: Address,
    /// What its name stands for here.
    pub entrance_at: Vec<IpAddr>,
    pub now_ms: i64,
    /// When the quorum was asked.
    pub asked_ms: i64,
    pub brokers: Vec<Broker>,
    pub topics: Vec<MetadataResponseTopic>,
    /// `min.insync.replicas` by topic.
    pub min_isr: BTreeMap<Str, usize>,
    pub quorum: Seen<PartitionData>,
    pub moves: Seen<Vec<OngoingTopicReassignment>>,
    /// Transactions that are open for too long, and that no coordinator knows.
    pub hanging: Seen<Vec<crate::transactions::hanging::Open>>,
}

impl Cluster {
    pub fn broker(&self, id: i32) -> Option<&Broker> {
        self.brokers.iter().find(|broker| broker.id == id)
    }

    /// Brokers that serve.
    pub fn alive(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.iter().filter(|broker| !broker.is_fenced)
    }

    /// What a broker told of itself, for those that were reached.
    pub fn told<T>(&self, of: impl Fn(&broker::BrokerReport) -> T) -> Vec<(i32, T)> {
        let told = self.brokers.iter();
        let told = told.filter_map(|broker| Some((broker.id, of(broker.told.as_ref().ok()?))));
        told.collect()
    }
}

/// How nodes are asked.
#[derive(Debug)]
pub struct Client {
    pub config: ClientConfig,
    pub properties: Properties,
}

impl Client {
    pub fn new(properties: Properties) -> Result<Client, Error> {
        let config = ClientConfig::new(&properties)?;
        Ok(Client { config, properties })
    }
}

/// Asks a node, and does not wait beyond the deadline.
pub async fn ask<R: Request>(
    connection: &Connection,
    request: &R,
    deadline: Instant,
) -> Seen<R::Response> {
    match timeout_at(deadline, connection.call(request)).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_) => Err(format!(
            "{} did not answer {} in time",
            connection.peer(),
            R::API_KEY
        )),
    }
}

/// Looks at a cluster. The error is why no address of it answers.
pub async fn look(client: Client, deadline: Instant) -> Result<Cluster, Error> {
    let client = Arc::new(client);
    let (entrance, connection) = enter(&client, deadline).await?;
    let (all, members, quorum, moves) = (
        MetadataRequest {
            topics: None,
            ..Default::default()
        },
        DescribeClusterRequest {
            endpoint_type: 1,
            include_fenced_brokers: true,
            ..Default::default()
        },
        DescribeQuorumRequest {
            topics: vec![TopicData {
                topic_name: "__cluster_metadata".into(),
                partitions: vec![AskedPartition::default()],
            }],
        },
        ListPartitionReassignmentsRequest {
            timeout_ms: 1_000,
            topics: None,
        },
    );
    let (all, members, quorum, moves) = tokio::join!(
        ask(&connection, &all, deadline),
        members_of(&connection, members, deadline),
        ask(&connection, &quorum, deadline),
        ask(&connection, &moves, deadline),
    );
    let asked_ms = now_millis();
    let (topics, members) = match (all, members) {
        (Ok(all), Ok(members)) => (all.topics, members),
        (Err(why), _) | (_, Err(why)) => {
            // A port that wants a login closes the connection at the first request.
            let mismatch = timeout_at(deadline, port_mismatch(&entrance, &client.config)).await;
            return Err(mismatch.ok().flatten().unwrap_or(Error::NotKnown(why)));
        }
    };
    let nodes_end = deadline - LAST_QUESTIONS;
    let asked: Vec<_> = members
        .into_iter()
        .map(|member| {
            let leads = broker::Leads::of(&topics, member.broker_id);
            tokio::spawn(broker::look(client.clone(), member, leads, nodes_end))
        })
        .collect();
    let min_isr = min_isr(&connection, &topics, nodes_end).await;
    let mut brokers = Vec::new();
    for asked in asked {
        brokers.extend(asked.await.ok());
    }
    brokers.sort_by_key(|broker| broker.id);
    let hanging = super::looks::transactions::confirm(&brokers, deadline).await;
    Ok(Cluster {
        entrance_at: addresses_of(&entrance, deadline).await,
        entrance,
        now_ms: now_millis(),
        asked_ms,
        brokers,
        topics,
        min_isr,
        quorum: quorum.and_then(described),
        moves: moves.and_then(ongoing),
        hanging,
    })
}

async fn addresses_of(address: &Address, deadline: Instant) -> Vec<IpAddr> {
    let found = timeout_at(deadline, lookup_host((address.host.as_str(), address.port))).await;
    found
        .into_iter()
        .flatten()
        .flatten()
        .map(|found| found.ip())
        .collect()
}

fn refused(code: i16, message: Option<&str>) -> Result<(), String> {
    Error::check(code, message).map_err(|error| error.to_string())
}

fn ongoing(answer: ListPartitionReassignmentsResponse) -> Seen<Vec<OngoingTopicReassignment>> {
    refused(answer.error_code, answer.error_message.as_deref())?;
    Ok(answer.topics)
}

/// What the answer says of the metadata's only partition.
fn described(answer: DescribeQuorumResponse) -> Seen<PartitionData> {
    refused(answer.error_code, answer.error_message.as_deref())?;
    let mut partitions = answer.topics.into_iter().flat_map(|topic| topic.partitions);
    let only = partitions.next();
    only.ok_or_else(|| "the answer does not describe it".to_owned())
}

/// Connects to all bootstrap addresses at once, and takes the first that answers.
async fn enter(client: &Arc<Client>, deadline: Instant) -> Result<(Address, Connection), Error> {
    let mut trying = JoinSet::new();
    for address in client.config.bootstrap.clone() {
        let client = client.clone();
        trying.spawn(async move {
            let opened = Connection::open(&address, ("bootstrap server", false), &client.config);
            let opened = timeout_at(deadline, opened).await;
            let opened =
                opened.unwrap_or_else(|_| Err(silent(&address, "bootstrap server", false)));
            (address, opened)
        });
    }
    let mut last = None;
    while let Some(tried) = trying.join_next().await {
        match tried {
            Ok((address, Ok(connection))) => return Ok((address, connection)),
            Ok((address, Err(error))) => last = Some((address, error)),
            Err(_) => {}
        }
    }
    let (address, error) = last.expect("there is a bootstrap address");
    // A port that wants TLS or a login closes the connection without a word.
    match timeout_at(deadline, port_mismatch(&address, &client.config)).await {
        Ok(Some(mismatch)) if matches!(error, Error::Disconnected { .. }) => Err(mismatch),
        _ => Err(error),
    }
}

pub fn silent(address: &Address, named: &str, advertised: bool) -> Error {
    Error::Connect {
        address: address.to_string(),
        named: named.to_owned(),
        advertised,
        why: "no answer in time".into(),
    }
}

/// All registered brokers, also those that do not run. Apache Kafka tells of these from 4.0 on.
async fn members_of(
    connection: &Connection,
    request: DescribeClusterRequest,
    deadline: Instant,
) -> Seen<Vec<DescribeClusterBroker>> {
    let answer = ask(connection, &request, deadline).await?;
    let checked = Error::check(answer.error_code, answer.error_message.as_deref());
    checked.map_err(|error| error.to_string())?;
    Ok(answer.brokers)
}

async fn min_isr(
    connection: &Connection,
    topics: &[MetadataResponseTopic],
    deadline: Instant,
) -> BTreeMap<Str, usize> {
    let names = topics.iter().filter_map(|topic| topic.name.clone());
    let resource = |resource_name| DescribeConfigsResource {
        resource_type: ConfigResource::TOPIC,
        resource_name,
        configuration_keys: Some(vec![MIN_ISR.into()]),
    };
    let request = DescribeConfigsRequest {
        resources: names.map(resource).collect(),
        ..Default::default()
    };
    let answer = ask(connection, &request, deadline)
        .await
        .unwrap_or_default();
    let found = answer.results.into_iter().filter_map(|result| {
        let value = result.configs.first()?.value.as_ref()?.parse().ok()?;
        Some((result.resource_name, value))
    });
    found.collect()
}

#[cfg(test)]
impl Cluster {
    /// So many brokers that are well, each of them a controller, too.
    pub fn healthy(brokers: i32) -> Cluster {
        use milena_protocol::describe_quorum_response::ReplicaState;
        let now_ms = 1_700_000_000_000;
        let voter = |replica_id| ReplicaState {
            replica_id,
            last_fetch_timestamp: now_ms,
            last_caught_up_timestamp: now_ms,
            ..Default::default()
        };
        let address = Address::new("10.0.0.1", 9092);
        Cluster {
            entrance: address.clone(),
            entrance_at: vec!["10.0.0.1".parse().expect("an address")],
            now_ms,
            asked_ms: now_ms,
            brokers: (1..=brokers).map(Broker::healthy).collect(),
            topics: Vec::new(),
            min_isr: BTreeMap::new(),
            quorum: Ok(PartitionData {
                leader_id: 1,
                current_voters: (1..=brokers).map(voter).collect(),
                ..Default::default()
            }),
            moves: Ok(Vec::new()),
            hanging: Ok(Vec::new()),
        }
    }
}
