//! The clients that have open connections. A topic's page shows those that have written to it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use maud::{Html, html};
use milena_admin::clients::{CLOSED_NOT_SHOWN, ClientList, Filter, Identity, Usage};
use milena_client::{Client, Error, now_millis};
use milena_web::{Pairs, path};
use tokio::time::{Instant, sleep};

use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::{PageError, explain};
use crate::parts::{
    checkbox, field, following_line, format_byte_rate, format_bytes, format_count, format_duration,
    name_field, number_column, pluralize, search_form, table, text_column,
};

pub const PAGE: Page = Page {
    path: "/clients",
    name: Some("Clients"),
    show: |ctx| Box::pin(show(ctx)),
};

const BROKER_TIMEOUT: Duration = Duration::from_secs(2);
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
const TOPICS_PER_CELL_MAX: usize = 5;
const PRODUCERS_MAX: usize = 10;

/// The bytes per second of each client, in both directions together.
type Rates = BTreeMap<Identity, Option<i64>>;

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
        (name_field("Topic", "topic", ctx.field("topic"), "exact name", "topics"))
        (name_field("Principal", "principal", ctx.field("principal"), "User:alice", "principals"))
        (field("Client id", "client", ctx.field("client"), "exact id"))
        (checkbox("The cluster's own connections", "internal", filter.includes_internal))
    };
    let form = search_form(PAGE.path, "Search", fields);
    let (list, rates) = match measure(&mut ctx.client, &filter).await {
        Err(Error::Config(reason)) => {
            let body = html! { div.toolbar { (form) } p.caution { (reason) "." } };
            return Ok(PageResponse::Rejected(404, "Clients".into(), body));
        }
        result => result?,
    };
    let mut clients = list.busiest_first();
    clients.sort_by_key(|(identity, usage)| (Reverse(rates[*identity]), usage.idle_ms));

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
            (clients_table(&ctx.query, &clients, Some(&rates)))
            p.soft { "The traffic was measured for one second. Bytes in and out are totals since connecting. " (CLOSED_NOT_SHOWN) " Only the topics that you may describe are named." }
            (line)
        },
    )
}

/// Brokers report totals, in which a client that was busy long ago leads. The current rates need two lists.
async fn measure(client: &mut Client, filter: &Filter) -> Result<(ClientList, Rates), Error> {
    let total = |usage: &Usage| usage.bytes_in + usage.bytes_out;
    let first = ClientList::fetch(client, filter, BROKER_TIMEOUT).await?;
    let start = Instant::now();
    let totals = first
        .busiest_first()
        .into_iter()
        .map(|(identity, usage)| (identity.clone(), total(usage)));
    let before = BTreeMap::from_iter(totals);
    drop(first);

    let start_ms = now_millis();
    sleep(MEASURE_INTERVAL).await;
    let list = ClientList::fetch(client, filter, BROKER_TIMEOUT).await?;
    let seconds = start.elapsed().as_secs_f64();
    let rate = |(identity, usage): (&Identity, &Usage)| {
        // An older client is missing from the first list if its broker did not respond.
        let earlier = before
            .get(identity)
            .copied()
            .or((usage.connected_since >= start_ms).then_some(0));
        let bytes = earlier.map(|earlier| (total(usage) - earlier).max(0));
        (
            identity.clone(),
            bytes.map(|bytes| (bytes as f64 / seconds) as i64),
        )
    };
    let rates = list.busiest_first().into_iter().map(rate).collect();
    Ok((list, rates))
}

pub async fn producers_section(client: &mut Client, query: &Pairs, topic: &str) -> Html {
    let filter = Filter {
        topic: Some(topic.into()),
        ..Filter::default()
    };
    let list = ClientList::fetch(client, &filter, BROKER_TIMEOUT).await;
    html! {
        h2 { "Producers" }
        @match list {
            Ok(list) => (producers(query, &list, topic)),
            Err(error) => p.soft { "The producers of this topic are unknown: " (explain(&error)) },
        }
    }
}

fn producers(query: &Pairs, list: &ClientList, topic: &str) -> Html {
    let mut clients = list.busiest_first();
    clients.retain(|(_, usage)| usage.has_more_topics || usage.written_topics.contains(topic));
    clients.sort_by_key(|(_, usage)| usage.idle_ms);
    html! {
        (warnings(list))
        @if !clients.is_empty() { (clients_table(query, &clients[..clients.len().min(PRODUCERS_MAX)], None)) }
        p.soft {
            @if clients.is_empty() { "No connected producer was found. " }
            @else { "The bytes include those of other topics. " }
            @if clients.len() > PRODUCERS_MAX { "These are the most recently active of " (pluralize(clients.len(), "producer")) ". " }
            (CLOSED_NOT_SHOWN) " "
            a href={ (PAGE.path) "?topic=" (topic) } { "All clients of this topic" }
        }
    }
}

fn warnings(list: &ClientList) -> Html {
    html! { @for warning in list.warnings() { p.caution { (warning) } } }
}

fn clients_table(query: &Pairs, clients: &[(&Identity, &Usage)], rates: Option<&Rates>) -> Html {
    let row = |(identity, usage): &&(&Identity, &Usage)| {
        let mut cells = Vec::from(identity.cells().map(|text| html! { (text) }));
        cells.extend([
            html! { (format_count(usage.connections as i64)) },
            html! { (format_duration(usage.idle_ms)) },
            html! { (format_bytes(usage.bytes_in)) },
            html! { (format_bytes(usage.bytes_out)) },
            topics_cell(usage, &usage.written_topics),
            topics_cell(usage, &usage.read_topics),
        ]);
        cells.extend(
            rates.map(|rates| html! { (rates[*identity].map_or("–".into(), format_byte_rate)) }),
        );
        cells
    };
    let mut columns = vec![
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
    columns.extend(rates.map(|_| number_column("Traffic")));
    table(query, &columns, clients, row)
}

fn topics_cell(usage: &Usage, topics: &BTreeSet<String>) -> Html {
    html! {
        @for topic in topics.iter().take(TOPICS_PER_CELL_MAX) { a href=(path(&["topics", topic])) { (topic) } " " }
        @if topics.len() > TOPICS_PER_CELL_MAX { "and " (topics.len() - TOPICS_PER_CELL_MAX) " more " }
        @if usage.has_more_topics { "?" } @else if topics.is_empty() { "–" }
    }
}
