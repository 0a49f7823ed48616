//! `kafka-streams-groups`: lists and describes streams groups, sets and deletes their offsets, and deletes empty ones.

mod change;
pub(crate) mod collect;
pub(crate) mod flags;
pub(crate) mod nodes;
pub(crate) mod tables;
#[cfg(test)]
mod tests;

use milena_client::Client;

use self::collect::Group;
use crate::shared::connect;
use crate::shared::options::Options;
use crate::shared::output::{self, Stop, out};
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
    let states = states(&options)?;
    let mut properties = connect::properties_from_flags(&options)?;
    let timeout: i64 = options.number("timeout")?.unwrap_or(30_000);
    properties.insert("default.api.timeout.ms".into(), timeout.to_string());
    let result = connect::admin(&properties)
        .map_err(Failure::from)
        .and_then(|client| crate::shared::progress::run(execute(client, &options, &states)));
    match result {
        Ok(result) => Ok(i32::from(!result)),
        Err(Failure::Usage(message)) => Err(Stop::Usage(message)),
        Err(Failure::Exception {
            exception: thrown, ..
        }) => {
            out(format_args!(
                "\nError: Executing streams group command failed due to {thrown}\n"
            ));
            output::err(format_args!("{thrown}\n"));
            Ok(1)
        }
    }
}

/// Converts the value of `--state` to Kafka's names.
fn states(options: &Options) -> Result<Vec<String>, Stop> {
    let text = options.value("state")?.unwrap_or_default();
    let name = |part: &str| {
        let mut known = STATES.iter();
        let found = known.find(|name| name.eq_ignore_ascii_case(part.trim()));
        found.map(|name| name.to_string())
    };
    let parts = text.split(',').filter(|_| !text.is_empty());
    let found: Option<Vec<String>> = parts.map(name).collect();
    found.ok_or_else(|| {
        let known = STATES.join(", ");
        Stop::Usage(format!(
            "Invalid state list '{text}'. Valid states are: {known}"
        ))
    })
}

/// Executes the command. Returns false if the exit status must indicate a failure.
async fn execute(
    mut client: Client,
    options: &Options,
    states: &[String],
) -> Result<bool, Failure> {
    let client = &mut client;
    if options.has("list") {
        let groups = collect::list(client, states).await?;
        out(tables::listing(&groups, options.has("state")));
        return Ok(true);
    }
    let groups: Vec<String> = if options.has("all-groups") {
        let listed = collect::list(client, &[]).await?;
        listed.into_iter().map(|group| group.id).collect()
    } else {
        options
            .values("group")
            .into_iter()
            .map(str::to_owned)
            .collect()
    };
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
