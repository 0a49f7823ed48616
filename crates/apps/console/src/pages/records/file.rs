//! Downloads: the results of a search as JSON lines, or the bytes of one key or value.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use milena_client::consumer::ConsumerRecord;
use milena_web::{Body, Response};
use serde_json::{Value, json};

use super::filter::{StartPosition, RecordFilter};
use super::search::Search;
use super::transactions::Outcome;
use crate::queries;
use crate::page_error::PageError;
use crate::visit::{Page, PageResponse, PageContext};

pub const PAGE: Page = Page {
    path: "/topics/{}/records.jsonl",
    name: None,
    show: |visit| Box::pin(show(visit)),
};

async fn show(mut visit: PageContext) -> Result<PageResponse, PageError> {
    let name = visit.names[0].clone();
    let topic = queries::topic(&mut visit.client, &name).await?;
    let mut filter = RecordFilter::of(&visit)?;
    let part = visit.field("part").to_owned();
    if !part.is_empty() {
        let offset = visit.field("offset");
        filter.from = StartPosition::Offset(
            offset
                .parse()
                .map_err(|_| PageError::wrong(format!("{offset:?} is not a valid offset.")))?,
        );
    }
    let from = filter.from.clone();
    let decodes = part.is_empty() && matches!(visit.field("as"), "" | "json");
    let search = Search::begin(visit.client, visit.session, &topic, filter).await?;
    let mut search = search.decoding(decodes);
    if !part.is_empty() {
        return one(&mut search, &name, &part, &from).await;
    }
    if from == StartPosition::Live {
        return Err(PageError::wrong("A live view cannot be downloaded."));
    }
    let lines = Body::made(|pieces| async move {
        while let Ok(record) = search
            .next()
            .await
            .map_err(|error| io::Error::other(error.message))?
        {
            let outcome = search.outcome(&record).await;
            pieces.send(line(&record, outcome)).await?;
        }
        Ok(())
    });
    let response = Response::new(200, "application/x-ndjson", lines);
    Ok(PageResponse::Other(named(response, &format!("{name}.jsonl"))))
}

/// The key or value of the record at an offset.
async fn one(search: &mut Search, topic: &str, part: &str, from: &StartPosition) -> Result<PageResponse, PageError> {
    let deleted = || PageError::not_there("This record no longer exists.");
    let record = search.next().await?.map_err(|_| deleted())?;
    // If it was deleted, the search finds a later one.
    if *from != StartPosition::Offset(record.offset) {
        return Err(deleted());
    }
    if record.omitted_bytes.is_some() {
        return Err(PageError::wrong(
            "This record is too large for the console. Read it with a consumer.",
        ));
    }
    let file = format!("{topic}-{}-{}-{part}", record.partition, record.offset);
    let bytes = if part == "key" {
        record.key
    } else {
        record.value
    };
    let response = Response::new(200, "application/octet-stream", bytes.unwrap_or_default());
    Ok(PageResponse::Other(named(response, &file)))
}

/// Topic names contain only characters that are valid in an HTTP header.
fn named(response: Response, file: &str) -> Response {
    response.with(
        "content-disposition",
        &format!("attachment; filename=\"{file}\""),
    )
}

fn line(record: &ConsumerRecord, outcome: Option<Outcome>) -> String {
    if let Some(bytes) = record.omitted_bytes {
        let (partition, offset) = (record.partition, record.offset);
        let fields = json!({ "partition": partition, "offset": offset, "omitted_bytes": bytes });
        return format!("{fields}\n");
    }
    let bytes = |bytes: Option<&[u8]>| match bytes.map(std::str::from_utf8) {
        None => Value::Null,
        Some(Ok(text)) => text.into(),
        Some(Err(_)) => json!({ "base64": STANDARD.encode(bytes.unwrap_or_default()) }),
    };
    let headers = record.headers.iter();
    let headers = headers.map(|header| json!([header.name(), bytes(header.value.as_deref())]));
    let mut fields = json!({
        "partition": record.partition,
        "offset": record.offset,
        "timestamp": record.timestamp,
        "key": bytes(record.key.as_deref()),
        "value": bytes(record.value.as_deref()),
        "headers": headers.collect::<Vec<_>>(),
    });
    if let Some(outcome) = outcome {
        fields["transaction"] = outcome.name().into();
    }
    format!("{fields}\n")
}
