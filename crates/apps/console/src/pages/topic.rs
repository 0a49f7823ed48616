//! One topic: its partitions, with replicas, offsets and sizes; more partitions.

use std::collections::BTreeMap;

use maud::{Markup, html};
use milena_base::ErrorCode;
use milena_client::{Client, Error, Target};
use milena_protocol::create_partitions_request::CreatePartitionsTopic;
use milena_protocol::describe_log_dirs_request::DescribableLogDirTopic;
use milena_protocol::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use milena_protocol::{CreatePartitionsRequest, DescribeLogDirsRequest, Str};
use milena_web::path;

use super::topics::shown_rate;
use crate::ask::{self, Partition, Time};
use crate::parts::{self, Button, bytes, count, field, form, hidden, left, right, table};
use crate::trouble::Trouble;
use crate::visit::{Page, Shown, Visit};

pub const PAGE: Page = Page {
    path: "/topics/{}",
    name: None,
    show: |visit| Box::pin(show(visit)),
};

/// The pages of a topic, by the last part of their path.
const TABS: [(&str, &str); 5] = [
    ("", "Partitions"),
    ("records", "Records"),
    ("new-record", "New record"),
    ("configuration", "Configuration"),
    ("deletion", "Delete"),
];

/// Links to all pages of a topic.
pub fn tabs(topic: &str, here: &str) -> Markup {
    parts::tabs("This topic", &["topics", topic], &TABS, here)
}

/// What is known of the partitions beside their metadata.
#[derive(Default)]
struct Known {
    sizes: BTreeMap<i32, i64>,
    begins: BTreeMap<Partition, i64>,
    ends: BTreeMap<Partition, i64>,
    rates: BTreeMap<Partition, f64>,
}

async fn show(mut visit: Visit) -> Result<Shown, Trouble> {
    let name = visit.names[0].clone();
    if visit.form.is_some() {
        return grow(&mut visit, &name).await;
    }
    let mut topic = ask::topic(&mut visit.client, &name).await?;
    topic
        .partitions
        .sort_by_key(|partition| partition.partition_index);
    let known = look_up(&mut visit.client, &topic).await;
    let all = topic.partitions.len().to_string();
    let fields = html! {
        (hidden("topic", &name))
        (field("Partitions in all", "partitions", &all, "a number"))
    };
    let line = visit.tools.line(
        "kafka-topics",
        "--alter --topic {topic} --partitions {partitions}",
        &[("topic", &name), ("partitions", &all)],
    );
    Shown::page(
        name.clone(),
        html! {
            (tabs(&name, ""))
            (partitions(&topic, &known))
            h2 { "More partitions" }
            p.soft { "There can never be fewer again, and records with the same key go to other partitions from then on." }
            (form(&visit, &path(&["topics", &name]), Button::Does("Add"), fields, line))
        },
    )
}

async fn look_up(client: &mut Client, topic: &MetadataResponseTopic) -> Known {
    let name = topic.name.clone().unwrap_or_default();
    let partitions: Vec<i32> = topic.partitions.iter().map(|p| p.partition_index).collect();
    let request = DescribeLogDirsRequest {
        topics: Some(vec![DescribableLogDirTopic {
            topic: name.clone(),
            partitions: partitions.clone(),
        }]),
    };
    let brokers: Vec<i32> = client.nodes().keys().copied().collect();
    let directories = ask::directories(client, brokers, &request).await;
    let mut known = Known::default();
    for own in directories
        .values()
        .flatten()
        .flatten()
        .flat_map(|dir| &dir.topics)
    {
        for partition in &own.partitions {
            let size = known.sizes.entry(partition.partition_index).or_default();
            *size = partition.partition_size.max(*size);
        }
    }
    let all: Vec<Partition> = partitions.into_iter().map(|p| (name.clone(), p)).collect();
    // What a user may not know stays open.
    known.begins = ask::offsets(client, &all, Time::Beginning)
        .await
        .unwrap_or_default();
    known.ends = ask::offsets(client, &all, Time::End)
        .await
        .unwrap_or_default();
    known.rates = ask::rates(client, all).await;
    known
}

fn partitions(topic: &MetadataResponseTopic, known: &Known) -> Markup {
    let name = topic.name.clone().unwrap_or_default();
    let number = |number: Option<&i64>| html! { (number.map_or("–".into(), |n| count(*n))) };
    let row = |partition: &MetadataResponsePartition| {
        let own = (name.clone(), partition.partition_index);
        vec![
            html! { (partition.partition_index) },
            html! { @if partition.leader_id < 0 { span.bad { "none" } } @else { (partition.leader_id) } },
            html! { @for replica in &partition.replica_nodes { (replica_state(*replica, partition)) " " } },
            html! { (known.sizes.get(&own.1).map_or("–".into(), |size| bytes(*size))) },
            number(known.begins.get(&own)),
            number(known.ends.get(&own)),
            html! { (shown_rate(known.rates.get(&own).copied())) },
        ]
    };
    let columns = [
        left("Partition"),
        left("Leader"),
        left("Replicas"),
        right("Size"),
        right("First offset"),
        right("End offset"),
        right("Records a second"),
    ];
    table(&columns, topic.partitions.iter().map(row))
}

fn replica_state(replica: i32, partition: &MetadataResponsePartition) -> Markup {
    let in_sync = partition.isr_nodes.contains(&replica);
    html! { @if in_sync { (replica) } @else { span.bad { (replica) " (not in sync)" } } }
}

async fn grow(visit: &mut Visit, name: &str) -> Result<Shown, Trouble> {
    let wanted = visit.field("partitions");
    let count: i32 = wanted
        .parse()
        .map_err(|_| Trouble::wrong(format!("{wanted} is no number of partitions.")))?;
    let request = CreatePartitionsRequest {
        topics: vec![CreatePartitionsTopic {
            name: Str::copy(name),
            count,
            assignments: None,
        }],
        timeout_ms: visit.client.config().request_timeout.as_millis() as i32,
        validate_only: false,
    };
    let grow = async |client: &mut Client| {
        let answer = client
            .connection(Target::Controller)
            .await?
            .call(&request)
            .await?;
        let mut results = answer.results.iter();
        results.try_for_each(|topic| Error::check(topic.error_code, topic.error_message.as_deref()))
    };
    visit
        .client
        .change("createPartitions", ErrorCode::InvalidPartitions, grow)
        .await?;
    visit.done(
        format!("The topic {name} has {count} partitions now."),
        &path(&["topics", name]),
    )
}
