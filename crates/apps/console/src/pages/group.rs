//! One group: its members and their partitions, and its lag in records and in time, now and over the last hour.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Html, html};
use milena_client::consumer::TopicPartition;
use milena_client::groups::{self, Group, Member};
use milena_client::{Client, Error};
use milena_web::{Pairs, path};

use super::brokers;
use super::group_next_record::next_record_path;
use crate::lag::{CommittedOffsets, GroupOffsets, Lag, LagLookup};
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    self, empty_state, format_count, format_duration, last_hour_chart, number_column, pluralize,
    state_badge, table, text_column,
};

pub const PAGE: Page = Page {
    path: "/groups/{}",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

/// The pages of a group, by the last part of their path.
const TABS: [(&str, &str, Option<&str>); 2] = [
    ("", "Members and lag", None),
    ("offsets", "Reset offsets", None),
];

pub fn tabs(group: &str, active: &str) -> Html {
    parts::tabs("This group", &["groups", group], &TABS, active)
}

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let id = ctx.params[0].clone();
    let group = describe_group(&mut ctx.client, &id).await?;
    let offsets = groups::committed_offsets(&mut ctx.client, &id)
        .await?
        .into_iter();
    let offsets: CommittedOffsets = offsets
        .map(|(partition, (offset, _))| (partition, offset))
        .collect();
    let assigned = group.members.iter().flat_map(|member| &member.assigned);
    let assigned_topics = assigned.map(|(topic, _)| topic.clone());
    let offsets = GroupOffsets::new(offsets, assigned_topics.collect());
    let lags = LagLookup::fetch(&mut ctx.client, [&offsets], i64::MAX).await;
    let samples = groups::lag_history(&mut ctx.client, &id).await;
    let rebalances = super::rebalances::section(&mut ctx.client, &ctx.query, &id).await;
    PageResponse::page(
        id.clone(),
        html! {
            (tabs(&id, ""))
            div id="now" data-fresh="5" {
                @if let Some(warning) = lags.total(&offsets).beyond_end_warning(&id) {
                    p."trouble" role="alert" {
                        (warning) " The partition lost records, or a client committed a wrong offset. "
                        a href=(path(&["groups", &id, "offsets"])) { "Reset the offsets" } "."
                    }
                }
                (lag_summary(&id, &lags.total(&offsets)))
                (state_section(&group))
                @if !group.members.is_empty() { h2 { "Members" } (members_table(&ctx.query, &group.members, &offsets, &lags)) }
                h2 { "Offsets" }
                (offsets_section(&ctx.query, &group, &offsets, &lags))
                (rebalances)
                h2 { "Last hour" }
                (lag_history_charts(&samples.unwrap_or_default()))
            }
            (ctx.commands.line("kafka-consumer-groups", "--describe --group {group}", &[("group", &id)]))
            @if group.state == "Empty" { (deletion_section(&id)) }
        },
    )
}

/// Other kinds of groups, such as those of Kafka Streams and Connect, are shown without their members.
pub async fn describe_group(client: &mut Client, id: &str) -> Result<Group, Error> {
    let error = match groups::describe(client, id).await {
        Err(error) if !error.is_retriable() => error,
        described => return described,
    };
    let mut listed = groups::list_all(client).await?.into_iter();
    let listed = listed.find(|group| group.id == id).ok_or(error)?;
    let coordinator = client.coordinator_once(&id.to_owned().into()).await?;
    Ok(Group {
        id: listed.id,
        coordinator: groups::coordinator(&coordinator),
        state: listed.state,
        ..Group::default()
    })
}

fn state_section(group: &Group) -> Html {
    let (host, port, id) = &group.coordinator;
    html! {
        dl {
            dt { "State" } dd { (state_badge(&group.state)) }
            @if !group.assignor.is_empty() { dt { "Assignor" } dd { (group.assignor) } }
            dt { "Coordinator" } dd { "broker " (brokers::link(*id)) ", " (host) ":" (port) }
        }
    }
}

fn members_table(
    query: &Pairs,
    members: &[Member],
    offsets: &GroupOffsets,
    lags: &LagLookup,
) -> Html {
    let row = |member: &&Member| {
        let lag = lags.sum(offsets, &member.assigned);
        let mut topics: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (topic, partition) in &member.assigned {
            topics.entry(topic).or_default().push(partition.to_string());
        }
        vec![
            html! { (member.client_id) @if let Some(instance) = &member.instance_id { " " span.soft { (instance) } } },
            html! { (member.host.trim_start_matches('/')) },
            html! { @for (topic, partitions) in topics { div { (topic) " " span.soft { (partitions.join(", ")) } } } },
            html! { (lag) },
            lag.time_lag_cell(),
            html! { span.soft { (member.id) } },
        ]
    };
    let columns = [
        text_column("Client"),
        text_column("Host"),
        text_column("Partitions"),
        number_column("Lag"),
        number_column("Time lag"),
        text_column("Member id"),
    ];
    table(query, &columns, members, row)
}

