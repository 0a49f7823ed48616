//! What many groups read, for overviews. The requests are not retried, and a group that cannot be read is omitted.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::{Str, TopicPartition};

pub use crate::batches::Coordinators;
use crate::batches::{Batched, try_each};
use crate::groups::requests::{DescribeClassic, DescribeConsumer, FetchLagHistories, FetchOffsets};
use crate::groups::{Group, GroupListing, LagHistory};
use crate::{Client, Error};

/// The committed offsets by group id.
pub async fn committed_offsets(
    client: &mut Client,
    groups: &[GroupListing],
    coordinators: &mut Coordinators,
) -> Result<BTreeMap<String, BTreeMap<TopicPartition, i64>>, Error> {
    let ids = groups.iter().map(|group| Str::copy(&group.id)).collect();
    let found = readable(client, coordinators, &FetchOffsets, ids).await?;
    let without_epochs = found.into_iter().map(|(id, committed)| {
        let offsets = committed.into_iter().map(|(tp, (offset, _))| (tp, offset));
        (id, offsets.collect())
    });
    Ok(without_epochs.collect())
}

/// The lag histories by group id and topic. They have no samples if an Apache Kafka broker coordinates the group.
pub async fn lag_histories(
    client: &mut Client,
    groups: &[GroupListing],
    coordinators: &mut Coordinators,
) -> Result<BTreeMap<String, BTreeMap<Str, LagHistory>>, Error> {
    let ids = groups.iter().map(|group| Str::copy(&group.id)).collect();
    readable(client, coordinators, &FetchLagHistories, ids).await
}

/// Consumer groups with their members, by group id. Empty groups and groups of other kinds are omitted.
pub async fn describe(
    client: &mut Client,
    groups: &[GroupListing],
    coordinators: &mut Coordinators,
) -> Result<BTreeMap<String, Group>, Error> {
    let mut consumer_protocol = Vec::new();
    let mut classic = Vec::new();
    for group in groups {
        match group.group_type.as_str() {
            _ if group.protocol != "consumer" || group.state == "Empty" => {}
            "Consumer" => consumer_protocol.push(Str::copy(&group.id)),
            _ => classic.push(Str::copy(&group.id)),
        }
    }
    let mut described =
        readable(client, coordinators, &DescribeConsumer, consumer_protocol).await?;
    let classic = readable(client, coordinators, &DescribeClassic, classic).await?;
    described.extend(classic);
    Ok(described)
}

/// The topics that are assigned to the members of the groups that [`describe`] returns.
pub async fn assigned_topics(
    client: &mut Client,
    groups: &[GroupListing],
    coordinators: &mut Coordinators,
) -> Result<BTreeMap<String, BTreeSet<Str>>, Error> {
    let described = describe(client, groups, coordinators).await?;
    let topics = described.into_iter().map(|(id, group)| {
        let assigned = group.members.into_iter().flat_map(|member| member.assigned);
        (id, assigned.map(|(topic, _)| topic).collect())
    });
    Ok(topics.collect())
}

/// Omits the groups with an error of their own. Fails if a broker cannot be asked.
async fn readable<B: Batched<Key = Str>>(
    client: &mut Client,
    coordinators: &mut Coordinators,
    batched: &B,
    ids: Vec<Str>,
) -> Result<BTreeMap<String, B::Output>, Error> {
    let mut found = BTreeMap::new();
    let mut failure = None;
    let add = |id: Str, result: Result<B::Output, Error>| match result {
        Ok(output) => drop(found.insert(id.to_string(), output)),
        Err(Error::Refused { .. } | Error::Config(_) | Error::Malformed { .. }) => {}
        Err(error) => failure = Some(error),
    };
    try_each(client, coordinators, batched, ids, add).await;
    failure.map_or(Ok(found), Err)
}
