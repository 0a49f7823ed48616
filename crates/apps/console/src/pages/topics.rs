//! Lists and searches topics, with their size, record count and record rate.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use maud::{Html, html};
use milena_client::Client;
use milena_client::configs::{self, Detail};
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_protocol::{Str, TopicPartition};
use milena_web::path;
use tokio::time::timeout;

use super::mirror_marks::Mirrors;
use super::topic_policy::PolicyStatus;
use crate::page::{Page, PageContext, PageResponse, new_client};
use crate::page_error::PageError;
use crate::parts::{
    Column, Table, checkbox, empty_state, field, format_bytes, format_count, no_matches,
    number_column, pluralize, search_form, text_column,
};
use crate::queries::{self, PartitionSize};
use crate::record_counts;

pub const PAGE: Page = Page {
    path: "/topics",
    name: Some("Topics"),
    show: |ctx| Box::pin(show(ctx)),
};

/// The columns that need further requests.
const COUNT_HEADING: &str = "Records (at most)";
const RATE_HEADING: &str = "Records/s";
/// The time for the rates of all topics, if the table is sorted by them.
const ALL_RATES_TIMEOUT: Duration = Duration::from_secs(4);

struct TopicRow {
    name: Str,
    partitions: usize,
    replicas: usize,
    /// The size of one replica of each partition, if the brokers reported all of them.
    bytes: Option<i64>,
    /// `None` if no leader reports remote segments.
    remote_bytes: Option<i64>,
    leaderless: usize,
    under_replicated: usize,
}

/// What is looked up only for the topics of the current page, so that its cost does not grow with the cluster.
#[derive(Default)]
struct Details {
    counts: BTreeMap<Str, i64>,
    rates: BTreeMap<TopicPartition, f64>,
    compacted: BTreeSet<Str>,
    mirrors: Mirrors,
    policy: PolicyStatus,
}

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let filter = ctx.field("find").to_lowercase();
    let includes_internal = !ctx.field("internal").is_empty();
    let all = ctx.client.metadata("listTopics", None).await?.topics;
    let directories = queries::describe_log_dirs(&mut ctx.client, None).await;
    let sizes = queries::partition_sizes(&directories);
    let matches = |topic: &&MetadataResponseTopic| {
        let name = topic.name.as_deref().unwrap_or_default();
        (includes_internal || !topic.is_internal) && name.to_lowercase().contains(&filter)
    };
    let mut topics: Vec<TopicRow> = all
        .iter()
        .filter(matches)
        .map(|topic| to_topic_row(topic, &sizes))
        .collect();
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    let match_count = topics.len();
    let list = topics_table(&mut ctx, topics, &all).await;
    let fields = html! {
        (field("Name", "find", ctx.field("find"), "contains"))
        (checkbox("Include internal topics", "internal", includes_internal))
    };
    PageResponse::page(
        "Topics",
        html! {
            div.toolbar {
                (search_form(PAGE.path, "Search", fields))
                span.soft { (pluralize(match_count, "topic")) }
                a.button href="/new-topic" { "Create a topic" }
            }
            @if match_count > 0 { (list) }
            @else if !filter.is_empty() { (no_matches("topic", PAGE.path)) }
            @else {
                (empty_state(
                    "There are no topics that you may describe.",
                    html! { a.button href="/new-topic" { "Create the first topic" } },
                ))
            }
            @if !ctx.permissions.may_describe_cluster() { p.soft { "Sizes need DESCRIBE on the cluster." } }
            @else if let Some(omission) = queries::missing_brokers_notice(&directories) { p.soft { (omission) } }
        },
    )
}

