//! The commands of `kafka-streams-groups` that change offsets, groups and internal topics.

use std::collections::{BTreeMap, BTreeSet};

use milena_cli::output::{self, out};
use milena_client::batches::{ITEMS_MAX, only};
use milena_client::consumer::TopicPartition;
use milena_client::groups::{ByGroup, committed_offsets, delete_each, missing};
use milena_client::{Client, Error};
use milena_protocol::Str;

use super::action::Topics;
use super::collect::{self, Group};
use super::tables;
use crate::shared::groups::Kind;
use crate::shared::groups::action::{Reset, Scope};
use crate::shared::groups::delete::{Deletions, empty_groups};
use crate::shared::groups::offsets::{self, delete_partitions, resolve_partitions};
use crate::shared::groups::reset::{Checked, Inputs, check_kinds, commit, warn_of_new_groups};
use crate::shared::reset_offsets::{self, Failure, Lookups, Plan};
use crate::shared::{streams_topics, topics};

/// Resets offsets, or shows the new ones. Returns true if there were any and every step succeeded.
pub async fn reset(
    client: &mut Client,
    reset: &Reset<'_>,
    internal_topics: &Topics<'_>,
    groups: &[String],
) -> Result<bool, Failure> {
    let strategy = reset.strategy()?;
    let described = collect::describe_each(client, groups, false).await;
    let Checked { described, new } = check_kinds(client, Kind::Streams, described).await;
    let is_inactive = |id: &&str| {
        let group = described[*id].as_ref();
        group.is_ok_and(|group| reset_offsets::is_inactive(state(group)))
    };
    let inactive = Vec::from_iter(groups.iter().map(String::as_str).filter(is_inactive));
    let mut inputs = Inputs::load(client, reset, &inactive, true).await;

    let mut plans = BTreeMap::new();
    let mut uncommitted = Vec::new();
    let mut succeeded = true;
    let planning = async {
        for id in groups {
            let group = described[id].as_ref().map_err(Failure::clone)?;
            if !reset_offsets::check_inactive(id, state(group)) {
                plans.insert(id.clone(), Plan::new());
                succeeded = false;
                continue;
            }
            let committed = inputs.committed(id)?;
            let lookups = &mut inputs.lookups;
            let partitions = partitions(
                client,
                lookups,
                reset.scope()?,
                (id, group.as_ref()),
                &committed,
            )
            .await?;
            let plan = strategy
                .plan(client, lookups, id, &partitions, &committed)
                .await?;
            let internal = topics_to_delete(internal_topics, id, group.as_ref(), &plan)?;
            plans.insert(id.clone(), plan);
            uncommitted.push(id.clone());
            // A group's state may be deleted only after its reset has succeeded.
            if !internal.is_empty() {
                commit(client, reset, &std::mem::take(&mut uncommitted), &plans).await?;
                succeeded &= delete_state(client, id, &internal).await;
            }
        }
        Ok::<_, Failure>(())
    };
    // The groups before one that cannot be planned are still reset.
    let planned = planning.await;
    commit(client, reset, &uncommitted, &plans).await?;
    warn_of_new_groups(reset, &new, &plans);
    planned?;

    reset.print(&plans, tables::plans);
    Ok(succeeded && plans.values().any(|plan| !plan.is_empty()))
}

fn state(group: &Option<Group>) -> &str {
    group
        .as_ref()
        .map_or("Dead", |group| &group.described.group_state)
}

/// Deletes the internal topics of a group that was reset. Returns true on success.
async fn delete_state(client: &mut Client, id: &str, internal: &[Str]) -> bool {
    let Err(error) = delete_topics(client, internal).await else {
        return true;
    };
    let reason = output::with_exception(&error);
    out(format_args!(
        "\nError: Deleting internal topics for group '{id}' failed due to {reason}\n"
    ));
    false
}

/// The selected partitions. The group must read their topics, or have offsets for them.
async fn partitions(
    client: &mut Client,
    lookups: &mut Lookups,
    scope: &Scope<'_>,
    (id, group): (&str, Option<&Group>),
    committed: &Plan,
) -> Result<BTreeSet<TopicPartition>, Failure> {
    match scope {
        Scope::AllTopics => {
            let group = group.ok_or_else(|| missing(id))?;
            let inputs = committed.keys().filter(|tp| group.is_input(&tp.0));
            Ok(inputs.cloned().collect())
        }
        Scope::Topics(topics) => {
            let partitions = resolve_partitions(client, lookups, topics).await?;
            let is_read = |tp: &TopicPartition| {
                committed.contains_key(tp) || group.is_some_and(|group| group.is_input(&tp.0))
            };
            if partitions.iter().all(is_read) {
                return Ok(partitions);
            }
            out(format_args!(
                "\nError: One or more topics are not part of the group '{id}'.\n"
            ));
            Ok(BTreeSet::new())
        }
        Scope::File => Ok(BTreeSet::new()),
    }
}

