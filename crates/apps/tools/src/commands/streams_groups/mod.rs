//! `kafka-streams-groups`: lists and describes streams groups, sets and deletes their offsets, and deletes empty ones.

mod action;
mod change;
pub(crate) mod collect;
pub(crate) mod flags;
pub(crate) mod nodes;
pub(crate) mod tables;
#[cfg(test)]
mod tests;

use milena_cli::output::{self, Stop, out};
use milena_client::{Client, Error};

use self::action::{Action, View};
use self::collect::{Group, Positions};
use crate::shared::groups::Kind;
use crate::shared::reset_offsets::Failure;

/// Kafka's status codes for a topology description.
const NOT_STORED: i8 = 1;
const AVAILABLE: i8 = 3;

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&flags::SPEC, run(&args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = flags::SPEC.parse(args)?;
    flags::check(&options)?;
    let action = Action::parse(&options)?;
    Kind::Streams.run(&options, async |client| execute(client, action).await)
}

/// Executes the command. Returns false if it did not succeed.
async fn execute(client: &mut Client, action: Action<'_>) -> Result<bool, Failure> {
    match action {
        Action::List { states, with_state } => {
            Kind::Streams
                .print_list(client, &states, with_state)
                .await?;
            Ok(true)
        }
        Action::Describe {
            groups,
            view,
            verbose,
        } => {
            let groups = Kind::Streams.selected(client, &groups).await?;
            describe(client, &groups, view, verbose).await
        }
        Action::Delete {
            groups,
            with_internal_topics,
        } => {
            let groups = Kind::Streams.selected(client, &groups).await?;
            change::delete(client, &groups.into_iter().collect(), with_internal_topics).await
        }
        Action::DeleteOffsets {
            group,
            input_topics,
        } => change::delete_offsets(client, group, &input_topics).await,
        Action::ResetOffsets {
            groups,
            reset,
            internal_topics,
        } => {
            let groups = Kind::Streams.selected(client, &groups).await?;
            change::reset(client, &reset, &internal_topics, &groups).await
        }
    }
}

/// Prints the groups up to the first that fails. Returns false if the information about one is not available.
async fn describe(
    client: &mut Client,
    ids: &[String],
    view: View,
    verbose: bool,
) -> Result<bool, Failure> {
    let described = collect::describe_each(client, ids, view == View::Topology).await;
    let groups = ids.iter().map(|id| described[id.as_str()].as_ref());
    let mut positions = Positions::default();
    if view == View::Offsets {
        let shown = Vec::from_iter(groups.clone().map_while(Result::ok));
        positions = Positions::load(client, &shown).await;
    }

    let mut all_shown = true;
    for group in groups {
        let group = group.map_err(Error::clone)?;
        all_shown &= show(client, &mut positions, group, view, verbose).await?;
    }
    Ok(all_shown)
}

/// Prints a group. Returns false if the requested information is not available.
async fn show(
    client: &mut Client,
    positions: &mut Positions,
    group: &Group,
    view: View,
    verbose: bool,
) -> Result<bool, Failure> {
    if view == View::Topology {
        return Ok(show_topology(group));
    }
    let id = &group.described.group_id;
    if group.described.group_state == "Empty" {
        output::err(format_args!(
            "\nStreams group '{id}' has no active members.\n"
        ));
    }
    out(match view {
        View::State => tables::state(group, verbose),
        View::Members => tables::members(group, verbose),
        _ => tables::offsets(group, &positions.progress(client, group).await?, verbose),
    });
    Ok(true)
}

fn show_topology(group: &Group) -> bool {
    let id = &group.described.group_id;
    let status = group.described.topology_description_status;
    let reason = match &group.described.topology_description {
        Some(topology) if status == AVAILABLE => {
            out(nodes::text(topology) + "\n");
            return true;
        }
        _ if status == NOT_STORED => {
            format!("No topology description is stored for streams group '{id}'.")
        }
        _ => format!(
            "The broker failed to fetch the topology description for streams group '{id}'. See the broker logs for details."
        ),
    };
    out(format_args!("\nError: {reason}\n"));
    false
}
