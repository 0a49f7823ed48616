//! Writes a copy of a stored record. Its bytes are read from the log and never pass through the browser.
//!
//! What `milena replay` cannot send is refused, and what it sends only with a flag needs a confirmation.

use std::time::Duration;

use maud::{Html, html};
use milena_client::consumer::ConsumerRecord;
use milena_client::originals::{Originals, Outcome};
use milena_client::producer::Record;
use milena_client::replay::{Defect, Replacement, Risk, Rules, check_target};
use milena_client::{Client, Error, dead_letter};
use milena_protocol::Str;
use milena_records::Codec;
use milena_search::TransactionOutcome;
use tokio::time::timeout;

use super::render::record_path;
use super::single::StoredRecord;
use super::writer;
use crate::page::{PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{Button, CommandLines, following_line, form, name_field};
use crate::plan::{self, Plan};
use crate::queries;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const EFFECT: &str =
    "Writes the same key, value and headers. Every group that reads the topic receives the copy.";

pub async fn section(ctx: &mut PageContext, stored: &StoredRecord) -> Html {
    let record = &stored.record;
    if record.omitted_bytes.is_some() {
        return html! {};
    }
    let suggested =
        dead_letter::origin(record).map_or(record.topic.as_str(), |origin| origin.topic);
    let target = ctx.entered("target", suggested).to_owned();
    let warnings = match prepare(&mut ctx.client, stored, &target).await {
        Ok((_, risks)) => risks,
        // The banner above has the same sentence.
        Err(_) if ctx.rejected_form.is_some() => Vec::new(),
        Err(refusal) => vec![refusal.message],
    };
    let fields = html! { (stored.identity_field()) div.wide { (name_field("To topic", "target", &target, "", "topics")) } };
    let action = record_path(&record.topic, record.partition, record.offset);
    html! {
        @for warning in warnings { p.caution { (warning) } }
        (form(ctx, &action, Button::Normal("Send again"), fields, html! { span.soft.effect { (EFFECT) } }))
    }
}

/// Names the command that sends all dead letters of a topic.
pub fn replay_hint(commands: &CommandLines, topic: &str) -> Html {
    html! {
        p.soft { "This topic has dead letters. To see what sending all of them again would do:" }
        (following_line(&commands.milena_command("replay"), "--topic {topic}", &[("topic", topic)]))
    }
}

pub async fn send(ctx: &mut PageContext, stored: &StoredRecord) -> Result<PageResponse, PageError> {
    if !stored.is_confirmed(ctx) {
        return Err(PageError::new(
            409,
            "Nothing was sent, because this offset now has another record than the page showed.",
        ));
    }
    let target = ctx.field("target").to_owned();
    if target.is_empty() {
        return Err(PageError::bad_request(
            "Nothing was sent, because no topic was entered.",
        ));
    }
    let (mut copy, mut risks) = prepare(&mut ctx.client, stored, &target).await?;
    // The producer would create a misspelled topic.
    let topic = queries::topic_metadata(&mut ctx.client, &target).await?;
    let record = &stored.record;
    copy.partition = former_partition(record, &target)
        .filter(|index| (*index as usize) < topic.partitions.len());

    // After going back, the browser loads a new form, so this is no repetition of the first.
    let copy_id = plan::identity((ctx.field("record"), record.partition, topic.topic_id));
    let earlier_copies = ctx.session.copy_count(copy_id);
    if earlier_copies > 0 {
        risks.push(format!("This record was already sent to {target} from this console. Consumers would receive it once more."));
    }
    let page = record_path(&record.topic, record.partition, record.offset);
    if !risks.is_empty() || plan::is_confirmation(ctx) {
        let plan = Plan {
            question: format!("Send this record to {target}?"),
            identity: plan::identity((copy_id, earlier_copies, &risks)),
            consequence: html! { @for risk in &risks { p.lead { (risk) } } p { (EFFECT) } },
            action: page.clone(),
            fields: vec![
                ("record", ctx.field("record").into()),
                ("target", target.clone()),
            ],
            typed_name: None,
            button: "Send anyway",
            command: String::new(),
            back: page.clone(),
        };
        if let Some(preview) = plan.review(ctx)? {
            return Ok(preview);
        }
    }

    let written = writer::write(&ctx.session, copy).await;
    // A write that has timed out may have been appended.
    if !written.as_ref().is_err_and(|error| error.status < 500) {
        ctx.session.add_copy(copy_id);
    }
    let (partition, offset) = written?;
    // The user may lack the permission to read the copy.
    ctx.redirect(
        format!("A copy was written to {target}, at offset {offset} of partition {partition}."),
        &page,
    )
}

/// Returns the copy with one sentence for each of its risks, or why it must not be sent.
async fn prepare(
    client: &mut Client,
    stored: &StoredRecord,
    target: &str,
) -> Result<(Record, Vec<String>), PageError> {
    let record = &stored.record;
    let is_dead_letter = dead_letter::has_origin_header(record);
    let refuse = |defect| PageError::bad_request(describe_defect(defect, is_dead_letter));
    if record.omitted_bytes.is_some() {
        return Err(refuse(Defect::TooLargeToRead));
    }
    if let Some(defect) = Defect::in_contents(record, true) {
        return Err(refuse(defect));
    }
    // Any producer can write the header that suggests the topic.
    check_target(target, is_dead_letter.then_some(record.topic.as_str())).map_err(|error| {
        PageError::bad_request(format!("{error}, so this record cannot be sent there."))
    })?;
    let copy = dead_letter::copy(record, &Str::copy(target))
        .ok_or_else(|| refuse(Defect::InvalidHeader))?;

    let mut replacement = Replacement::default();
    let original = original_outcome(client, stored, &mut replacement).await;
    let config = writer::producer_config(Codec::NONE)?;
    let rules = timeout(LOOKUP_TIMEOUT, Rules::look_up(client, target, &config)).await;
    let rules =
        rules.unwrap_or_else(|_| Err(Error::NotKnown("no broker responded in time".into())));
    // The writer compresses a record that is too large.
    if let Some(defect) =
        Defect::in_copy(&copy, original, &rules).filter(|it| *it != Defect::TooLargeForTarget)
    {
        return Err(refuse(defect));
    }
    let risks = Risk::of_copy(&copy, original, &replacement, &rules).into_iter();
    let mut risks = Vec::from_iter(risks.map(|risk| describe_risk(risk, target, rules.is_ok())));
    if record.value.is_none() {
        risks.push("This record is a tombstone. In a compacted topic, a copy deletes the key's current value.".into());
    }
    Ok((copy, risks))
}

/// A record that is no dead letter is its own original.
async fn original_outcome(
    client: &mut Client,
    stored: &StoredRecord,
    replacement: &mut Replacement,
) -> Outcome {
    let record = &stored.record;
    match (stored.outcome, dead_letter::origin(record)) {
        (Some(TransactionOutcome::Aborted), _) => Outcome::Aborted,
        (Some(outcome), _) if outcome != TransactionOutcome::Committed => Outcome::Undecided,
        (_, None) if dead_letter::has_origin_header(record) => Outcome::Missing,
        (_, None) => Outcome::Committed,
        (_, Some(origin)) => {
            let lookup = async {
                let mut originals = Originals::new(client, Str::copy(origin.topic)).await;
                replacement.outcome(client, &mut originals, record).await
            };
            timeout(LOOKUP_TIMEOUT, lookup)
                .await
                .unwrap_or(Outcome::Unreadable)
        }
    }
}

fn describe_defect(defect: Defect, is_dead_letter: bool) -> &'static str {
    match defect {
        Defect::Aborted if is_dead_letter => {
            "The original record was aborted, so this dead letter cannot be sent again: the copy would commit it."
        }
        Defect::Aborted => {
            "This record was aborted, so it cannot be sent again: the copy would commit it."
        }
        // By default, a share group writes only the headers.
        Defect::NoValue if is_dead_letter => {
            "This dead letter has no value, so it cannot be sent again. Open the original record, and send that."
        }
        Defect::NoValue => "This record has neither a key nor a value, so it cannot be sent again.",
        Defect::TooLargeToRead => "This record is too large for the console to send it again.",
        Defect::InvalidHeader => {
            "The name of a header is not valid UTF-8, so this record cannot be sent again."
        }
        Defect::NoKey => "This record has no key, so it cannot be sent to a compacted topic.",
        Defect::NoOrigin
        | Defect::Repeated
        | Defect::TooLargeForTarget
        | Defect::RejectedTimestamp => "The target would not accept this record.",
    }
}

