//! The cluster: what is wrong right now, its brokers with their disks, and its controllers.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use milena_client::{Client, Error, Target};
use milena_protocol::describe_cluster_response::DescribeClusterBroker;
use milena_protocol::describe_configs_request::DescribeConfigsResource;
use milena_protocol::describe_log_dirs_response::DescribeLogDirsResult;
use milena_protocol::describe_quorum_request::{PartitionData, TopicData};
use milena_protocol::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use milena_protocol::{
    DescribeConfigsRequest, DescribeLogDirsRequest, DescribeQuorumRequest, Str,
    describe_quorum_response,
};

use super::problems::{Problem, problems};
use crate::ask::{Directories, directories};
use crate::parts::{bytes, count, left, many, right, table};
use crate::trouble::Trouble;
use crate::visit::{Page, Shown, Visit};

pub const PAGE: Page = Page {
    path: "/",
    name: Some("Cluster"),
    show: |visit| Box::pin(show(visit)),
};

/// `ResourceType.TOPIC`.
const TOPIC: i8 = 2;
const MIN_ISR: &str = "min.insync.replicas";
/// Topics whose `min.insync.replicas` is looked up.
const LOOKED_UP_MAX: usize = 100;

/// What is known of the cluster now.
#[derive(Default)]
pub struct Cluster {
    pub id: String,
    pub brokers: Vec<DescribeClusterBroker>,
    pub topics: Vec<MetadataResponseTopic>,
    pub directories: Directories,
    /// Of the metadata quorum; `None` where this user may not see it.
    pub quorum: Option<describe_quorum_response::PartitionData>,
    /// `min.insync.replicas` of topics that lack a replica.
    pub min_isr: BTreeMap<Str, usize>,
}

impl Cluster {
    pub fn partitions(&self) -> impl Iterator<Item = (&Str, &MetadataResponsePartition)> {
        let named = self
            .topics
            .iter()
            .filter_map(|t| Some((t.name.as_ref()?, t)));
        named.flat_map(|(name, topic)| topic.partitions.iter().map(move |p| (name, p)))
    }

    async fn of(client: &mut Client) -> Result<Cluster, Error> {
        let described = client
            .retry("describeCluster", async |client: &mut Client| {
                client.describe_cluster(true).await
            })
            .await?;
        let mut cluster = Cluster {
            id: described.cluster_id.to_string(),
            topics: client.metadata("listTopics", None).await?.topics,
            brokers: described.brokers,
            ..Cluster::default()
        };
        cluster.brokers.sort_by_key(|broker| broker.broker_id);
        let live = cluster.brokers.iter().filter(|broker| !broker.is_fenced);
        let live: Vec<i32> = live.map(|broker| broker.broker_id).collect();
        cluster.directories = directories(client, live, &DescribeLogDirsRequest::default()).await;
        cluster.quorum = quorum(client).await.ok();
        cluster.look_up_min_isr(client).await?;
        Ok(cluster)
    }

    async fn look_up_min_isr(&mut self, client: &mut Client) -> Result<(), Error> {
        let lacking = self
            .partitions()
            .filter(|(_, p)| p.isr_nodes.len() < p.replica_nodes.len());
        let lacking: BTreeSet<Str> = lacking.map(|(name, _)| name.clone()).collect();
        if lacking.is_empty() {
            return Ok(());
        }
        let resource = |name: Str| DescribeConfigsResource {
            resource_type: TOPIC,
            resource_name: name,
            configuration_keys: Some(vec![MIN_ISR.into()]),
        };
        let request = DescribeConfigsRequest {
            resources: lacking
                .into_iter()
                .take(LOOKED_UP_MAX)
                .map(resource)
                .collect(),
            ..Default::default()
        };
        let answer = client
            .call("describeConfigs", Target::Any, &request)
            .await?;
        for topic in answer.results {
            let value = topic
                .configs
                .first()
                .and_then(|config| config.value.as_ref());
            if let Some(value) = value.and_then(|value| value.parse().ok()) {
                self.min_isr.insert(topic.resource_name, value);
            }
        }
        Ok(())
    }
}

