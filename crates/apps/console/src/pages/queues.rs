//! Lists the share groups (queues) with their ready, locked, delayed and dead records.

use maud::{Html, html};
use milena_client::groups::{self, GroupListing};
use milena_client::share::{Backlog, Backlogs};
use milena_web::path;

use crate::lag;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    Table, empty_state, field, format_count, no_matches, number_column, pluralize, search_form,
    state_badge, text_column,
};

pub const PAGE: Page = Page {
    path: "/queues",
    name: Some("Queues"),
    show: |ctx| Box::pin(show(ctx)),
};

pub const BACKLOG_HEADINGS: [&str; 4] = ["Ready", "Locked", "Delayed", "Dead"];

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let filter = ctx.field("find").to_lowercase();
    let mut all = groups::list_all(&mut ctx.client).await?;
    all.retain(|group| group.group_type == "Share" && group.id.to_lowercase().contains(&filter));
    let match_count = all.len();
    let list = queues_table(&mut ctx, all).await;
    PageResponse::page(
        "Queues",
        html! {
            div.toolbar {
                (search_form(PAGE.path, "Search", field("Name", "find", ctx.field("find"), "contains")))
                span.soft { (pluralize(match_count, "share group")) ". Each record is delivered to one member of a share group." }
            }
            @if match_count > 0 { (list) }
            @else if !filter.is_empty() { (no_matches("share group", PAGE.path)) }
            @else {
                (empty_state(
                    "There are no share groups that you may describe. A share group appears when its first consumer starts:",
                    ctx.commands.line("kafka-console-share-consumer", "--topic {topic} --group workers", &[]),
                ))
            }
            @if match_count > 0 { (ctx.commands.line("kafka-share-groups", "--list --state", &[])) }
        },
    )
}

async fn queues_table(ctx: &mut PageContext, mut groups: Vec<GroupListing>) -> Html {
    let mut columns = vec![text_column("Share group"), text_column("State")];
    columns.extend(BACKLOG_HEADINGS.map(number_column));
    let mut table = Table::new(&ctx.query, &columns);
    let needs_all = table
        .sorted_by()
        .is_some_and(|it| BACKLOG_HEADINGS.contains(&it));
    if !needs_all {
        groups = table.select(groups, |group| row(group, None));
    }
    let ids = Vec::from_iter(groups.iter().map(|group| group.id.as_str()));
    let backlogs = lag::backlogs(&mut ctx.client, &ids, None).await;
    let full_row = |group: &GroupListing| row(group, backlogs[group.id.as_str()].as_ref().ok());
    if needs_all {
        groups = table.select(groups, full_row);
    }
    table.render(groups.iter().map(full_row))
}

/// Records that are ready, locked, delayed and dead.
fn sum_backlogs<'a>(all: impl Iterator<Item = &'a Backlog>) -> [i64; 4] {
    all.fold([0; 4], |sums, backlog| {
        let backlog = [backlog.ready, backlog.locked, backlog.delayed, backlog.dead];
        std::array::from_fn(|index| sums[index] + backlog[index].records)
    })
}

fn row(group: &GroupListing, backlogs: Option<&Backlogs>) -> Vec<Html> {
    let totals = backlogs.map(|all| sum_backlogs(all.values().flatten()));
    let is_partial = backlogs.is_some_and(|all| all.values().any(Option::is_none));
    let mut cells = vec![
        html! { a href=(path(&["queues", &group.id])) { (group.id) } },
        state_badge(&group.state),
    ];
    let number = |index: usize| match totals.map(|totals| totals[index]) {
        Some(records) if !is_partial => html! { (format_count(records)) },
        Some(records @ 1..) => html! { "at least " (format_count(records)) },
        _ => html! { "–" },
    };
    cells.extend((0..4).map(number));
    cells
}
