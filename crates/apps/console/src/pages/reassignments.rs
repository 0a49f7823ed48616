//! Replicas that are moving to other brokers or log directories, with their progress and estimated time remaining.

use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Markup, html};
use milena_admin::reassignments::{self, Reassignment, Reassignments};
use milena_protocol::describe_log_dirs_response::DescribeLogDirsPartition;
use tokio::time::sleep;

use crate::queries::{self, Directories, Partition};
use crate::parts::{Button, bytes, form, hidden, left, many, right, span, table};
use crate::page_error::PageError;
use crate::visit::{Page, PageResponse, PageContext};

pub const PAGE: Page = Page {
    path: "/work",
    name: Some("Reassignments"),
    show: |visit| Box::pin(show(visit)),
};

/// The speed of a copy is measured over this time.
const MEASURE_INTERVAL: Duration = Duration::from_millis(700);

/// A replica that is being copied: the broker, the partition, and whether it moves between directories of that broker.
type ReplicaCopy = (i32, Partition, bool);

/// The bytes copied so far, and the total.
type Progress = BTreeMap<ReplicaCopy, (i64, i64)>;

async fn show(mut visit: PageContext) -> Result<PageResponse, PageError> {
    if visit.form.is_some() {
        return cancel(&mut visit).await;
    }
    let moves = reassignments::list(&mut visit.client, None).await?;
    visit.client.metadata("listNodes", Some(&[])).await?;
    let directories = queries::directories(&mut visit.client, None).await;
    let before = progress(&directories, &moves);
    let after = if before.is_empty() {
        Progress::new()
    } else {
        sleep(MEASURE_INTERVAL).await;
        progress(&queries::directories(&mut visit.client, None).await, &moves)
    };
    let line = visit.tools.text("kafka-reassign-partitions", "--list", &[]);
    PageResponse::page(
        "Reassignments",
        html! {
            div id="now" data-fresh="5" {
                @if moves.is_empty() && after.is_empty() { p.well { "No reassignment is in progress." } }
                @else {
                    p { "Copying " (many(after.len(), "replica")) "." }
                    (copies(&before, &after))
                }
                @if let Some(omission) = queries::unreported(&directories) { p.soft { (omission) } }
                @if !moves.is_empty() { h2 { "Partition reassignments" } (rows(&visit, &moves)) }
            }
            div.line { code { (line) } }
        },
    )
}

/// The progress of each copy, from the replica sizes that the brokers report.
fn progress(directories: &Directories, moves: &Reassignments) -> Progress {
    let mut whole: BTreeMap<Partition, i64> = BTreeMap::new();
    for (_, partition, reported) in replicas(directories) {
        let size = whole.entry(partition).or_default();
        *size = reported.partition_size.max(*size);
    }
    let mut progress = Progress::new();
    for (broker, partition, reported) in replicas(directories) {
        let comes = moves
            .get(&(partition.0.to_string(), partition.1))
            .is_some_and(|own| own.adding.contains(&broker));
        if reported.is_future_key || comes {
            let all = whole[&partition];
            progress.insert(
                (broker, partition, reported.is_future_key),
                (reported.partition_size, all),
            );
        }
    }
    progress
}

fn replicas(
    directories: &Directories,
) -> impl Iterator<Item = (i32, Partition, &DescribeLogDirsPartition)> {
    let reported = directories
        .iter()
        .filter_map(|(broker, reported)| Some((*broker, reported.as_ref().ok()?)));
    let topics = reported.flat_map(|(broker, dirs)| {
        dirs.iter()
            .flat_map(move |dir| dir.topics.iter().map(move |topic| (broker, topic)))
    });
    topics.flat_map(|(broker, topic)| {
        let partitions = topic.partitions.iter();
        partitions.map(move |own| (broker, (topic.name.clone(), own.partition_index), own))
    })
}

fn copies(before: &Progress, after: &Progress) -> Markup {
    let row = |(copied, (there, all)): (&ReplicaCopy, &(i64, i64))| {
        let (broker, (topic, partition), within) = copied;
        let grown = before.get(copied).map_or(0, |(earlier, _)| there - earlier);
        let left_over = (all - there).max(0);
        let rest = (grown > 0).then(|| {
            let rounds = left_over as f64 / grown as f64;
            span((rounds * MEASURE_INTERVAL.as_millis() as f64) as i64)
        });
        vec![
            html! { (topic) "-" (partition) },
            html! { "broker " (broker) @if *within { ", another directory" } },
            html! { meter min="0" max=((*all).max(1)) value=(there) { } " " (bytes(*there)) " of " (bytes(*all)) },
            html! { @if left_over == 0 { "nearly done" } @else { (rest.unwrap_or("–".into())) } },
        ]
    };
    let columns = [
        left("Partition"),
        left("To"),
        left("Copied"),
        left("Time remaining"),
    ];
    table(&columns, after.iter().map(row))
}

fn rows(visit: &PageContext, moves: &Reassignments) -> Markup {
    let brokers = |all: &[i32]| {
        all.iter()
            .map(i32::to_string)
            .collect::<Vec<_>>()
            .join(", ")
    };
    let row = |((topic, partition), own): (&(String, i32), &Reassignment)| {
        let fields =
            html! { (hidden("topic", topic)) (hidden("partition", &partition.to_string())) };
        vec![
            html! { (topic) },
            html! { (partition) },
            html! { (brokers(&own.adding)) },
            html! { (brokers(&own.removing)) },
            form(
                visit,
                PAGE.path,
                Button::Destructive("Cancel"),
                fields,
                html! {},
            ),
        ]
    };
    let columns = [
        left("Topic"),
        right("Partition"),
        left("Adding replicas"),
        left("Removing replicas"),
        left(""),
    ];
    table(&columns, moves.iter().map(row))
}

async fn cancel(visit: &mut PageContext) -> Result<PageResponse, PageError> {
    let (topic, partition) = (
        visit.field("topic").to_owned(),
        visit.field("partition").to_owned(),
    );
    let partition_index = partition
        .parse()
        .map_err(|_| PageError::wrong(format!("{partition} is not a partition number.")))?;
    let target = BTreeMap::from([((topic.clone(), partition_index), None)]);
    let mut refused = reassignments::alter(&mut visit.client, &target, true).await?;
    if let Some((_, error)) = refused.pop_first() {
        return Err(error.into());
    }
    visit.done(
        format!("The reassignment of {topic}-{partition} was canceled."),
        PAGE.path,
    )
}
