//! Browses and searches the records of a topic. Results are streamed as they are found, and the search stops when the
//! page is closed.

pub mod file;
pub mod filter;
pub mod produce;
pub mod reader;
pub mod render;
mod search;

use std::io;

use maud::{Markup, html};
use milena_protocol::metadata_response::MetadataResponseTopic;
use milena_web::{Pairs, Pieces, path};

use super::topic::tabs;
use crate::ask;
use crate::parts::{Tools, bytes, choice, count, field, many, search as search_form, trouble};
use crate::trouble::Trouble;
use crate::visit::{Page, Shown, Visit};
use filter::{FROM, RecordFilter};
use render::{FORMS, Form};
use search::{End, Search};

const HERE: &str = "records";
pub const PAGE: Page = Page {
    path: "/topics/{}/records",
    name: None,
    show: |visit| Box::pin(show(visit)),
};

const TABLE: &str = "<div class=\"scrolls\" tabindex=\"0\"><table><thead><tr><th scope=\"col\" class=\"number\">Partition</th>\
                     <th scope=\"col\" class=\"number\">Offset</th><th scope=\"col\">Time</th><th scope=\"col\">Key</th>\
                     <th scope=\"col\">Value</th></tr></thead><tbody>";
const TABLE_END: &str = "</tbody></table></div>";

async fn show(mut visit: Visit) -> Result<Shown, Trouble> {
    let name = visit.names[0].clone();
    let topic = ask::topic(&mut visit.client, &name).await?;
    let filter = RecordFilter::of(&visit)?;
    let form = Form::of(visit.field("as"));
    let head = html! {
        (tabs(&name, HERE))
        (fields(&visit, &name, &topic))
        (line(&visit.tools, &name, &filter))
    };
    let (query, title) = (visit.query.clone(), name.clone());
    let search = Search::begin(visit.client, visit.session, &topic, filter).await?;
    let search = search.decoding(matches!(form, Form::Any | Form::Json));
    let grow = move |pieces: Pieces| -> std::pin::Pin<Box<dyn Future<Output = io::Result<()>>>> {
        Box::pin(async move {
            pieces.send(head.into_string()).await?;
            found(search, &name, form, &query, &pieces).await
        })
    };
    Ok(Shown::Growing(title, Box::new(grow)))
}

async fn found(
    mut search: Search,
    topic: &str,
    form: Form,
    query: &Pairs,
    pieces: &Pieces,
) -> io::Result<()> {
    pieces.send(TABLE).await?;
    let ended = loop {
        match search.next().await {
            Ok(Ok(record)) => {
                pieces
                    .send(render::row(topic, &record, form).into_string())
                    .await?
            }
            Ok(Err(end)) => break Ok(end),
            Err(why) => break Err(why),
        }
    };
    pieces.send(TABLE_END).await?;
    let below = match ended {
        Ok(end) => summary(&search, end, topic, query),
        Err(why) => trouble(&why),
    };
    pieces.send(below.into_string()).await
}

fn fields(visit: &Visit, name: &str, topic: &MetadataResponseTopic) -> Markup {
    let mut numbers: Vec<i32> = topic.partitions.iter().map(|p| p.partition_index).collect();
    numbers.sort_unstable();
    let numbers: Vec<String> = numbers.iter().map(i32::to_string).collect();
    let mut partitions = vec![("", "all")];
    partitions.extend(
        numbers
            .iter()
            .map(|number| (number.as_str(), number.as_str())),
    );
    let page = path(&["topics", name, HERE]);
    let fields = html! {
        (choice("Start at", "from", &FROM, visit.field("from")))
        (field("Offset or time", "at", visit.field("at"), "17, 15m, 2026-12-24 18:00"))
        (choice("Partition", "partition", &partitions, visit.field("partition")))
        (field("Key contains", "key", visit.field("key"), ""))
        (field("Value contains", "value", visit.field("value"), ""))
        (field("Header contains", "header", visit.field("header"), "name: value"))
        (choice("Format", "as", &FORMS, visit.field("as")))
    };
    search_form(&page, "Show", fields)
}

fn line(tools: &Tools, topic: &str, filter: &RecordFilter) -> Markup {
    let (partition, offset) = filter.single_start();
    let beginning = if filter.is_from_the_beginning() {
        "yes"
    } else {
        ""
    };
    let rest = "--topic {topic}[ --partition {partition}][ --offset {offset}][?beginning  --from-beginning] --formatter-property print.key=true";
    let values = [
        ("topic", topic),
        ("partition", &partition),
        ("offset", &offset),
        ("beginning", beginning),
    ];
    tools.line("kafka-console-consumer", rest, &values)
}

/// The progress of the search, and a link that continues it.
fn summary(search: &Search, end: End, topic: &str, query: &Pairs) -> Markup {
    let scanned = &search.scanned;
    let further = search.further().map(|(from, at)| {
        let mut query = query.clone();
        query
            .0
            .retain(|(name, _)| !["from", "at", "done"].contains(&name.as_str()));
        query
            .0
            .extend([("from".into(), from.into()), ("at".into(), at)]);
        format!("{}?{}", path(&["topics", topic, HERE]), query.encode())
    });
    let mut same = query.clone();
    same.0.retain(|(name, _)| name != "done");
    html! {
        p role="status" {
            (many(scanned.found, "record")) " found in " (count(scanned.records as i64)) " scanned (" (bytes(scanned.bytes as i64)) "). "
            @match end {
                End::All => "There are no more records.",
                End::Enough => "There may be more records.",
                End::Limit => "The search reached its limit.",
            }
            @if let (Some(further), End::Enough | End::Limit) = (further, end) { " " a href=(further) { "Continue" } }
        }
        @if scanned.found > 0 { p { a href={ (path(&["topics", topic, "records.jsonl"])) "?" (same.encode()) } download { "Download" } } }
    }
}
