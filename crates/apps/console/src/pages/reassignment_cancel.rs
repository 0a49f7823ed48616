//! Cancels a move after a preview.
//!
//! A move of the balancer or of a decommission is not canceled alone: the execution would fail, and leave its throttles
//! and its cordon behind. The whole operation is canceled instead.

use std::collections::BTreeMap;

use maud::{Html, html};
use milena_admin::balance::{self, Cancelled, State, Status, decommission, is_draining};
use milena_admin::reassignments::{self, Reassignment};
use milena_base::{BrokerId, TopicPartition};
use milena_client::Client;
use milena_web::path;

use super::records::filter::parse_number;
use crate::page::{Page, PageContext, PageResponse};
use crate::page_error::{PageError, explain};
use crate::parts::{format_ids, pluralize};
use crate::plan::{self, Plan};

pub const PAGE: Page = Page {
    path: "/moves/{}/{}",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

/// What a cancellation ends.
#[derive(Clone, Copy, Hash)]
enum Scope {
    Move,
    Balance,
    Decommission(BrokerId),
}

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let key = TopicPartition::new(&ctx.params[0], parse_number(&ctx.params[1], "partition")?);
    let ongoing = reassignments::list(&mut ctx.client, None)
        .await?
        .remove(&key);
    let ongoing =
        ongoing.ok_or_else(|| PageError::not_found(format!("{key} is not being reassigned.")))?;
    let (scope, moves) = find_scope(&mut ctx.client, &key, &ongoing).await?;
    let (question, command) = match scope {
        Scope::Move => (format!("Cancel the move of {key}?"), String::new()),
        Scope::Balance => (
            "Cancel the balancing?".into(),
            ctx.commands.milena_command("balance --cancel"),
        ),
        Scope::Decommission(id) => (
            format!("Cancel the decommission of broker {id}?"),
            ctx.commands
                .milena_command(&format!("decommission --broker {id} --cancel")),
        ),
    };
    let plan = Plan {
        question,
        identity: plan::identity((scope, &ongoing.adding, &ongoing.removing)),
        consequence: consequence(scope, &key, &ongoing, moves),
        action: path(&["moves", &ctx.params[0], &ctx.params[1]]),
        fields: Vec::new(),
        typed_name: None,
        button: "Cancel it",
        command,
        back: "/work".into(),
    };
    if let Some(preview) = plan.review(&ctx)? {
        return Ok(preview);
    }

    let notice = match scope {
        Scope::Move => {
            let mut errors = reassignments::alter(
                &mut ctx.client,
                &BTreeMap::from([(key.clone(), None)]),
                true,
            )
            .await?;
            if let Some((_, error)) = errors.pop_first() {
                return Err(error.into());
            }
            format!("The reassignment of {key} was canceled.")
        }
        Scope::Balance => describe(&balance::cancel(&mut ctx.client).await?),
        Scope::Decommission(id) => describe(&decommission::cancel(&mut ctx.client, id).await?),
    };
    ctx.redirect(notice, "/work")
}

/// Returns the operation that a move belongs to, and the number of its moves in progress.
async fn find_scope(
    client: &mut Client,
    key: &TopicPartition,
    ongoing: &Reassignment,
) -> Result<(Scope, usize), PageError> {
    let state = State::fetch(client).await?;
    let ours = Status::from_state(&state).transfers;
    if ours.iter().all(|transfer| transfer.partition != *key) {
        return Ok((Scope::Move, 1));
    }
    let mut sources = ongoing.removing.iter().copied();
    Ok(
        match sources.find(|id| state.snapshot.brokers.get(id).is_some_and(is_draining)) {
            Some(id) => (
                Scope::Decommission(id),
                ours.iter().filter(|it| it.removing.contains(&id)).count(),
            ),
            None => (Scope::Balance, ours.len()),
        },
    )
}

fn consequence(scope: Scope, key: &TopicPartition, ongoing: &Reassignment, moves: usize) -> Html {
    html! {
        @if let Scope::Move = scope {
            p.lead {
                (key.to_string()) " will keep its former replicas."
                @if !ongoing.adding.is_empty() { " The copy on broker " (format_ids(&ongoing.adding)) " will be deleted." }
            }
            p { "If the move has a throttle, that stays until " code { "kafka-reassign-partitions.sh --verify" } " is run with its file." }
        } @else {
            p.lead { "The move of " (key.to_string()) " cannot be canceled alone. The whole operation ends, with " (pluralize(moves, "move")) " in progress." }
            p {
                "Unfinished copies are deleted, and the throttles are removed. Replicas that have already moved do not return."
                @if let Scope::Decommission(id) = scope { " The cordon is lifted, so broker " (id) " accepts replicas again." }
            }
        }
    }
}

fn describe(cancelled: &Cancelled) -> String {
    let mut sentences = vec![format!(
        "Canceled {}.",
        pluralize(cancelled.partitions.len(), "move")
    )];
    if let Some((first, error)) = cancelled.refused.first_key_value() {
        let moves = pluralize(cancelled.refused.len(), "move");
        sentences.push(format!(
            "Warning: {moves} could not be canceled, such as that of {first}: {}",
            explain(error)
        ));
    }
    sentences.extend(cancelled.notes.iter().cloned());
    sentences.join(" ")
}
