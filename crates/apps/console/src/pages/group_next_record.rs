//! Shows the record that a group reads next in one partition, and skips it.

use maud::{Markup, html};
use milena_base::collections::BTreeMap;
use milena_client::groups;
use milena_protocol::{Str, TopicPartition};
use milena_web::path;

use super::group::tabs;
use super::group_offsets::commit_if_stopped;
use super::records::filter::parse_number;
use super::records::render::record_path;
use super::records::single::StoredRecord;
use super::records::transactions::TransactionOutcome;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{Button, empty_state, form};

const SEGMENT: &str = "next-record";
pub const PAGE: Page = Page {
    path: "/groups/{}/next-record/{}/{}",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

pub fn next_record_path(group: &str, (topic, index): &TopicPartition) -> String {
    path(&["groups", group, SEGMENT, topic, &index.to_string()])
}

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let group = ctx.params[0].clone();
    let topic = ctx.params[1].clone();
    let index: i32 = parse_number(&ctx.params[2], "partition")?;
    let partition = (Str::copy(&topic), index);
    let offsets = groups::committed_offsets(&mut ctx.client, &group).await?;
    let Some(&(committed, _)) = offsets.get(&partition) else {
        return Err(PageError::not_found(format!(
            "Group {group} has no committed offset in partition {index} of {topic}."
        )));
    };
    // The committed offset itself can be a transaction marker, or a record that was deleted.
    let next = StoredRecord::read_from(&ctx, &topic, index, committed).await?;
    if ctx.form.is_some() {
        return skip(&mut ctx, &group, next).await;
    }
    let body = match next {
        Some(next) => {
            let contents = next.contents(&ctx).await;
            html! { (next.heading()) (skip_section(&ctx, &group, committed, &next)) (contents) }
        }
        None => empty_state(
            &format!(
                "Partition {index} of {topic} has no record at or after the committed offset {committed}."
            ),
            html! { a.button href=(path(&["groups", &group])) { "Back to the group" } },
        ),
    };
    let body = html! { (tabs(&group, SEGMENT)) (body) };
    PageResponse::page(group, body)
}

fn skip_section(ctx: &PageContext, group: &str, committed: i64, next: &StoredRecord) -> Markup {
    let record = &next.record;
    let command = ctx.commands.text(
        "kafka-consumer-groups",
        "--reset-offsets --group {group} --topic {partition} --to-offset {offset} --execute",
        &[
            ("group", group),
            (
                "partition",
                &format!("{}:{}", record.topic, record.partition),
            ),
            ("offset", &(record.offset + 1).to_string()),
        ],
    );
    let line = html! { div.line { code { (command) } } };
    let action = next_record_path(group, &(record.topic.clone(), record.partition));
    html! {
        p {
            "The group has committed offset " (committed) ", so it continues with "
            a href=(record_path(&record.topic, record.partition, record.offset)) { "this record" } ". "
            "A consumer that commits in batches may be failing on a later one, so compare the offset with its log. "
            "Stop the group's members before you skip."
        }
        @match next.outcome {
            Some(TransactionOutcome::Aborted) => p.caution { "This record was aborted, so read-committed consumers do not receive it." },
            Some(TransactionOutcome::Undecided) => p.caution { "Read-committed consumers are waiting for an open transaction. Skipping does not end it." },
            _ => {},
        }
        div.once { (form(ctx, &action, Button::Destructive("Skip this record"), next.identity_field(), line)) }
    }
}

async fn skip(
    ctx: &mut PageContext,
    group: &str,
    next: Option<StoredRecord>,
) -> Result<PageResponse, PageError> {
    // A form that is sent twice or late must neither skip a second record nor move the group back.
    let Some(StoredRecord { record, .. }) = next.filter(|next| next.is_confirmed(ctx)) else {
        return Err(PageError::new(
            409,
            "Nothing was skipped, because the group is no longer at the record that the page showed.",
        ));
    };
    let notice = format!(
        "The record at offset {} in partition {} of {} was skipped.",
        record.offset, record.partition, record.topic
    );
    let offsets = BTreeMap::from([((record.topic, record.partition), record.offset + 1)]);
    commit_if_stopped(&mut ctx.client, group, &offsets).await?;
    ctx.redirect(notice, &path(&["groups", group]))
}
