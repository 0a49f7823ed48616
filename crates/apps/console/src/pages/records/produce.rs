//! Produces one record.

use std::collections::BTreeMap;

use bytes::Bytes;
use maud::{Markup, html};
use milena_client::Producer;
use milena_client::producer::{ProducerConfig, Record};
use milena_protocol::Str;
use milena_web::path;

use super::super::topic::tabs;
use crate::page::{Page, PageContext, PageResponse, new_client};
use crate::page_error::PageError;
use crate::parts::{Button, checkbox, error_banner, field, form, hidden_field, multiline_field};
use crate::queries;
use crate::schemas;

const TAB: &str = "new-record";
pub const PAGE: Page = Page {
    path: "/topics/{}/new-record",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

/// The console producer reads `headers|key|value`. A colon would split a key that is JSON.
const COMMAND_TEMPLATE: &str = "--topic {topic}[?value-subject  --schema-registry {registry} --logical-types]\
                    [ --reader-property value.subject={value-subject}]\
                    [ --reader-property value.message={value-message}][ --reader-property key.subject={key-subject}]\
                    [?headers  --reader-property parse.headers=true --reader-property headers.delimiter='|']\
                    [?key  --reader-property parse.key=true --reader-property key.separator='|']\
                    [?null  --reader-property null.marker=NULL] <<< [?headers {headers}'|'][?key {key}'|'][?null NULL][!null {value}]";

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let name = ctx.params[0].clone();
    queries::topic_metadata(&mut ctx.client, &name).await?;
    if ctx.form.is_none() {
        return PageResponse::page(name.clone(), produce_form(&ctx, &name, html! {}).await);
    }
    match produce(&ctx, &name).await {
        Err(error) => {
            let body = produce_form(&ctx, &name, error_banner(&error)).await;
            Ok(PageResponse::Rejected(error.status, name, body))
        }
        result => result,
    }
}

async fn produce_form(ctx: &PageContext, topic: &str, message: Markup) -> Markup {
    let registry = schemas::url(&ctx.session);
    let (key_subject, value_subject) = (
        schema_subject(ctx, topic, "key").await,
        schema_subject(ctx, topic, "value").await,
    );
    let value = ctx.text_area("value");
    let fields = html! {
        (hidden_field("topic", topic))
        (field("Key", "key", ctx.field("key"), "none"))
        (field("Headers", "headers", ctx.field("headers"), "source:console,try:1"))
        (multiline_field("Value", "value", &value, ""))
        @if !registry.is_empty() {
            (hidden_field("registry", registry))
            (field("Subject of the key's schema", "key-subject", &key_subject, "none: the key is text"))
            (field("Subject of the value's schema", "value-subject", &value_subject, "none: the value is text"))
            (field("Protobuf message of the value", "value-message", ctx.field("value-message"), "the first one"))
        }
        (checkbox("Null value (a tombstone)", "null", !ctx.field("null").is_empty()))
    };
    let mut values = vec![
        ("topic", topic),
        ("registry", registry),
        ("key-subject", &key_subject),
        ("value-subject", &value_subject),
        ("value", &value),
    ];
    values.extend(["key", "headers", "null", "value-message"].map(|name| (name, ctx.field(name))));
    let line = ctx
        .commands
        .line("kafka-console-producer", COMMAND_TEMPLATE, &values);
    html! {
        (tabs(topic, TAB))
        (message)
        (form(ctx, &path(&["topics", topic, TAB]), Button::Normal("Send"), fields, line))
    }
}

/// The subject whose latest schema encodes the key or the value. A new form has the topic's own subject, if it exists.
async fn schema_subject(ctx: &PageContext, topic: &str, part: &str) -> String {
    let (None, Some(registry)) = (&ctx.form, schemas::resolver(&ctx.session)) else {
        return ctx.field(&format!("{part}-subject")).to_owned();
    };
    let subject = format!("{topic}-{part}");
    let found = registry
        .get(format!("/subjects/{subject}/versions?limit=1"))
        .await;
    found.map(|_| subject).unwrap_or_default()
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
    let record = Record {
        topic: Str::copy(topic),
        key: encode("key", Some(ctx.field("key")).filter(|key| !key.is_empty())).await?,
        value: encode("value", ctx.field("null").is_empty().then_some(&value)).await?,
        headers: parse_headers(ctx.field("headers"))?,
        ..Record::default()
    };
    let properties = BTreeMap::from([
        ("linger.ms".to_owned(), "0".to_owned()),
        ("delivery.timeout.ms".to_owned(), "15000".to_owned()),
        ("request.timeout.ms".to_owned(), "10000".to_owned()),
        ("max.block.ms".to_owned(), "10000".to_owned()),
    ]);
    let mut producer =
        Producer::new(new_client(&ctx.session), ProducerConfig::new(&properties)?).with_receipts();
    producer.append(record).await?;
    producer.flush().await?;
    if let Some(failed) = producer.take_failed().pop() {
        return Err(failed.error.into());
    }
    let written = producer.take_written();
    let written = written
        .first()
        .ok_or_else(|| PageError::new(502, "The broker did not return the record's offset."))?;
    let (partition, offset) = (written.partition, written.base_offset);
    ctx.redirect(
        format!("The record was written at offset {offset} of partition {partition}."),
        &path(&["topics", topic, "records"]),
    )
}

/// `name:value,name:value`.
fn parse_headers(text: &str) -> Result<Vec<(Str, Option<Bytes>)>, PageError> {
    let header = |pair: &str| {
        let (name, value) = pair.split_once(':')?;
        Some((
            Str::copy(name.trim()),
            Some(Bytes::copy_from_slice(value.trim().as_bytes())),
        ))
    };
    let pairs = text.split(',').filter(|pair| !pair.trim().is_empty());
    let headers: Option<Vec<_>> = pairs.map(header).collect();
    headers.ok_or_else(|| {
        PageError::bad_request("Headers must have the form name:value, separated by commas.")
    })
}