async fn quorum(client: &mut Client) -> Result<describe_quorum_response::PartitionData, Error> {
    let request = DescribeQuorumRequest {
        topics: vec![TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![PartitionData::default()],
        }],
    };
    let answer = client.connection(Target::Any).await?.call(&request).await?;
    Error::check(answer.error_code, answer.error_message.as_deref())?;
    let mut partitions = answer.topics.into_iter().flat_map(|topic| topic.partitions);
    let own = partitions
        .next()
        .ok_or_else(|| Error::NotKnown("there is no quorum".into()))?;
    Error::check(own.error_code, own.error_message.as_deref())?;
    Ok(own)
}

async fn show(mut visit: Visit) -> Result<Shown, Trouble> {
    let cluster = Cluster::of(&mut visit.client).await?;
    let wrong = problems(&cluster, &visit.tools);
    let partitions = cluster.partitions().count();
    Shown::page(
        "Cluster",
        html! {
            div id="now" data-fresh="5" {
                (state(&wrong))
                h2 { "Brokers" }
                (brokers(&cluster))
                p.soft {
                    (many(cluster.topics.len(), "topic")) " with " (many(partitions, "partition")) ", in the cluster " (cluster.id)
                }
                @if let Some(quorum) = &cluster.quorum { h2 { "Controllers" } (controllers(quorum)) }
                @else { p.soft { "This user may not see the controllers: that takes the right to describe the cluster." } }
            }
        },
    )
}

fn state(wrong: &[Problem]) -> Markup {
    html! {
        @if wrong.is_empty() { p.well { "All is well." } }
        ul.problems {
            @for problem in wrong { li { (problem.why) div.line { code { (problem.command) } } } }
        }
    }
}

fn brokers(cluster: &Cluster) -> Markup {
    let mut led: BTreeMap<i32, i64> = BTreeMap::new();
    let mut held: BTreeMap<i32, i64> = BTreeMap::new();
    for (_, partition) in cluster.partitions() {
        *led.entry(partition.leader_id).or_default() += 1;
        for replica in &partition.replica_nodes {
            *held.entry(*replica).or_default() += 1;
        }
    }
    let of = |numbers: &BTreeMap<i32, i64>, id| html! { (count(numbers.get(&id).copied().unwrap_or_default())) };
    let row = |broker: &DescribeClusterBroker| {
        let id = broker.broker_id;
        vec![
            html! { (id) },
            html! { (broker.host) ":" (broker.port) @if let Some(rack) = &broker.rack { " " span.soft { (rack) } } },
            html! { @if broker.is_fenced { span.bad { "does not serve" } } @else { "serves" } },
            of(&led, id),
            of(&held, id),
            disks(cluster.directories.get(&id)),
        ]
    };
    let columns = [
        left("Broker"),
        left("Address"),
        left("State"),
        right("Leads"),
        right("Replicas"),
        left("Disks"),
    ];
    table(&columns, cluster.brokers.iter().map(row))
}

fn disks(told: Option<&Result<Vec<DescribeLogDirsResult>, Error>>) -> Markup {
    html! {
        @match told {
            None => "–",
            Some(Err(why)) => span.soft { (why) },
            Some(Ok(all)) => @for own in all { div { (disk(own)) } },
        }
    }
}

fn disk(own: &DescribeLogDirsResult) -> Markup {
    let (total, free) = (own.total_bytes, own.usable_bytes);
    html! {
        @if own.error_code != 0 { span.bad { "does not work" } }
        @else if total > 0 {
            meter min="0" max=(total) high=(total / 10 * 9) optimum="0" value=(total - free) { }
            " " (bytes(free)) " free"
        }
        " " span.soft { (own.log_dir) }
    }
}

fn controllers(quorum: &describe_quorum_response::PartitionData) -> Markup {
    let row = |voter: &describe_quorum_response::ReplicaState| {
        let behind = (quorum.high_watermark - voter.log_end_offset).max(0);
        vec![
            html! { (voter.replica_id) },
            html! { @if voter.replica_id == quorum.leader_id { "leads" } @else { "follows" } },
            html! { (count(behind)) },
        ]
    };
    let columns = [left("Controller"), left("State"), right("Records behind")];
    table(&columns, quorum.current_voters.iter().map(row))
}
