//! `kafka-topics --describe`: collects the data of topics, and prints a line for each topic and for each partition.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use milena_admin::reassignments;
use milena_base::{BrokerId, TopicPartition, Uuid};
use milena_cli::options::Deferred;
use milena_cli::output::out;
use milena_client::configs::{self, Detail};
use milena_client::{Client, Error, Target};
use milena_config::ConfigSource;
use milena_protocol::describe_topic_partitions_request::{Cursor, TopicRequest};
use milena_protocol::{ApiKey, DescribeTopicPartitionsRequest, Str};

use super::Failure;
use super::select::Selection;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Topic {
    pub name: String,
    pub id: Uuid,
    pub partitions: Vec<Partition>,
    /// Name, value and whether it is the default, in the order of the response.
    pub configs: Vec<(String, String, bool)>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Partition {
    pub index: i32,
    /// Negative if there is no leader.
    pub leader: BrokerId,
    pub replicas: Vec<BrokerId>,
    pub isr: Vec<BrokerId>,
    /// `None` if the broker does not report it.
    pub elr: Option<Vec<BrokerId>>,
    pub last_known_elr: Option<Vec<BrokerId>>,
    /// The adding and removing replicas of an ongoing reassignment.
    pub reassignment: Option<(Vec<BrokerId>, Vec<BrokerId>)>,
}

/// Which lines are printed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Report {
    pub under_replicated: bool,
    pub unavailable: bool,
    pub under_min_isr: bool,
    pub at_min_isr: bool,
    pub overrides: bool,
}

/// The topics to describe.
pub(super) enum Subject<'a> {
    Id { id: Uuid, may_be_missing: bool },
    Names(Selection<'a>),
}

pub(super) async fn run(
    client: &mut Client,
    subject: Subject<'_>,
    report: Report,
    partitions_per_response: Deferred<Option<i32>>,
) -> Result<(), Failure> {
    let names = match subject {
        Subject::Id { id, may_be_missing } => find_by_id(client, id, may_be_missing).await?,
        Subject::Names(selection) => {
            let topics = selection.matching(client).await?;
            selection.require_exists(&topics)?;
            topics
        }
    };
    if names.is_empty() {
        return Ok(());
    }
    let limit = partitions_per_response?.unwrap_or(2000);
    let names: Vec<Str> = names.iter().map(|name| Str::copy(name)).collect();
    let mut topics = partitions(client, &names, limit).await?;
    add_configs(client, &mut topics).await?;
    let live = live_brokers(client).await?;
    add_reassignments(client, &mut topics).await?;
    out(report.text(&topics, &live));
    Ok(())
}

async fn find_by_id(
    client: &mut Client,
    id: Uuid,
    may_be_missing: bool,
) -> Result<Vec<String>, Failure> {
    let metadata = client.metadata("listTopics", None).await?;
    let found = metadata.topics.iter().find(|topic| topic.topic_id == id);
    match found.and_then(|topic| topic.name.as_ref()) {
        Some(name) => Ok(vec![name.to_string()]),
        None if may_be_missing => Ok(Vec::new()),
        None => Err(format!("TopicId '{id}' does not exist as expected").into()),
    }
}

async fn partitions(client: &mut Client, names: &[Str], limit: i32) -> Result<Vec<Topic>, Error> {
    client
        .retry("describeTopics", async |client: &mut Client| {
            let connection = client.connection(Target::Any).await?;
            match connection.version(ApiKey::DescribeTopicPartitions) {
                Some(_) => describe_paged(client, names, limit).await,
                None => from_metadata(client, names).await,
            }
        })
        .await
}

