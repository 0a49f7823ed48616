//! The commands of `kafka-streams-groups` that change offsets, groups and internal topics.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::ErrorCode;
use milena_client::consumer::TopicPartition;
use milena_client::groups::{commit, committed_offsets, missing};
use milena_client::{Client, Error};
use milena_protocol::Str;

use super::collect::{self, Group};
use super::tables;
use crate::shared::groups::{self, delete_partitions, is_not_found, resolve_partitions};
use crate::shared::options::Options;
use crate::shared::output::{self, out};
use crate::shared::reset_offsets::{Failure, Plan, STRATEGIES, Strategy, csv};
use crate::shared::{streams_topics, topics};

/// Resets offsets, or shows the new ones. Returns true if there were any and every step succeeded.
pub async fn reset(
    client: &mut Client,
    options: &Options,
    groups: &[String],
) -> Result<bool, Failure> {
    let single = match options.values("group")[..] {
        [group] => Some(group),
        _ => None,
    };
    let strategy = Strategy::from_options(options, single)?.ok_or_else(|| {
        let flags = STRATEGIES.map(|flag| format!("[{flag}]")).join(", ");
        Failure::Usage(format!(
            "Option '[reset-offsets]' requires one of the following scenarios: [{flags}]"
        ))
    })?;
    let mut plans = BTreeMap::new();
    let mut succeeded = true;
    for id in groups {
        let group = match collect::describe(client, id, false).await {
            Ok(group) => Some(group),
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => None,
            Err(error) => return Err(error.into()),
        };
        let state = group
            .as_ref()
            .map(|group| group.described.group_state.as_str());
        if let Some(state) = state.filter(|state| !matches!(*state, "Empty" | "Dead")) {
            out(format_args!(
                "\nError: Assignments can only be reset if the group '{id}' is inactive, but the current state is {state}.\n"
            ));
            plans.insert(id.clone(), Plan::new());
            succeeded = false;
            continue;
        }
        let internal = topics_to_delete(options, id, group.as_ref())?;
        let committed = committed_offsets(client, id).await?.into_iter();
        let committed = committed.map(|(tp, (offset, _))| (tp, offset)).collect();
        let partitions = partitions(client, options, (id, group.as_ref()), &committed).await?;
        let plan = strategy.plan(client, id, &partitions, &committed).await?;
        if options.has("execute") && !plan.is_empty() {
            commit(client, id, &plan).await?;
        }
        if let Err(error) = delete_topics(client, &internal).await {
            let reason = output::with_exception(&error);
            out(format_args!(
                "\nError: Deleting internal topics for group '{id}' failed due to {reason}\n"
            ));
            succeeded = false;
        }
        plans.insert(id.clone(), plan);
    }
    if options.has("export") {
        out(csv::text(&plans, single.is_some()) + "\n");
    } else {
        out(tables::plans(&plans));
    }
    Ok(succeeded && plans.values().any(|plan| !plan.is_empty()))
}

/// The selected partitions, among those that the group has offsets for.
async fn partitions(
    client: &mut Client,
    options: &Options,
    (id, group): (&str, Option<&Group>),
    committed: &Plan,
) -> Result<BTreeSet<TopicPartition>, Failure> {
    if options.has("all-input-topics") {
        let group = group.ok_or_else(|| missing(id))?;
        let inputs = committed.keys().filter(|tp| group.is_input(&tp.0));
        return Ok(inputs.cloned().collect());
    }
    if options.has("input-topic") {
        let partitions = resolve_partitions(client, &options.values("input-topic")).await?;
        if partitions.iter().all(|tp| committed.contains_key(tp)) {
            return Ok(partitions);
        }
        out(format_args!(
            "\nError: One or more topics are not part of the group '{id}'.\n"
        ));
        return Ok(BTreeSet::new());
    }
    if options.has("from-file") {
        Ok(BTreeSet::new())
    } else {
        Err(Failure::Usage(
            "One of the reset scopes should be defined: --all-input-topics, --input-topic.".into(),
        ))
    }
}

/// Deletes offsets and prints each result. Returns true if none of them remain.
pub async fn delete_offsets(
    client: &mut Client,
    options: &Options,
    id: &str,
) -> Result<bool, Failure> {
    if !options.has("all-input-topics") {
        let topics = options.values("input-topic");
        return groups::delete_offsets(client, id, &topics).await;
    }
    let group = collect::describe(client, id, false).await?;
    let committed = committed_offsets(client, id).await?.into_keys();
    let partitions = committed.filter(|tp| group.is_input(&tp.0)).collect();
    Ok(delete_partitions(client, id, partitions, BTreeMap::new()).await)
}

