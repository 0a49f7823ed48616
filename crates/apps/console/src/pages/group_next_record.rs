//! Shows the record that a group reads next in one partition, and skips it.

use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Html, html};
use milena_client::groups;
use milena_protocol::{Str, TopicPartition};
use milena_search::TransactionOutcome;
use milena_web::path;
use tokio::time::timeout;

use super::group::tabs;
use super::group_offsets::{check_stopped, commit_if_stopped};
use super::records::filter::parse_number;
use super::records::render::record_path;
use super::records::single::StoredRecord;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{Button, empty_state, form};
use crate::queries::{self, OffsetSpec};

const SEGMENT: &str = "next-record";
/// The parameter that omits aborted records. Only a group's members know its isolation level.
const READ_COMMITTED: &str = "read-committed";
const ABORTED_TIMEOUT: Duration = Duration::from_secs(10);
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
    // A member commits when it leaves, so an offset that was read before that could move the group back.
    if ctx.form.is_some() {
        check_stopped(&mut ctx.client, &group).await?;
    }
    let offsets = groups::committed_offsets(&mut ctx.client, &group).await?;
    let Some(&(committed, _)) = offsets.get(&partition) else {
        return Err(PageError::not_found(format!(
            "Group {group} has no committed offset in partition {index} of {topic}."
        )));
    };
    // The committed offset itself can be a transaction marker, or a record that was deleted.
    let log_start = log_start(&mut ctx, &partition).await?;
    let next = next_record(&mut ctx, &partition, committed.max(log_start)).await?;
    if ctx.form.is_some() {
        return skip(&mut ctx, &group, next).await;
    }
    let body = match next {
        Some(next) => {
            let contents = next.contents(&ctx).await;
            html! {
                (next.heading())
                @if committed < log_start { (deletion_warning(&group)) }
                (skip_section(&ctx, &group, committed, &next))
                (contents)
            }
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

/// It also loads the partition's leader. Without one, the result is 0.
async fn log_start(ctx: &mut PageContext, partition: &TopicPartition) -> Result<i64, PageError> {
    queries::topic_metadata(&mut ctx.client, &partition.0).await?;
    let partitions = std::slice::from_ref(partition);
    let starts = queries::offsets(&mut ctx.client, partitions, OffsetSpec::Beginning).await?;
    Ok(starts.get(partition).copied().unwrap_or_default())
}

async fn next_record(
    ctx: &mut PageContext,
    partition: &TopicPartition,
    offset: i64,
) -> Result<Option<StoredRecord>, PageError> {
    let (topic, index) = partition;
    let next = StoredRecord::read_from(ctx, topic, *index, offset).await?;
    let is_aborted = next
        .as_ref()
        .is_some_and(|it| it.outcome == Some(TransactionOutcome::Aborted));
    if !is_aborted || ctx.query.get(READ_COMMITTED).is_none() {
        return Ok(next);
    }
    let search = milena_client::peek::after_aborted(&mut ctx.client, partition, offset);
    let Ok(Some(offset)) = timeout(ABORTED_TIMEOUT, search).await else {
        return Err(PageError::new(
            504,
            "The end of the aborted records could not be read.",
        ));
    };
    StoredRecord::read_from(ctx, topic, *index, offset).await
}

fn deletion_warning(group: &str) -> Html {
    html! {
        p.caution {
            "The committed offset is before the start of the log, so the group may never have received this record. To keep it, "
            a href={ (path(&["groups", group, "offsets"])) "?to=shift&at=0" } { "continue at the oldest record" } " instead."
        }
    }
}

fn skip_section(ctx: &PageContext, group: &str, committed: i64, next: &StoredRecord) -> Html {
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
    let page = next_record_path(group, &(record.topic.clone(), record.partition));
    let committed_page = format!("{page}?{READ_COMMITTED}=on");
    let is_read_committed = ctx.query.get(READ_COMMITTED).is_some();
    let action = if is_read_committed {
        &committed_page
    } else {
        &page
    };
    html! {
        p {
            "The group has committed offset " (committed) ", and "
            @if is_read_committed { "apart from aborted records, " }
            a href=(record_path(&record.topic, record.partition, record.offset)) { "this record" } " is next. "
            "A consumer that commits in batches may be failing on a later one, so compare the offset with its log. "
            "Stop the group's members before you skip."
        }
        @match next.outcome {
            Some(TransactionOutcome::Aborted) => p.caution {
                "This record was aborted, so read-committed consumers do not receive it. "
                a href=(committed_page) { "Show their next record" } "."
            },
            Some(TransactionOutcome::Undecided) => p.caution { "Read-committed consumers are waiting for an open transaction. Skipping does not end it." },
            _ => {},
        }
        (form(ctx, action, Button::Destructive("Skip this record"), next.identity_field(), line))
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
