//! All topics: found by a part of their name, with what they take and how fast they grow.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use maud::{Markup, html};
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_protocol::{DescribeLogDirsRequest, Str};
use milena_web::path;

use crate::ask::{self, Directories, Partition};
use crate::parts::{
    ROWS_MAX, bytes, choice, count, field, left, many, other_pages, right, search, switch, table,
};
use crate::trouble::Trouble;
use crate::visit::{Page, Shown, Visit};

pub const PAGE: Page = Page {
    path: "/topics",
    name: Some("Topics"),
    show: |visit| Box::pin(show(visit)),
};

const SORTS: [(&str, &str); 3] = [
    ("name", "Name"),
    ("size", "Size"),
    ("partitions", "Partitions"),
];

struct Topic {
    name: Str,
    partitions: usize,
    replicas: usize,
    /// Of one replica of each partition.
    bytes: i64,
    leaderless: usize,
    behind: usize,
}

async fn show(mut visit: Visit) -> Result<Shown, Trouble> {
    let wanted = visit.field("find").to_lowercase();
    let (sort, internal) = (
        visit.field("sort").to_owned(),
        !visit.field("internal").is_empty(),
    );
    let from: usize = visit.field("from").parse().unwrap_or(0);
    let all = visit.client.metadata("listTopics", None).await?.topics;
    let brokers: Vec<i32> = visit.client.nodes().keys().copied().collect();
    let request = DescribeLogDirsRequest::default();
    let directories = ask::directories(&mut visit.client, brokers, &request).await;
    let sizes = sizes(&directories);
    let is_wanted = |topic: &&MetadataResponseTopic| {
        let name = topic.name.as_deref().unwrap_or_default();
        (internal || !topic.is_internal) && name.to_lowercase().contains(&wanted)
    };
    let mut topics: Vec<Topic> = all
        .iter()
        .filter(is_wanted)
        .map(|topic| row(topic, &sizes))
        .collect();
    match sort.as_str() {
        "size" => topics.sort_by_key(|topic| Reverse(topic.bytes)),
        "partitions" => topics.sort_by_key(|topic| Reverse(topic.partitions)),
        _ => topics.sort_by(|a, b| a.name.cmp(&b.name)),
    }
    let found = topics.len();
    let shown: Vec<Topic> = topics.into_iter().skip(from).take(ROWS_MAX).collect();
    let partitions = shown
        .iter()
        .flat_map(|t| (0..t.partitions as i32).map(|p| (t.name.clone(), p)));
    let rates = ask::rates(&mut visit.client, partitions.collect()).await;
    let fields = html! {
        (field("Name", "find", visit.field("find"), "a part of it"))
        (choice("Sort by", "sort", &SORTS, &sort))
        (switch("Internal topics, too", "internal", internal))
    };
    Shown::page(
        "Topics",
        html! {
            (search(PAGE.path, "Find", fields))
            p { (many(found, "topic")) ". " a href="/new-topic" { "Create a topic" } }
            (topics_table(&shown, &rates))
            (other_pages(&visit.query, PAGE.path, from, found))
        },
    )
}

/// Bytes of each partition's largest replica.
fn sizes(directories: &Directories) -> BTreeMap<(&str, i32), i64> {
    let mut sizes = BTreeMap::new();
    for topic in directories
        .values()
        .flatten()
        .flatten()
        .flat_map(|dir| &dir.topics)
    {
        for partition in &topic.partitions {
            let size: &mut i64 = sizes
                .entry((topic.name.as_str(), partition.partition_index))
                .or_default();
            *size = partition.partition_size.max(*size);
        }
    }
    sizes
}

fn row(topic: &MetadataResponseTopic, sizes: &BTreeMap<(&str, i32), i64>) -> Topic {
    let name = topic.name.clone().unwrap_or_default();
    let partitions = &topic.partitions;
    let size = |index| {
        sizes
            .get(&(name.as_str(), index))
            .copied()
            .unwrap_or_default()
    };
    Topic {
        partitions: partitions.len(),
        replicas: partitions
            .iter()
            .map(|p| p.replica_nodes.len())
            .max()
            .unwrap_or_default(),
        bytes: partitions.iter().map(|p| size(p.partition_index)).sum(),
        leaderless: partitions.iter().filter(|p| p.leader_id < 0).count(),
        behind: partitions
            .iter()
            .filter(|p| p.isr_nodes.len() < p.replica_nodes.len())
            .count(),
        name,
    }
}

fn topics_table(topics: &[Topic], rates: &BTreeMap<Partition, f64>) -> Markup {
    let row = |topic: &Topic| {
        let first = (topic.name.clone(), 0);
        let own = rates
            .range(first..)
            .take_while(|((name, _), _)| *name == topic.name);
        let rate: Option<f64> = own.map(|(_, rate)| *rate).reduce(|a, b| a + b);
        vec![
            html! { a href=(path(&["topics", &topic.name])) { (topic.name) } },
            html! { (count(topic.partitions as i64)) },
            html! { (topic.replicas) },
            html! { (bytes(topic.bytes)) },
            html! { (shown_rate(rate)) },
            html! {
                @if topic.leaderless > 0 { span.bad { (many(topic.leaderless, "partition")) " without a leader" } }
                @else if topic.behind > 0 { (many(topic.behind, "partition")) " not on all brokers" }
                @else { "in sync" }
            },
        ]
    };
    let columns = [
        left("Topic"),
        right("Partitions"),
        right("Replicas"),
        right("Size"),
        right("Records a second"),
        left("State"),
    ];
    table(&columns, topics.iter().map(row))
}

/// Of the last minute.
pub fn shown_rate(rate: Option<f64>) -> String {
    match rate {
        None => "–".into(),
        Some(rate) if rate > 0.0 && rate < 1.0 => format!("{rate:.2}"),
        Some(rate) if rate > 0.0 && rate < 10.0 => format!("{rate:.1}"),
        Some(rate) => count(rate as i64),
    }
}
