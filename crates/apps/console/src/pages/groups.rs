//! All groups that read topics, with how many records they are behind.

use std::collections::BTreeMap;

use maud::{Markup, html};
use milena_client::Client;
use milena_client::consumer::TopicPartition;
use milena_client::groups::{self, Listed};
use milena_protocol::Str;
use milena_web::path;

use crate::ask::{self, Time};
use crate::parts::{ROWS_MAX, count, field, left, many, other_pages, right, search, table};
use crate::trouble::Trouble;
use crate::visit::{Page, Shown, Visit};

pub const PAGE: Page = Page {
    path: "/groups",
    name: Some("Groups"),
    show: |visit| Box::pin(show(visit)),
};

/// How far one group has read.
struct Progress {
    topics: usize,
    behind: i64,
}

async fn show(mut visit: Visit) -> Result<Shown, Trouble> {
    let wanted = visit.field("find").to_lowercase();
    let from: usize = visit.field("from").parse().unwrap_or(0);
    let mut all = groups::list_all(&mut visit.client).await?;
    // Share groups have a page of their own.
    all.retain(|group| group.group_type != "Share" && group.id.to_lowercase().contains(&wanted));
    let found = all.len();
    let shown: Vec<Listed> = all.into_iter().skip(from).take(ROWS_MAX).collect();
    let progress = progress(&mut visit.client, &shown).await;
    let fields = field("Name", "find", visit.field("find"), "a part of it");
    Shown::page(
        "Groups",
        html! {
            (search(PAGE.path, "Find", fields))
            p { (many(found, "group")) "." }
            (rows(&shown, &progress))
            (other_pages(&visit.query, PAGE.path, from, found))
            (visit.tools.line("kafka-consumer-groups", "--list --state", &[]))
        },
    )
}

/// What a user may not know is missing.
async fn progress(client: &mut Client, shown: &[Listed]) -> BTreeMap<String, Progress> {
    if shown.is_empty() {
        return BTreeMap::new();
    }
    let ids = shown.iter().map(|group| Str::copy(&group.id)).collect();
    let committed = groups::committed_of(client, ids).await.unwrap_or_default();
    let mut read: Vec<TopicPartition> = committed
        .values()
        .flat_map(|own| own.keys().cloned())
        .collect();
    read.sort();
    read.dedup();
    let mut topics: Vec<Str> = read.iter().map(|(topic, _)| topic.clone()).collect();
    topics.dedup();
    let ends = match client.metadata("describeTopics", Some(&topics)).await {
        Ok(_) => ask::offsets(client, &read, Time::End)
            .await
            .unwrap_or_default(),
        Err(_) => BTreeMap::new(),
    };
    let of = |(id, own): (String, BTreeMap<TopicPartition, i64>)| {
        let behind = own
            .iter()
            .filter_map(|(partition, offset)| Some(ends.get(partition)? - offset));
        let mut topics: Vec<&Str> = own.keys().map(|(topic, _)| topic).collect();
        topics.dedup();
        let progress = Progress {
            topics: topics.len(),
            behind: behind.map(|records| records.max(0)).sum(),
        };
        (id, progress)
    };
    committed.into_iter().map(of).collect()
}

fn rows(shown: &[Listed], progress: &BTreeMap<String, Progress>) -> Markup {
    let row = |group: &Listed| {
        let own = progress.get(&group.id);
        let number = |number: Option<i64>| html! { (number.map_or("–".into(), count)) };
        vec![
            html! { a href=(path(&["groups", &group.id])) { (group.id) } },
            html! { (group.group_type) },
            html! { (group.state) },
            number(own.map(|own| own.topics as i64)),
            number(own.map(|own| own.behind)),
        ]
    };
    let columns = [
        left("Group"),
        left("Protocol"),
        left("State"),
        right("Topics"),
        right("Records behind"),
    ];
    table(&columns, shown.iter().map(row))
}
