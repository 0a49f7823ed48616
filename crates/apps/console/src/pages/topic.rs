//! One topic: its throughput, its groups, its partitions with their offsets and sizes, and a form that adds partitions.

use std::collections::BTreeMap;

use maud::{Html, html};
use milena_base::BrokerId;
use milena_client::{Client, topics};
use milena_protocol::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use milena_protocol::{Str, TopicPartition};
use milena_web::path;

use super::mirror_marks::Mirrors;
use super::topic_policy::PolicyMarks;
use super::topics::format_rate;
use super::{brokers, clients, topic_groups};
use crate::load::{LoadHistory, SAMPLE_INTERVAL_SECONDS};
use crate::page::{Page, PageContext, PageResponse, new_client};
use crate::page_error::PageError;
use crate::parts::{
    self, Button, field, form, format_bytes, format_count, hidden_field, number_column, table,
    text_column, tiles,
};
use crate::queries::{self, OffsetSpec, PartitionSize};

pub const PAGE: Page = Page {
    path: "/topics/{}",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

/// The pages of a topic, by the last part of their path.
const TABS: [(&str, &str); 6] = [
    ("", "Overview"),
    ("records", "Records"),
    ("new-record", "Produce"),
    ("configuration", "Configuration"),
    ("emptying", "Empty"),
    ("deletion", "Delete"),
];

/// Links to all pages of a topic.
pub fn tabs(topic: &str, active: &str) -> Html {
    parts::tabs("This topic", &["topics", topic], &TABS, active)
}

/// Details of the partitions beyond their metadata.
#[derive(Default)]
struct PartitionDetails {
    bytes: Option<i64>,
    sizes: BTreeMap<i32, PartitionSize>,
    start_offsets: BTreeMap<TopicPartition, i64>,
    end_offsets: BTreeMap<TopicPartition, i64>,
    rates: BTreeMap<TopicPartition, f64>,
}

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let name = ctx.params[0].clone();
    if ctx.form.is_some() {
        return add_partitions(&mut ctx, &name).await;
    }
    let mut topic = queries::topic_metadata(&mut ctx.client, &name).await?;
    topic
        .partitions
        .sort_by_key(|partition| partition.partition_index);
    // A refresh of the chart shows neither the clients nor the marks.
    let outside_chart = async {
        if ctx.query.get("refresh").is_some() {
            return Default::default();
        }
        let mut client = new_client(&ctx.session);
        let mut second_client = new_client(&ctx.session);
        let (groups, producers) = tokio::join!(
            topic_groups::section(&mut client, &ctx.commands, &name),
            clients::producers_section(&mut second_client, &name),
        );
        (
            html! { (groups) (producers) },
            Mirrors::fetch(&mut client, vec![Str::copy(&name)]).await,
            PolicyMarks::fetch(&mut client, &[&topic]).await,
        )
    };
    let (details, (clients, mirrors, policy)) =
        tokio::join!(fetch_details(&mut ctx.client, &topic), outside_chart);
    // Former leaders hold a part of the history, so all brokers are queried.
    let brokers = ctx.client.node_ids();
    let load = LoadHistory::fetch(&mut ctx.client, &brokers, Some(&name)).await;
    let partition_count = topic.partitions.len().to_string();
    let partition_count = ctx.entered("partitions", &partition_count);
    let fields = html! {
        (hidden_field("topic", &name))
        (field("Total partitions", "partitions", partition_count, "a number"))
    };
    let line = ctx.commands.line(
        "kafka-topics",
        "--alter --topic {topic} --partitions {partitions}",
        &[("topic", &name), ("partitions", partition_count)],
    );
    PageResponse::page(
        name.clone(),
        html! {
            (tabs(&name, ""))
            (mirrors.notice(&name)) (mirrors.failure_notice()) (policy.notices(&name))
            div id="now" data-fresh=(SAMPLE_INTERVAL_SECONDS) data-from="?refresh=1" {
                (summary_tiles(&topic, &details))
                (parts::throughput_chart(&load))
                @for omission in load.omission_notices() { p.soft { (omission) } }
            }
            (clients)
            h2 { "Partitions" }
            (partitions_table(&topic, &details))
            h2 { "Add partitions" }
            @if mirrors.contains(&name) {
                p.soft { "Add partitions in the source. The mirror then adds them here." }
            } @else {
                p.soft { "Partitions cannot be removed. Adding some changes which partition each key maps to." }
                (form(&ctx, &path(&["topics", &name]), Button::Normal("Add"), fields, line))
            }
        },
    )
}

