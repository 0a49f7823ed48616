//! Lists the brokers with their state, load and disks. The dashboard shows the same table.

use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Html, html};
use milena_admin::Snapshot;
use milena_admin::demotion::MANUAL;
use milena_admin::snapshot::{Broker, LogDir};
use milena_base::BrokerId;
use milena_web::Pairs;

use crate::load::{LoadHistory, SAMPLE_INTERVAL_SECONDS};
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    format_byte_rate, format_bytes, format_count, format_latency, number_column, table, text_column,
};

pub const PAGE: Page = Page {
    path: "/brokers",
    name: Some("Brokers"),
    show: |ctx| Box::pin(show(ctx)),
};

/// The timeout of a snapshot.
pub const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(4);

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let snapshot = Snapshot::take_without_topic_configs(&mut ctx.client, SNAPSHOT_TIMEOUT).await?;
    let live: Vec<BrokerId> = snapshot.live_brokers().map(|broker| broker.id).collect();
    let load = LoadHistory::fetch(&mut ctx.client, &live, None).await;
    let body = html! { div id="now" data-fresh=(SAMPLE_INTERVAL_SECONDS) { (brokers_table(&ctx.query, &snapshot, &load)) } };
    PageResponse::page("Brokers", body)
}

pub fn link(id: BrokerId) -> Html {
    html! { a href={ (PAGE.path) "/" (id) } { (id) } }
}

pub fn brokers_table(query: &Pairs, snapshot: &Snapshot, load: &LoadHistory) -> Html {
    let mut leaders = BTreeMap::new();
    let mut replicas = BTreeMap::new();
    for (_, _, partition) in snapshot.partitions() {
        *leaders.entry(partition.leader).or_insert(0) += 1;
        for id in &partition.replicas {
            *replicas.entry(*id).or_insert(0) += 1;
        }
    }
    let row = |broker: &&Broker| {
        let id = broker.id;
        let sample = load.latest_sample(broker.id);
        let text = |value: Option<String>| html! { (value.unwrap_or("–".into())) };
        vec![
            link(id),
            html! { (broker.address) @if let Some(rack) = &broker.rack { " " span.soft { (rack) } } },
            broker_state(broker),
            html! { (format_count(leaders.get(&Some(id)).copied().unwrap_or(0))) },
            html! { (format_count(replicas.get(&id).copied().unwrap_or(0))) },
            text(sample.map(|sample| format_byte_rate(sample.bytes_in_per_sec))),
            text(sample.map(|sample| format_byte_rate(sample.bytes_out_per_sec))),
            text(sample.map(|sample| format_latency(sample.produce_p99_micros))),
            html! { @if let Ok(dirs) = &broker.log_dirs { @for dir in dirs { (disk_usage_cell(dir)) } } @else { "–" } },
        ]
    };
    let columns = [
        text_column("Broker"),
        text_column("Address"),
        text_column("State"),
        number_column("Leaders"),
        number_column("Replicas"),
        number_column("Bytes in"),
        number_column("Bytes out"),
        number_column("Produce p99"),
        text_column("Disks"),
    ];
    table(query, &columns, snapshot.brokers.values(), row)
}

pub fn broker_state(broker: &Broker) -> Html {
    html! {
        @if broker.is_fenced { span.badge.bad { "fenced" } }
        @else if let Some(demotion) = &broker.demotion {
            span.badge.bad[*demotion.cause != *MANUAL] { @if demotion.is_enforced { "demoted" } @else { "sick" } }
            " " span.soft { "(" (demotion.evidence.as_str()) ")" }
        }
        @else if broker.connectivity.is_err() { span.badge.bad { "unreachable" } }
        @else if !broker.damage.replicas.is_empty() { span.badge.bad { "damaged files" } }
        @else if broker.is_cordoned() { span.badge.warn { "cordoned" } }
        @else { span.badge.good { "online" } }
    }
}

pub fn disk_usage_cell(dir: &LogDir) -> Html {
    html! {
        div.disk title=(dir.path) {
            @if dir.error.is_some() { span.badge.bad { "offline" } " " (dir.path) }
            @else if let Some((total, free)) = dir.total_bytes.zip(dir.usable_bytes) {
                meter min="0" max=(total) high=(total / 100 * 85) optimum="0" value=(total.saturating_sub(free)) { }
                " " (format_bytes(free as i64)) " free"
            }
            @else { (dir.path) }
            @if dir.is_cordoned { " " span.soft { "cordoned" } }
        }
    }
}
