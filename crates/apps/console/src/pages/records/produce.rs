//! Produces one record.

use maud::{Html, html};
use milena_client::producer::Record;
use milena_protocol::Str;
use milena_search::display::pretty_json_within;
use milena_web::path;

use super::super::topic::tabs;
use super::filter::parse_partition;
use super::produce_command::{self, Draft};
use super::writer;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{Button, checkbox, dropdown, field, form, multiline_field, served_line};
use crate::queries;
use crate::schemas;

/// The form starts empty if the example is larger.
const SAMPLE_BYTES_MAX: usize = 32 * 1024;
const TAB: &str = "new-record";
pub const PAGE: Page = Page {
    path: "/topics/{}/new-record",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let name = ctx.params[0].clone();
    // The page's script requests this whenever the form changes.
    if ctx.query.get("command").is_some() {
        return PageResponse::text(equivalent_command(&ctx, &name).await);
    }
    let topic = queries::topic_metadata(&mut ctx.client, &name).await;
    let partition_count = topic.as_ref().map_or(0, |topic| topic.partitions.len());
    // A rejected form also returns if the topic cannot be described, so that a long value is not lost.
    if ctx.rejected_form.is_none() {
        topic?;
    }
    if ctx.form.is_some() {
        return produce(&ctx, &name).await;
    }
    let body = produce_form(&ctx, &name, partition_count).await;
    PageResponse::page(name, body)
}

/// A field of the form that was sent, with its spaces.
fn sent<'a>(ctx: &'a PageContext, name: &str) -> &'a str {
    ctx.sent_form()
        .and_then(|form| form.get(name))
        .unwrap_or_default()
}

/// The rows of name and value that are not empty.
fn headers(ctx: &PageContext) -> Vec<(&str, &str)> {
    let rows = ctx
        .sent_form()
        .into_iter()
        .flat_map(|form| form.all("header-name").zip(form.all("header-value")));
    rows.filter(|row| *row != ("", "")).collect()
}

fn header_fields(headers: &[(&str, &str)]) -> Html {
    html! {
        fieldset {
            legend { "Headers" }
            @for (name, value) in headers.iter().chain(&[("", "")]) {
                div.pair {
                    input name="header-name" value=(name) placeholder="name" aria-label="Name of the header" autocomplete="off" autocapitalize="none" spellcheck="false";
                    input name="header-value" value=(value) placeholder="value" aria-label="Value of the header" autocomplete="off" autocapitalize="none" spellcheck="false";
                }
            }
            button.second type="button" data-adds="row" { "Add a header" }
        }
    }
}

/// The value that was sent or, in a new form, an example for the topic's schema.
async fn value_text(ctx: &PageContext, subject: &str) -> String {
    if ctx.sent_form().is_some() || subject.is_empty() {
        return ctx.text_area("value");
    }
    let sample = schemas::sample(&ctx.session, subject)
        .await
        .unwrap_or_default();
    pretty_json_within(sample.as_bytes(), SAMPLE_BYTES_MAX).unwrap_or_default()
}

fn partition_field(partition_count: usize, chosen: &str) -> Html {
    let mut numbers = Vec::from_iter((0..partition_count).map(|index| index.to_string()));
    if !chosen.is_empty() && numbers.iter().all(|number| number != chosen) {
        numbers.push(chosen.to_owned());
    }
    let mut options = vec![("", "by key, or any")];
    options.extend(
        numbers
            .iter()
            .map(|number| (number.as_str(), number.as_str())),
    );
    dropdown("Partition", "partition", &options, chosen)
}

async fn produce_form(ctx: &PageContext, topic: &str, partition_count: usize) -> Html {
    let registry = schemas::url(&ctx.session);
    let key_subject = schema_subject(ctx, topic, "key").await;
    let value_subject = schema_subject(ctx, topic, "value").await;
    let value = value_text(ctx, &value_subject).await;
    let fields = html! {
        (field("Key", "key", sent(ctx, "key"), "none"))
        (partition_field(partition_count, sent(ctx, "partition")))
        (multiline_field("Value", "value", &value, ""))
        (header_fields(&headers(ctx)))
        @if !registry.is_empty() {
            (field("Subject of the key's schema", "key-subject", &key_subject, "none: the key is text"))
            (field("Subject of the value's schema", "value-subject", &value_subject, "none: the value is text"))
            (field("Protobuf message of the value", "value-message", sent(ctx, "value-message"), "the first one"))
        }
        (checkbox("Null value (a tombstone)", "null", !sent(ctx, "null").is_empty()))
    };
    let page = path(&["topics", topic, TAB]);
    let command = equivalent_command(ctx, topic).await;
    let line = served_line(&page, &command);
    html! {
        (tabs(topic, TAB))
        (form(ctx, &page, Button::Normal("Send"), fields, line))
    }
}

async fn equivalent_command(ctx: &PageContext, topic: &str) -> String {
    let value_subject = schema_subject(ctx, topic, "value").await;
    let value = value_text(ctx, &value_subject).await;
    let draft = Draft {
        topic,
        has_partition: !sent(ctx, "partition").is_empty(),
        headers: headers(ctx),
        key: sent(ctx, "key"),
        value: sent(ctx, "null").is_empty().then_some(&value),
        registry: schemas::url(&ctx.session),
        key_subject: &schema_subject(ctx, topic, "key").await,
        value_subject: &value_subject,
        value_message: sent(ctx, "value-message"),
        has_default_key_subject: default_subject(ctx, topic, "key").await.is_some(),
    };
    produce_command::command(&ctx.commands, &draft)
}

/// The subject whose latest schema encodes the key or the value. A new form has the topic's own subject, if it exists.
async fn schema_subject(ctx: &PageContext, topic: &str, part: &str) -> String {
    if ctx.sent_form().is_some() {
        return sent(ctx, &format!("{part}-subject")).trim().to_owned();
    }
    default_subject(ctx, topic, part).await.unwrap_or_default()
}

/// `TOPIC-key` or `TOPIC-value`, if that subject exists.
async fn default_subject(ctx: &PageContext, topic: &str, part: &str) -> Option<String> {
    let registry = schemas::resolver(&ctx.session)?;
    let subject = format!("{topic}-{part}");
    let found = registry.get(format!("/subjects/{subject}/versions?limit=1"));
    found.await.ok().map(|_| subject)
}

async fn produce(ctx: &PageContext, topic: &str) -> Result<PageResponse, PageError> {
    let encode = async |part: &str, text: Option<&str>| {
        let Some(text) = text else {
            return Ok(None);
        };
        let field = |name: &str| ctx.field(&format!("{part}-{name}"));
        let encoded = schemas::encode(&ctx.session, field("subject"), field("message"), text);
        encoded.await.map(Some)
    };
    let value = ctx.text_area("value");
    let headers = headers(ctx);
    if headers.iter().any(|(name, _)| name.is_empty()) {
        return Err(PageError::bad_request("Each header needs a name."));
    }
    let headers = headers.into_iter();
    let headers = headers.map(|(name, value)| (Str::copy(name), Some(value.to_owned().into())));
    let record = Record {
        topic: Str::copy(topic),
        partition: parse_partition(sent(ctx, "partition"))?,
        key: encode("key", Some(sent(ctx, "key")).filter(|key| !key.is_empty())).await?,
        value: encode("value", sent(ctx, "null").is_empty().then_some(&value)).await?,
        headers: headers.collect(),
        ..Record::default()
    };
    let (partition, offset) = writer::write(&ctx.session, record).await?;
    ctx.redirect(
        format!("The record was written at offset {offset} of partition {partition}."),
        &path(&["topics", topic, "records"]),
    )
}
