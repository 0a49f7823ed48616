//! Browses and searches the records of a topic. Results are streamed as they are found, and the search stops when the
//! page is closed.

pub mod file;
pub mod filter;
mod integers;
mod json_line;
mod newest_first;
pub mod produce;
mod produce_command;
pub mod reader;
pub mod render;
mod search;
mod search_text;
mod send_again;
pub mod single;
pub mod transactions;
mod window_reader;
mod writer;

use std::io;

use maud::{Html, html};
use milena_client::dead_letter;
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_web::{ChunkSender, Pairs, path};

use super::topic::tabs;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    CommandLines, checkbox, dropdown, empty_state, error_banner, field, format_bytes, format_count,
    hidden_field, no_matches, pluralize, search_form,
};
use crate::queries;
use crate::schemas;
use filter::{RecordFilter, START_POSITIONS, StartPosition};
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
/// Proxies reject much longer links, so the offsets of more partitions are sent as a form.
const LINK_BYTES_MAX: usize = 4000;
const IGNORED_ENTRY: &str =
    "To use the offset or time that you entered, choose Offset or Time under Start at.";
const TABLE_END: &str = "</tbody></table></div>";

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let name = ctx.params[0].clone();
    let topic = queries::topic_metadata(&mut ctx.client, &name).await?;
    let head = html! { (tabs(&name, TAB)) div.filters { (filter_form(&ctx, &name, &topic)) } };
    match start_search(ctx, name.clone(), &topic, head.clone()).await {
        Err(error) => {
            let body = html! { (head) (error_banner(&error)) };
            Ok(PageResponse::Rejected(error.status, name, body))
        }
        streamed => streamed,
    }
}

async fn start_search(
    ctx: PageContext,
    name: String,
    topic: &MetadataResponseTopic,
    head: Html,
) -> Result<PageResponse, PageError> {
    let filter = RecordFilter::from_page(&ctx)?;
    let format = Format::from_name(ctx.field("as"));
    let decodes_schemas = matches!(format, Format::Auto | Format::Json);
    let registry = if decodes_schemas {
        schemas::url(&ctx.session)
    } else {
        ""
    };
    let query = ctx.form.as_ref().unwrap_or(&ctx.query).clone();
    let resume = Resume {
        query,
        form_token: ctx.session.form_token.clone(),
    };
    let title = name.clone();
    let ignores_entry = !ctx.field("at").is_empty() && !filter.start.is_entered();
    let search =
        RecordSearch::begin(ctx.client, ctx.session.clone(), topic, filter.clone()).await?;
    let search = search.with_schema_decoding(decodes_schemas);
    let line = consumer_command(&ctx.commands, &name, &filter, &search, registry);
    let head = html! {
        (head)
        @if ignores_entry { (error_banner(&PageError::bad_request(IGNORED_ENTRY))) }
        div.toolbar.slim { (line) (download_button(&search, &name, &resume)) }
        (command_limits(&filter))
        @if filter.start == StartPosition::Live { p.soft { "New records appear below as they are produced." } }
    };
    let replay_hint = send_again::replay_hint(&ctx.commands, &name);
    let stream =
        move |chunks: ChunkSender| -> std::pin::Pin<Box<dyn Future<Output = io::Result<()>>>> {
            Box::pin(async move {
                chunks.send(head.into_string()).await?;
                stream_results(search, &name, format, &resume, replay_hint, &chunks).await
            })
        };
    Ok(PageResponse::Streamed(title, Box::new(stream)))
}

async fn stream_results(
    mut search: RecordSearch,
    topic: &str,
    format: Format,
    resume: &Resume,
    replay_hint: Html,
    chunks: &ChunkSender,
) -> io::Result<()> {
    chunks.send(TABLE_START).await?;
    let mut has_dead_letters = false;
    let result = loop {
        match search.next().await {
            Ok(Ok(record)) => {
                has_dead_letters |= dead_letter::has_origin_header(&record);
                let row = render::row(&record, search.transaction_outcome(&record).await, format);
                chunks.send(row.into_string()).await?
            }
            Ok(Err(stop_reason)) => break Ok(stop_reason),
            Err(error) => break Err(error),
        }
    };
    let footer = match result {
        Ok(stop_reason) => search_summary(&search, stop_reason, topic, resume),
        Err(error) => error_banner(&error),
    };
    // After an error, the search may hold more memory than it has counted, so it must not wait for the browser.
    drop(search);
    chunks.send(TABLE_END).await?;
    let footer = html! { (footer) @if has_dead_letters { (replay_hint) } };
    chunks.send(footer.into_string()).await
}