async fn describe_paged(
    client: &mut Client,
    names: &[Str],
    limit: i32,
) -> Result<Vec<Topic>, Error> {
    let connection = client.connection(Target::Any).await?;
    let mut topics: BTreeMap<String, Topic> = BTreeMap::new();
    let mut request = DescribeTopicPartitionsRequest {
        topics: names
            .iter()
            .map(|name| TopicRequest { name: name.clone() })
            .collect(),
        response_partition_limit: limit,
        cursor: None,
    };
    loop {
        let response = connection.call(&request).await?;
        for topic in &response.topics {
            Error::check(topic.error_code, None)?;
            let name = topic.name.clone().unwrap_or_default().to_string();
            let known = topics.entry(name.clone()).or_insert_with(|| Topic {
                name,
                id: topic.topic_id,
                ..Topic::default()
            });
            known.partitions.extend(topic.partitions.iter().map(|p| {
                Partition {
                    index: p.partition_index,
                    leader: BrokerId(p.leader_id),
                    replicas: BrokerId::from_wire(&p.replica_nodes),
                    isr: BrokerId::from_wire(&p.isr_nodes),
                    elr: p
                        .eligible_leader_replicas
                        .as_deref()
                        .map(BrokerId::from_wire),
                    last_known_elr: p.last_known_elr.as_deref().map(BrokerId::from_wire),
                    reassignment: None,
                }
            }));
        }
        let Some(next) = response.next_cursor else {
            return Ok(sorted(topics));
        };
        request
            .topics
            .retain(|topic| *topic.name >= *next.topic_name);
        request.cursor = Some(Cursor {
            topic_name: next.topic_name,
            partition_index: next.partition_index,
        });
    }
}

async fn from_metadata(client: &mut Client, names: &[Str]) -> Result<Vec<Topic>, Error> {
    let metadata = client.metadata_once(Some(names), false).await?;
    let mut topics = BTreeMap::new();
    for topic in &metadata.topics {
        Error::check(topic.error_code, None)?;
        let name = topic.name.clone().unwrap_or_default().to_string();
        let partitions = topic.partitions.iter().map(|p| Partition {
            index: p.partition_index,
            leader: BrokerId(p.leader_id),
            replicas: BrokerId::from_wire(&p.replica_nodes),
            isr: BrokerId::from_wire(&p.isr_nodes),
            ..Partition::default()
        });
        let partitions = partitions.collect();
        let id = topic.topic_id;
        topics.insert(
            name.clone(),
            Topic {
                name,
                id,
                partitions,
                configs: Vec::new(),
            },
        );
    }
    Ok(sorted(topics))
}

fn sorted(topics: BTreeMap<String, Topic>) -> Vec<Topic> {
    let mut topics: Vec<Topic> = topics.into_values().collect();
    for topic in &mut topics {
        topic.partitions.sort_by_key(|partition| partition.index);
    }
    topics
}

async fn add_configs(client: &mut Client, topics: &mut [Topic]) -> Result<(), Error> {
    let names = Vec::from_iter(topics.iter().map(|topic| Str::copy(&topic.name)));
    for result in configs::describe_topics(client, &names, None, Detail::Value).await? {
        Error::check(result.error_code, result.error_message.as_deref())?;
        let topic = topics
            .iter_mut()
            .find(|topic| result.resource_name == topic.name);
        let Some(topic) = topic else { continue };
        topic.configs = result
            .configs
            .iter()
            .map(|config| {
                let value = config.value.as_ref().map_or("null".into(), Str::to_string);
                let default = config.config_source == ConfigSource::Default.id();
                (config.name.to_string(), value, default)
            })
            .collect();
    }
    Ok(())
}

async fn live_brokers(client: &mut Client) -> Result<BTreeSet<BrokerId>, Error> {
    client.metadata("describeCluster", Some(&[])).await?;
    Ok(client.nodes().keys().copied().collect())
}

async fn add_reassignments(client: &mut Client, topics: &mut [Topic]) -> Result<(), Error> {
    let requested = Vec::from_iter(topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|p| TopicPartition::new(&topic.name, p.index))
    }));
    let request = reassignments::list_request(client, Some(&requested));
    let call = client.call("listPartitionReassignments", Target::Controller, &request);
    let response = match call.await {
        Ok(response) => response,
        Err(Error::Unsupported { .. }) => return Ok(()),
        Err(error) => return Err(error),
    };
    // A user who may not list reassignments can still describe topics.
    let mut ongoing = reassignments::from_response(response).unwrap_or_default();
    let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for (partition, key) in partitions.zip(&requested) {
        partition.reassignment = ongoing.remove(key).map(|it| (it.adding, it.removing));
    }
    Ok(())
}

