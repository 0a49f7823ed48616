//! Writes a copy of a stored record. Its bytes are read from the log and never pass through the browser.

use std::time::Duration;

use maud::{Html, html};
use milena_client::configs::{self, Detail};
use milena_client::consumer::ConsumerRecord;
use milena_client::originals::{Originals, Outcome};
use milena_client::producer::Record;
use milena_client::{Client, Target, dead_letter};
use milena_config::topic_policy::is_internal_topic;
use milena_protocol::Str;
use milena_search::TransactionOutcome;
use tokio::time::timeout;

use super::filter::parse_number;
use super::render::record_path;
use super::single::StoredRecord;
use super::writer;
use crate::page::{PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{Button, CommandLines, field, following_line, form, hidden_field};
use crate::{queries, random};

const FORM_ID_FIELD: &str = "form-id";
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn section(ctx: &mut PageContext, stored: &StoredRecord) -> Html {
    let record = &stored.record;
    if record.omitted_bytes.is_some() {
        return html! {};
    }
    let origin = dead_letter::origin(record);
    let suggested = origin.map_or(record.topic.as_str(), |origin| origin.topic);
    let target = ctx.entered("target", suggested).to_owned();
    let warnings = [
        original_warning(&mut ctx.client, record)
            .await
            .map(str::to_owned),
        compaction_warning(&mut ctx.client, &target).await,
    ];
    let fields = html! {
        (stored.identity_field())
        (hidden_field(FORM_ID_FIELD, &random::seed().unwrap_or_default().to_string()))
        div.wide { (field("To topic", "target", &target, "")) }
    };
    let action = record_path(&record.topic, record.partition, record.offset);
    let effect = html! { span.soft.effect { "Writes the same key, value and headers. Every group that reads the topic receives the copy." } };
    html! {
        @if stored.outcome.is_some_and(|outcome| outcome != TransactionOutcome::Committed) {
            p.caution { "This record is not part of a committed transaction, but all consumers would receive a copy." }
        }
        @for warning in warnings.iter().flatten() { p.caution { (warning) } }
        @if let Some(warning) = null_value_warning(record) { p.caution { (warning) } }
        div.once { (form(ctx, &action, Button::Normal("Send again"), fields, effect)) }
    }
}

async fn original_warning(client: &mut Client, record: &ConsumerRecord) -> Option<&'static str> {
    let origin = dead_letter::origin(record)?;
    let lookup = async {
        let mut originals = Originals::new(client, Str::copy(origin.topic)).await;
        originals
            .outcome(client, origin.partition, origin.offset)
            .await
    };
    match timeout(LOOKUP_TIMEOUT, lookup).await {
        Ok(Outcome::Committed) => None,
        Ok(Outcome::Aborted) => {
            Some("The original record was aborted, but all consumers would receive a copy.")
        }
        Ok(Outcome::Undecided | Outcome::Unreadable | Outcome::Missing) | Err(_) => Some(
            "The original record could not be checked. If it was aborted, all consumers would still receive a copy.",
        ),
    }
}

async fn compaction_warning(client: &mut Client, topic: &str) -> Option<String> {
    const EFFECT: &str =
        "a copy replaces the current value of its key, even if that is newer or was deleted";
    let lookup = configs::describe(client, Target::Any, configs::TOPIC, topic, Detail::Value);
    let Ok(Ok(configs)) = timeout(LOOKUP_TIMEOUT, lookup).await else {
        return Some(format!(
            "The settings of {topic} could not be read. In a compacted topic, {EFFECT}."
        ));
    };
    let policy = configs
        .into_iter()
        .find(|it| it.name == "cleanup.policy")?
        .value?;
    policy
        .contains("compact")
        .then(|| format!("{topic} is compacted, so {EFFECT}."))
}

/// Names the command that sends all dead letters of a topic.
pub fn replay_hint(commands: &CommandLines, topic: &str) -> Html {
    html! {
        p.soft { "This topic has dead letters. To see what sending all of them again would do:" }
        (following_line(&commands.milena_command("replay"), "--topic {topic}", &[("topic", topic)]))
    }
}

fn null_value_warning(record: &ConsumerRecord) -> Option<&'static str> {
    match (&record.key, &record.value) {
        (_, Some(_)) => None,
        (Some(_), None) => Some("This record is a tombstone. In a compacted topic, a copy deletes the key's current value."),
        // By default, a share group writes only the headers.
        (None, None) => dead_letter::origin(record).map(|_| "This dead letter has no key or value. To repeat its contents, open the original record and send that."),
    }
}

pub async fn send(ctx: &mut PageContext, stored: &StoredRecord) -> Result<PageResponse, PageError> {
    if !stored.is_confirmed(ctx) {
        return Err(refusal(
            409,
            "this offset now has another record than the page showed",
        ));
    }
    let target = ctx.field("target").to_owned();
    if target.is_empty() {
        return Err(refusal(400, "no topic was entered"));
    }
    // Any producer can write the header that suggests the topic.
    if is_internal_topic(&target) {
        return Err(refusal(400, "the topic is internal"));
    }
    // The producer would create a misspelled topic.
    let topic = queries::topic_metadata(&mut ctx.client, &target).await?;
    let record = &stored.record;
    let mut copy = copy_of(record, &target)?;
    copy.partition = former_partition(record, &target)
        .filter(|index| (*index as usize) < topic.partitions.len());
    // A browser repeats a form whose response was lost. A failed write counts too, because it may have been appended.
    let form_id = parse_number(ctx.field(FORM_ID_FIELD), "form id")?;
    if !ctx.session.add_submission(form_id, &target) {
        return Err(PageError::new(
            409,
            format!(
                "This form was already submitted. Check {target} before you send another copy."
            ),
        ));
    }
    let (partition, offset) = writer::write(&ctx.session, copy).await?;
    // The user may lack the permission to read the copy.
    ctx.redirect(
        format!("A copy was written to {target}, at offset {offset} of partition {partition}."),
        &record_path(&record.topic, record.partition, record.offset),
    )
}

fn copy_of(record: &ConsumerRecord, target: &str) -> Result<Record, PageError> {
    if record.omitted_bytes.is_some() {
        return Err(refusal(400, "the record is too large for the console"));
    }
    dead_letter::copy(record, &Str::copy(target))
        .ok_or_else(|| refusal(400, "the name of a header is not valid UTF-8"))
}

/// Clients hash keys differently, so only its former partition keeps a record with the others of its key.
fn former_partition(record: &ConsumerRecord, target: &str) -> Option<i32> {
    if record.topic == target {
        return Some(record.partition);
    }
    let origin = dead_letter::origin(record)?;
    (origin.topic == target).then_some(origin.partition)
}

fn refusal(status: u16, reason: &str) -> PageError {
    PageError::new(status, format!("Nothing was sent, because {reason}."))
}
