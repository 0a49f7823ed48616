//! One topic: its throughput, its groups, its partitions with their offsets and sizes.

use std::collections::BTreeMap;

use maud::{Html, html};
use milena_admin::configs::Configs;
use milena_base::BrokerId;
use milena_client::Client;
use milena_config::topic_policy::is_internal_topic;
use milena_protocol::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use milena_protocol::{Str, TopicPartition};
use milena_web::{Pairs, path};

use super::mirror_marks::Mirrors;
use super::topic_policy::PolicyStatus;
use super::topics::format_rate;
use super::{brokers, clients, topic_groups, topic_retention};
use crate::load::{LoadHistory, SAMPLE_INTERVAL_SECONDS};
use crate::page::{Page, PageContext, PageResponse, new_client};
use crate::page_error::PageError;
use crate::parts::{self, format_bytes, format_count, number_column, table, text_column, tiles};
use crate::queries::{self, OffsetSpec, PartitionSize};

pub const PAGE: Page = Page {
    path: "/topics/{}",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

/// The pages of a topic, by the last part of their path.
const TABS: [(&str, &str, Option<&str>); 4] = [
    ("", "Overview", None),
    ("records", "Records", Some("read")),
    ("new-record", "Produce", Some("write")),
    ("configuration", "Configuration", Some("describe-configs")),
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
            topic_groups::section(&mut client, &ctx.query, &ctx.commands, &name),
            async {
                if ctx.permissions.may_describe_cluster() {
                    clients::producers_section(&mut second_client, &ctx.query, &name).await
                } else {
                    html! {}
                }
            },
        );
        (
            html! { (groups) (producers) },
            Mirrors::fetch(&mut client, vec![Str::copy(&name)]).await,
            PolicyStatus::fetch(&mut client, &[&topic]).await,
        )
    };
    let (details, (clients, mirrors, policy)) =
        tokio::join!(fetch_details(&mut ctx.client, &topic), outside_chart);
    // Former leaders hold a part of the history, so all brokers are queried.
    let brokers = ctx.client.node_ids();
    let load = LoadHistory::fetch(&mut ctx.client, &brokers, Some(&name)).await;
    let configs = queries::topic_configs(&mut ctx.client, &name).await;
    PageResponse::page(
        name.clone(),
        html! {
            (tabs(&name, ""))
            (mirrors.notice(&name)) (mirrors.failure_notice()) (policy.notices(&name))
            div id="now" data-fresh=(SAMPLE_INTERVAL_SECONDS) data-from="?refresh=1" {
                (summary_tiles(&topic, &details, configs.as_ref().ok()))
                (parts::throughput_chart(&load))
                @for omission in load.omission_notices() { p.soft { (omission) } }
            }
            (clients)
            h2 { "Partitions" }
            (partitions_table(&ctx.query, &topic, &details))
            @if mirrors.contains(&name) { p.soft { "Add partitions in the source. The mirror then adds them here." } }
            @else if !is_internal(&topic) { p data-needs="alter" { a.button href=(path(&["topics", &name, "partitions"])) { "Add partitions" } } }
            @if !is_internal(&topic) && !policy.is_protected(&name) { (deletion_section(&name)) }
        },
    )
}

/// Whether the brokers or the schema registry keep their state in a topic.
pub fn is_internal(topic: &MetadataResponseTopic) -> bool {
    topic.is_internal || topic.name.as_deref().is_some_and(is_internal_topic)
}

fn deletion_section(name: &str) -> Html {
    html! {
        section.danger data-needs="delete" {
            h2 { "Empty or delete" }
            p.action { a.button href=(path(&["topics", name, "emptying"])) { "Empty" } "Deletes the records, and keeps the topic with its configs." }
            p.action { a.button href=(path(&["topics", name, "deletion"])) { "Delete" } "Deletes the topic with its records and configs." }
        }
    }
}

async fn fetch_details(client: &mut Client, topic: &MetadataResponseTopic) -> PartitionDetails {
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
    let all = queries::partitions_of(topic);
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

fn summary_tiles(
    topic: &MetadataResponseTopic,
    details: &PartitionDetails,
    configs: Option<&Configs>,
) -> Html {
    let partitions = &topic.partitions;
    let replicas = partitions.iter().map(|it| it.replica_nodes.len()).max();
    let is_complete = details.start_offsets.len() == partitions.len()
        && details.end_offsets.len() == partitions.len();
    let offsets =
        details.end_offsets.values().sum::<i64>() - details.start_offsets.values().sum::<i64>();
    let rate = details.rates.values().copied().reduce(|a, b| a + b);
    let mut figures = vec![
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
    ];
    figures.extend(configs.into_iter().flat_map(topic_retention::figures));
    tiles(&figures)
}

fn partitions_table(
    query: &Pairs,
    topic: &MetadataResponseTopic,
    details: &PartitionDetails,
) -> Html {
    const SIZE_COLUMN: usize = 3;
    let name = topic.name.clone().unwrap_or_default();
    let number = |number: Option<&i64>| html! { (number.map_or("–".into(), |n| format_count(*n))) };
    let is_tiered = details.sizes.values().any(|size| size.remote.is_some());
    let row = |partition: &&MetadataResponsePartition| {
        let key = (name.clone(), partition.partition_index);
        let size = details.sizes.get(&partition.partition_index);
        let mut cells = vec![
            html! { (partition.partition_index) },
            html! { @if partition.leader_id < 0 { span.badge.bad { "none" } } @else { (brokers::link(BrokerId(partition.leader_id))) } },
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
    table(query, &columns, &topic.partitions, row)
}

fn replica_state(replica: i32, partition: &MetadataResponsePartition) -> Html {
    let in_sync = partition.isr_nodes.contains(&replica);
    html! { @if in_sync { (replica) } @else { span.bad { (replica) " (not in sync)" } } }
}