impl Report {
    /// Whether only some partitions are printed. Then there are no lines for topics.
    fn selects_partitions(&self) -> bool {
        self.under_replicated || self.unavailable || self.under_min_isr || self.at_min_isr
    }

    /// The tables for these topics.
    pub fn text(&self, topics: &[Topic], live: &BTreeSet<BrokerId>) -> String {
        let mut text = String::new();
        for topic in topics {
            let overridden = topic.configs.iter().any(|(_, _, default)| !default);
            if !self.selects_partitions() && (!self.overrides || overridden) {
                topic.write(&mut text);
            }
            for partition in &topic.partitions {
                if !self.overrides && self.selects(partition, topic.min_isr(), live) {
                    partition.write(&topic.name, &mut text);
                }
            }
        }
        text
    }

    fn selects(&self, partition: &Partition, min_isr: usize, live: &BTreeSet<BrokerId>) -> bool {
        let isr = partition.isr.len();
        // A broker never requires more replicas than a partition has.
        let min_isr = min_isr.min(partition.replicas.len());
        let leaderless = partition.leader.0 < 0;
        !self.selects_partitions()
            || self.under_replicated && partition.replication_factor() > isr
            || self.unavailable && (leaderless || !live.contains(&partition.leader))
            || self.under_min_isr && (leaderless || isr < min_isr)
            || self.at_min_isr && isr == min_isr
    }
}

impl Topic {
    fn min_isr(&self) -> usize {
        let mut configs = self.configs.iter();
        let found = configs.find(|(name, ..)| name == "min.insync.replicas");
        found
            .and_then(|(_, value, _)| value.parse().ok())
            .unwrap_or(1)
    }

    fn write(&self, text: &mut String) {
        let _ = write!(text, "Topic: {}", self.name);
        if !self.id.is_zero() {
            let _ = write!(text, "\tTopicId: {}", self.id);
        }
        let factor = self
            .partitions
            .first()
            .map_or(0, Partition::replication_factor);
        let set = self.configs.iter().filter(|(_, _, default)| !default);
        let set: Vec<String> = set
            .map(|(name, value, _)| format!("{name}={value}"))
            .collect();
        let _ = writeln!(
            text,
            "\tPartitionCount: {}\tReplicationFactor: {factor}\tConfigs: {}",
            self.partitions.len(),
            set.join(",")
        );
    }
}

impl Partition {
    /// Replicas, without those that a reassignment is adding.
    fn replication_factor(&self) -> usize {
        let adding = self
            .reassignment
            .as_ref()
            .map_or(0, |(adding, _)| adding.len());
        self.replicas.len() - adding.min(self.replicas.len())
    }

    fn write(&self, topic: &str, text: &mut String) {
        let leader = if self.leader.0 < 0 {
            "none".to_string()
        } else {
            self.leader.to_string()
        };
        let _ = write!(
            text,
            "\tTopic: {topic}\tPartition: {}\tLeader: {leader}\tReplicas: {}\tIsr: {}",
            self.index,
            ids(&self.replicas),
            ids(&self.isr)
        );
        if let Some((adding, removing)) = &self.reassignment {
            let adding = ids(adding);
            let removing = ids(removing);
            let _ = write!(
                text,
                "\tAdding Replicas: {adding}\tRemoving Replicas: {removing}"
            );
        }
        let elr = |list: &Option<Vec<BrokerId>>| list.as_deref().map_or("N/A".to_string(), ids);
        let _ = writeln!(
            text,
            "\tElr: {}\tLastKnownElr: {}",
            elr(&self.elr),
            elr(&self.last_known_elr)
        );
    }
}

fn ids(list: &[BrokerId]) -> String {
    let ids: Vec<String> = list.iter().map(BrokerId::to_string).collect();
    ids.join(",")
}
