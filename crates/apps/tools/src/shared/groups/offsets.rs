//! Partition arguments, and `--delete-offsets` of consumer and streams groups.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::ErrorCode;
use milena_cli::output::{self, out};
use milena_client::consumer::TopicPartition;
use milena_client::{Client, Error, groups};
use milena_protocol::Str;

use super::delete::is_not_found;
use crate::shared::reset_offsets::{self, Failure, Lookups};
use crate::shared::table::{Table, or_dash};

/// The partitions that arguments like `topic` and `topic:0,1,2` name.
pub async fn resolve_partitions(
    client: &mut Client,
    lookups: &mut Lookups,
    arguments: &[&str],
) -> Result<BTreeSet<TopicPartition>, Failure> {
    let (explicit, whole_topics) = split_arguments(arguments).map_err(Failure::Usage)?;
    let mut partitions = lookups.partitions(client, &whole_topics).await?;
    partitions.extend(explicit);
    Ok(partitions)
}

/// Splits the arguments into explicit partitions and whole topics.
fn split_arguments(arguments: &[&str]) -> Result<(Vec<TopicPartition>, Vec<Str>), String> {
    let mut topic_partitions = Vec::new();
    let mut whole_topics = Vec::new();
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
    let mut lookups = Lookups::default();
    lookups.load_topics(client, &whole_topics).await;
    for topic in whole_topics {
        match lookups
            .partitions(client, std::slice::from_ref(&topic))
            .await
        {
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
    let rows: Vec<_> = results.iter().collect();
    let mut table = Table::new(&rows);
    table.fitted("TOPIC", 15, |(tp, _)| &tp.0);
    table.fixed("PARTITION", 10, |(tp, _)| {
        or_dash((tp.1 >= 0).then_some(tp.1))
    });
    table.fixed("STATUS", 15, |(_, result)| match result {
        Ok(()) => "Successful".into(),
        Err(error) => format!("Error: {}", output::with_exception(error)),
    });
    format!("\n{}", table.padded_text())
}