fn filter_form(ctx: &PageContext, name: &str, topic: &MetadataResponseTopic) -> Html {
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
        (checkbox("Exact key", "exact-key", !ctx.field("exact-key").is_empty()))
        (field("Value contains", "value", ctx.field("value"), ""))
        (field("Header contains", "header", ctx.field("header"), "name: value"))
        (dropdown("Format", "as", &FORMATS, ctx.field("as")))
        (integers::checkboxes(ctx))
    };
    search_form(&page, "Show", fields)
}

/// The console consumer accepts an offset only for a single partition.
fn consumer_command(
    commands: &CommandLines,
    topic: &str,
    filter: &RecordFilter,
    search: &RecordSearch,
    registry: &str,
) -> Html {
    let partition = filter
        .partition
        .map(|id| id.to_string())
        .unwrap_or_default();
    let position = filter
        .partition
        .and_then(|id| search.positions().remove(&id));
    let (offset, beginning) = match (&filter.start, position) {
        (StartPosition::Live, _) => (String::new(), ""),
        _ if partition.is_empty() => (String::new(), "yes"),
        (StartPosition::Newest, _) | (_, None) => ("earliest".into(), ""),
        (_, Some(offset)) => (offset.to_string(), ""),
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
    commands.line("kafka-console-consumer", arguments, &values)
}

/// Names the parts of the form for which the console consumer has no option.
fn command_limits(filter: &RecordFilter) -> Html {
    html! {
        @let ignores_start = filter.start.is_entered() && filter.partition.is_none();
        @let ignores_filters = filter.has_search_text() || !filter.integers.is_empty();
        @if ignores_start || ignores_filters {
            p.soft {
                @if ignores_start { "The command reads from the beginning, unless you select a partition. " }
                @if ignores_filters { "The command does not search, and does not decode integers." }
            }
        }
    }
}

/// What is needed to repeat the page's search from other offsets.
struct Resume {
    query: Pairs,
    form_token: String,
}

impl Resume {
    fn button(&self, path: &str, positions: String, label: &str, is_download: bool) -> Html {
        let mut query = self.query.clone();
        let is_kept = |name: &str| !["positions", "done", "form-token"].contains(&name);
        query.0.retain(|(name, _)| is_kept(name));
        query.0.push(("positions".into(), positions));
        let link = format!("{path}?{}", query.encode());
        let title = is_download.then_some("These records as JSON lines");
        html! {
            @if link.len() <= LINK_BYTES_MAX {
                a.button href=(link) download[is_download] title=[title] { (label) }
            } @else {
                form method="post" action=(path) {
                    (hidden_field("form-token", &self.form_token))
                    @for (name, value) in &query.0 { (hidden_field(name, value)) }
                    button.second title=[title] { (label) }
                }
            }
        }
    }
}

/// It names the start offsets, so that records that arrive later do not displace those on the page.
fn download_button(search: &RecordSearch, topic: &str, resume: &Resume) -> Html {
    let Some(start) = search.continuation() else {
        return html! { span.badge.good { "live" } };
    };
    let file = path(&["topics", topic, "records.jsonl"]);
    resume.button(&file, start, "Download", true)
}

/// The progress of the search, and a button that continues it.
fn search_summary(
    search: &RecordSearch,
    stop_reason: StopReason,
    topic: &str,
    resume: &Resume,
) -> Html {
    let scanned = &search.scanned;
    let page = path(&["topics", topic, TAB]);
    let continuation = search
        .continuation()
        .filter(|_| stop_reason != StopReason::Exhausted);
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
        }
        @if let Some(positions) = continuation { (resume.button(&page, positions, "Continue", false)) }
        @else if scanned.matches == 0 && stop_reason == StopReason::Exhausted && search.offline_partitions == 0 {
            @if search.is_topic_empty {
                (empty_state("This topic is empty.", html! { a.button href=(path(&["topics", topic, "new-record"])) { "Produce a record" } }))
            } @else {
                (no_matches("record", &page))
            }
        }
    }
}
