//! The clients that have open connections. A topic's page shows those that have written to it.

use std::collections::BTreeSet;
use std::time::Duration;

use maud::{Html, html};
use milena_admin::clients::{CLOSED_NOT_SHOWN, ClientList, Filter, Identity, Usage};
use milena_client::{Client, Error};
use milena_web::path;

use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    ROWS_PER_PAGE, checkbox, field, following_line, format_bytes, format_count, format_duration,
    number_column, pagination, pluralize, search_form, table, text_column,
};

pub const PAGE: Page = Page {
    path: "/clients",
    name: Some("Clients"),
    show: |ctx| Box::pin(show(ctx)),
};

const BROKER_TIMEOUT: Duration = Duration::from_secs(2);
const TOPICS_PER_CELL_MAX: usize = 5;
const PRODUCERS_MAX: usize = 10;

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let filter = Filter {
        topic: given(ctx.field("topic")),
        principal: given(ctx.field("principal")),
        client_id: given(ctx.field("client")),
        includes_internal: !ctx.field("internal").is_empty(),
        ..Filter::default()
    };
    let fields = html! {
        (field("Topic", "topic", ctx.field("topic"), "exact name"))
        (field("Principal", "principal", ctx.field("principal"), "User:alice"))
        (field("Client id", "client", ctx.field("client"), "exact id"))
        (checkbox("The cluster's own connections", "internal", filter.includes_internal))
    };
    let form = search_form(PAGE.path, "Search", fields);
    let list = match ClientList::fetch(&mut ctx.client, &filter, BROKER_TIMEOUT).await {
        Err(Error::Config(reason)) => {
            let body = html! { div.toolbar { (form) } p.caution { (reason) "." } };
            return Ok(PageResponse::Rejected(404, "Clients".into(), body));
        }
        result => result?,
    };
    let clients = list.busiest_first();
    let start: usize = ctx.field("from").parse().unwrap_or(0);

    let line = following_line(
        &ctx.commands.milena_command("clients"),
        "[ --topic {topic}][ --principal {principal}][ --client-id {client}][?internal --internal]",
        &["topic", "principal", "client", "internal"].map(|name| (name, ctx.field(name))),
    );
    PageResponse::page(
        "Clients",
        html! {
            div.toolbar { (form) span.soft { (pluralize(clients.len(), "client")) } }
            (warnings(&list))
            (clients_table(clients.iter().skip(start).take(ROWS_PER_PAGE)))
            (pagination(&ctx.query, PAGE.path, start, clients.len()))
            p.soft { (CLOSED_NOT_SHOWN) " Only the topics that you may describe are named." }
            (line)
        },
    )
}

pub async fn producers_section(client: &mut Client, topic: &str) -> Html {
    let filter = Filter {
        topic: Some(topic.into()),
        ..Filter::default()
    };
    let list = ClientList::fetch(client, &filter, BROKER_TIMEOUT).await;
    html! {
        h2 { "Producers" }
        @match list {
            Ok(list) => (producers(&list, topic)),
            Err(error) => p.soft { "The producers of this topic are unknown: " (error) },
        }
    }
}

fn producers(list: &ClientList, topic: &str) -> Html {
    let mut clients = list.busiest_first();
    clients.retain(|(_, usage)| usage.has_more_topics || usage.written_topics.contains(topic));
    html! {
        (warnings(list))
        @if !clients.is_empty() { (clients_table(clients.iter().take(PRODUCERS_MAX))) }
        p.soft {
            @if clients.is_empty() { "No connected producer was found. " }
            @else { "The bytes include those of other topics. " }
            @if clients.len() > PRODUCERS_MAX { "These are the busiest of " (pluralize(clients.len(), "producer")) ". " }
            (CLOSED_NOT_SHOWN) " "
            a href={ (PAGE.path) "?topic=" (topic) } { "All clients of this topic" }
        }
    }
}

fn warnings(list: &ClientList) -> Html {
    html! { @for warning in list.warnings() { p.caution { (warning) } } }
}

fn clients_table<'a>(clients: impl Iterator<Item = &'a (&'a Identity, &'a Usage)>) -> Html {
    let row = |(identity, usage): &(&Identity, &Usage)| {
        let mut cells = Vec::from(identity.cells().map(|text| html! { (text) }));
        cells.extend([
            html! { (format_count(usage.connections as i64)) },
            html! { (format_duration(usage.idle_ms)) },
            html! { (format_bytes(usage.bytes_in)) },
            html! { (format_bytes(usage.bytes_out)) },
            topics_cell(usage, &usage.written_topics),
            topics_cell(usage, &usage.read_topics),
        ]);
        cells
    };
    let columns = [
        text_column("Client id"),
        text_column("Principal"),
        text_column("Host"),
        text_column("Software"),
        number_column("Connections"),
        number_column("Idle"),
        number_column("Bytes in"),
        number_column("Bytes out"),
        text_column("Writes"),
        text_column("Reads"),
    ];
    table(&columns, clients.map(row))
}

fn topics_cell(usage: &Usage, topics: &BTreeSet<String>) -> Html {
    html! {
        @for topic in topics.iter().take(TOPICS_PER_CELL_MAX) { a href=(path(&["topics", topic])) { (topic) } " " }
        @if topics.len() > TOPICS_PER_CELL_MAX { "and " (topics.len() - TOPICS_PER_CELL_MAX) " more " }
        @if usage.has_more_topics { "?" } @else if topics.is_empty() { "–" }
    }
}
