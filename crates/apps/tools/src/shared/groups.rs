//! What the tools for consumer, share and streams groups have in common: partition arguments, assignments, and
//! `--delete-offsets`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use milena_base::ErrorCode;
use milena_client::consumer::TopicPartition;
use milena_client::{Client, Error, groups};
use milena_protocol::Str;

use crate::shared::output::{self, out};
use crate::shared::reset_offsets::{self, Failure};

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
    let first_error = match groups::delete_offsets(client, group, &partitions).await {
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

/// Whether the error means that the target of a deletion does not exist. Kafka's tool prints this as an error, but it
/// does not affect the exit status.
pub fn is_not_found(error: &Error) -> bool {
    use ErrorCode::{GroupIdNotFound, UnknownTopicOrPartition};
    matches!(
        error.code(),
        Some(GroupIdNotFound | UnknownTopicOrPartition)
    )
}

/// `topic:0,1,2;other:0`.
pub fn assignment(partitions: &BTreeSet<TopicPartition>) -> String {
    let mut topics: BTreeMap<&Str, Vec<String>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(topic).or_default().push(partition.to_string());
    }
    let topics = topics
        .iter()
        .map(|(topic, list)| format!("{topic}:{}", list.join(",")));
    if partitions.is_empty() {
        "-".to_string()
    } else {
        topics.collect::<Vec<_>>().join(";")
    }
}