async fn topics_table(
    ctx: &mut PageContext,
    topics: Vec<TopicRow>,
    all: &[MetadataResponseTopic],
) -> Html {
    let is_tiered = topics.iter().any(|topic| topic.remote_bytes.is_some());
    let columns = columns(is_tiered);
    let query = ctx.query.clone();
    let mut table = Table::new(&query, &columns);
    let mut sorted = Details::default();
    match table.sorted_by() {
        Some(COUNT_HEADING) => {
            sorted.counts = record_counts::fetch(&mut ctx.client, &names(&topics)).await
        }
        Some(RATE_HEADING) => {
            let partitions = partitions(&topics);
            let rates = queries::look_up_rates(&mut ctx.client, &partitions);
            sorted.rates = timeout(ALL_RATES_TIMEOUT, rates).await.unwrap_or_default();
        }
        _ => {}
    }
    let shown = table.select(topics, |topic| row(topic, &sorted, is_tiered));

    // The sorted column shows the values that decided the order.
    let mut details = fetch_details(ctx, &shown, all).await;
    details.counts.append(&mut sorted.counts);
    details.rates.append(&mut sorted.rates);
    html! {
        (table.render(shown.iter().map(|topic| row(topic, &details, is_tiered))))
        p.soft { "Records are counted by their offsets, which include compacted and aborted records and transaction markers." }
        (details.mirrors.failure_notice())
    }
}

fn names(topics: &[TopicRow]) -> Vec<Str> {
    topics.iter().map(|topic| topic.name.clone()).collect()
}

fn partitions(topics: &[TopicRow]) -> Vec<TopicPartition> {
    let of_each = topics
        .iter()
        .map(|topic| (0..topic.partitions as i32).map(|index| (topic.name.clone(), index)));
    of_each.flatten().collect()
}

async fn fetch_details(
    ctx: &mut PageContext,
    shown: &[TopicRow],
    all: &[MetadataResponseTopic],
) -> Details {
    let names = names(shown);
    let is_shown =
        |topic: &&MetadataResponseTopic| topic.name.as_ref().is_some_and(|it| names.contains(it));
    let topics = Vec::from_iter(all.iter().filter(is_shown));
    let mut count_client = new_client(&ctx.session);
    let client = &mut ctx.client;
    let others = async {
        Details {
            counts: BTreeMap::new(),
            rates: queries::record_rates(client, partitions(shown)).await,
            compacted: compacted_topics(client, &names).await,
            mirrors: Mirrors::fetch(client, names.clone()).await,
            policy: PolicyStatus::fetch(client, &topics).await,
        }
    };
    let (counts, others) = tokio::join!(record_counts::fetch(&mut count_client, &names), others);
    Details { counts, ..others }
}

/// Their offsets can far outnumber their records. Topics whose configs cannot be read are omitted.
async fn compacted_topics(client: &mut Client, names: &[Str]) -> BTreeSet<Str> {
    if names.is_empty() {
        return BTreeSet::new();
    }
    let results =
        configs::describe_topics(client, names, Some(&["cleanup.policy"]), Detail::Value).await;
    let compacted = results.into_iter().flatten().filter(|result| {
        let mut values = result.configs.iter().filter_map(|it| it.value.as_deref());
        values.any(|policy| policy.contains("compact"))
    });
    compacted.map(|result| result.resource_name).collect()
}

fn to_topic_row(
    topic: &MetadataResponseTopic,
    sizes: &BTreeMap<(&str, i32), PartitionSize>,
) -> TopicRow {
    let name = topic.name.clone().unwrap_or_default();
    let partitions = &topic.partitions;
    let size = |index| {
        sizes
            .get(&(name.as_str(), index))
            .copied()
            .unwrap_or_default()
    };
    TopicRow {
        partitions: partitions.len(),
        replicas: partitions
            .iter()
            .map(|p| p.replica_nodes.len())
            .max()
            .unwrap_or_default(),
        bytes: queries::topic_bytes(topic, sizes),
        remote_bytes: partitions
            .iter()
            .filter_map(|p| size(p.partition_index).remote)
            .reduce(i64::saturating_add),
        leaderless: partitions.iter().filter(|p| p.leader_id < 0).count(),
        under_replicated: partitions
            .iter()
            .filter(|p| p.isr_nodes.len() < p.replica_nodes.len())
            .count(),
        name,
    }
}

