//! One broker: its load, its log directories, its configuration with the source of each value, and its partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use maud::{Html, html};
use milena_admin::Snapshot;
use milena_admin::snapshot::{Broker, LogDir, Partition};
use milena_base::ErrorCode;
use milena_client::Error;
use milena_protocol::describe_configs_response::DescribeConfigsResourceResult as Config;
use milena_web::{Pairs, path};

use super::broker_damage::damage_sections;
use super::brokers::{self, broker_state, disk_usage_cell};
use super::topic_configuration::{DEFAULT_CONFIG_SOURCE, display_value, source_label};
use crate::load::LoadHistory;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::{PageError, explain};
use crate::parts::{
    Table, config_value, format_bytes, format_count, number_column, pluralize,
    produce_latency_chart, table, text_column, throughput_chart, tiles,
};

pub const PAGE: Page = Page {
    path: "/brokers/{}",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

/// The page does not refresh itself, so it can wait longer for a busy cluster than the list of brokers.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A topic, a partition's index, and its replicas.
type HostedPartition<'a> = (&'a str, i32, &'a Partition);

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let name = ctx.params[0].clone();
    let snapshot = Snapshot::take_without_topic_configs(&mut ctx.client, TIMEOUT).await?;
    let broker = name.parse().ok().and_then(|id| snapshot.brokers.get(&id));
    let broker =
        broker.ok_or_else(|| PageError::not_found(format!("Broker {name} is not registered.")))?;
    let load = LoadHistory::fetch(&mut ctx.client, &[broker.id], None).await;
    let hosted = snapshot
        .partitions()
        .filter(|(_, _, partition)| partition.replicas.contains(&broker.id));
    let hosted: Vec<HostedPartition<'_>> = hosted.collect();
    let describe_arguments = "--describe --all --entity-type brokers --entity-name {broker}";
    let shows_dirs = !is_forbidden(&broker.log_dirs);
    let shows_configs = !is_forbidden(&broker.configs);
    let body = html! {
        nav.tabs aria-label="This broker" {
            @if shows_dirs { a href="#directories" { "Log directories" } }
            @if shows_configs { a href="#configuration" { "Configuration" } }
            a href="#partitions" { "Partitions" }
        }
        (summary_tiles(broker, &hosted))
        (damage_sections(&ctx.query, &broker.damage))
        @if shows_dirs {
            div.charts.grid { (throughput_chart(&load)) (produce_latency_chart(&load, "Produce p99")) }
            @for omission in load.omission_notices() { p.soft { (omission) } }
            h2 id="directories" { "Log directories" }
            @match &broker.log_dirs {
                Ok(dirs) => (log_dirs_table(&ctx.query, dirs)),
                Err(error) => p.soft { "The log directories are unknown: " (explain(error)) },
            }
        }
        @if shows_configs {
            h2 id="configuration" { "Configuration" }
            @match &broker.configs {
                Ok(configs) => (configs_table(&ctx.query, configs.0.values())),
                Err(error) => p.soft { "The configuration is unknown: " (explain(error)) },
            }
            (ctx.commands.line("kafka-configs", describe_arguments, &[("broker", &name)]))
        }
        h2 id="partitions" { "Partitions" }
        (partitions_table(&ctx.query, broker, hosted))
    };
    PageResponse::page(format!("Broker {name}"), body)
}

fn is_forbidden<T>(part: &Result<T, Error>) -> bool {
    let code = part.as_ref().err().and_then(Error::code);
    code == Some(ErrorCode::ClusterAuthorizationFailed)
}

