//! One group: its members with their partitions, and how far it is behind in records and in time, now and in the last hour.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use maud::{Markup, html};
use milena_client::consumer::TopicPartition;
use milena_client::groups::{self, Group, Lag, Member};
use milena_client::now_millis;
use milena_web::path;
use tokio::time::Instant;

use super::records::reader::Reader;
use crate::parts::{
    self, Button, check_confirmed, confirm, count, form, hidden, last_hour, left, many, right,
    span, table,
};
use crate::trouble::Trouble;
use crate::visit::{Page, Shown, Visit};

pub const PAGE: Page = Page {
    path: "/groups/{}",
    name: None,
    show: |visit| Box::pin(show(visit)),
};

/// The pages of a group, by the last part of their path.
const TABS: [(&str, &str); 2] = [("", "Members and progress"), ("offsets", "Set offsets")];
/// Of so many partitions the next record's time is read.
const READ_MAX: usize = 50;
const READ_TIME: Duration = Duration::from_secs(1);

pub fn tabs(group: &str, here: &str) -> Markup {
    parts::tabs("This group", &["groups", group], &TABS, here)
}

async fn show(mut visit: Visit) -> Result<Shown, Trouble> {
    let id = visit.names[0].clone();
    if visit.form.is_some() {
        check_confirmed(&visit, &id)?;
        groups::delete(&mut visit.client, &id).await?;
        return visit.done(format!("The group {id} was deleted."), "/groups");
    }
    let mut group = groups::describe(&mut visit.client, &id).await?;
    groups::add_offsets(&mut visit.client, &mut group).await?;
    let waiting = waiting(&visit, &group).await;
    let lags = groups::lag_history(&mut visit.client, &id).await;
    Shown::page(
        id.clone(),
        html! {
            (tabs(&id, ""))
            div id="now" data-fresh="5" {
                (state(&group))
                @if !group.members.is_empty() { h2 { "Members" } (members(&group.members)) }
                h2 { "Progress" }
                (progress(&group, &waiting))
                h2 { "The last hour" }
                (history(&lags.unwrap_or_default()))
            }
            (visit.tools.line("kafka-consumer-groups", "--describe --group {group}", &[("group", &id)]))
            @if group.members.is_empty() { (deletion(&visit, &id)) }
        },
    )
}

fn state(group: &Group) -> Markup {
    let (host, port, id) = &group.coordinator;
    html! {
        dl {
            dt { "State" } dd { (group.state) }
            @if !group.assignor.is_empty() { dt { "Assignor" } dd { (group.assignor) } }
            dt { "Coordinator" } dd { "broker " (id) ", " (host) ":" (port) }
        }
    }
}

fn members(members: &[Member]) -> Markup {
    let row = |member: &Member| {
        let mut topics: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (topic, partition) in &member.assigned {
            topics.entry(topic).or_default().push(partition.to_string());
        }
        vec![
            html! { (member.client_id) @if let Some(instance) = &member.instance_id { " " span.soft { (instance) } } },
            html! { (member.host) },
            html! { @for (topic, partitions) in topics { div { (topic) " " span.soft { (partitions.join(", ")) } } } },
            html! { span.soft { (member.id) } },
        ]
    };
    let columns = [
        left("Client"),
        left("Host"),
        left("Partitions"),
        left("Member id"),
    ];
    table(&columns, members.iter().map(row))
}

/// How long the next record of each partition has waited, in milliseconds, as far as it can be read in a moment.
async fn waiting(visit: &Visit, group: &Group) -> BTreeMap<TopicPartition, i64> {
    let is_behind = |(partition, (offset, _)): &(&TopicPartition, &(i64, i32))| {
        group.ends.get(*partition).is_some_and(|end| end > offset)
    };
    let behind = group.committed.iter().filter(is_behind).take(READ_MAX);
    let starts: BTreeMap<TopicPartition, i64> = behind
        .map(|(partition, (offset, _))| (partition.clone(), *offset))
        .collect();
    let mut found = BTreeMap::new();
    if starts.is_empty() {
        return found;
    }
    let until = Instant::now() + READ_TIME;
    let Ok(mut reader) = Reader::new(&visit.session, &starts, None) else {
        return found;
    };
    while found.len() < starts.len()
        && let Ok(Some(record)) = reader.next(until).await
    {
        let waited = now_millis().saturating_sub(record.timestamp).max(0);
        found
            .entry((record.topic, record.partition))
            .or_insert(waited);
    }
    found
}

fn progress(group: &Group, waiting: &BTreeMap<TopicPartition, i64>) -> Markup {
    let assigned = group.members.iter().flat_map(|member| &member.assigned);
    let all: BTreeSet<&TopicPartition> = assigned.chain(group.committed.keys()).collect();
    let behind = |partition: &TopicPartition| {
        let (offset, _) = group.committed.get(partition)?;
        Some((group.ends.get(partition)? - offset).max(0))
    };
    let reader = |partition: &TopicPartition| {
        let mut members = group.members.iter();
        members.find(|member| member.assigned.contains(partition))
    };
    let number = |number: Option<i64>| html! { (number.map_or("–".into(), count)) };
    let row = |partition: &TopicPartition| {
        let (topic, index) = partition;
        vec![
            html! { a href=(path(&["topics", topic])) { (topic) } },
            html! { (index) },
            number(group.committed.get(partition).map(|(offset, _)| *offset)),
            number(group.ends.get(partition).copied()),
            number(behind(partition)),
            html! { @if let Some(waited) = waiting.get(partition) { (span(*waited)) } @else { "–" } },
            html! { @if let Some(member) = reader(partition) { (member.client_id) } @else { "–" } },
        ]
    };
    let records: i64 = all.iter().filter_map(|partition| behind(partition)).sum();
    let longest = waiting.values().max();
    let columns = [
        left("Topic"),
        right("Partition"),
        right("Committed"),
        right("End"),
        right("Records behind"),
        left("The next one waits for"),
        left("Read by"),
    ];
    html! {
        p {
            "The group is " (many(records as usize, "record")) " behind"
            @if let Some(longest) = longest { ", and the next one has waited for " (span(*longest)) }
            "."
        }
        (table(&columns, all.into_iter().map(row)))
    }
}

fn history(lags: &BTreeMap<i16, Lag>) -> Markup {
    let values = |of: fn(&Lag) -> i64| -> Vec<(i16, i64)> {
        lags.iter().map(|(ago, lag)| (*ago, of(lag))).collect()
    };
    html! {
        @if lags.is_empty() {
            p.soft { "The coordinator has noted no lag yet. A Milena node does so once a minute, an Apache Kafka broker never." }
        } @else {
            div.charts {
                (last_hour("Records behind", &values(|lag| lag.records), count))
                (last_hour("Time behind", &values(|lag| i64::from(lag.seconds) * 1000), span))
            }
        }
    }
}

fn deletion(visit: &Visit, id: &str) -> Markup {
    let line = visit.tools.line(
        "kafka-consumer-groups",
        "--delete --group {group}",
        &[("group", id)],
    );
    let fields = html! { (hidden("group", id)) (confirm(id)) };
    html! {
        h2 { "Delete" }
        p.soft { "The group forgets how far it has read. No record is deleted." }
        (form(visit, &path(&["groups", id]), Button::Destroys("Delete the group"), fields, line))
    }
}
