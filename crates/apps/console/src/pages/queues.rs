//! Lists the share groups (queues) with their ready, locked, delayed and dead records.

use maud::{Html, html};
use milena_client::groups::{self, GroupListing};
use milena_client::share::{Backlog, Backlogs};
use milena_web::path;

use crate::lag;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    ROWS_PER_PAGE, empty_state, field, format_count, no_matches, number_column, pagination,
    pluralize, search_form, table, text_column,
};

pub const PAGE: Page = Page {
    path: "/queues",
    name: Some("Queues"),
    show: |ctx| Box::pin(show(ctx)),
};

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let filter = ctx.field("find").to_lowercase();
    let start: usize = ctx.field("from").parse().unwrap_or(0);
    let mut all = groups::list_all(&mut ctx.client).await?;
    all.retain(|group| group.group_type == "Share" && group.id.to_lowercase().contains(&filter));
    let match_count = all.len();
    let shown: Vec<GroupListing> = all.into_iter().skip(start).take(ROWS_PER_PAGE).collect();
    let ids = Vec::from_iter(shown.iter().map(|group| group.id.as_str()));
    let backlogs = lag::backlogs(&mut ctx.client, &ids, None).await;
    let rows = shown
        .iter()
        .map(|group| row(group, backlogs[group.id.as_str()].as_ref().ok()));
    let columns = [
        text_column("Share group"),
        text_column("State"),
        number_column("Ready"),
        number_column("Locked"),
        number_column("Delayed"),
        number_column("Dead"),
    ];
    PageResponse::page(
        "Queues",
        html! {
            div.toolbar {
                (search_form(PAGE.path, "Search", field("Name", "find", ctx.field("find"), "contains")))
                span.soft { (pluralize(match_count, "share group")) ". Each record is delivered to one member of a share group." }
            }
            @if match_count > 0 { (table(&columns, rows)) }
            @else if !filter.is_empty() { (no_matches("share group", PAGE.path)) }
            @else {
                (empty_state(
                    "There are no share groups that you may describe. A share group appears when its first consumer starts:",
                    ctx.commands.line("kafka-console-share-consumer", "--topic {topic} --group workers", &[]),
                ))
            }
            (pagination(&ctx.query, PAGE.path, start, match_count))
            @if match_count > 0 { (ctx.commands.line("kafka-share-groups", "--list --state", &[])) }
        },
    )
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
        html! { (group.state) },
    ];
    let number = |index: usize| match totals.map(|totals| totals[index]) {
        Some(records) if !is_partial => html! { (format_count(records)) },
        Some(records @ 1..) => html! { "at least " (format_count(records)) },
        _ => html! { "–" },
    };
    cells.extend((0..4).map(number));
    cells
}
