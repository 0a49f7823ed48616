//! Browses and searches the records of a topic. Results are streamed as they are found, and the search stops when the
//! page is closed.

pub mod file;
pub mod filter;
mod integers;
mod newest_first;
pub mod produce;
mod produce_command;
pub mod reader;
pub mod render;
mod search;
mod transactions;
mod unescape;

use std::io;

use maud::{Markup, html};
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_web::{ChunkSender, Pairs, path};

use super::topic::tabs;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    dropdown, error_banner, field, format_bytes, format_count, pluralize, search_form,
};
use crate::queries;
use crate::schemas;
use filter::{RecordFilter, START_POSITIONS};
use render::{FORMATS, Format};
use search::{RecordSearch, StopReason};

const TAB: &str = "records";
pub const PAGE: Page = Page {
    path: "/topics/{}/records",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

const TABLE_START: &str = "<div class=\"scrolls\" tabindex=\"0\"><table class=\"records\"><thead><tr>\
                     <th scope=\"col\" class=\"number\">Partition</th><th scope=\"col\" class=\"number\">Offset</th>\
                     <th scope=\"col\">Time</th><th scope=\"col\">Key</th><th scope=\"col\">Value</th></tr></thead><tbody>";
/// The offsets of more partitions make a link too long.
const LINK_BYTES_MAX: usize = 4000;
const TABLE_END: &str = "</tbody></table></div>";

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let name = ctx.params[0].clone();
    let topic = queries::topic_metadata(&mut ctx.client, &name).await?;
    let filter = RecordFilter::from_page(&ctx)?;
    let format = Format::from_name(ctx.field("as"));
    let decodes_schemas = matches!(format, Format::Auto | Format::Json);
    let registry = if decodes_schemas {
        schemas::url(&ctx.session)
    } else {
        ""
    };
    let (fields, line) = (
        filter_form(&ctx, &name, &topic),
        consumer_command(&ctx, &name, &filter, registry),
    );
    let (query, title) = (ctx.query.clone(), name.clone());
    let search = RecordSearch::begin(ctx.client, ctx.session, &topic, filter).await?;
    let search = search.with_schema_decoding(decodes_schemas);
    let head = html! {
        (tabs(&name, TAB))
        div.filters { (fields) }
        div.toolbar.slim { (line) (download_link(&search, &name, &query)) }
    };
    let stream =
        move |chunks: ChunkSender| -> std::pin::Pin<Box<dyn Future<Output = io::Result<()>>>> {
            Box::pin(async move {
                chunks.send(head.into_string()).await?;
                stream_results(search, &name, format, &query, &chunks).await
            })
        };
    Ok(PageResponse::Streamed(title, Box::new(stream)))
}

async fn stream_results(
    mut search: RecordSearch,
    topic: &str,
    format: Format,
    query: &Pairs,
    chunks: &ChunkSender,
) -> io::Result<()> {
    chunks.send(TABLE_START).await?;
    let result = loop {
        match search.next().await {
            Ok(Ok(record)) => {
                let row = render::row(
                    topic,
                    &record,
                    search.transaction_outcome(&record).await,
                    format,
                );
                chunks.send(row.into_string()).await?
            }
            Ok(Err(stop_reason)) => break Ok(stop_reason),
            Err(error) => break Err(error),
        }
    };
    chunks.send(TABLE_END).await?;
    let footer = match result {
        Ok(stop_reason) => search_summary(&search, stop_reason, topic, query),
        Err(error) => error_banner(&error),
    };
    chunks.send(footer.into_string()).await
}

fn filter_form(ctx: &PageContext, name: &str, topic: &MetadataResponseTopic) -> Markup {
    let mut numbers: Vec<i32> = topic.partitions.iter().map(|p| p.partition_index).collect();
    numbers.sort_unstable();
    let numbers: Vec<String> = numbers.iter().map(i32::to_string).collect();
    let mut partitions = vec![("", "all")];
    partitions.extend(
        numbers
            .iter()
            .map(|number| (number.as_str(), number.as_str())),
    );
    let page = path(&["topics", name, TAB]);
    let fields = html! {
        (dropdown("Start at", "from", &START_POSITIONS, ctx.field("from")))
        (field("Offset or time", "at", ctx.field("at"), "17, 15m, 2026-12-24 18:00"))
        (dropdown("Partition", "partition", &partitions, ctx.field("partition")))
        (field("Key contains", "key", ctx.field("key"), ""))
        (field("Value contains", "value", ctx.field("value"), ""))
        (field("Header contains", "header", ctx.field("header"), "name: value"))
        (dropdown("Format", "as", &FORMATS, ctx.field("as")))
        (integers::checkboxes(ctx))
    };
    search_form(&page, "Show", fields)
}

fn consumer_command(
    ctx: &PageContext,
    topic: &str,
    filter: &RecordFilter,
    registry: &str,
) -> Markup {
    let (partition, offset) = filter.start_arguments();
    let beginning = if filter.is_from_the_beginning() {
        "yes"
    } else {
        ""
    };
    let arguments = "--topic {topic}[ --partition {partition}][ --offset {offset}][?beginning  --from-beginning]\
                [ --schema-registry {registry} --logical-types] --formatter-property print.key=true";
    let values = [
        ("topic", topic),
        ("partition", &partition),
        ("offset", &offset),
        ("beginning", beginning),
        ("registry", registry),
    ];
    ctx.commands
        .line("kafka-console-consumer", arguments, &values)
}

/// The query that continues a search at these offsets.
fn with_positions(query: &Pairs, positions: String) -> Pairs {
    let mut query = query.clone();
    let is_kept = |name: &str| !["positions", "done"].contains(&name);
    query.0.retain(|(name, _)| is_kept(name));
    query.0.push(("positions".into(), positions));
    query
}

/// The link names the start offsets, so that records that arrive later do not displace those on the page.
fn download_link(search: &RecordSearch, topic: &str, query: &Pairs) -> Markup {
    let Some(start) = search.continuation() else {
        return html! { span.badge.good { "live" } };
    };
    let pinned_query = with_positions(query, start).encode();
    let query = if pinned_query.len() <= LINK_BYTES_MAX {
        pinned_query
    } else {
        query.encode()
    };
    let file = path(&["topics", topic, "records.jsonl"]);
    html! { a.button href={ (file) "?" (query) } download title="These records as JSON lines" { "Download" } }
}

/// The progress of the search, and a link that continues it.
fn search_summary(
    search: &RecordSearch,
    stop_reason: StopReason,
    topic: &str,
    query: &Pairs,
) -> Markup {
    let scanned = &search.scanned;
    let page = path(&["topics", topic, TAB]);
    let continuation = search.continuation();
    let continuation =
        continuation.map(|start| format!("{page}?{}", with_positions(query, start).encode()));
    html! {
        p role="status" {
            (pluralize(scanned.matches, "record")) " found in " (format_count(scanned.records as i64)) " scanned (" (format_bytes(scanned.bytes as i64)) "). "
            @match stop_reason {
                StopReason::Exhausted if search.offline_partitions > 0 => {},
                StopReason::Exhausted => "There are no more records.",
                StopReason::PageFull => "There may be more records.",
                StopReason::ScanLimit => "The search reached its limit.",
            }
            @if search.is_unordered { " Partitions that it did not reach may have newer records." }
            @if search.offline_partitions > 0 { " " (pluralize(search.offline_partitions, "partition")) " without a leader could not be searched." }
            @if let (Some(continuation), StopReason::PageFull | StopReason::ScanLimit) = (continuation, stop_reason) { " " a.button href=(continuation) { "Continue" } }
        }
    }
}