fn describe_risk(risk: Risk, target: &str, has_rules: bool) -> String {
    const REPLACES: &str =
        "a copy replaces the current value of its key, even if that is newer or was deleted";
    let reason = match risk {
        Risk::CompactedTarget if has_rules => {
            return format!("{target} is compacted, so {REPLACES}.");
        }
        Risk::CompactedTarget => {
            return format!(
                "The settings of {target} could not be read. In a compacted topic, {REPLACES}."
            );
        }
        Risk::ExpiredPosition => return "An earlier replay may have sent this record.".into(),
        Risk::UndecidedOriginal => {
            "The original record is not known to be committed, because a transaction is open"
        }
        Risk::UnreadableOriginal => "The original record could not be read",
        Risk::MissingOriginal => "The original record was deleted, or its offset is unknown",
        Risk::ReplacedOrigin => {
            "Another record is at the offset of the original, so its topic was recreated or is elsewhere"
        }
    };
    format!("{reason}. If it is aborted, all consumers would still receive the copy.")
}

/// Clients hash keys differently, so only its former partition keeps a record with the others of its key.
fn former_partition(record: &ConsumerRecord, target: &str) -> Option<i32> {
    if record.topic == target {
        return Some(record.partition);
    }
    let origin = dead_letter::origin(record)?;
    (origin.topic == target).then_some(origin.partition)
}
