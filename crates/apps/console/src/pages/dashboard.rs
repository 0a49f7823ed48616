//! The first page: the cluster's health, its load over the last hour, and its brokers and controllers.

use std::cmp::Reverse;

use maud::{Html, html};
use milena_admin::Snapshot;
use milena_admin::doctor::{self, Level, Report, VoterStatus};
use milena_admin::snapshot::{Quorum, ReplicaState};
use milena_admin::unread_deletions::UnreadDeletions;
use milena_base::BrokerId;
use milena_client::{Client, Error, groups};
use milena_web::Pairs;
use tokio::time::{Instant, timeout};

use super::brokers::{SNAPSHOT_TIMEOUT, brokers_table};
use super::finding_links::Names;
use super::groups::fetch_group_offsets;
use crate::lag;
use crate::load::{LoadHistory, SAMPLE_INTERVAL_SECONDS};
use crate::page::{Page, PageContext, PageResponse, new_client};
use crate::page_error::{PageError, explain};
use crate::parts::{
    Series, format_bytes, format_count, number_column, produce_latency_chart, table, text_column,
    throughput_chart, tiles, timeline,
};

pub const PAGE: Page = Page {
    path: "/",
    name: Some("Dashboard"),
    show: |ctx| Box::pin(show(ctx)),
};

/// The number of groups whose lag is compared, and the number that the chart shows.
const GROUPS_COMPARED_MAX: usize = 1000;
const GROUPS_SHOWN: usize = 3;

#[derive(Default)]
struct LargestLags {
    /// The labels of the groups with the largest lag, each with pairs of seconds ago and records.
    largest: Vec<(String, Vec<(i32, i64)>)>,
    /// The number of groups whose lag was not determined.
    omitted_groups: usize,
    /// One for each group with an offset beyond the end.
    warnings: Vec<String>,
    /// The groups that may have an offset before the start.
    suspects: Vec<groups::GroupListing>,
    /// All groups, which findings can name.
    group_ids: Vec<String>,
}

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let mut group_client = new_client(&ctx.session);
    let (snapshot, lags) = tokio::join!(
        ctx.snapshots
            .take(&ctx.session, &mut ctx.client, SNAPSHOT_TIMEOUT),
        timeout(SNAPSHOT_TIMEOUT, fetch_largest_lags(&mut group_client))
    );
    if let Err(error @ Error::Login { .. }) = snapshot {
        return Err(error.into());
    }
    let lags =
        lags.unwrap_or_else(|_| Err(Error::NotKnown("a broker did not respond in time".into())));
    let mut report = check_groups(&mut group_client, &lags).await;
    let details = match &snapshot {
        Ok(snapshot) => {
            doctor::check(
                snapshot,
                &|tool, arguments| ctx.commands.remedy_command(tool, arguments),
                &mut report,
            );
            let live: Vec<BrokerId> = snapshot.live_brokers().map(|broker| broker.id).collect();
            let load = LoadHistory::fetch(&mut ctx.client, &live, None).await;
            details_section(&ctx, snapshot, &load, &lags)
        }
        Err(error) => {
            report.problem(
                "cluster",
                format!("No broker responds. {}", explain(error)),
                "Check this node's log.",
            );
            html! {}
        }
    };
    let groups = lags.iter().flat_map(|lags| &lags.group_ids);
    let names = Names {
        snapshot: snapshot.as_deref().ok(),
        groups: groups.map(String::as_str).collect(),
    };
    let findings = findings_section(&report, &names, ctx.permissions.may_describe_cluster());
    PageResponse::page(
        "Dashboard",
        html! { div id="now" data-fresh=(SAMPLE_INTERVAL_SECONDS) { (findings) (details) } },
    )
}

async fn check_groups(client: &mut Client, lags: &Result<LargestLags, Error>) -> Report {
    let mut report = Report::default();
    for warning in lags
        .iter()
        .flat_map(|lags| &lags.warnings)
        .take(GROUPS_SHOWN)
    {
        report.problem(
            "groups",
            warning,
            "Stop its members, and reset its offsets on its page.",
        );
    }
    match lags {
        Ok(lags) => {
            // It has its own deadline, so that the lags and their problems remain if it is slow.
            let deadline = Instant::now() + SNAPSHOT_TIMEOUT;
            let found = UnreadDeletions::find_among(client, &lags.suspects, deadline).await;
            found.report(&mut report);
        }
        Err(error) => report.not_checked("consumer lag", explain(error).trim_end_matches('.')),
    }
    report
}

