//! Lists the consumer groups with their lag.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use milena_client::Client;
use milena_client::groups::{self, GroupListing};
use milena_protocol::Str;
use milena_web::path;

use crate::lag::{CommittedOffsets, LagLookup};
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    ROWS_PER_PAGE, field, format_count, number_column, pagination, pluralize, search_form, table,
    text_column,
};

pub const PAGE: Page = Page {
    path: "/groups",
    name: Some("Groups"),
    show: |ctx| Box::pin(show(ctx)),
};

/// The offsets of this many groups are requested at once.
const GROUPS_PER_REQUEST: usize = 1000;

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let filter = ctx.field("find").to_lowercase();
    let start: usize = ctx.field("from").parse().unwrap_or(0);
    let mut all = groups::list_all(&mut ctx.client).await?;
    // Share groups have a separate page.
    all.retain(|group| group.group_type != "Share" && group.id.to_lowercase().contains(&filter));
    let match_count = all.len();
    let shown: Vec<GroupListing> = all.into_iter().skip(start).take(ROWS_PER_PAGE).collect();
    let offsets = fetch_committed_offsets(&mut ctx.client, &shown).await;
    let lags = LagLookup::fetch(&mut ctx.client, offsets.values(), i64::MAX).await;
    let fields = field("Name", "find", ctx.field("find"), "contains");
    PageResponse::page(
        "Groups",
        html! {
            div.toolbar { (search_form(PAGE.path, "Search", fields)) span.soft { (pluralize(match_count, "group")) } }
            (groups_table(&shown, &offsets, &lags))
            (pagination(&ctx.query, PAGE.path, start, match_count))
            (ctx.commands.line("kafka-consumer-groups", "--list --state", &[]))
        },
    )
}

/// The committed offsets by group id. Groups whose offsets cannot be read are omitted.
pub async fn fetch_committed_offsets(
    client: &mut Client,
    all: &[GroupListing],
) -> BTreeMap<String, CommittedOffsets> {
    let mut offsets = BTreeMap::new();
    for chunk in all.chunks(GROUPS_PER_REQUEST) {
        let ids = chunk.iter().map(|group| Str::copy(&group.id)).collect();
        offsets.extend(
            groups::committed_offsets_by_group(client, ids)
                .await
                .unwrap_or_default(),
        );
    }
    offsets
}

fn groups_table(
    shown: &[GroupListing],
    offsets: &BTreeMap<String, CommittedOffsets>,
    lags: &LagLookup,
) -> Markup {
    let row = |group: &GroupListing| {
        let committed = offsets.get(&group.id);
        let lag = committed
            .map(|committed| lags.total(committed))
            .unwrap_or_default();
        let topics = committed.map(|committed| {
            committed
                .keys()
                .map(|(topic, _)| topic)
                .collect::<BTreeSet<_>>()
        });
        vec![
            html! { a href=(path(&["groups", &group.id])) { (group.id) } },
            html! { (group.group_type) },
            html! { (group.state) },
            html! { (topics.map_or("–".into(), |topics| format_count(topics.len() as i64))) },
            html! { (lag) },
            lag.time_lag_cell(),
        ]
    };
    let columns = [
        text_column("Group"),
        text_column("Protocol"),
        text_column("State"),
        number_column("Topics"),
        number_column("Lag"),
        text_column("Time lag"),
    ];
    table(&columns, shown.iter().map(row))
}
