//! Resets a group's offsets after showing a preview.

use std::collections::BTreeMap;

use maud::{Markup, html};
use milena_client::consumer::TopicPartition;
use milena_client::{Client, groups, now_millis};
use milena_protocol::Str;
use milena_web::path;

use super::group::tabs;
use super::records::filter::time;
use crate::queries::{self, OffsetSpec};
use crate::parts::{Button, choice, count, field, form, hidden, left, many, right, search, table};
use crate::page_error::PageError;
use crate::visit::{Page, PageResponse, PageContext};

const TAB: &str = "offsets";
pub const PAGE: Page = Page {
    path: "/groups/{}/offsets",
    name: None,
    show: |visit| Box::pin(show(visit)),
};

const TARGETS: [(&str, &str); 5] = [
    ("earliest", "Earliest"),
    ("latest", "Latest"),
    ("time", "Time"),
    ("offset", "Offset"),
    ("shift", "Shift by"),
];

/// The current and the new offset of each partition.
type Plan = BTreeMap<TopicPartition, (Option<i64>, i64)>;

async fn show(mut visit: PageContext) -> Result<PageResponse, PageError> {
    let group = visit.names[0].clone();
    let committed = groups::committed_by(&mut visit.client, &group).await?;
    let committed: BTreeMap<TopicPartition, i64> = committed
        .into_iter()
        .map(|(partition, (offset, _))| (partition, offset))
        .collect();
    let to = visit.field("to").to_owned();
    let plan = if to.is_empty() {
        None
    } else {
        Some(plan(&mut visit, &to, &committed).await?)
    };
    if let (Some(_), Some(plan)) = (&visit.form, &plan) {
        return set(&mut visit, &group, plan).await;
    }
    let mut topics: Vec<&str> = committed.keys().map(|(topic, _)| &**topic).collect();
    topics.dedup();
    let fields = html! {
        (field("Topic", "topic", visit.field("topic"), topics.first().copied().unwrap_or("orders")))
        (choice("Reset to", "to", &TARGETS, &to))
        (field("Time, offset or shift", "at", visit.field("at"), "2h, 1700, -10"))
    };
    PageResponse::page(
        group.clone(),
        html! {
            (tabs(&group, TAB))
            p.soft { "Stop the group's members first. If no topic is given, all topics with committed offsets are reset." }
            (search(&path(&["groups", &group, TAB]), "Preview", fields))
            @if let Some(plan) = &plan { (shown(&visit, &group, plan)) }
        },
    )
}

async fn plan(
    visit: &mut PageContext,
    to: &str,
    committed: &BTreeMap<TopicPartition, i64>,
) -> Result<Plan, PageError> {
    let (topic, at) = (
        visit.field("topic").to_owned(),
        visit.field("at").to_owned(),
    );
    let client = &mut visit.client;
    let partitions = partitions(client, &topic, committed).await?;
    let begins = queries::offsets(client, &partitions, OffsetSpec::Beginning).await?;
    let end_offsets = queries::offsets(client, &partitions, OffsetSpec::End).await?;
    let number = || -> Result<i64, PageError> {
        at.parse()
            .map_err(|_| PageError::wrong(format!("{at:?} is not a number.")))
    };
    let targets = match to {
        "earliest" => begins.clone(),
        "latest" => end_offsets.clone(),
        "time" => {
            let mut found =
                queries::offsets(client, &partitions, OffsetSpec::At(time(&at, now_millis())?)).await?;
            // If all records are older, the end offset is used.
            found.retain(|_, offset| *offset >= 0);
            end_offsets.clone().into_iter().chain(found).collect()
        }
        "offset" => {
            let offset = number()?;
            end_offsets.keys()
                .map(|partition| (partition.clone(), offset))
                .collect()
        }
        "shift" => {
            let by = number()?;
            let shifted = |(partition, offset): (&TopicPartition, &i64)| {
                (partition.clone(), offset.saturating_add(by))
            };
            let own = committed
                .iter()
                .filter(|(partition, _)| end_offsets.contains_key(*partition));
            own.map(shifted).collect()
        }
        other => {
            return Err(PageError::wrong(format!(
                "{other:?} is not a valid reset target."
            )));
        }
    };
    let within = |(partition, offset): (TopicPartition, i64)| {
        let (begin, end) = (*begins.get(&partition)?, *end_offsets.get(&partition)?);
        let before = committed.get(&partition).copied();
        Some((partition, (before, offset.clamp(begin, end.max(begin)))))
    };
    Ok(targets.into_iter().filter_map(within).collect())
}

