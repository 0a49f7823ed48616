//! Replicas that are moving to other brokers or log directories, with their progress and estimated time remaining.

use std::collections::BTreeMap;
use std::time::Instant;

use maud::{Html, html};
use milena_admin::reassignments::{self, Reassignment, Reassignments};
use milena_base::BrokerId;
use milena_protocol::TopicPartition;
use milena_protocol::describe_log_dirs_response::DescribeLogDirsPartition;
use milena_web::{Pairs, path};

use crate::copy_speeds::ReplicaCopy;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    empty_state, format_bytes, format_duration, format_ids, number_column, pluralize, table,
    text_column,
};
use crate::queries::{self, LogDirsByBroker};

pub const PAGE: Page = Page {
    path: "/work",
    name: Some("Reassignments"),
    show: |ctx| Box::pin(show(ctx)),
};

/// The bytes copied so far, and the total.
type CopyProgress = BTreeMap<ReplicaCopy, (i64, i64)>;

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let moves = reassignments::list(&mut ctx.client, None).await?;
    ctx.client.metadata("listNodes", Some(&[])).await?;
    let directories = queries::describe_log_dirs(&mut ctx.client, None).await;
    let copies = copy_progress(&directories, &moves);
    let sizes = copies.iter().map(|(copy, (copied, _))| (copy, *copied));
    let speeds = ctx.copy_speeds.observe(Instant::now(), sizes);
    let line = ctx
        .commands
        .text("kafka-reassign-partitions", "--list", &[]);
    PageResponse::page(
        "Reassignments",
        html! {
            div id="now" data-fresh="5" {
                @if moves.is_empty() && copies.is_empty() {
                    (empty_state("No reassignment is in progress.", html! { a.button href="/balance" { "Plan how to balance the cluster" } }))
                }
                @else {
                    p { "Copying " (pluralize(copies.len(), "replica")) "." }
                    (copies_table(&ctx.query, &copies, &speeds))
                    p.soft { "The time remaining appears once this page has seen a copy advance for about half a minute." }
                }
                @if let Some(omission) = queries::missing_brokers_notice(&directories) { p.soft { (omission) } }
                @if !moves.is_empty() { h2 { "Partition reassignments" } (reassignments_table(&ctx.query, &moves)) }
            }
            div.line { code { (line) } }
        },
    )
}

/// The progress of each copy, from the replica sizes that the brokers report.
fn copy_progress(directories: &LogDirsByBroker, moves: &Reassignments) -> CopyProgress {
    let mut full_sizes: BTreeMap<TopicPartition, i64> = BTreeMap::new();
    for (_, partition, reported) in reported_replicas(directories) {
        let size = full_sizes.entry(partition).or_default();
        *size = reported.partition_size.max(*size);
    }
    let mut progress = CopyProgress::new();
    for (broker, partition, reported) in reported_replicas(directories) {
        let is_adding = moves
            .get(&milena_base::TopicPartition::new(
                partition.0.as_str(),
                partition.1,
            ))
            .is_some_and(|reassignment| reassignment.adding.contains(&broker));
        if reported.is_future_key || is_adding {
            let total = full_sizes[&partition];
            progress.insert(
                (broker, partition, reported.is_future_key),
                (reported.partition_size, total),
            );
        }
    }
    progress
}

fn reported_replicas(
    directories: &LogDirsByBroker,
) -> impl Iterator<Item = (BrokerId, TopicPartition, &DescribeLogDirsPartition)> {
    let reported = directories
        .iter()
        .filter_map(|(broker, reported)| Some((*broker, reported.as_ref().ok()?)));
    let topics = reported.flat_map(|(broker, dirs)| {
        dirs.iter()
            .flat_map(move |dir| dir.topics.iter().map(move |topic| (broker, topic)))
    });
    topics.flat_map(|(broker, topic)| {
        let partitions = topic.partitions.iter();
        partitions.map(move |replica| {
            (
                broker,
                (topic.name.clone(), replica.partition_index),
                replica,
            )
        })
    })
}

fn copies_table(
    query: &Pairs,
    copies: &CopyProgress,
    speeds: &BTreeMap<&ReplicaCopy, f64>,
) -> Html {
    let row = |&(copy, (copied, total)): &(&ReplicaCopy, &(i64, i64))| {
        let (broker, (topic, partition), is_dir_move) = copy;
        let remaining = (total - copied).max(0);
        let eta = speeds
            .get(copy)
            .map(|speed| format_duration((remaining as f64 / speed * 1000.0) as i64));
        vec![
            html! { (topic) "-" (partition) },
            html! { "broker " (broker) @if *is_dir_move { ", another directory" } },
            html! { meter min="0" max=((*total).max(1)) value=(copied) { } " " (format_bytes(*copied)) " of " (format_bytes(*total)) },
            html! { @if remaining == 0 { "nearly done" } @else { (eta.unwrap_or("–".into())) } },
        ]
    };
    let columns = [
        text_column("Partition"),
        text_column("To"),
        text_column("Copied"),
        text_column("Time remaining"),
    ];
    table(query, &columns, copies, row)
}

fn reassignments_table(query: &Pairs, moves: &Reassignments) -> Html {
    let row = |&(key, reassignment): &(&milena_base::TopicPartition, &Reassignment)| {
        let topic = &key.topic;
        let partition = key.partition;
        vec![
            html! { a href=(path(&["topics", topic])) { (topic) } },
            html! { (partition) },
            html! { (format_ids(&reassignment.adding)) },
            html! { (format_ids(&reassignment.removing)) },
            html! { a.bad href=(path(&["moves", topic, &partition.to_string()])) { "Cancel" } },
        ]
    };
    let columns = [
        text_column("Topic"),
        number_column("Partition"),
        text_column("Adding replicas"),
        text_column("Removing replicas"),
        text_column(""),
    ];
    table(query, &columns, moves, row)
}
