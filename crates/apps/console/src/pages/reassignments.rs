//! Replicas that are moving to other brokers or log directories, with their progress and estimated time remaining.

use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Html, html};
use milena_admin::reassignments::{self, Reassignment, Reassignments};
use milena_base::BrokerId;
use milena_protocol::TopicPartition;
use milena_protocol::describe_log_dirs_response::DescribeLogDirsPartition;
use tokio::time::sleep;

use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    Button, empty_state, form, format_bytes, format_duration, format_ids, hidden_field,
    number_column, pluralize, table, text_column,
};
use crate::queries::{self, LogDirsByBroker};

pub const PAGE: Page = Page {
    path: "/work",
    name: Some("Reassignments"),
    show: |ctx| Box::pin(show(ctx)),
};

/// The speed of a copy is measured over this time.
const MEASURE_INTERVAL: Duration = Duration::from_millis(700);

/// A replica that is being copied: the broker, the partition, and whether it moves between directories of that broker.
type ReplicaCopy = (BrokerId, TopicPartition, bool);

/// The bytes copied so far, and the total.
type CopyProgress = BTreeMap<ReplicaCopy, (i64, i64)>;

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    if ctx.form.is_some() {
        return cancel_reassignment(&mut ctx).await;
    }
    let moves = reassignments::list(&mut ctx.client, None).await?;
    ctx.client.metadata("listNodes", Some(&[])).await?;
    let directories = queries::describe_log_dirs(&mut ctx.client, None).await;
    let before = copy_progress(&directories, &moves);
    let after = if before.is_empty() {
        CopyProgress::new()
    } else {
        sleep(MEASURE_INTERVAL).await;
        copy_progress(
            &queries::describe_log_dirs(&mut ctx.client, None).await,
            &moves,
        )
    };
    let line = ctx
        .commands
        .text("kafka-reassign-partitions", "--list", &[]);
    PageResponse::page(
        "Reassignments",
        html! {
            div id="now" data-fresh="5" {
                @if moves.is_empty() && after.is_empty() {
                    (empty_state("No reassignment is in progress.", html! { a.button href="/balance" { "Plan how to balance the cluster" } }))
                }
                @else {
                    p { "Copying " (pluralize(after.len(), "replica")) "." }
                    (copies_table(&before, &after))
                }
                @if let Some(omission) = queries::missing_brokers_notice(&directories) { p.soft { (omission) } }
                @if !moves.is_empty() { h2 { "Partition reassignments" } (reassignments_table(&ctx, &moves)) }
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

fn copies_table(before: &CopyProgress, after: &CopyProgress) -> Html {
    let row = |(copy, (copied, total)): (&ReplicaCopy, &(i64, i64))| {
        let (broker, (topic, partition), is_dir_move) = copy;
        let bytes_per_interval = before.get(copy).map_or(0, |(earlier, _)| copied - earlier);
        let remaining = (total - copied).max(0);
        let eta = (bytes_per_interval > 0).then(|| {
            let intervals_remaining = remaining as f64 / bytes_per_interval as f64;
            format_duration((intervals_remaining * MEASURE_INTERVAL.as_millis() as f64) as i64)
        });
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
    table(&columns, after.iter().map(row))
}

fn reassignments_table(ctx: &PageContext, moves: &Reassignments) -> Html {
    let row = |(key, reassignment): (&milena_base::TopicPartition, &Reassignment)| {
        let topic = &key.topic;
        let partition = key.partition;
        let fields = html! { (hidden_field("topic", topic)) (hidden_field("partition", &partition.to_string())) };
        vec![
            html! { (topic) },
            html! { (partition) },
            html! { (format_ids(&reassignment.adding)) },
            html! { (format_ids(&reassignment.removing)) },
            form(
                ctx,
                PAGE.path,
                Button::Destructive("Cancel"),
                fields,
                html! {},
            ),
        ]
    };
    let columns = [
        text_column("Topic"),
        number_column("Partition"),
        text_column("Adding replicas"),
        text_column("Removing replicas"),
        text_column(""),
    ];
    table(&columns, moves.iter().map(row))
}

async fn cancel_reassignment(ctx: &mut PageContext) -> Result<PageResponse, PageError> {
    let topic = ctx.field("topic").to_owned();
    let partition = ctx.field("partition").to_owned();
    let partition_index = partition
        .parse()
        .map_err(|_| PageError::bad_request(format!("{partition} is not a partition number.")))?;
    let key = milena_base::TopicPartition::new(&topic, partition_index);
    let target = BTreeMap::from([(key, None)]);
    let mut errors = reassignments::alter(&mut ctx.client, &target, true).await?;
    if let Some((_, error)) = errors.pop_first() {
        return Err(error.into());
    }
    ctx.redirect(
        format!("The reassignment of {topic}-{partition} was canceled."),
        PAGE.path,
    )
}