/// Deletes offsets and prints each result. Returns true if none of them remain.
pub async fn delete_offsets(
    client: &mut Client,
    id: &str,
    input_topics: &Topics<'_>,
) -> Result<bool, Failure> {
    if let Topics::Named(topics) = input_topics {
        return offsets::delete_offsets(client, id, topics).await;
    }
    let group = only(collect::describe_each(client, &[id], false).await)?;
    let committed = committed_offsets(client, id).await?.into_keys();
    let partitions = committed.filter(|tp| group.is_input(&tp.0)).collect();
    Ok(delete_partitions(client, id, partitions, BTreeMap::new()).await)
}

/// Deletes empty groups. Returns true if none of them remain.
pub async fn delete(
    client: &mut Client,
    groups: &BTreeSet<String>,
    with_internal_topics: bool,
) -> Result<bool, Failure> {
    let listed = Kind::Streams.list(client, &[]).await?;
    let results = delete_groups(client, empty_groups(&listed, groups), with_internal_topics).await;
    let mut deletions = Deletions::default();
    let mut internal = BTreeMap::new();
    for id in groups {
        if deletions.check_empty(Kind::Streams, &listed, id) {
            let result = results[id.as_str()].clone();
            deletions.record(id, result.map(|topics| drop(internal.insert(id, topics))));
        }
    }
    let all_deleted = deletions.print(Kind::Streams);
    internal.retain(|_, topics| !topics.is_empty());
    Ok(delete_internal(client, &internal).await && all_deleted)
}

/// Deletes groups. Returns the internal topics to delete with each.
async fn delete_groups(
    client: &mut Client,
    mut ids: Vec<&str>,
    with_internal_topics: bool,
) -> ByGroup<Vec<Str>> {
    let mut results = ByGroup::from_iter(ids.iter().map(|id| (Str::copy(id), Ok(Vec::new()))));
    if with_internal_topics {
        for (id, group) in collect::describe_each(client, &ids, false).await {
            let internal = group.map(|group| internal_topics_of(&id, &group));
            results.insert(id, internal);
        }
        ids.retain(|id| results[*id].is_ok());
    }
    for (id, deleted) in delete_each(client, &ids).await {
        if let Err(error) = deleted {
            results.insert(id, Err(error));
        }
    }
    results
}

/// Deletes the internal topics of deleted groups. Returns true on success.
async fn delete_internal(client: &mut Client, groups: &BTreeMap<&String, Vec<Str>>) -> bool {
    let all = Vec::from_iter(groups.values().flatten().cloned());
    let mut are_deleted = true;
    for topics in all.chunks(ITEMS_MAX) {
        are_deleted = are_deleted && delete_topics(client, topics).await.is_ok();
    }

    // After a failure, a request for each group shows which groups it belongs to.
    let mut failed = String::new();
    for (id, topics) in groups.iter().filter(|_| !are_deleted) {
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
    selection: &Topics<'_>,
    id: &str,
    group: Option<&Group>,
    plan: &Plan,
) -> Result<Vec<Str>, Failure> {
    // Without a reset, as after a mistyped input topic, the application could not rebuild its state (KAFKA-21594).
    if plan.is_empty() {
        return Ok(Vec::new());
    }

    let Topics::Named(names) = selection else {
        return Ok(group.map_or(Vec::new(), |group| internal_topics_of(id, group)));
    };
    let other = names
        .iter()
        .find(|name| !streams_topics::is_internal(name, id));
    match other {
        Some(name) => Err(Failure::Usage(format!(
            "The topic {name} is not an internal topic of the group '{id}'"
        ))),
        None => Ok(names.iter().copied().map(Str::copy).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internal_topics_are_deleted_only_with_a_reset() {
        let selection = Topics::Named(vec!["g-store-changelog"]);
        let deleted = |plan: &Plan| topics_to_delete(&selection, "g", None, plan).ok();
        assert_eq!(deleted(&Plan::new()), Some(Vec::new()));

        let plan = Plan::from([(("input".into(), 0), 0)]);
        assert_eq!(deleted(&plan), Some(vec!["g-store-changelog".into()]));
    }
}
