//! Browses and searches the records of a topic. Results are streamed as they are found, and the search stops when the
//! page is closed.

pub mod file;
pub mod filter;
pub mod produce;
pub mod reader;
pub mod render;
mod search;
mod transactions;
mod unescape;

use std::io;

use maud::{Markup, html};
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_web::{Pairs, ChunkSender, path};

use super::topic::tabs;
use crate::queries;
use crate::parts::{bytes, choice, count, field, many, search as search_form, error_banner};
use crate::schemas;
use crate::page_error::PageError;
use crate::visit::{Page, PageResponse, PageContext};
use filter::{START_POSITIONS, RecordFilter};
use render::{FORMATS, Format};
use search::{StopReason, Search};

const TAB: &str = "records";
pub const PAGE: Page = Page {
    path: "/topics/{}/records",
    name: None,
    show: |visit| Box::pin(show(visit)),
};

const TABLE: &str = "<div class=\"scrolls\" tabindex=\"0\"><table class=\"records\"><thead><tr>\
                     <th scope=\"col\" class=\"number\">Partition</th><th scope=\"col\" class=\"number\">Offset</th>\
                     <th scope=\"col\">Time</th><th scope=\"col\">Key</th><th scope=\"col\">Value</th></tr></thead><tbody>";
/// The offsets of more partitions make a link too long.
const LINK_BYTES_MAX: usize = 4000;
const TABLE_END: &str = "</tbody></table></div>";

async fn show(mut visit: PageContext) -> Result<PageResponse, PageError> {
    let name = visit.names[0].clone();
    let topic = queries::topic(&mut visit.client, &name).await?;
    let filter = RecordFilter::of(&visit)?;
    let form = Format::of(visit.field("as"));
    let decodes = matches!(form, Format::Auto | Format::Json);
    let registry = if decodes {
        schemas::url(&visit.session)
    } else {
        ""
    };
    let (fields, line) = (
        fields(&visit, &name, &topic),
        line(&visit, &name, &filter, registry),
    );
    let (query, title) = (visit.query.clone(), name.clone());
    let search = Search::begin(visit.client, visit.session, &topic, filter).await?;
    let search = search.decoding(decodes);
    let head = html! {
        (tabs(&name, TAB))
        div.filters { (fields) }
        div.toolbar.slim { (line) (download(&search, &name, &query)) }
    };
    let grow = move |pieces: ChunkSender| -> std::pin::Pin<Box<dyn Future<Output = io::Result<()>>>> {
        Box::pin(async move {
            pieces.send(head.into_string()).await?;
            found(search, &name, form, &query, &pieces).await
        })
    };
    Ok(PageResponse::Streamed(title, Box::new(grow)))
}

async fn found(
    mut search: Search,
    topic: &str,
    form: Format,
    query: &Pairs,
    pieces: &ChunkSender,
) -> io::Result<()> {
    pieces.send(TABLE).await?;
    let ended = loop {
        match search.next().await {
            Ok(Ok(record)) => {
                let row = render::row(topic, &record, search.outcome(&record).await, form);
                pieces.send(row.into_string()).await?
            }
            Ok(Err(end)) => break Ok(end),
            Err(error) => break Err(error),
        }
    };
    pieces.send(TABLE_END).await?;
    let below = match ended {
        Ok(end) => summary(&search, end, topic, query),
        Err(error) => error_banner(&error),
    };
    pieces.send(below.into_string()).await
}

fn fields(visit: &PageContext, name: &str, topic: &MetadataResponseTopic) -> Markup {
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
        (choice("Start at", "from", &START_POSITIONS, visit.field("from")))
        (field("Offset or time", "at", visit.field("at"), "17, 15m, 2026-12-24 18:00"))
        (choice("Partition", "partition", &partitions, visit.field("partition")))
        (field("Key contains", "key", visit.field("key"), ""))
        (field("Value contains", "value", visit.field("value"), ""))
        (field("Header contains", "header", visit.field("header"), "name: value"))
        (choice("Format", "as", &FORMATS, visit.field("as")))
    };
    search_form(&page, "Show", fields)
}

fn line(visit: &PageContext, topic: &str, filter: &RecordFilter, registry: &str) -> Markup {
    let (partition, offset) = filter.single_start();
    let beginning = if filter.is_from_the_beginning() {
        "yes"
    } else {
        ""
    };
    let rest = "--topic {topic}[ --partition {partition}][ --offset {offset}][?beginning  --from-beginning]\
                [ --schema-registry {registry} --logical-types] --formatter-property print.key=true";
    let values = [
        ("topic", topic),
        ("partition", &partition),
        ("offset", &offset),
        ("beginning", beginning),
        ("registry", registry),
    ];
    visit.tools.line("kafka-console-consumer", rest, &values)
}

/// The query with another start position.
fn starting_at(query: &Pairs, (from, at): (&str, String)) -> Pairs {
    let mut query = query.clone();
    query
        .0
        .retain(|(name, _)| !["from", "at", "done"].contains(&name.as_str()));
    query
        .0
        .extend([("from".into(), from.into()), ("at".into(), at)]);
    query
}

/// The link names the start offsets, so that records that arrive later do not displace those on the page.
fn download(search: &Search, topic: &str, query: &Pairs) -> Markup {
    let Some(start) = search.further() else {
        return html! { span.badge.good { "live" } };
    };
    let pinned = starting_at(query, start).encode();
    let query = if pinned.len() <= LINK_BYTES_MAX {
        pinned
    } else {
        query.encode()
    };
    let file = path(&["topics", topic, "records.jsonl"]);
    html! { a.button href={ (file) "?" (query) } download title="These records as JSON lines" { "Download" } }
}

/// The progress of the search, and a link that continues it.
fn summary(search: &Search, end: StopReason, topic: &str, query: &Pairs) -> Markup {
    let scanned = &search.scanned;
    let page = path(&["topics", topic, TAB]);
    let further = search.further();
    let further = further.map(|start| format!("{page}?{}", starting_at(query, start).encode()));
    html! {
        p role="status" {
            (many(scanned.found, "record")) " found in " (count(scanned.records as i64)) " scanned (" (bytes(scanned.bytes as i64)) "). "
            @match end {
                StopReason::Exhausted => "There are no more records.",
                StopReason::PageFull => "There may be more records.",
                StopReason::Limit => "The search reached its limit.",
            }
            @if let (Some(further), StopReason::PageFull | StopReason::Limit) = (further, end) { " " a.button href=(further) { "Continue" } }
        }
    }
}
