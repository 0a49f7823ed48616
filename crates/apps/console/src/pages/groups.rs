//! Lists the consumer groups with their lag.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use milena_client::Client;
use milena_client::groups::{self, GroupListing};
use milena_protocol::Str;
use milena_web::path;

use crate::lag::{Lags, Offsets};
use crate::parts::{ROWS_MAX, count, field, left, many, other_pages, right, search, table};
use crate::page_error::PageError;
use crate::visit::{Page, PageResponse, PageContext};

pub const PAGE: Page = Page {
    path: "/groups",
    name: Some("Groups"),
    show: |visit| Box::pin(show(visit)),
};

/// The offsets of this many groups are requested at once.
const GROUPS_PER_REQUEST: usize = 1000;

async fn show(mut visit: PageContext) -> Result<PageResponse, PageError> {
    let filter = visit.field("find").to_lowercase();
    let from: usize = visit.field("from").parse().unwrap_or(0);
    let mut all = groups::list_all(&mut visit.client).await?;
    // Share groups have a separate page.
    all.retain(|group| group.group_type != "Share" && group.id.to_lowercase().contains(&filter));
    let found = all.len();
    let shown: Vec<GroupListing> = all.into_iter().skip(from).take(ROWS_MAX).collect();
    let offsets = committed(&mut visit.client, &shown).await;
    let lags = Lags::fetch(&mut visit.client, offsets.values(), i64::MAX).await;
    let fields = field("Name", "find", visit.field("find"), "contains");
    PageResponse::page(
        "Groups",
        html! {
            div.toolbar { (search(PAGE.path, "Search", fields)) span.soft { (many(found, "group")) } }
            (rows(&shown, &offsets, &lags))
            (other_pages(&visit.query, PAGE.path, from, found))
            (visit.tools.line("kafka-consumer-groups", "--list --state", &[]))
        },
    )
}

/// The committed offsets by group id. Groups whose offsets cannot be read are omitted.
pub async fn committed(client: &mut Client, all: &[GroupListing]) -> BTreeMap<String, Offsets> {
    let mut offsets = BTreeMap::new();
    for chunk in all.chunks(GROUPS_PER_REQUEST) {
        let ids = chunk.iter().map(|group| Str::copy(&group.id)).collect();
        offsets.extend(groups::committed_of(client, ids).await.unwrap_or_default());
    }
    offsets
}

fn rows(shown: &[GroupListing], offsets: &BTreeMap<String, Offsets>, lags: &Lags) -> Markup {
    let row = |group: &GroupListing| {
        let own = offsets.get(&group.id);
        let lag = own.map(|own| lags.total(own)).unwrap_or_default();
        let topics = own.map(|own| own.keys().map(|(topic, _)| topic).collect::<BTreeSet<_>>());
        vec![
            html! { a href=(path(&["groups", &group.id])) { (group.id) } },
            html! { (group.group_type) },
            html! { (group.state) },
            html! { (topics.map_or("–".into(), |topics| count(topics.len() as i64))) },
            html! { (lag) },
            lag.time(),
        ]
    };
    let columns = [
        left("Group"),
        left("Protocol"),
        left("State"),
        right("Topics"),
        right("Lag"),
        left("Time lag"),
    ];
    table(&columns, shown.iter().map(row))
}
