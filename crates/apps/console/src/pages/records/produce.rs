//! Produces one record.

use std::collections::BTreeMap;

use bytes::Bytes;
use maud::{Markup, html};
use milena_client::Producer;
use milena_client::producer::{ProducerConfig, Record};
use milena_protocol::Str;
use milena_web::path;

use super::super::topic::tabs;
use crate::ask;
use crate::parts::{Button, field, form, hidden, long_field, switch};
use crate::schemas;
use crate::trouble::Trouble;
use crate::visit::{Page, Shown, Visit, new_client};

const HERE: &str = "new-record";
pub const PAGE: Page = Page {
    path: "/topics/{}/new-record",
    name: None,
    show: |visit| Box::pin(show(visit)),
};

/// The console producer reads `headers|key:value`.
const LINE: &str = "--topic {topic}[?headers  --reader-property parse.headers=true --reader-property headers.delimiter='|']\
                    [?key  --reader-property parse.key=true --reader-property key.separator=:]\
                    [?null  --reader-property null.marker=NULL] <<< [?headers {headers}'|'][?key {key}:][?null NULL][!null {value}]";

async fn show(mut visit: Visit) -> Result<Shown, Trouble> {
    let name = visit.names[0].clone();
    ask::topic(&mut visit.client, &name).await?;
    if visit.form.is_some() {
        return produce(&visit, &name).await;
    }
    let fields = html! {
        (hidden("topic", &name))
        (field("Key", "key", "", "none"))
        (field("Headers", "headers", "", "source:console,try:1"))
        (long_field("Value", "value", "", ""))
        (schema_fields(&visit, &name).await)
        (switch("Null value (a tombstone, which deletes the key in a compacted topic)", "null", false))
    };
    let line = visit
        .tools
        .line("kafka-console-producer", LINE, &[("topic", &name)]);
    Shown::page(
        name.clone(),
        html! {
            (tabs(&name, HERE))
            (form(&visit, &path(&["topics", &name, HERE]), Button::Does("Send"), fields, line))
        },
    )
}

/// The subjects whose latest schemas encode the key and the value. The topic's own subjects are filled in.
async fn schema_fields(visit: &Visit, topic: &str) -> Markup {
    let Some(registry) = schemas::resolver(&visit.session) else {
        return html! {};
    };
    let existing = async |part: &str| {
        let subject = format!("{topic}-{part}");
        let found = registry
            .get(format!("/subjects/{subject}/versions?limit=1"))
            .await;
        found.map(|_| subject).unwrap_or_default()
    };
    let (key, value) = (existing("key").await, existing("value").await);
    html! {
        (field("Subject of the key's schema", "key-subject", &key, "none: the key is text"))
        (field("Subject of the value's schema", "value-subject", &value, "none: the value is text"))
        (field("Protobuf message of the value", "value-message", "", "the first one"))
    }
}

async fn produce(visit: &Visit, topic: &str) -> Result<Shown, Trouble> {
    let encode = async |part: &str, text: Option<&str>| {
        let Some(text) = text else {
            return Ok(None);
        };
        let field = |name: &str| visit.field(&format!("{part}-{name}"));
        let encoded = schemas::encode(&visit.session, field("subject"), field("message"), text);
        encoded.await.map(Some)
    };
    let form = visit.form.as_ref();
    // Leading and trailing spaces are part of a value. Browsers send line breaks as CRLF.
    let value = form
        .and_then(|form| form.get("value"))
        .unwrap_or_default()
        .replace("\r\n", "\n");
    let record = Record {
        topic: Str::copy(topic),
        key: encode(
            "key",
            Some(visit.field("key")).filter(|key| !key.is_empty()),
        )
        .await?,
        value: encode("value", visit.field("null").is_empty().then_some(&value)).await?,
        headers: headers(visit.field("headers"))?,
        ..Record::default()
    };
    let properties = BTreeMap::from([
        ("linger.ms".to_owned(), "0".to_owned()),
        ("delivery.timeout.ms".to_owned(), "15000".to_owned()),
        ("request.timeout.ms".to_owned(), "10000".to_owned()),
        ("max.block.ms".to_owned(), "10000".to_owned()),
    ]);
    let mut producer = Producer::new(
        new_client(&visit.session),
        ProducerConfig::new(&properties)?,
    )
    .with_receipts();
    producer.append(record).await?;
    producer.flush().await?;
    if let Some(failed) = producer.take_failed().pop() {
        return Err(failed.error.into());
    }
    let written = producer.take_written();
    let written = written
        .first()
        .ok_or_else(|| Trouble::new(502, "The broker did not return the record's offset."))?;
    let (partition, offset) = (written.partition, written.base_offset);
    visit.done(
        format!("The record was written at offset {offset} of partition {partition}."),
        &path(&["topics", topic, "records"]),
    )
}

/// `name:value,name:value`.
fn headers(text: &str) -> Result<Vec<(Str, Option<Bytes>)>, Trouble> {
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
        Trouble::wrong("Headers must have the form name:value, separated by commas.")
    })
}
