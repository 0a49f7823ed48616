//! Balancing and decommissioning: the moves in progress, the brokers that are being drained, and the plan.

use std::sync::Arc;

use maud::{Html, html};
use milena_admin::balance::decommission::{self, DecommissionStatus};
use milena_admin::balance::{
    BrokerChange, Goal, Proposal, State, Status, Transfer, is_draining, name, propose,
};
use milena_base::BrokerId;
use milena_http_client::run_on_thread;
use milena_web::Pairs;

use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::PageError;
use crate::parts::{
    dropdown, format_bytes, format_duration, format_ids, number_column, pluralize, search_form,
    table, text_column,
};

pub const PAGE: Page = Page {
    path: "/balance",
    name: Some("Balance"),
    show: |ctx| Box::pin(show(ctx)),
};

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let field = ctx.field("broker").to_owned();
    let broker = (!field.is_empty())
        .then(|| field.parse::<BrokerId>())
        .transpose();
    let broker =
        broker.map_err(|_| PageError::bad_request(format!("{field} is not a broker id.")))?;
    let state = State::fetch(&mut ctx.client).await?;
    // Planning takes seconds in a large cluster, so it is done only when the form is submitted.
    let is_requested = ctx.query.get("broker").is_some() && ctx.query.get("refresh").is_none();
    let state = Arc::new(state);
    let proposal = if is_requested {
        Some(compute_proposal(Arc::clone(&state), broker).await)
    } else {
        None
    };
    let command = broker.map_or("balance".to_owned(), |id| {
        format!("decommission --broker {id}")
    });
    let refresh = format!("{}?refresh=1&{}", PAGE.path, ctx.query.encode());
    let brokers = state.snapshot.brokers.keys();
    let goals: Vec<(String, String)> = brokers
        .map(|id| (id.to_string(), format!("Decommission broker {id}")))
        .collect();
    let mut options = vec![("", "Balance the cluster")];
    options.extend(
        goals
            .iter()
            .map(|(value, text)| (value.as_str(), text.as_str())),
    );
    PageResponse::page(
        "Balance",
        html! {
            div id="now" data-fresh="5" data-from=(refresh) { (progress_section(&ctx.query, &Status::from_state(&state))) (decommission_section(&state, broker)) }
            h2 { "Plan" }
            (search_form(PAGE.path, "Show the plan", dropdown("Goal", "broker", &options, &field)))
            @match &proposal {
                None => {},
                Some(Ok(proposal)) => {
                    (plan_section(&ctx.query, proposal))
                    div.line { code { (ctx.commands.milena_command(&command)) " --execute" } }
                }
                Some(Err(failure)) => p { "This is not possible now: " (failure) "." },
            }
        },
    )
}

/// Runs the planner on another thread, because one thread serves all pages.
async fn compute_proposal(state: Arc<State>, broker: Option<BrokerId>) -> Result<Proposal, String> {
    let planned = run_on_thread(move || match broker {
        Some(id) => decommission::check(&state, id, None),
        None => propose(&state, &Goal::Balance, None),
    });
    let planned = planned.await.map_err(|error| error.to_string())?;
    planned.map_err(|failure| failure.to_string())
}

fn progress_section(query: &Pairs, status: &Status) -> Html {
    let row = |transfer: &&Transfer| {
        vec![
            html! { (name(&transfer.partition)) },
            html! { (format_ids(&transfer.removing)) },
            html! { (format_ids(&transfer.adding)) @if let Some(dir) = &transfer.dir { ", " (dir) } },
            html! {
                meter min="0" max=(transfer.bytes.max(1)) value=(transfer.bytes_done) { }
                " " (format_bytes(transfer.bytes_done as i64)) " of " (format_bytes(transfer.bytes as i64))
            },
            html! { @if let Some(obstacle) = transfer.obstacle { span.badge.bad { "stalled" } " " (obstacle) } @else { span.badge.good { "copying" } } },
        ]
    };
    let columns = [
        text_column("Partition"),
        text_column("From broker"),
        text_column("To broker"),
        text_column("Copied"),
        text_column("State"),
    ];
    html! {
        @if status.transfers.is_empty() { p { "No moves are in progress." } }
        @else {
            p { (pluralize(status.transfers.len(), "move")) " in progress." }
            (table(query, &columns, &status.transfers, row))
        }
        p {
            @if let Some(rate) = status.throttle { "The throttle is " (format_bytes(rate as i64)) "/s per broker. " }
            @if !status.others.is_empty() { "Other clients are reassigning " (pluralize(status.others.len(), "partition")) ". " }
            @if let Some(mode) = &status.mode { code { "balancer.mode" } " is " (mode) "." }
        }
    }
}

/// The brokers that are cordoned, and the chosen one.
fn decommission_section(state: &State, chosen: Option<BrokerId>) -> Html {
    let shown = state
        .snapshot
        .brokers
        .values()
        .filter(|broker| is_draining(broker) || chosen == Some(broker.id));
    html! {
        @for broker in shown {
            @match DecommissionStatus::from_state(state, broker.id) {
                Ok(status) => p { (status.describe(broker.id)) },
                Err(failure) => p { "The state of broker " (broker.id) " is unknown: " (failure) "." },
            }
        }
    }
}

fn plan_section(query: &Pairs, proposal: &Proposal) -> Html {
    let format_change =
        |before: String, after: String| html! { (before) @if before != after { " → " (after) } };
    let row = |BrokerChange { id, before, after }: &&BrokerChange| {
        vec![
            html! { (id) },
            format_change(before.replicas.to_string(), after.replicas.to_string()),
            format_change(before.leaders.to_string(), after.leaders.to_string()),
            format_change(
                format_bytes(before.bytes as i64),
                format_bytes(after.bytes as i64),
            ),
        ]
    };
    let columns = [
        text_column("Broker"),
        number_column("Replicas"),
        number_column("Leaders"),
        number_column("Size"),
    ];
    html! {
        (table(query, &columns, &proposal.brokers, row))
        @for note in &proposal.notes { p { (note) } }
        @if proposal.is_empty() { p.well { (proposal.describe_empty()) } }
        @else {
            p {
                (pluralize(proposal.moves.len() + proposal.dir_moves.len(), "move")) ", " (format_bytes(proposal.bytes() as i64))
                " to copy. Estimated time: " (format_duration(proposal.estimated_time.as_millis() as i64))
                " at " (format_bytes(proposal.throttle as i64)) "/s per broker."
            }
        }
    }
}
