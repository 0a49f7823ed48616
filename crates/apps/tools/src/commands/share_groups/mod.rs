//! `kafka-share-groups`: lists and describes share groups, sets and deletes their offsets, and deletes empty ones.

mod action;
mod collect;
pub(crate) mod flags;
mod tables;

use std::collections::{BTreeMap, BTreeSet};

use milena_base::ErrorCode;
use milena_cli::output::{self, Stop, out};
use milena_client::batches::only;
use milena_client::{Client, Error, groups, now_millis, share};

use self::action::{Action, View};
use crate::shared::groups::Kind;
use crate::shared::groups::action::{Reset, Scope};
use crate::shared::groups::delete::{Deletions, empty_groups, is_not_found};
use crate::shared::groups::offsets::resolve_partitions;
use crate::shared::reset_offsets::{self, Failure, Lookups, Plan};

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&flags::SPEC, run(&args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = flags::SPEC.parse(args)?;
    flags::check(&options)?;
    let action = Action::parse(&options)?;
    Kind::Share.run(&options, async |client| execute(client, action).await)
}

/// Executes the command. Returns false if it did not succeed.
async fn execute(client: &mut Client, action: Action<'_>) -> Result<bool, Failure> {
    match action {
        Action::List { states, with_state } => {
            Kind::Share.print_list(client, &states, with_state).await?;
            Ok(true)
        }
        Action::Describe {
            groups,
            view,
            verbose,
        } => {
            let groups = BTreeSet::from_iter(Kind::Share.selected(client, &groups).await?);
            describe(client, &groups, view, verbose).await?;
            Ok(true)
        }
        Action::Delete(groups) => {
            let groups = BTreeSet::from_iter(Kind::Share.selected(client, &groups).await?);
            delete(client, &groups).await
        }
        Action::DeleteOffsets { group, topics } => {
            delete_offsets(client, group.map_err(Failure::Usage)?, &topics).await
        }
        Action::ResetOffsets { group, reset } => {
            reset_group(client, group.map_err(Failure::Usage)?, &reset).await
        }
    }
}

async fn describe(
    client: &mut Client,
    groups: &BTreeSet<String>,
    view: View,
    verbose: bool,
) -> Result<(), Error> {
    let ids = Vec::from_iter(groups.iter().map(String::as_str));
    if view == View::Backlog {
        for (id, backlogs) in share::backlogs(client, &ids, None).await {
            out(tables::backlog(&id, &backlogs?, now_millis(), verbose));
        }
        return Ok(());
    }
    let with_offsets = view == View::Offsets;
    let described = collect::describe_each(client, &ids).await.into_values();
    let mut described = described.collect::<Result<Vec<_>, _>>()?;
    if with_offsets {
        let offsets = share::offsets_of_each(client, &ids).await.into_values();
        for (group, offsets) in described.iter_mut().zip(offsets) {
            group.offsets = offsets?;
        }
    }
    for group in &described {
        if with_offsets {
            out(tables::offsets(group, verbose));
            continue;
        }
        if group.state == "Empty" {
            let id = &group.id;
            output::err(format_args!(
                "\nShare group '{id}' has no active members.\n"
            ));
        }
        out(if view == View::Members {
            tables::members(group, verbose)
        } else {
            tables::state(group, verbose)
        });
    }
    Ok(())
}

/// Deletes groups. Returns true if none of them remain.
async fn delete(client: &mut Client, groups: &BTreeSet<String>) -> Result<bool, Failure> {
    let listed = Kind::Share.list(client, &[]).await?;
    let results = groups::delete_each(client, &empty_groups(&listed, groups)).await;
    let mut deletions = Deletions::default();
    for id in groups {
        if deletions.check_empty(Kind::Share, &listed, id) {
            deletions.record(id, results[id.as_str()].clone());
        }
    }
    Ok(deletions.print(Kind::Share))
}

/// Resets offsets, or shows the new ones. Returns false if there were none.
async fn reset_group(client: &mut Client, group: &str, reset: &Reset<'_>) -> Result<bool, Failure> {
    let is_new = match only(collect::describe_each(client, &[group]).await) {
        Ok(described) if !matches!(&described.state[..], "Empty" | "Dead") => {
            output::err(format_args!("Share group '{group}' is not empty.\n"));
            return Ok(false);
        }
        Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) => return Err(error.into()),
        described => !described.is_ok_and(|it| it.state == "Empty"),
    };
    let mut start_offsets = Plan::new();
    if reset.needs_current_offsets() {
        let offsets = only(share::offsets_of_each(client, &[group]).await)?.into_iter();
        start_offsets
            .extend(offsets.map(|(partition, offsets)| (partition, offsets.start.unwrap_or(-1))));
    }
    let mut lookups = Lookups::default();
    let partitions = match reset.scope()? {
        Scope::Topics(topics) => resolve_partitions(client, &mut lookups, topics).await?,
        Scope::AllTopics | Scope::File => start_offsets.keys().cloned().collect(),
    };
    start_offsets.retain(|_, start| *start >= 0);
    let plan = reset
        .strategy()?
        .plan(client, &mut lookups, group, &partitions, &start_offsets)
        .await?;
    if reset.executes && !plan.is_empty() {
        crate::shared::groups::share_offsets::alter(client, group, &plan).await?;
    }
    let has_offsets = !plan.is_empty();
    if is_new && has_offsets {
        reset_offsets::warn_of_new_group(group, reset.executes);
    }
    let plans: BTreeMap<String, Plan> = has_offsets
        .then(|| (group.to_owned(), plan))
        .into_iter()
        .collect();
    reset.print(&plans, reset_offsets::table);
    Ok(has_offsets)
}

/// Deletes a group's offsets for topics and prints each result. Returns true if none of the offsets remain.
async fn delete_offsets(
    client: &mut Client,
    group: &str,
    topics: &[&str],
) -> Result<bool, Failure> {
    let results = match collect::delete_offsets(client, group, topics).await {
        Ok(results) => results,
        Err(error) => {
            out(format_args!("\nError: {error}\n"));
            let failed = |topic: &&str| (topic.to_string(), Err(error.clone()));
            topics.iter().map(failed).collect()
        }
    };
    out(tables::deleted(&results));
    let mut errors = results.values().filter_map(|result| result.as_ref().err());
    Ok(errors.all(is_not_found))
}