/// All partitions of the topic or, without a topic, those with committed offsets. It also loads their leaders.
async fn partitions(
    client: &mut Client,
    topic: &str,
    committed: &BTreeMap<TopicPartition, i64>,
) -> Result<Vec<TopicPartition>, PageError> {
    if !topic.is_empty() {
        let found = queries::topic(client, topic).await?;
        let all = found
            .partitions
            .iter()
            .map(|partition| partition.partition_index);
        return Ok(all.map(|partition| (Str::copy(topic), partition)).collect());
    }
    let mut topics: Vec<Str> = committed.keys().map(|(topic, _)| topic.clone()).collect();
    topics.dedup();
    if topics.is_empty() {
        return Err(PageError::wrong(
            "This group has no committed offsets. Enter a topic.",
        ));
    }
    client.metadata("describeTopics", Some(&topics)).await?;
    Ok(committed.keys().cloned().collect())
}

fn shown(visit: &PageContext, group: &str, plan: &Plan) -> Markup {
    let row = |(partition, (before, after)): (&TopicPartition, &(Option<i64>, i64))| {
        let by = before.map(|before| after - before);
        vec![
            html! { (partition.0) },
            html! { (partition.1) },
            html! { (before.map_or("–".into(), count)) },
            html! { (count(*after)) },
            html! { (by.map_or("–".into(), count)) },
        ]
    };
    let columns = [
        left("Topic"),
        right("Partition"),
        right("Current offset"),
        right("New offset"),
        right("Change"),
    ];
    let (topic, to, at) = (visit.field("topic"), visit.field("to"), visit.field("at"));
    let flag = match to {
        "earliest" => "--to-earliest",
        "latest" => "--to-latest",
        "time" => "--to-datetime {at}",
        "offset" => "--to-offset {at}",
        _ => "--shift-by {at}",
    };
    let rest = format!(
        "--reset-offsets --group {{group}}[ --topic {{topic}}][!topic  --all-topics] {flag} --execute"
    );
    let iso = match to {
        "time" => time(at, now_millis())
            .map(crate::parts::utc)
            .unwrap_or_default(),
        _ => at.to_owned(),
    };
    let line = visit.tools.text(
        "kafka-consumer-groups",
        &rest,
        &[
            ("group", group),
            ("topic", topic),
            ("at", iso.trim_end_matches('Z')),
        ],
    );
    let fields = html! { (hidden("topic", topic)) (hidden("to", to)) (hidden("at", at)) };
    html! {
        h2 { "Preview" }
        (table(&columns, plan.iter().map(row)))
        (form(visit, &path(&["groups", group, TAB]), Button::Destructive("Reset offsets"), fields, html! { div.line { code { (line) } } }))
    }
}

async fn set(visit: &mut PageContext, group: &str, plan: &Plan) -> Result<PageResponse, PageError> {
    // For a group with members, the broker would return an unhelpful error code.
    if let Ok(described) = groups::describe(&mut visit.client, group).await
        && !described.members.is_empty()
    {
        let members = many(described.members.len(), "member");
        return Err(PageError::wrong(format!(
            "The offsets were not reset because the group has {members}. Stop them first."
        )));
    }
    let offsets = plan
        .iter()
        .map(|(partition, (_, after))| (partition.clone(), *after));
    groups::commit(&mut visit.client, group, &offsets.collect()).await?;
    let done = format!(
        "The offsets of {} were reset.",
        many(plan.len(), "partition")
    );
    visit.done(done, &path(&["groups", group]))
}
