//! Records as a file: one line of JSON each for those that a search finds, or the bytes of one key or value.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_client::consumer::ConsumerRecord;
use milena_web::{Body, Response};
use serde_json::{Value, json};

use super::search::Search;
use super::wanted::{From, RecordFilter};
use crate::ask;
use crate::trouble::Trouble;
use crate::visit::{Page, Shown, Visit};

pub const PAGE: Page = Page {
    path: "/topics/{}/records.jsonl",
    name: None,
    show: |visit| Box::pin(show(visit)),
};

async fn show(mut visit: Visit) -> Result<Shown, Trouble> {
    let name = visit.names[0].clone();
    let topic = ask::topic(&mut visit.client, &name).await?;
    let mut wanted = RecordFilter::of(&visit)?;
    let part = visit.field("part").to_owned();
    if !part.is_empty() {
        let offset = visit.field("offset");
        wanted.from = From::Offset(
            offset
                .parse()
                .map_err(|_| Trouble::wrong(format!("{offset:?} is no offset.")))?,
        );
    }
    let from = wanted.from.clone();
    let decodes = part.is_empty() && matches!(visit.field("as"), "" | "json");
    let search = Search::begin(visit.client, visit.session, &topic, wanted).await?;
    let mut search = search.decoding(decodes);
    if !part.is_empty() {
        return one(&mut search, &name, &part, &from).await;
    }
    if from == From::Live {
        return Err(Trouble::wrong(
            "A file has an end, and live records have none.",
        ));
    }
    let lines = Body::made(|pieces| async move {
        while let Ok(record) = search
            .next()
            .await
            .map_err(|why| io::Error::other(why.why))?
        {
            pieces.send(line(&record)).await?;
        }
        Ok(())
    });
    let response = Response::new(200, "application/x-ndjson", lines);
    Ok(Shown::Other(named(response, &format!("{name}.jsonl"))))
}

/// The key or value of the record at an offset.
async fn one(search: &mut Search, topic: &str, part: &str, from: &From) -> Result<Shown, Trouble> {
    let gone = || Trouble::not_there("This record is not there any more.");
    let record = search.next().await?.map_err(|_| gone())?;
    // Where it was deleted, the search finds a later one.
    if *from != From::Offset(record.offset) {
        return Err(gone());
    }
    let file = format!("{topic}-{}-{}-{part}", record.partition, record.offset);
    let bytes = if part == "key" {
        record.key
    } else {
        record.value
    };
    let response = Response::new(200, "application/octet-stream", bytes.unwrap_or_default());
    Ok(Shown::Other(named(response, &file)))
}

/// Topics have no letters in their names that a header could not have.
fn named(response: Response, file: &str) -> Response {
    response.with(
        "content-disposition",
        &format!("attachment; filename=\"{file}\""),
    )
}

fn line(record: &ConsumerRecord) -> String {
    let bytes = |bytes: Option<&[u8]>| match bytes.map(std::str::from_utf8) {
        None => Value::Null,
        Some(Ok(text)) => text.into(),
        Some(Err(_)) => json!({ "base64": STANDARD.encode(bytes.unwrap_or_default()) }),
    };
    let headers = record.headers.iter();
    let headers = headers.map(|header| json!([header.name(), bytes(header.value.as_deref())]));
    let fields = json!({
        "partition": record.partition,
        "offset": record.offset,
        "timestamp": record.timestamp,
        "key": bytes(record.key.as_deref()),
        "value": bytes(record.value.as_deref()),
        "headers": headers.collect::<Vec<_>>(),
    });
    format!("{fields}\n")
}