fn summary_tiles(broker: &Broker, hosted: &[HostedPartition<'_>]) -> Html {
    let leaders = hosted
        .iter()
        .filter(|(_, _, partition)| partition.leader == Some(broker.id));
    let stored = broker
        .log_dirs
        .as_ref()
        .map(|dirs| dirs.iter().map(|dir| dir.stored_bytes() as i64).sum());
    html! {
        p.soft { (broker.address) @if let Some(rack) = &broker.rack { ", rack " (rack) } }
        (tiles(&[
            ("State", broker_state(broker)),
            ("Leaders", html! { (format_count(leaders.count() as i64)) }),
            ("Replicas", html! { (format_count(hosted.len() as i64)) }),
            ("Stored", html! { (stored.map_or("–".into(), format_bytes)) }),
        ]))
    }
}

fn log_dirs_table(query: &Pairs, dirs: &[LogDir]) -> Html {
    let row = |dir: &&LogDir| {
        let if_online = |text: String| html! { @if dir.error.is_none() { (text) } @else { "–" } };
        vec![
            html! { code { (dir.path) } },
            if_online(format_count(dir.replicas.len() as i64)),
            if_online(format_bytes(dir.stored_bytes() as i64)),
            html! { (dir.total_bytes.map_or("–".into(), |total| format_bytes(total as i64))) },
            disk_usage_cell(dir),
        ]
    };
    let columns = [
        text_column("Directory"),
        number_column("Replicas"),
        number_column("Stored"),
        number_column("Volume size"),
        text_column("Disk"),
    ];
    table(query, &columns, dirs, row)
}

fn configs_table<'a>(query: &Pairs, configs: impl Iterator<Item = &'a Config>) -> Html {
    let (defaults, configured): (Vec<_>, Vec<_>) =
        configs.partition(|it| it.config_source == DEFAULT_CONFIG_SOURCE);
    let row = |config: &&Config| {
        // The first synonym is the one in effect.
        let overridden = config.synonyms.iter().skip(1);
        let overridden =
            overridden.filter_map(|it| Some((it, it.value.as_ref().filter(|it| !it.is_empty())?)));
        vec![
            html! { (config.name) },
            config_value(&config.name, display_value(config)),
            html! { (source_label(config.config_source)) },
            html! { @for (synonym, value) in overridden { div.soft {
                @if synonym.name != config.name { code { (synonym.name) "=" } }
                (config_value(&synonym.name, value)) " (" (source_label(synonym.source)) ")"
            } } },
        ]
    };
    let columns = [
        text_column("Key"),
        text_column("Value"),
        text_column("Source"),
        text_column("Overrides"),
    ];
    // A default overrides nothing.
    let mut defaults_table = Table::new(query, &columns[..3]).without_pages();
    let defaults = defaults_table.select(defaults, row);
    html! {
        (table(query, &columns, configured, row))
        details {
            summary { (pluralize(defaults.len(), "key")) " with default values" }
            (defaults_table.render(defaults.iter().map(|config| row(config).into_iter().take(3).collect())))
        }
    }
}

fn partitions_table(query: &Pairs, broker: &Broker, hosted: Vec<HostedPartition<'_>>) -> Html {
    let mut stored = BTreeMap::new();
    for dir in broker.log_dirs.iter().flatten() {
        for replica in dir.replicas.iter().filter(|replica| !replica.is_future) {
            let topic = &replica.partition.topic;
            let index = &replica.partition.partition;
            stored.insert((topic.as_str(), *index), (&dir.path, replica.bytes as i64));
        }
    }
    let row = |&(topic, index, partition): &HostedPartition<'_>| {
        let stored = stored.get(&(topic, index));
        vec![
            html! { a href=(path(&["topics", topic])) { (topic) } },
            html! { (index) },
            html! {
                @if partition.offline_replicas.contains(&broker.id) { span.badge.bad { "offline" } }
                @else if partition.leader == Some(broker.id) { span.badge.good { "leader" } }
                @else if partition.isr.contains(&broker.id) { span.badge { "follower" } }
                @else { span.badge.bad { "not in sync" } }
            },
            html! { @for id in &partition.replicas { (brokers::link(*id)) " " } },
            html! { (stored.map_or("–".into(), |(_, size)| format_bytes(*size))) },
            html! { @if let Some((dir, _)) = stored { code { (dir) } } @else { "–" } },
        ]
    };
    let columns = [
        text_column("Topic"),
        number_column("Partition"),
        text_column("Role"),
        text_column("Replicas"),
        number_column("Size"),
        text_column("Directory"),
    ];
    table(query, &columns, hosted, row)
}