/// Deletes empty groups. Returns true if none of them remain.
pub async fn delete(
    client: &mut Client,
    options: &Options,
    groups: &BTreeSet<String>,
) -> Result<bool, Failure> {
    let listed = collect::list(client, &[]).await?;
    let (mut deleted, mut failed) = (Vec::new(), Vec::new());
    let mut internal = BTreeMap::new();
    let mut all_deleted = true;
    for id in groups {
        let known = listed.iter().find(|group| group.id == *id);
        let reason = match known.map(|group| group.state.as_str()) {
            None => format!(
                "java.lang.IllegalArgumentException: Group '{id}' does not exist or is not a streams group."
            ),
            Some("Empty") => match delete_group(client, options, id).await {
                Ok(topics) => {
                    internal.insert(id, topics);
                    deleted.push(id.as_str());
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
                format!("{class}: Streams group '{id}' is not EMPTY.")
            }
        };
        failed.push(format!(
            "* Group '{id}' could not be deleted due to: {reason}\n"
        ));
    }
    let deleted = deleted.join("', '");
    if failed.is_empty() {
        out(format_args!(
            "Deletion of requested streams groups ('{deleted}') was successful.\n"
        ));
    } else {
        out(format_args!(
            "\nError: Deletion of some streams groups failed:\n{}",
            failed.concat()
        ));
        if !deleted.is_empty() {
            out(format_args!(
                "\nThese streams groups were deleted successfully: '{deleted}'.\n"
            ));
        }
    }
    internal.retain(|_, topics| !topics.is_empty());
    Ok(delete_internal(client, &internal).await && all_deleted)
}

/// Deletes a group. Returns the internal topics to delete with it.
async fn delete_group(client: &mut Client, options: &Options, id: &str) -> Result<Vec<Str>, Error> {
    let mut internal = Vec::new();
    if options.has("delete-all-internal-topics") {
        internal = internal_topics_of(id, &collect::describe(client, id, false).await?);
    }
    milena_client::groups::delete(client, id).await?;
    Ok(internal)
}

/// Deletes the internal topics of deleted groups. Returns true on success.
async fn delete_internal(client: &mut Client, groups: &BTreeMap<&String, Vec<Str>>) -> bool {
    let mut failed = String::new();
    for (id, topics) in groups {
        if let Err(error) = delete_topics(client, topics).await {
            let reason = output::with_exception(&error);
            failed += &format!(
                "* Internal topics of the streams group '{id}' could not be deleted due to: {reason}\n"
            );
        }
    }
    if !failed.is_empty() {
        out(format_args!(
            "Deletion of some associated internal topics failed:\n{failed}"
        ));
    } else if !groups.is_empty() {
        let ids: Vec<&str> = groups.keys().map(|id| id.as_str()).collect();
        out(format_args!(
            "Deletion of associated internal topics of the streams groups ('{}') was successful.\n",
            ids.join("', '")
        ));
    }
    failed.is_empty()
}

/// Deletes these topics, ignoring those that do not exist.
async fn delete_topics(client: &mut Client, names: &[Str]) -> Result<(), Error> {
    if names.is_empty() {
        return Ok(());
    }
    client.metadata("listTopics", Some(names)).await?;
    let exists = |name: &&Str| {
        let topic = client.topic(name);
        topic.is_some_and(|topic| !topic.partitions.is_empty())
    };
    let existing: Vec<Str> = names.iter().filter(exists).cloned().collect();
    topics::delete_by_name(client, &existing).await
}

/// A group's internal topics, except those whose names could belong to another group.
fn internal_topics_of(id: &str, group: &Group) -> Vec<Str> {
    let (owned, others): (Vec<Str>, Vec<Str>) = group
        .internal_topics()
        .into_iter()
        .partition(|name| streams_topics::is_internal(name, id));
    for name in others {
        out(format_args!(
            "\nError: The internal topic '{name}' is not inferred as internal and thus will not be deleted with the group '{id}'.\n"
        ));
    }
    owned
}

/// The topics that a reset deletes. Kafka's tool accepts any topic; here it must belong to the group.
fn topics_to_delete(
    options: &Options,
    id: &str,
    group: Option<&Group>,
) -> Result<Vec<Str>, Failure> {
    if options.has("delete-all-internal-topics") {
        return Ok(group.map_or(Vec::new(), |group| internal_topics_of(id, group)));
    }
    let names = options.values("delete-internal-topic");
    let other = names
        .iter()
        .find(|name| !streams_topics::is_internal(name, id));
    match other {
        Some(name) => Err(Failure::Usage(format!(
            "The topic {name} is not an internal topic of the group '{id}'"
        ))),
        None => Ok(names.into_iter().map(Str::copy).collect()),
    }
}
