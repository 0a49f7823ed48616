//! Produces one record.

use bytes::Bytes;
use maud::{Html, html};
use milena_client::producer::Record;
use milena_protocol::Str;
use milena_web::{Response, path};

use super::super::topic::tabs;
use super::filter::parse_partition;
use super::produce_command::{self, Draft};
use super::writer;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{Button, checkbox, dropdown, error_banner, field, form, multiline_field};
use crate::queries;
use crate::schemas;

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
        let command = equivalent_command(&ctx, &name).await;
        let response = Response::new(200, "text/plain; charset=utf-8", Bytes::from(command));
        return Ok(PageResponse::Raw(response));
    }
    let topic = queries::topic_metadata(&mut ctx.client, &name).await;
    let partition_count = topic.as_ref().map_or(0, |topic| topic.partitions.len());
    if ctx.form.is_none() {
        topic?;
        let body = produce_form(&ctx, &name, partition_count, html! {}).await;
        return PageResponse::page(name, body);
    }
    // The form also returns if the topic cannot be described, so that a long value is not lost.
    let result = match topic {
        Ok(_) => produce(&ctx, &name).await,
        Err(error) => Err(error),
    };
    match result {
        Err(error) => {
            let body = produce_form(&ctx, &name, partition_count, error_banner(&error)).await;
            Ok(PageResponse::Rejected(error.status, name, body))
        }
        result => result,
    }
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

async fn produce_form(
    ctx: &PageContext,
    topic: &str,
    partition_count: usize,
    message: Html,
) -> Html {
    let registry = schemas::url(&ctx.session);
    let key_subject = schema_subject(ctx, topic, "key").await;
    let value_subject = schema_subject(ctx, topic, "value").await;
    let value = ctx.text_area("value");
    let fields = html! {
        (field("Key", "key", ctx.field("key"), "none"))
        (field("Headers", "headers", ctx.field("headers"), "source:console,try:1"))
        (partition_field(partition_count, ctx.field("partition")))
        (multiline_field("Value", "value", &value, ""))
        @if !registry.is_empty() {
            (field("Subject of the key's schema", "key-subject", &key_subject, "none: the key is text"))
            (field("Subject of the value's schema", "value-subject", &value_subject, "none: the value is text"))
            (field("Protobuf message of the value", "value-message", ctx.field("value-message"), "the first one"))
        }
        (checkbox("Null value (a tombstone)", "null", !ctx.field("null").is_empty()))
    };
    let page = path(&["topics", topic, TAB]);
    let command = equivalent_command(ctx, topic).await;
    let line = html! { div.line { code data-from={ (page) "?command=yes" } { (command) } } };
    html! {
        (tabs(topic, TAB))
        (message)
        div.once { (form(ctx, &page, Button::Normal("Send"), fields, line)) }
    }
}

async fn equivalent_command(ctx: &PageContext, topic: &str) -> String {
    let headers = match split_headers(ctx.field("headers")) {
        Ok(headers) => headers,
        Err(error) => return format!("# {error}"),
    };
    let value = ctx.text_area("value");
    let draft = Draft {
        topic,
        has_partition: !ctx.field("partition").is_empty(),
        headers,
        key: ctx.field("key"),
        value: ctx.field("null").is_empty().then_some(&value),
        registry: schemas::url(&ctx.session),
        key_subject: &schema_subject(ctx, topic, "key").await,
        value_subject: &schema_subject(ctx, topic, "value").await,
        value_message: ctx.field("value-message"),
        has_default_key_subject: default_subject(ctx, topic, "key").await.is_some(),
    };
    produce_command::command(&ctx.commands, &draft)
}

/// The subject whose latest schema encodes the key or the value. A new form has the topic's own subject, if it exists.
async fn schema_subject(ctx: &PageContext, topic: &str, part: &str) -> String {
    if ctx.form.is_some() {
        return ctx.field(&format!("{part}-subject")).to_owned();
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
    let headers = split_headers(ctx.field("headers"))?.into_iter();
    let headers = headers.map(|(name, value)| (Str::copy(name), Some(value.to_owned().into())));
    let record = Record {
        topic: Str::copy(topic),
        partition: parse_partition(ctx.field("partition"))?,
        key: encode("key", Some(ctx.field("key")).filter(|key| !key.is_empty())).await?,
        value: encode("value", ctx.field("null").is_empty().then_some(&value)).await?,
        headers: headers.collect(),
        ..Record::default()
    };
    let (partition, offset) = writer::write(&ctx.session, record).await?;
    ctx.redirect(
        format!("The record was written at offset {offset} of partition {partition}."),
        &path(&["topics", topic, "records"]),
    )
}

/// `name:value,name:value`.
fn split_headers(text: &str) -> Result<Vec<(&str, &str)>, PageError> {
    let pairs = text.split(',').filter(|pair| !pair.trim().is_empty());
    let pairs = pairs.map(|pair| pair.split_once(':'));
    let headers = pairs.map(|pair| pair.map(|(name, value)| (name.trim(), value.trim())));
    let headers: Option<Vec<_>> = headers.collect();
    headers.ok_or_else(|| {
        PageError::bad_request("Headers must have the form name:value, separated by commas.")
    })
}
