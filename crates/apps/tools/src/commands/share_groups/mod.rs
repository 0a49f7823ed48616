//! `kafka-share-groups`: lists and describes share groups, sets and deletes their offsets, and deletes empty ones.

mod collect;
pub(crate) mod flags;
mod tables;

use std::collections::{BTreeMap, BTreeSet};

use milena_base::ErrorCode;
use milena_client::consumer::TopicPartition;
use milena_client::{Client, Error, now_millis};
use milena_protocol::Str;

use crate::shared::connect;
use crate::shared::groups::is_not_found;
use crate::shared::options::Options;
use crate::shared::output::{self, Stop, out};
use crate::shared::reset_offsets::{self, Failure, Plan, Strategy, csv};

const STATES: [&str; 3] = ["Stable", "Empty", "Dead"];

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
    // As in Kafka, the message is on standard output and the exit status is 0. The exception is a change that failed: a
    // script must not continue as if it had succeeded.
    let is_mutation = options.has("reset-offsets") && options.has("execute")
        || options.count_of(&["delete", "delete-offsets", "from-file"]) > 0;
    match result {
        Ok(result) => Ok(i32::from(is_mutation && !result)),
        Err(Failure::Usage(message)) => Err(Stop::Usage(message)),
        Err(Failure::Exception { exception, .. }) => {
            out(format_args!(
                "\nError: Executing share group command failed due to {exception}\n"
            ));
            output::err(format_args!("{exception}\n"));
            Ok(i32::from(is_mutation))
        }
    }
}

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
    let groups: BTreeSet<String> = if options.has("all-groups") {
        let listed = collect::list(client, &[]).await?;
        listed.into_iter().map(|group| group.id).collect()
    } else {
        options
            .values("group")
            .into_iter()
            .map(str::to_owned)
            .collect()
    };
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
    let listed = collect::list(client, &[]).await?;
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    let mut all_deleted = true;
    for id in groups {
        let known = listed.iter().find(|group| group.id == *id);
        let reason = match known.map(|group| group.state.as_str()) {
            None => {
                let class = "org.apache.kafka.common.errors.GroupIdNotFoundException";
                format!("{class}: Group '{id}' is not a share group.")
            }
            Some("Empty") => match milena_client::groups::delete(client, id).await {
                Ok(()) => {
                    deleted.push(format!("'{id}'"));
                    continue;
                }
                Err(error) => {
                    all_deleted &= is_not_found(&error);
                    output::with_exception(&error)
                }
            },
            Some(_) => {
                all_deleted = false;
                let class = "org.apache.kafka.common.errors.GroupNotEmptyException";
                format!("{class}: Share group '{id}' is not EMPTY.")
            }
        };
        failed.push(format!(
            "* Group '{id}' could not be deleted due to: {reason}\n"
        ));
    }
    let deleted = deleted.join(", ");
    if failed.is_empty() {
        out(format_args!(
            "Deletion of requested share groups ({deleted}) was successful.\n"
        ));
        return Ok(true);
    }
    out(format_args!(
        "\nError: Deletion of some share groups failed:\n{}",
        failed.concat()
    ));
    if !deleted.is_empty() {
        out(format_args!(
            "\nThese share groups were deleted successfully: {deleted}\n"
        ));
    }
    Ok(all_deleted)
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
    let partitions: BTreeSet<TopicPartition> = if options.has("topic") {
        selected_partitions(client, options).await?
    } else {
        start_offsets.keys().cloned().collect()
    };
    start_offsets.retain(|_, start| *start >= 0);
    let strategy = Strategy::from_options(options, Some(group))?;
    let strategy = strategy.expect("the flags were checked");
    let plan = strategy
        .plan(client, group, &partitions, &start_offsets)
        .await?;
    if options.has("execute") && !plan.is_empty() {
        collect::alter(client, group, &plan).await?;
    }
    let has_offsets = !plan.is_empty();
    let plans: BTreeMap<String, Plan> = has_offsets
        .then(|| (group.to_owned(), plan))
        .into_iter()
        .collect();
    out(if options.has("export") {
        csv::text(&plans, true) + "\n"
    } else {
        reset_offsets::table(&plans)
    });
    Ok(has_offsets)
}

/// The partitions that `--topic` selects.
async fn selected_partitions(
    client: &mut Client,
    options: &Options,
) -> Result<BTreeSet<TopicPartition>, Failure> {
    let (mut partitions, mut whole_topics) = (BTreeSet::new(), Vec::new());
    for argument in options.values("topic") {
        if argument.contains(':') {
            partitions.extend(reset_offsets::parse_partitions(argument).map_err(Failure::Usage)?)
        } else {
            whole_topics.push(Str::copy(argument))
        }
    }
    partitions.extend(reset_offsets::partitions_of_topics(client, &whole_topics).await?);
    Ok(partitions)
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