fn lag_summary(id: &str, total: &Lag) -> Html {
    let (qualifier, records) = total.bound();
    html! {
        p.lead {
            "Lag: "
            @if total.is_known() { (qualifier) (pluralize(records as usize, "record")) } @else { "unknown" }
            @if total.age_ms.is_some() { " (" (total.time_lag_cell()) ")" }
            "."
        }
        @if total.deleted_records > 0 {
            p.caution {
                "Up to " (pluralize(total.deleted_records as usize, "record")) " were deleted before the group read them. "
                "Check the topic's " code { "retention.ms" } " and " code { "retention.bytes" } ". With "
                code { "auto.offset.reset=latest" } ", a consumer also skips the remaining records. To prevent that, "
                a href={ (path(&["groups", id, "offsets"])) "?to=shift&at=0" } { "continue at the oldest record" } "."
            }
        }
        @if total.uncommitted_partitions > 0 {
            p.caution {
                "The group has no committed offset in " (pluralize(total.uncommitted_partitions, "partition"))
                " with up to " (pluralize(total.uncommitted_records as usize, "record")) ". "
                "A consumer that starts there reads them with " code { "auto.offset.reset=earliest" }
                ", and skips them with " code { "latest" } ". To choose the position, "
                a href=(path(&["groups", id, "offsets"])) { "reset the offsets" } " of the topic."
            }
        }
    }
}

fn offsets_section(query: &Pairs, group: &Group, offsets: &GroupOffsets, lags: &LagLookup) -> Html {
    if offsets.topics.is_empty() {
        let link =
            html! { a.button href=(path(&["groups", &group.id, "offsets"])) { "Set its offsets" } };
        return empty_state(
            "This group has no committed offsets and no assigned partitions.",
            link,
        );
    }
    let assigned = group.members.iter().flat_map(|member| &member.assigned);
    let mut all = BTreeSet::from_iter(assigned.chain(offsets.committed.keys()).cloned());
    all.extend(
        offsets
            .topics
            .iter()
            .flat_map(|topic| lags.partitions(topic)),
    );
    let consumer_of = |partition: &TopicPartition| {
        let mut members = group.members.iter();
        members.find(|member| member.assigned.contains(partition))
    };
    let number = |number: Option<i64>| html! { (number.map_or("–".into(), format_count)) };
    let row = |partition: &TopicPartition| {
        let (topic, index) = partition;
        let offset = offsets.committed.get(partition).copied();
        let mut lag = lags.sum(offsets, [partition]);
        // The row already shows that there is no commit.
        lag.uncommitted_partitions = 0;
        vec![
            html! { a href=(path(&["topics", topic])) { (topic) } },
            html! { (index) },
            html! {
                @let text = offset.map_or("none".into(), format_count);
                @if lag.records > 0 { a href=(next_record_path(&group.id, partition)) { (text) } }
                @else { (text) }
            },
            number(lags.end_offsets.get(partition).copied()),
            html! { (lag) },
            lag.time_lag_cell(),
            html! { @if let Some(member) = consumer_of(partition) { (member.client_id) } @else { "–" } },
        ]
    };
    let columns = [
        text_column("Topic"),
        number_column("Partition"),
        number_column("Committed offset"),
        number_column("End offset"),
        number_column("Lag"),
        text_column("Time lag"),
        text_column("Consumer"),
    ];
    html! {
        (table(query, &columns, all, row))
        @if lags.total(offsets).records > 0 { p.soft { "Click a committed offset to see or skip the next record." } }
    }
}

fn lag_history_charts(lags: &BTreeMap<i16, groups::Lag>) -> Html {
    let values = |value_of: fn(&groups::Lag) -> i64| -> Vec<(i16, i64)> {
        lags.iter()
            .map(|(ago, lag)| (*ago, value_of(lag)))
            .collect()
    };
    html! {
        @if lags.is_empty() {
            p.soft { "No samples yet. Milena samples the lag once a minute; Apache Kafka does not." }
        } @else {
            div.charts {
                (last_hour_chart("Lag in records", &values(|lag| lag.records), format_count))
                (last_hour_chart("Time lag", &values(|lag| i64::from(lag.seconds) * 1000), format_duration))
            }
        }
    }
}

fn deletion_section(id: &str) -> Html {
    html! {
        section.danger {
            p.action { a.button href=(path(&["groups", id, "deletion"])) { "Delete" } "Deletes the group's committed offsets, but no records." }
        }
    }
}
