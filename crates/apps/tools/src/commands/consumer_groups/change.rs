//! `--reset-offsets` and `--delete-offsets`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use milena_base::ErrorCode;
use milena_client::consumer::TopicPartition;
use milena_client::{Client, Error};
use milena_protocol::Str;

use super::{collect, is_not_found};
use crate::shared::options::Options;
use crate::shared::output::{self, out};
use crate::shared::reset_offsets::{self, Failure, Plan, STRATEGIES, Strategy, csv};

/// The partitions whose offsets are reset.
enum Scope {
    /// All partitions with committed offsets.
    All,
    Partitions(BTreeSet<TopicPartition>),
    /// The partitions in the CSV file.
    File,
}

/// Resets offsets, or shows the new ones. Returns false if there were none or a group is not empty.
pub async fn reset(
    client: &mut Client,
    options: &Options,
    groups: &[String],
) -> Result<bool, Failure> {
    let single = match options.values("group")[..] {
        [group] => Some(group),
        _ => None,
    };
    let mut plans = BTreeMap::new();
    let mut has_active_group = false;
    for group in groups {
        let state = match collect::describe(client, group).await {
            Ok(described) => described.state,
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => "Dead".into(),
            Err(error) => return Err(error.into()),
        };
        if !matches!(&state[..], "Empty" | "Dead") {
            out(format_args!(
                "\nError: Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}.\n"
            ));
            plans.insert(group.clone(), Plan::new());
            has_active_group = true;
            continue;
        }
        let plan = plan(client, options, group, single).await?;
        if options.has("execute") && !plan.is_empty() {
            collect::commit(client, group, &plan).await?;
        }
        plans.insert(group.clone(), plan);
    }
    if options.has("export") {
        out(csv::text(&plans, single.is_some()) + "\n");
    } else {
        out(reset_offsets::table(&plans));
    }
    Ok(!has_active_group && plans.values().any(|plan| !plan.is_empty()))
}

/// A group's new offsets.
async fn plan(
    client: &mut Client,
    options: &Options,
    group: &str,
    single: Option<&str>,
) -> Result<Plan, Failure> {
    let scope = scope(client, options).await?;
    let mut committed = Plan::new();
    if matches!(scope, Scope::All) || options.count_of(&["shift-by", "to-current"]) > 0 {
        let found = collect::committed_offsets(client, group).await?.into_iter();
        committed.extend(found.map(|(tp, (offset, _))| (tp, offset)));
    }
    let partitions = match scope {
        Scope::All => committed.keys().cloned().collect(),
        Scope::Partitions(partitions) => partitions,
        Scope::File => BTreeSet::new(),
    };
    let Some(strategy) = Strategy::from_options(options, single)? else {
        let flags = STRATEGIES.map(|flag| format!("[{flag}]")).join(", ");
        return Err(Failure::Usage(format!(
            "Option '[reset-offsets]' requires one of the following scenarios: [{flags}]"
        )));
    };
    strategy.plan(client, group, &partitions, &committed).await
}

async fn scope(client: &mut Client, options: &Options) -> Result<Scope, Failure> {
    if options.has("all-topics") {
        return Ok(Scope::All);
    }
    if options.has("topic") {
        let partitions = resolve_partitions(client, &options.values("topic")).await?;
        return Ok(Scope::Partitions(partitions));
    }
    if options.has("from-file") {
        Ok(Scope::File)
    } else {
        Err(Failure::Usage(
            "One of the reset scopes should be defined: --all-topics, --topic.".into(),
        ))
    }
}

/// The partitions that arguments like `topic` and `topic:0,1,2` name.
pub async fn resolve_partitions(
    client: &mut Client,
    arguments: &[&str],
) -> Result<BTreeSet<TopicPartition>, Failure> {
    let (explicit, whole_topics) = split_arguments(arguments).map_err(Failure::Usage)?;
    let mut partitions = reset_offsets::partitions_of_topics(client, &whole_topics).await?;
    partitions.extend(explicit);
    Ok(partitions)
}