async fn fetch_largest_lags(client: &mut Client) -> Result<LargestLags, Error> {
    let mut all = groups::list_all(client).await?;
    all.retain(|group| group.group_type != "Share");
    let offsets = fetch_group_offsets(client, &all[..all.len().min(GROUPS_COMPARED_MAX)]).await;
    let fetched = lag::LagLookup::fetch(client, offsets.values(), lag::VERIFIED_LAG_MAX).await;
    let totals = || {
        offsets
            .iter()
            .map(|(id, committed)| (id, fetched.total(committed)))
    };
    let complete_lags = totals().filter(|(_, lag)| !lag.is_partial());
    let mut known = Vec::from_iter(complete_lags);
    known.sort_by_key(|(_, lag)| Reverse(lag.records_max()));
    let is_suspect = |id: &String| {
        offsets
            .get(id)
            .is_some_and(|it| fetched.may_be_before_start(it))
    };
    let suspects = Vec::from_iter(all.iter().filter(|group| is_suspect(&group.id)).cloned());
    let mut lags = LargestLags {
        suspects,
        group_ids: all.iter().map(|group| group.id.clone()).collect(),
        largest: Vec::new(),
        omitted_groups: all.len().saturating_sub(known.len()),
        warnings: totals()
            .filter_map(|(id, lag)| lag.beyond_end_warning(id))
            .collect(),
    };
    for (id, lag) in known.into_iter().take(GROUPS_SHOWN) {
        let history = groups::lag_history(client, id).await.unwrap_or_default();
        let earlier = history
            .into_iter()
            .filter(|(minutes_ago, _)| *minutes_ago > 0);
        let earlier = earlier.map(|(minutes_ago, lag)| (i32::from(minutes_ago) * 60, lag.records));
        let (qualifier, records) = lag.bound();
        let label = format!("{id} {qualifier}").trim_end().to_owned();
        let points = [(0, records)].into_iter().chain(earlier);
        lags.largest.push((label, points.collect()));
    }
    Ok(lags)
}

fn findings_section(report: &Report, names: &Names, may_describe_cluster: bool) -> Html {
    html! {
        @if report.is_healthy() { p.well { (report.summary()) "." } }
        ul.problems {
            @for finding in report.by_level() {
                li.advice[finding.level == Level::Advice] {
                    b { (names.with_links(&finding.message)) } " "
                    @for (index, part) in finding.remedy.split('`').enumerate() {
                        @if index % 2 == 1 { code { (part) } } @else { (part) }
                    }
                }
            }
            @if may_describe_cluster {
                @for check in &report.unchecked { li.advice { b { "Not checked: " (check.check) "." } " " (check.reason) "." } }
            }
        }
        @if !may_describe_cluster { p.soft { "You see the topics and groups that you may describe. The cluster's health and load need DESCRIBE on the cluster." } }
    }
}

fn details_section(
    ctx: &PageContext,
    snapshot: &Snapshot,
    load: &LoadHistory,
    lags: &Result<LargestLags, Error>,
) -> Html {
    if !ctx.permissions.may_describe_cluster() {
        return html! { (totals_tiles(snapshot)) p { a.button href="/topics" { "Show the topics" } " " a.button href="/groups" { "Show the groups" } } };
    }
    html! {
        (totals_tiles(snapshot))
        (charts_section(load, lags))
        h2 { "Brokers" }
        (brokers_table(&ctx.query, snapshot, load))
        h2 { "Controllers" }
        @match &snapshot.quorum {
            Ok(quorum) => (controllers_table(&ctx.query, quorum)),
            Err(error) => p.soft { "The state of the controllers is unknown: " (explain(error)) },
        }
        p.soft {
            "Cluster id " (snapshot.cluster_id) ". " code { "milena doctor" }
            " also checks certificates, clocks, transactions and more."
        }
    }
}

