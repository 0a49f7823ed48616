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
    Table, empty_state, field, format_count, no_matches, number_column, pluralize, search_form,
    state_badge, text_column,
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
    let mut all = groups::list_all(&mut ctx.client).await?;
    // Share groups have a separate page.
    all.retain(|group| group.group_type != "Share" && group.id.to_lowercase().contains(&filter));
    let match_count = all.len();
    let list = groups_table(&mut ctx, all).await;
    let fields = field("Name", "find", ctx.field("find"), "contains");
    PageResponse::page(
        "Groups",
        html! {
            div.toolbar { (search_form(PAGE.path, "Search", fields)) span.soft { (pluralize(match_count, "group")) } }
            @if match_count > 0 { (list) }
            @else if !filter.is_empty() { (no_matches("group", PAGE.path)) }
            @else {
                (empty_state(
                    "There are no groups that you may describe. A group appears when its first consumer starts:",
                    ctx.commands.line("kafka-console-consumer", "--topic {topic} --group my-group --from-beginning", &[]),
                ))
            }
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

async fn groups_table(ctx: &mut PageContext, mut groups: Vec<GroupListing>) -> Html {
    let columns = [
        text_column("Group"),
        text_column("Protocol"),
        text_column("State"),
        number_column("Topics"),
        number_column("Lag"),
        number_column("Time lag"),
    ];
    let mut table = Table::new(&ctx.query, &columns);
    let needs_all = matches!(table.sorted_by(), Some("Topics" | "Lag" | "Time lag"));
    if !needs_all {
        groups = table.select(groups, |group| row(group, None, &LagLookup::default()));
    }
    let offsets = fetch_group_offsets(&mut ctx.client, &groups).await;
    let lags = LagLookup::fetch(&mut ctx.client, offsets.values(), i64::MAX).await;
    let full_row = |group: &GroupListing| row(group, offsets.get(&group.id), &lags);
    if needs_all {
        groups = table.select(groups, full_row);
    }
    table.render(groups.iter().map(full_row))
}

fn row(group: &GroupListing, offsets: Option<&GroupOffsets>, lags: &LagLookup) -> Vec<Html> {
    let lag = offsets.map(|it| lags.total(it)).unwrap_or_default();
    vec![
        html! { a href=(path(&["groups", &group.id])) { (group.id) } },
        html! { (group.group_type) },
        state_badge(&group.state),
        html! { (offsets.map_or("–".into(), |it| format_count(it.topics.len() as i64))) },
        html! { (lag) },
        lag.time_lag_cell(),
    ]
}
