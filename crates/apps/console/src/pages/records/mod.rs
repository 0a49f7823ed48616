//! Browses and searches the records of a topic. Results are streamed as they are found, and the search stops when the
//! page is closed.

pub mod file;
pub mod filter;
pub mod produce;
mod produce_command;
pub mod render;
mod results;
mod schema_names;
mod search;
mod send_again;
pub mod single;
mod writer;

use std::io;
use std::pin::Pin;

use maud::{Html, html};
use milena_search::{Order, Query, Start};
use milena_web::{ChunkSender, path};

use super::topic::tabs;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{error_banner, following_line};
use crate::{queries, schemas};
use results::{Results, Resume};
use schema_names::SchemaNames;
use search::PageSearch;

const TAB: &str = "records";
pub const PAGE: Page = Page {
    path: "/topics/{}/records",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

const RECORDS_PER_PAGE: usize = 50;
const IGNORED_ENTRY: &str =
    "To use the offset or time that you entered, choose Offset or Time under Start at.";

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let name = ctx.params[0].clone();
    let topic = queries::topic_metadata(&mut ctx.client, &name).await?;
    let form = filter::form(&ctx, &path(&["topics", &name, TAB]), topic.partitions.len());
    let head = html! { (tabs(&name, TAB)) (form) };
    match start_search(ctx, name.clone(), head.clone()).await {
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
    head: Html,
) -> Result<PageResponse, PageError> {
    let mut query = filter::query(&ctx, &name)?;
    let is_live = query.order == Order::Follow;
    query.limit = (!is_live).then_some(RECORDS_PER_PAGE);
    let is_first_page = query.positions.is_empty();
    let ignores_entry =
        !ctx.field("at").is_empty() && !["offset", "time"].contains(&ctx.field("from"));
    let (line, line_limits) = command_line(&ctx, &query);
    let results = Results {
        topic: name.clone(),
        format: filter::format(&ctx),
        is_live,
        resume: Resume {
            query: ctx.form.as_ref().unwrap_or(&ctx.query).clone(),
            form_token: ctx.session.form_token.clone(),
        },
        schema_names: SchemaNames::new(&ctx.session, &name),
        replay_hint: send_again::replay_hint(&ctx.commands, &name),
    };

    let decodes_schemas = filter::decodes_schemas(&ctx);
    let search = PageSearch::begin(ctx.client, ctx.session, query, decodes_schemas).await?;
    // The first page's download starts at the same offsets, so that it has no newer records than the page.
    let start = is_first_page.then_some(&search.search);
    let file = path(&["topics", &name, "records.jsonl"]);
    let head = html! {
        (head)
        @if ignores_entry { (error_banner(&PageError::bad_request(IGNORED_ENTRY))) }
        div.toolbar.slim {
            (line)
            @if is_live { span.badge.good { "live" } } @else { (results.resume.button(&file, start, "Download", true)) }
        }
        (line_limits)
        @if is_live { p.soft { "New records appear below as they are produced." } } @else { (results::progress_bar()) }
    };
    let stream = move |chunks: ChunkSender| -> Pin<Box<dyn Future<Output = io::Result<()>>>> {
        Box::pin(async move {
            chunks.send(head.into_string()).await?;
            results.stream(search, &chunks).await
        })
    };
    Ok(PageResponse::Streamed(name, Box::new(stream)))
}

/// The same search with `milena records`, and the parts of the form for which that has no option.
fn command_line(ctx: &PageContext, query: &Query) -> (Html, Html) {
    let filter = &query.filter;
    let offset = match &query.start {
        Start::Offset(offset) => Some(offset),
        Start::Offsets(offsets) => query.partition.and_then(|id| offsets.get(&id)),
        Start::Beginning | Start::End => None,
    };
    let ignored = [
        (
            "the offsets of single partitions",
            matches!(query.start, Start::Offsets(_)) && offset.is_none(),
        ),
        (
            "a key that is not exact",
            !filter.is_key_exact && !filter.key.is_empty(),
        ),
        ("Value contains", !filter.value.is_empty()),
        ("Header contains", !filter.header.is_empty()),
        ("integers", !filter.integers.is_empty()),
    ];
    let ignored = Vec::from_iter(ignored.into_iter().filter(|it| it.1).map(|it| it.0));

    let only_if = |condition, value| if condition { value } else { "" };
    let arguments = "--topic {topic}[ --key {key}][ --contains {contains}][ --partition {partition}][ --offset {offset}]\
                     [ --since {since}][?newest  --newest-first][?live  --since 0s --follow][ --schema-registry {registry}]";
    let values = [
        ("topic", &*query.topic),
        ("key", only_if(filter.is_key_exact, filter.key.as_str())),
        ("contains", filter.anywhere.as_str()),
        ("partition", ctx.field("partition")),
        (
            "offset",
            &offset.map(|it| it.max(&0).to_string()).unwrap_or_default(),
        ),
        ("since", only_if(filter.since.is_some(), ctx.field("at"))),
        ("newest", only_if(query.order == Order::NewestFirst, "yes")),
        ("live", only_if(query.order == Order::Follow, "yes")),
        (
            "registry",
            only_if(filter::decodes_schemas(ctx), schemas::url(&ctx.session)),
        ),
    ];
    let line = following_line(&ctx.commands.milena_command("records"), arguments, &values);
    let limits = html! { @if !ignored.is_empty() { p.soft { "The command ignores " (ignored.join(", ")) "." } } };
    (line, limits)
}