/// Splits the arguments into explicit partitions and whole topics.
fn split_arguments(arguments: &[&str]) -> Result<(Vec<TopicPartition>, Vec<Str>), String> {
    let (mut topic_partitions, mut whole_topics) = (Vec::new(), Vec::new());
    for argument in arguments {
        if argument.contains(':') {
            topic_partitions.extend(reset_offsets::parse_partitions(argument)?)
        } else {
            whole_topics.push(Str::copy(argument))
        }
    }
    Ok((topic_partitions, whole_topics))
}

/// Deletes the offsets of topics or partitions and prints each result. Returns true if none of the offsets remain.
pub async fn delete_offsets(
    client: &mut Client,
    group: &str,
    topics: &[&str],
) -> Result<bool, Failure> {
    let (explicit, whole_topics) = split_arguments(topics).map_err(Failure::Usage)?;
    let mut partitions: BTreeSet<TopicPartition> = explicit.into_iter().collect();
    let mut missing = BTreeMap::new();
    for topic in whole_topics {
        match reset_offsets::partitions_of_topics(client, std::slice::from_ref(&topic)).await {
            Ok(found) => partitions.extend(found),
            Err(error) => drop(missing.insert((topic, -1), Err(error))),
        }
    }
    Ok(delete_partitions(client, group, partitions, missing).await)
}

/// Deletes the offsets of partitions. `results` contains the results so far.
pub async fn delete_partitions(
    client: &mut Client,
    group: &str,
    partitions: BTreeSet<TopicPartition>,
    mut results: BTreeMap<TopicPartition, Result<(), Error>>,
) -> bool {
    let first_error = match collect::delete_offsets(client, group, &partitions).await {
        Ok(found) => {
            let first_error = found.values().find_map(|result| result.clone().err());
            results.extend(found);
            first_error
        }
        Err(error) => {
            let failed = |tp| (tp, Err(error.clone()));
            results.extend(partitions.into_iter().map(failed));
            Some(error)
        }
    };
    out(headline(group, first_error.as_ref()) + &deletion_table(&results));
    let mut errors = results.values().filter_map(|result| result.as_ref().err());
    errors.all(is_not_found)
}

/// The first line of the output.
fn headline(group: &str, error: Option<&Error>) -> String {
    use ErrorCode as Code;
    let Some(error) = error else {
        return format!("Request succeeded for deleting offsets from group {group}.\n");
    };
    match error.code() {
        Some(
            Code::GroupSubscribedToTopic
            | Code::TopicAuthorizationFailed
            | Code::UnknownTopicOrPartition,
        ) => "\nError: Encountered some partition-level error, see the follow-up details.\n".into(),
        Some(
            Code::InvalidGroupId
            | Code::GroupIdNotFound
            | Code::GroupAuthorizationFailed
            | Code::NonEmptyGroup,
        ) => format!("\nError: {error}\n"),
        Some(code) => format!("\nError: Encountered some unknown error: {}\n", code.name()),
        None => format!("\nError: {}\n", output::with_exception(error)),
    }
}

/// The results by partition. Partition −1 stands for a topic that does not exist.
pub fn deletion_table(results: &BTreeMap<TopicPartition, Result<(), Error>>) -> String {
    let topics = results.keys().map(|tp| tp.0.len()).fold(15, usize::max);
    let mut text = String::new();
    let mut row = |topic: &str, partition: &str, status: &str| {
        let _ = write!(text, "\n{topic:<topics$} {partition:<10} {status:<15}");
    };
    row("TOPIC", "PARTITION", "STATUS");
    for ((topic, partition), result) in results {
        let partition = match partition {
            0.. => partition.to_string(),
            _ => "-".into(),
        };
        let status = match result {
            Ok(()) => "Successful".into(),
            Err(error) => format!("Error: {}", output::with_exception(error)),
        };
        row(topic, &partition, &status);
    }
    text.push('\n');
    text
}
