//! `kafka-streams-groups`: lists and describes streams groups, sets and deletes their offsets, and deletes empty ones.

mod change;
pub(crate) mod collect;
pub(crate) mod flags;
pub(crate) mod nodes;
pub(crate) mod tables;
#[cfg(test)]
mod tests;

use milena_cli::options::Options;
use milena_cli::output::{self, Stop, out};
use milena_client::Client;

use self::collect::Group;
use crate::shared::groups::Kind;
use crate::shared::groups::flags::parse_names;
use crate::shared::reset_offsets::Failure;

const STATES: [&str; 6] = [
    "Empty",
    "NotReady",
    "Stable",
    "Assigning",
    "Reconciling",
    "Dead",
];
/// Kafka's status codes for a topology description.
const NOT_STORED: i8 = 1;
const AVAILABLE: i8 = 3;

pub fn main(args: Vec<String>) -> i32 {
    output::finish(&flags::SPEC, run(&args))
}

fn run(args: &[String]) -> Result<i32, Stop> {
    let options = flags::SPEC.parse(args)?;
    flags::check(&options)?;
    let states = parse_names(&options, "state", &STATES)?;
    Kind::Streams.run(&options, async |client| {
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
        Kind::Streams.print_list(client, states, with_state).await?;
        return Ok(true);
    }
    let groups = Kind::Streams.selected(client, options).await?;
    if options.has("reset-offsets") {
        return change::reset(client, options, &groups).await;
    }
    if options.has("delete") {
        return change::delete(client, options, &groups.into_iter().collect()).await;
    }
    if options.has("delete-offsets") {
        let group = groups.first().map(String::as_str).unwrap_or_default();
        return change::delete_offsets(client, options, group).await;
    }
    let mut all_shown = true;
    for id in &groups {
        let group = collect::describe(client, id, options.has("topology")).await?;
        all_shown &= show(client, options, &group).await?;
    }
    Ok(all_shown)
}

/// Prints a group. Returns false if the requested information is not available.
async fn show(client: &mut Client, options: &Options, group: &Group) -> Result<bool, Failure> {
    if options.has("topology") {
        return Ok(show_topology(group));
    }
    let verbose = options.has("verbose");
    let id = &group.described.group_id;
    let is_empty = group.described.group_state == "Empty";
    if options.has("state") {
        if is_empty {
            out(format_args!(
                "\nError: Streams group '{id}' has no active members.\n"
            ));
        }
        out(tables::state(group, verbose));
        return Ok(true);
    }
    if is_empty {
        output::err(format_args!(
            "\nStreams group '{id}' has no active members.\n"
        ));
    }
    out(if options.has("members") {
        tables::members(group, verbose)
    } else {
        let partitions = collect::progress(client, group).await?;
        tables::offsets(group, &partitions, verbose)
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