fn row(topic: &TopicRow, details: &Details, is_tiered: bool) -> Vec<Html> {
    let rates = details
        .rates
        .range((topic.name.clone(), 0)..=(topic.name.clone(), i32::MAX));
    let rate = rates.map(|(_, rate)| *rate).reduce(|a, b| a + b);
    let size = |bytes: Option<i64>| html! { (bytes.map_or("–".into(), format_bytes)) };
    let mut cells = vec![
        html! {
            a href=(path(&["topics", &topic.name])) { (topic.name) }
            @if details.compacted.contains(&topic.name) { " " span.badge { "compacted" } }
            (details.mirrors.badge(&topic.name)) (details.policy.badges(&topic.name))
        },
        html! { (format_count(topic.partitions as i64)) },
        html! { (topic.replicas) },
        size(topic.bytes),
    ];
    cells.extend(is_tiered.then(|| size(topic.remote_bytes)));
    cells.extend([
        html! { (details.counts.get(&topic.name).map_or("–".into(), |count| format_count(*count))) },
        html! { (format_rate(rate)) },
        html! {
            @if topic.leaderless > 0 { span.badge.bad { (pluralize(topic.leaderless, "partition")) " without a leader" } }
            @else if topic.under_replicated > 0 { span.badge.warn { (pluralize(topic.under_replicated, "partition")) " with replicas not in sync" } }
            @else { span.badge.good { "in sync" } }
        },
    ]);
    cells
}

fn columns(is_tiered: bool) -> Vec<Column> {
    let sizes: &[&str] = if is_tiered {
        &["Local size", "Remote size"]
    } else {
        &["Size"]
    };
    let numbers = [
        &["Partitions", "Replicas"],
        sizes,
        &[COUNT_HEADING, RATE_HEADING],
    ]
    .concat();
    let mut columns = vec![text_column("Topic")];
    columns.extend(numbers.into_iter().map(number_column));
    columns.push(text_column("State"));
    columns
}

/// Formats a rate over the last minute.
pub fn format_rate(rate: Option<f64>) -> String {
    match rate {
        None => "–".into(),
        Some(rate) if rate > 0.0 && rate < 1.0 => format!("{rate:.2}"),
        Some(rate) if rate > 0.0 && rate < 10.0 => format!("{rate:.1}"),
        Some(rate) => format_count(rate as i64),
    }
}

#[cfg(test)]
mod tests {
    use milena_base::BrokerId;
    use milena_protocol::describe_log_dirs_response::{
        DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
    };
    use milena_protocol::metadata_response::MetadataResponsePartition;

    use super::*;

    /// The table for one partition whose replicas report these local and remote sizes.
    fn render(replicas: [(i64, i64); 2]) -> String {
        let dirs = replicas.map(|(partition_size, remote_size)| {
            let partitions = vec![DescribeLogDirsPartition {
                partition_size,
                remote_size,
                ..Default::default()
            }];
            let topics = vec![DescribeLogDirsTopic {
                name: "t".into(),
                partitions,
            }];
            Ok(vec![DescribeLogDirsResult {
                topics,
                ..Default::default()
            }])
        });
        let directories: queries::LogDirsByBroker = (1..).map(BrokerId).zip(dirs).collect();
        let topic = MetadataResponseTopic {
            name: Some("t".into()),
            partitions: vec![MetadataResponsePartition::default()],
            ..Default::default()
        };
        let topic = to_topic_row(&topic, &queries::partition_sizes(&directories));
        let is_tiered = topic.remote_bytes.is_some();
        let cells = |topic: &TopicRow| row(topic, &Details::default(), is_tiered);
        crate::parts::table(&Default::default(), &columns(is_tiered), [topic], cells).into_string()
    }

    #[test]
    fn the_remote_size_is_shown_if_a_leader_reports_it() {
        let tiered = render([(100, 777), (321, -1)]);
        let position = |text: &str| tiered.find(text).unwrap();
        assert!(
            position("Local size") < position("Remote size")
                && position(&format_bytes(321)) < position(&format_bytes(777))
        );
        assert!(!render([(100, -1), (321, -1)]).contains("Remote size"));
    }
}
