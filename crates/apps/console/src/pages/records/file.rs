//! Downloads: all results of a search as JSON lines, or the bytes of one key, value or header.

use std::io;
use std::mem::take;

use milena_search::json_line::JsonLine;
use milena_search::{Event, Order};
use milena_web::{Body, ChunkSender, Response};

use super::filter::{self, parse_number};
use super::search::{PageSearch, first_record_from};
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;

pub const PAGE: Page = Page {
    path: "/topics/{}/records.jsonl",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

/// The part that is the value as the page shows it, with its schema decoded.
pub const DECODED_VALUE: &str = "decoded-value";

async fn show(ctx: PageContext) -> Result<PageResponse, PageError> {
    let name = ctx.params[0].clone();
    if !ctx.field("part").is_empty() {
        return download_part(ctx, &name).await;
    }
    let query = filter::query(&ctx, &name)?;
    if query.order == Order::Follow {
        return Err(PageError::bad_request("A live view cannot be downloaded."));
    }
    let decodes_schemas = filter::decodes_schemas(&ctx);
    let mut search = PageSearch::begin(ctx.client, ctx.session, query, decodes_schemas).await?;

    // The first read precedes the response, so that a missing permission is reported with its status.
    let mut first = Event::Progress;
    while matches!(first, Event::Progress) && search.search.counts.records == 0 {
        search.require_all_partitions()?;
        first = search.next_event().await?;
    }
    search.require_all_partitions()?;
    let lines = Body::from_task(|chunks| async move { send_lines(search, first, &chunks).await });
    let response = Response::new(200, "application/x-ndjson", lines);
    Ok(PageResponse::Raw(as_attachment(
        response,
        &format!("{name}.jsonl"),
    )))
}

/// An error breaks the download off, so that the browser does not present an incomplete file as complete.
async fn send_lines(
    mut search: PageSearch,
    mut event: Event,
    chunks: &ChunkSender,
) -> io::Result<()> {
    let failed = |error: PageError| io::Error::other(error.message);
    let mut buffer = String::new();
    loop {
        search.require_all_partitions().map_err(failed)?;
        match event {
            Event::Found(found) => {
                let mut line = JsonLine::new(&found);
                while let Some(piece) = line.write(&mut buffer) {
                    chunks.send(piece).await?;
                }
            }
            Event::Progress if buffer.is_empty() => {}
            Event::Progress => chunks.send(take(&mut buffer)).await?,
            Event::Exhausted | Event::LimitReached => return chunks.send(buffer).await,
        }
        event = search.next_event().await.map_err(failed)?;
    }
}

/// A part of the record at an offset: `key`, `value`, [`DECODED_VALUE`], or a header by its index, such as `header-0`.
async fn download_part(ctx: PageContext, topic: &str) -> Result<PageResponse, PageError> {
    let part = ctx.field("part").to_owned();
    let offset = parse_number(ctx.field("offset"), "offset")?;
    let partition = filter::parse_partition(ctx.field("partition"))?;
    let mut query = first_record_from(topic, partition.unwrap_or_default(), offset);
    query.filter.integers.values = !ctx.field("integer-values").is_empty();
    let mut search =
        PageSearch::begin(ctx.client, ctx.session, query, part == DECODED_VALUE).await?;

    // If it was deleted, the search finds a later one.
    let record = search.next_match().await?.map(|found| found.record);
    let record = record.filter(|record| record.offset == offset);
    let record = record.ok_or_else(|| PageError::not_found("This record no longer exists."))?;
    if record.omitted_bytes.is_some() {
        return Err(PageError::bad_request(
            "This record is too large for the console. Read it with a consumer.",
        ));
    }
    let file = format!("{topic}-{}-{}-{part}", record.partition, record.offset);
    let bytes = match part.strip_prefix("header-") {
        Some(index) => {
            let header = record.headers.get(parse_number::<usize>(index, "header")?);
            let header =
                header.ok_or_else(|| PageError::not_found("The record has no such header."))?;
            header.value.clone()
        }
        None if part == "key" => record.key,
        None => record.value,
    };
    let body = Body::with_guard(bytes.unwrap_or_default(), search.search.into_held());
    let response = Response::new(200, "application/octet-stream", body);
    Ok(PageResponse::Raw(as_attachment(response, &file)))
}

/// Topic names contain only characters that are valid in an HTTP header.
fn as_attachment(response: Response, file: &str) -> Response {
    response.with(
        "content-disposition",
        &format!("attachment; filename=\"{file}\""),
    )
}
