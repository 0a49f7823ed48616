//! `kafka-share-groups`: lists and describes share groups, sets and deletes their offsets, and deletes empty ones.

mod collect;
pub(crate) mod flags;
mod tables;

use std::collections::{BTreeMap, BTreeSet};

use milena_base::ErrorCode;
use milena_cli::options::Options;
use milena_cli::output::{self, Stop, out};
use milena_client::{Client, Error, now_millis};

use crate::shared::groups::Kind;
use crate::shared::groups::delete::{Deletions, is_not_found};
use crate::shared::groups::flags::parse_names;
use crate::shared::groups::offsets::resolve_partitions;
use crate::shared::reset_offsets::{self, Failure, Plan, Strategy};

const STATES: [&str; 3] = ["Stable", "Empty", "Dead"];

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&flags::SPEC, run(&args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = flags::SPEC.parse(args)?;
    flags::check(&options)?;
    let states = parse_names(&options, "state", &STATES)?;
    Kind::Share.run(&options, async |client| {
        execute(client, &options, &states).await
    })
}

/// Executes the command. Returns false if it did not succeed.
async fn execute(
    client: &mut Client,
    options: &Options,
    states: &[String],
) -> Result<bool, Failure> {
    if options.has("list") {
        let with_state = options.has("state");
        Kind::Share.print_list(client, states, with_state).await?;
        return Ok(true);
    }
    let groups = BTreeSet::from_iter(Kind::Share.selected(client, options).await?);
    if options.has("delete") {
        return delete(client, &groups).await;
    }
    if options.has("describe") {
        describe(client, options, &groups).await?;
        return Ok(true);
    }
    let group = options.value("group").map_err(Failure::Usage)?;
    let group = group.unwrap_or_default();
    if options.has("reset-offsets") {
        reset(client, options, group).await
    } else {
        delete_offsets(client, options, group).await
    }
}

async fn describe(
    client: &mut Client,
    options: &Options,
    groups: &BTreeSet<String>,
) -> Result<(), Error> {
    let verbose = options.has("verbose");
    if options.has("backlog") {
        for id in groups {
            let backlog = milena_client::share::backlog(client, id).await?;
            out(tables::backlog(id, &backlog, now_millis(), verbose));
        }
        return Ok(());
    }
    let with_offsets = options.count_of(&["members", "state"]) == 0;
    let mut described = Vec::new();
    for id in groups {
        let mut group = collect::describe(client, id).await?;
        if with_offsets {
            group.offsets = collect::offsets(client, id).await?;
        }
        described.push(group);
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
        out(if options.has("members") {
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
    let mut deletions = Deletions::default();
    for id in groups {
        if deletions.check_empty(Kind::Share, &listed, id) {
            deletions.record(id, milena_client::groups::delete(client, id).await);
        }
    }
    Ok(deletions.print(Kind::Share))
}

/// Resets offsets, or shows the new ones. Returns false if there were none.
async fn reset(client: &mut Client, options: &Options, group: &str) -> Result<bool, Failure> {
    match collect::describe(client, group).await {
        Ok(described) if !matches!(&described.state[..], "Empty" | "Dead") => {
            output::err(format_args!("Share group '{group}' is not empty.\n"));
            return Ok(false);
        }
        Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) => return Err(error.into()),
        _ => {}
    }
    let mut start_offsets = Plan::new();
    if options.count_of(&["all-topics", "to-current"]) > 0 {
        let offsets = collect::offsets(client, group).await?.into_iter();
        start_offsets
            .extend(offsets.map(|(partition, offsets)| (partition, offsets.start.unwrap_or(-1))));
    }
    let partitions = if options.has("topic") {
        resolve_partitions(client, &options.values("topic")).await?
    } else {
        start_offsets.keys().cloned().collect()
    };
    start_offsets.retain(|_, start| *start >= 0);
    let plan = Strategy::required(options)?
        .plan(client, group, &partitions, &start_offsets)
        .await?;
    if options.has("execute") && !plan.is_empty() {
        crate::shared::groups::share_offsets::alter(client, group, &plan).await?;
    }
    let has_offsets = !plan.is_empty();
    let plans: BTreeMap<String, Plan> = has_offsets
        .then(|| (group.to_owned(), plan))
        .into_iter()
        .collect();
    reset_offsets::print(options, &plans, reset_offsets::table);
    Ok(has_offsets)
}

/// Deletes a group's offsets for topics and prints each result. Returns true if none of the offsets remain.
async fn delete_offsets(
    client: &mut Client,
    options: &Options,
    group: &str,
) -> Result<bool, Failure> {
    let topics = options.values("topic");
    let results = match collect::delete_offsets(client, group, &topics).await {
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