async fn fetch_details(client: &mut Client, topic: &MetadataResponseTopic) -> PartitionDetails {
    let name = topic.name.clone().unwrap_or_default();
    let directories = queries::describe_log_dirs(client, Some(topic)).await;
    let sizes = queries::partition_sizes(&directories);
    let mut details = PartitionDetails {
        bytes: queries::topic_bytes(topic, &sizes),
        sizes: sizes
            .iter()
            .map(|((_, index), size)| (*index, *size))
            .collect(),
        ..PartitionDetails::default()
    };
    let indexes = topic.partitions.iter().map(|it| it.partition_index);
    let all: Vec<TopicPartition> = indexes.map(|index| (name.clone(), index)).collect();
    // Values that the user may not read are left blank.
    details.start_offsets = queries::offsets(client, &all, OffsetSpec::Beginning)
        .await
        .unwrap_or_default();
    details.end_offsets = queries::offsets(client, &all, OffsetSpec::End)
        .await
        .unwrap_or_default();
    details.rates = queries::record_rates(client, all).await;
    details
}

fn summary_tiles(topic: &MetadataResponseTopic, details: &PartitionDetails) -> Html {
    let partitions = &topic.partitions;
    let replicas = partitions.iter().map(|it| it.replica_nodes.len()).max();
    let is_complete = details.start_offsets.len() == partitions.len()
        && details.end_offsets.len() == partitions.len();
    let offsets =
        details.end_offsets.values().sum::<i64>() - details.start_offsets.values().sum::<i64>();
    let rate = details.rates.values().copied().reduce(|a, b| a + b);
    tiles(&[
        (
            "Partitions",
            html! { (format_count(partitions.len() as i64)) },
        ),
        ("Replication factor", html! { (replicas.unwrap_or(0)) }),
        (
            "Size",
            html! { (details.bytes.map_or("–".into(), format_bytes)) },
        ),
        // Markers and compacted records have offsets too.
        (
            "Records (at most)",
            html! { @if is_complete { (format_count(offsets)) } @else { "–" } },
        ),
        ("Records/s", html! { (format_rate(rate)) }),
    ])
}

fn partitions_table(topic: &MetadataResponseTopic, details: &PartitionDetails) -> Html {
    const SIZE_COLUMN: usize = 3;
    let name = topic.name.clone().unwrap_or_default();
    let number = |number: Option<&i64>| html! { (number.map_or("–".into(), |n| format_count(*n))) };
    let is_tiered = details.sizes.values().any(|size| size.remote.is_some());
    let row = |partition: &MetadataResponsePartition| {
        let key = (name.clone(), partition.partition_index);
        let size = details.sizes.get(&partition.partition_index);
        let mut cells = vec![
            html! { (partition.partition_index) },
            html! { @if partition.leader_id < 0 { span.bad { "none" } } @else { (brokers::link(BrokerId(partition.leader_id))) } },
            html! { @for replica in &partition.replica_nodes { (replica_state(*replica, partition)) " " } },
            html! { (size.map_or("–".into(), |size| format_bytes(size.local))) },
            number(details.start_offsets.get(&key)),
            number(details.end_offsets.get(&key)),
            html! { (format_rate(details.rates.get(&key).copied())) },
        ];
        if is_tiered {
            let remote = size.and_then(|size| size.remote);
            cells.insert(
                SIZE_COLUMN + 1,
                html! { (remote.map_or("–".into(), format_bytes)) },
            );
        }
        cells
    };
    let mut columns = vec![
        text_column("Partition"),
        text_column("Leader"),
        text_column("Replicas"),
        number_column("Size"),
        number_column("Start offset"),
        number_column("End offset"),
        number_column("Records/s"),
    ];
    if is_tiered {
        columns[SIZE_COLUMN] = number_column("Local size");
        columns.insert(SIZE_COLUMN + 1, number_column("Remote size"));
    }
    table(&columns, topic.partitions.iter().map(row))
}

fn replica_state(replica: i32, partition: &MetadataResponsePartition) -> Html {
    let in_sync = partition.isr_nodes.contains(&replica);
    html! { @if in_sync { (replica) } @else { span.bad { (replica) " (not in sync)" } } }
}

async fn add_partitions(ctx: &mut PageContext, name: &str) -> Result<PageResponse, PageError> {
    let requested = ctx.field("partitions");
    let count: i32 = requested.parse().map_err(|_| {
        PageError::bad_request(format!("{requested} is not a valid number of partitions."))
    })?;
    let added = [topics::new_partitions(name, count)];
    let timeout_ms = ctx.client.request_timeout_ms();
    topics::add_partitions(&mut ctx.client, &added, timeout_ms).await?;
    ctx.redirect(
        format!("The topic {name} now has {count} partitions."),
        &path(&["topics", name]),
    )
}
