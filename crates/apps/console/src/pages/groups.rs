//! Lists the consumer groups with their lag.

use std::collections::BTreeMap;

use maud::{Html, html};
use milena_client::groups::{self, GroupListing};
use milena_client::{Client, group_batches};
use milena_web::path;

use crate::lag::{GroupOffsets, LagLookup};
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    ROWS_PER_PAGE, empty_state, field, format_count, no_matches, number_column, pagination,
    pluralize, search_form, table, text_column,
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
    let offsets = fetch_group_offsets(&mut ctx.client, &shown).await;
    let lags = LagLookup::fetch(&mut ctx.client, offsets.values(), i64::MAX).await;
    let fields = field("Name", "find", ctx.field("find"), "contains");
    PageResponse::page(
        "Groups",
        html! {
            div.toolbar { (search_form(PAGE.path, "Search", fields)) span.soft { (pluralize(match_count, "group")) } }
            @if match_count > 0 { (groups_table(&shown, &offsets, &lags)) }
            @else if !filter.is_empty() { (no_matches("group", PAGE.path)) }
            @else {
                (empty_state(
                    "There are no groups that you may describe. A group appears when its first consumer starts:",
                    ctx.commands.line("kafka-console-consumer", "--topic {topic} --group my-group --from-beginning", &[]),
                ))
            }
            (pagination(&ctx.query, PAGE.path, start, match_count))
            @if match_count > 0 { (ctx.commands.line("kafka-consumer-groups", "--list --state", &[])) }
        },
    )
}

/// What each group reads, by group id. Groups whose offsets or assignments cannot be read are omitted.
pub async fn fetch_group_offsets(
    client: &mut Client,
    all: &[GroupListing],
) -> BTreeMap<String, GroupOffsets> {
    let mut offsets = BTreeMap::new();
    for chunk in all.chunks(GROUPS_PER_REQUEST) {
        let coordinators = &mut group_batches::Coordinators::default();
        let Ok(mut assigned) = group_batches::assigned_topics(client, chunk, coordinators).await
        else {
            continue;
        };
        let committed = group_batches::committed_offsets(client, chunk, coordinators).await;
        for (id, committed) in committed.unwrap_or_default() {
            let topics = assigned.remove(&id).unwrap_or_default();
            offsets.insert(id, GroupOffsets::new(committed, topics));
        }
    }
    offsets
}

fn groups_table(
    shown: &[GroupListing],
    offsets: &BTreeMap<String, GroupOffsets>,
    lags: &LagLookup,
) -> Html {
    let row = |group: &GroupListing| {
        let offsets = offsets.get(&group.id);
        let lag = offsets.map(|it| lags.total(it)).unwrap_or_default();
        let topics = offsets.map(|it| &it.topics);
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
