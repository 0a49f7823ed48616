//! One share group: its members, its backlog in each partition, and the age of the oldest record.

use maud::{Html, html};
use milena_base::ErrorCode;
use milena_client::batches::only;
use milena_client::now_millis;
use milena_client::share::{self, Backlog, BacklogRecords, Backlogs};
use milena_protocol::TopicPartition;
use milena_protocol::share_group_describe_response::Member;
use milena_web::{Pairs, path};

use super::queues::BACKLOG_HEADINGS;
use crate::lag;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    empty_state, format_count, format_duration, number_column, pluralize, state_badge, table,
    text_column,
};

pub const PAGE: Page = Page {
    path: "/queues/{}",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let id = ctx.params[0].clone();
    let group = only(share::describe_each(&mut ctx.client, &[&id]).await)
        .map(|description| description.group)
        .map_err(|error| match error.code() {
            Some(ErrorCode::GroupIdNotFound) => {
                PageError::not_found(format!("The queue {id} does not exist."))
            }
            _ => error.into(),
        })?;
    let backlogs = only(lag::backlogs(&mut ctx.client, &[&id], None).await)?;
    let rebalances = super::rebalances::section(&mut ctx.client, &ctx.query, &id).await;
    let is_leaderless =
        |(topic, index): &&TopicPartition| ctx.client.leader(topic, *index).is_err();
    let leaderless = backlogs.keys().filter(is_leaderless).count();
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
                p { (state_badge(&group.group_state)) " " (pluralize(group.members.len(), "member")) }
                @if leaderless > 0 { p.caution { "The backlog is unknown in " (pluralize(leaderless, "partition")) " without a leader." } }
                @if backlogs.is_empty() { (empty_state("This group has not read any partition yet. Start a consumer:", consume)) }
                @else { (backlogs_table(&ctx.query, &backlogs)) }
                p.soft {
                    "Ready records are available for delivery, and locked records are acquired by a member. Delayed records are not due yet. Dead records were rejected or reached the delivery limit."
                }
                @if !group.members.is_empty() { h2 { "Members" } (members_table(&ctx.query, &group.members)) }
                (rebalances)
            }
            (line)
        },
    )
}

fn members_table(query: &Pairs, members: &[Member]) -> Html {
    let row = |member: &&Member| {
        let partitions = html! {
            @for topic in &member.assignment.topic_partitions {
                div { (topic.topic_name) " " span.soft { (Vec::from_iter(topic.partitions.iter().map(i32::to_string)).join(", ")) } }
            }
        };
        vec![
            html! { (member.client_id) },
            html! { (member.client_host.trim_start_matches('/')) },
            partitions,
            html! { span.soft { (member.member_id) } },
        ]
    };
    table(
        query,
        &["Client", "Host", "Partitions", "Member id"].map(text_column),
        members,
        row,
    )
}

fn backlogs_table(query: &Pairs, backlogs: &Backlogs) -> Html {
    let row = |&((topic, partition), backlog): &(&TopicPartition, &Option<Backlog>)| {
        let mut cells = vec![
            html! { a href=(path(&["topics", topic])) { (topic) } },
            html! { (partition) },
        ];
        cells.extend(backlog_cells(backlog.as_ref()));
        cells
    };
    let mut columns = vec![text_column("Topic"), number_column("Partition")];
    columns.extend(BACKLOG_HEADINGS.map(number_column));
    table(query, &columns, backlogs, row)
}

fn backlog_cells(backlog: Option<&Backlog>) -> Vec<Html> {
    let Some(backlog) = backlog else {
        // The partition has no leader, or an Apache Kafka broker leads it.
        return vec![html! { "–" }; 4];
    };
    let cell = |bucket: BacklogRecords| {
        let age = bucket
            .first_timestamp
            .map(|timestamp| format_duration(now_millis().saturating_sub(timestamp)));
        html! {
            (format_count(bucket.records))
            @if let Some(age) = age.filter(|_| bucket.records > 0) { " " div.soft { "oldest: " (age) } }
        }
    };
    [backlog.ready, backlog.locked, backlog.delayed, backlog.dead]
        .map(cell)
        .into()
}