fn totals_tiles(snapshot: &Snapshot) -> Html {
    let online = snapshot
        .live_brokers()
        .filter(|broker| broker.connectivity.is_ok())
        .count();
    let under_replicated = snapshot.partitions().filter(|(topic, index, partition)| {
        doctor::under_replicated(snapshot, topic, *index, partition)
    });
    let (internal, others): (Vec<_>, Vec<_>) =
        under_replicated.partition(|(topic, ..)| snapshot.topics[*topic].is_internal);
    let is_complete = snapshot
        .brokers
        .values()
        .all(|broker| broker.log_dirs.is_ok());
    let stored: u64 = snapshot
        .stored_replicas()
        .map(|(_, _, replica)| replica.bytes)
        .sum();
    let topics = snapshot.topics.values().filter(|topic| !topic.is_internal);
    let partitions: usize = topics.clone().map(|topic| topic.partitions.len()).sum();
    // All counts name the internal topics separately, so that they can be compared.
    let count = |number: usize, internal: usize| html! { (format_count(number as i64)) @if internal > 0 { " " small { "+ " (format_count(internal as i64)) " internal" } } };
    let topic_count = topics.count();
    tiles(&[
        (
            "Brokers online",
            html! { (online) " of " (snapshot.brokers.len()) },
        ),
        (
            "Topics",
            count(topic_count, snapshot.topics.len() - topic_count),
        ),
        (
            "Partitions",
            count(partitions, snapshot.partitions().count() - partitions),
        ),
        // Without the quorum, the in-sync replicas may be outdated.
        (
            "Under-replicated",
            html! { @if snapshot.quorum.is_ok() { (count(others.len(), internal.len())) } @else { "–" } },
        ),
        (
            "Stored",
            html! { @if is_complete { (format_bytes(stored as i64)) } @else { "–" } },
        ),
    ])
}

fn charts_section(load: &LoadHistory, lags: &Result<LargestLags, Error>) -> Html {
    let single_series = |name, points| {
        [Series {
            name,
            points,
            step_seconds: SAMPLE_INTERVAL_SECONDS,
        }]
    };
    let under_replicated = load.series(
        |sample| sample.under_replicated_partitions.into(),
        i64::saturating_add,
    );
    let largest = lags.iter().flat_map(|lags| &lags.largest);
    let largest: Vec<Series<'_>> = largest
        .map(|(name, points)| Series {
            name,
            points: points.clone(),
            step_seconds: 60,
        })
        .collect();
    html! {
        div.charts.grid {
            (throughput_chart(load))
            (produce_latency_chart(load, "Slowest broker"))
            (timeline("Under-replicated partitions", &single_series("Partitions", under_replicated), format_count))
            (timeline("Largest consumer lags (records)", &largest, format_count))
        }
        @for omission in load.omission_notices() { p.soft { (omission) } }
        @if let Some(lags) = lags.as_ref().ok().filter(|lags| lags.omitted_groups > 0) {
            p.soft { "Groups whose lag was not determined: " (lags.omitted_groups) "." }
        }
    }
}

fn controllers_table(query: &Pairs, quorum: &Quorum) -> Html {
    let row = |voter: &&ReplicaState| {
        let state = match doctor::voter_status(quorum, voter) {
            VoterStatus::Leader => html! { span.badge.good { "leader" } },
            VoterStatus::Follower => html! { span.badge { "follower" } },
            VoterStatus::Lagging => html! { span.badge.bad { "lagging" } },
            VoterStatus::Offline => html! { span.badge.bad { "offline" } },
            VoterStatus::Replaced => html! { span.badge.bad { "replaced, not voting" } },
        };
        let lag = (voter.log_end_offset >= 0)
            .then(|| (quorum.high_watermark - voter.log_end_offset).max(0));
        vec![
            html! { (voter.replica_id) },
            state,
            html! { (lag.map_or("–".into(), format_count)) },
        ]
    };
    table(
        query,
        &[
            text_column("Controller"),
            text_column("State"),
            number_column("Lag"),
        ],
        &quorum.voters,
        row,
    )
}
