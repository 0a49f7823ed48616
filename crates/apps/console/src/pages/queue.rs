//! One share group: its backlog in each partition, and the age of the oldest record.

use maud::{Html, html};
use milena_client::batches::only;
use milena_client::now_millis;
use milena_client::share::{Backlog, BacklogRecords};
use milena_web::path;

use crate::lag;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{empty_state, format_count, format_duration, number_column, table, text_column};

pub const PAGE: Page = Page {
    path: "/queues/{}",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let id = ctx.params[0].clone();
    let backlogs = only(lag::backlogs(&mut ctx.client, &[&id], None).await)?;
    let rebalances = super::rebalances::section(&mut ctx.client, &id).await;
    let rows = backlogs.iter().map(|((topic, partition), backlog)| {
        let mut cells = vec![
            html! { a href=(path(&["topics", topic])) { (topic) } },
            html! { (partition) },
        ];
        cells.extend(backlog_cells(backlog.as_ref()));
        cells
    });
    let columns = [
        text_column("Topic"),
        number_column("Partition"),
        number_column("Ready"),
        number_column("Locked"),
        number_column("Delayed"),
        number_column("Dead"),
    ];
    let line = ctx.commands.line(
        "kafka-share-groups",
        "--describe --backlog --group {group}",
        &[("group", &id)],
    );
    let arguments = "--topic {topic} --group {group}";
    let consume = ctx
        .commands
        .line("kafka-console-share-consumer", arguments, &[("group", &id)]);
    PageResponse::page(
        id.clone(),
        html! {
            div id="now" data-fresh="5" {
                @if backlogs.is_empty() { (empty_state("This group has not read any partition yet. Start a consumer:", consume)) }
                @else { (table(&columns, rows)) }
                p.soft {
                    "Ready records are available for delivery, and locked records are acquired by a member. Delayed records are not due yet. Dead records were rejected or reached the delivery limit."
                }
                (rebalances)
            }
            (line)
        },
    )
}

fn backlog_cells(backlog: Option<&Backlog>) -> Vec<Html> {
    let Some(backlog) = backlog else {
        // An Apache Kafka broker leads the partition.
        return vec![html! { "–" }; 4];
    };
    let cell = |bucket: BacklogRecords| {
        let age = bucket
            .first_timestamp
            .map(|timestamp| format_duration(now_millis().saturating_sub(timestamp)));
        html! {
            (format_count(bucket.records))
            @if let Some(age) = age.filter(|_| bucket.records > 0) { div.soft { "oldest: " (age) } }
        }
    };
    [backlog.ready, backlog.locked, backlog.delayed, backlog.dead]
        .map(cell)
        .into()
}
