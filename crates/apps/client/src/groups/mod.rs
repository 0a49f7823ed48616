//! Admin requests for consumer groups: describes and alters their members and offsets.

pub(crate) mod requests;

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, ErrorCode};
use milena_protocol::leave_group_request::MemberIdentity;
use milena_protocol::list_groups_response::ListedGroup;
use milena_protocol::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use milena_protocol::{LeaveGroupRequest, OffsetDeleteRequest, Str};

use self::requests::{
    Commit, Delete, DescribeClassic, DescribeConsumer, FetchLagHistories, FetchOffsets,
    FindListing, List,
};
use crate::batches::{
    Coordinators, Recipient, Results, call_each, call_each_at, call_one, only, try_each,
};
use crate::consumer::{TopicPartition, list_offsets};
use crate::{Client, Error, Node, Target};

/// The result of each requested group, by id.
pub type ByGroup<T> = Results<Str, T>;
/// Committed offsets with their leader epochs (−1: none).
pub type CommittedOffsets = BTreeMap<TopicPartition, (i64, i32)>;

/// Group ids as the keys of a batched call.
pub fn keys(ids: &[impl AsRef<str>]) -> Vec<Str> {
    ids.iter().map(|id| Str::copy(id.as_ref())).collect()
}

/// A group in a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupListing {
    pub id: String,
    pub group_type: String,
    pub protocol: String,
    pub state: String,
}

/// A group with its members and offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    pub id: String,
    /// Host, port and id of the broker.
    pub coordinator: (String, u16, BrokerId),
    pub assignor: String,
    pub state: String,
    /// The epochs of the group and of its target assignment, for groups of the consumer protocol.
    pub epochs: Option<(i32, i32)>,
    pub members: Vec<Member>,
    pub committed: CommittedOffsets,
    pub end_offsets: BTreeMap<TopicPartition, i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    pub id: String,
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
    pub assigned: BTreeSet<TopicPartition>,
    /// The member epoch and the target assignment, in groups of the consumer protocol.
    pub epoch: Option<i32>,
    pub target: BTreeSet<TopicPartition>,
}

/// The consumer groups of all brokers, sorted by id.
pub async fn list(
    client: &mut Client,
    states: &[String],
    types: &[String],
) -> Result<Vec<GroupListing>, Error> {
    let accepts = |filter: &[String], value: &str| {
        filter.is_empty() || filter.iter().any(|item| item == value)
    };
    let is_consumer_group = |group: &GroupListing| {
        matches!(&group.group_type[..], "" | "Classic" | "Consumer")
            && matches!(&group.protocol[..], "" | "consumer")
    };
    let groups = list_all(client).await?.into_iter().filter(|group| {
        is_consumer_group(group)
            && accepts(states, &group.state)
            && accepts(types, &group.group_type)
    });
    Ok(groups.collect())
}

/// The groups of all brokers and of every type, sorted by id.
pub async fn list_all(client: &mut Client) -> Result<Vec<GroupListing>, Error> {
    let groups = client.retry("findAllBrokers", async |client: &mut Client| {
        client.metadata_once(Some(&[]), false).await?;
        let brokers = client.node_ids();
        let mut results = BTreeMap::new();
        let add = |broker, result| drop(results.insert(broker, result));
        try_each(client, &mut Coordinators::default(), &List, brokers, add).await;

        let mut groups = BTreeSet::new();
        for listed in results.into_values() {
            groups.extend(listed?);
        }
        Ok(groups)
    });
    Ok(groups.await?.into_iter().collect())
}

/// Each group as its coordinator lists it, whatever its type is.
pub async fn find_each(
    client: &mut Client,
    ids: &[impl AsRef<str>],
) -> ByGroup<Option<GroupListing>> {
    call_each(client, &FindListing, keys(ids)).await
}

impl From<&ListedGroup> for GroupListing {
    fn from(group: &ListedGroup) -> GroupListing {
        GroupListing {
            id: group.group_id.to_string(),
            group_type: capitalised(&group.group_type),
            protocol: group.protocol_type.to_string(),
            state: group.group_state.to_string(),
        }
    }
}

fn capitalised(name: &str) -> String {
    let mut letters = name.chars();
    let first = letters.next().map(|c| c.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}

/// Calls the group's coordinator, which is looked up again for each attempt.
pub async fn at_coordinator<T>(
    client: &mut Client,
    id: &str,
    call: &'static str,
    mut operation: impl AsyncFnMut(&mut Client, &Node) -> Result<T, Error>,
) -> Result<T, Error> {
    let id = Str::copy(id);
    client
        .retry(call, async |client: &mut Client| {
            let node = client.coordinator_once(&id).await?;
            operation(client, &node).await
        })
        .await
}

/// Describes a group of either protocol. An error if it does not exist.
pub async fn describe(client: &mut Client, id: &str) -> Result<Group, Error> {
    only(describe_each(client, &[id]).await)
}

/// Like [`describe`], for many groups.
pub async fn describe_each(client: &mut Client, ids: &[impl AsRef<str>]) -> ByGroup<Group> {
    let mut coordinators = Coordinators::default();
    let mut groups = call_each_at(client, &mut coordinators, &DescribeConsumer, keys(ids)).await;
    let mut classic = Vec::new();
    for (id, result) in &groups {
        if result.as_ref().is_err_and(is_other_protocol) {
            classic.push(id.clone());
        }
    }
    let classic = call_each_at(client, &mut coordinators, &DescribeClassic, classic).await;
    groups.extend(classic);
    groups
}

fn is_other_protocol(error: &Error) -> bool {
    use ErrorCode::{GroupIdNotFound, UnsupportedVersion};
    matches!(error, Error::Unsupported { .. })
        || matches!(error.code(), Some(GroupIdNotFound | UnsupportedVersion))
}

pub fn coordinator(node: &Node) -> (String, u16, BrokerId) {
    (node.address.host.clone(), node.address.port, node.id)
}

/// The [`coordinator`] that sent a response.
pub fn coordinator_of(from: &Recipient) -> (String, u16, BrokerId) {
    from.node.as_ref().map(coordinator).unwrap_or_default()
}

pub fn missing(id: &str) -> Error {
    let message = format!("Group {id} not found.");
    Error::refused(ErrorCode::GroupIdNotFound, Some(&message))
}

pub async fn committed_offsets(client: &mut Client, id: &str) -> Result<CommittedOffsets, Error> {
    call_one(client, &FetchOffsets, Str::copy(id)).await
}

/// Like [`committed_offsets`], for many groups.
pub async fn committed_offsets_of_each(
    client: &mut Client,
    ids: &[impl AsRef<str>],
) -> ByGroup<CommittedOffsets> {
    call_each(client, &FetchOffsets, keys(ids)).await
}

/// Removes members from a classic group.
pub async fn remove_members(client: &mut Client, id: &str, members: &[&str]) -> Result<(), Error> {
    let member = |id: &&str| MemberIdentity {
        member_id: Str::copy(id),
        group_instance_id: None,
        reason: Some("removed by an administrator".into()),
    };
    let request = LeaveGroupRequest {
        group_id: Str::copy(id),
        members: members.iter().map(member).collect(),
        ..Default::default()
    };
    let call = async |client: &mut Client, node: &Node| {
        let response = client.call_once(Target::Node(node.id), &request).await?;
        Error::check(response.error_code, None)?;
        let mut members = response.members.iter();
        members.try_for_each(|member| Error::check(member.error_code, None))
    };
    at_coordinator(client, id, "leaveGroup", call).await
}

/// Commits offsets of a group that has no members.
pub async fn commit(
    client: &mut Client,
    id: &str,
    offsets: &BTreeMap<TopicPartition, i64>,
) -> Result<(), Error> {
    commit_with_metadata(client, id, offsets, &Str::EMPTY).await
}

/// Like [`commit`], and stores a text with each offset.
pub async fn commit_with_metadata(
    client: &mut Client,
    id: &str,
    offsets: &BTreeMap<TopicPartition, i64>,
    metadata: &Str,
) -> Result<(), Error> {
    let id = Str::copy(id);
    let commit = Commit {
        offsets: BTreeMap::from([(id.clone(), offsets)]),
        metadata: metadata.clone(),
    };
    call_one(client, &commit, id).await
}

/// Like [`commit`], for many groups.
pub async fn commit_each(
    client: &mut Client,
    offsets: &[(&str, &BTreeMap<TopicPartition, i64>)],
) -> ByGroup<()> {
    let commit = Commit {
        offsets: offsets
            .iter()
            .map(|(id, offsets)| (Str::copy(id), *offsets))
            .collect(),
        metadata: Str::EMPTY,
    };
    let ids = commit.offsets.keys().cloned().collect();
    call_each(client, &commit, ids).await
}

/// Deletes committed offsets. Returns the result of each partition, or the error of the whole group.
pub async fn delete_offsets(
    client: &mut Client,
    id: &str,
    topic_partitions: &BTreeSet<TopicPartition>,
) -> Result<BTreeMap<TopicPartition, Result<(), Error>>, Error> {
    let mut topics: BTreeMap<&Str, Vec<OffsetDeleteRequestPartition>> = BTreeMap::new();
    for (topic, partition_index) in topic_partitions {
        let partition_index = *partition_index;
        let partitions = topics.entry(topic).or_default();
        partitions.push(OffsetDeleteRequestPartition { partition_index });
    }
    let topics = topics
        .into_iter()
        .map(|(name, partitions)| OffsetDeleteRequestTopic {
            name: name.clone(),
            partitions,
        });
    let request = OffsetDeleteRequest {
        group_id: Str::copy(id),
        topics: topics.collect(),
    };
    let call = async |client: &mut Client, node: &Node| {
        let response = client.call_once(Target::Node(node.id), &request).await?;
        Error::check(response.error_code, None)?;
        let mut results = BTreeMap::new();
        for topic in &response.topics {
            for part in &topic.partitions {
                let tp = (topic.name.detached(), part.partition_index);
                results.insert(tp, Error::check(part.error_code, None));
            }
        }
        Ok(results)
    };
    at_coordinator(client, id, "offsetDelete", call).await
}

/// Adds the committed offsets, and the log end offset of each assigned or committed partition. The groups must have
/// different ids.
pub async fn add_offsets(client: &mut Client, groups: &mut [Group]) -> Result<(), Error> {
    let ids = Vec::from_iter(groups.iter().map(|group| group.id.clone()));
    let mut committed = committed_offsets_of_each(client, &ids).await;
    let mut partitions = BTreeSet::new();
    for group in groups.iter_mut() {
        group.committed = committed
            .remove(group.id.as_str())
            .expect("it was requested")?;
        partitions.extend(partitions_of(group).cloned());
    }

    let end_offsets = end_offsets(client, &partitions).await?;
    for group in groups {
        let known = partitions_of(group).filter_map(|tp| Some((tp.clone(), *end_offsets.get(tp)?)));
        group.end_offsets = known.collect();
    }
    Ok(())
}

fn partitions_of(group: &Group) -> impl Iterator<Item = &TopicPartition> {
    let assigned = group.members.iter().flat_map(|member| &member.assigned);
    assigned.chain(group.committed.keys())
}

/// Partitions without a leader are omitted.
async fn end_offsets(
    client: &mut Client,
    partitions: &BTreeSet<TopicPartition>,
) -> Result<BTreeMap<TopicPartition, i64>, Error> {
    let topics: BTreeSet<Str> = partitions.iter().map(|tp| tp.0.clone()).collect();
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }
    let topics: Vec<Str> = topics.into_iter().collect();
    let end_offsets = client.retry("listOffsets", async |client: &mut Client| {
        client.metadata_once(Some(&topics), false).await?;
        let with_leader = partitions.iter().filter(|(topic, partition)| {
            let leader = client
                .topic(topic)
                .and_then(|t| t.partitions.get(partition));
            leader.is_some_and(|leader| leader.exists())
        });
        let requested: BTreeMap<TopicPartition, i64> =
            with_leader.map(|tp| (tp.clone(), -1)).collect();
        list_offsets(client, &requested, false).await
    });
    let end_offsets = end_offsets
        .await?
        .into_iter()
        .map(|(tp, (offset, _))| (tp, offset));
    Ok(end_offsets.collect())
}

/// Deletes a group that has no members.
pub async fn delete(client: &mut Client, id: &str) -> Result<(), Error> {
    call_one(client, &Delete, Str::copy(id)).await
}

/// Like [`delete`], for many groups.
pub async fn delete_each(client: &mut Client, ids: &[impl AsRef<str>]) -> ByGroup<()> {
    call_each(client, &Delete, keys(ids)).await
}

/// A group's lag in the topics that the user may see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    pub records: i64,
    /// The age of the oldest unconsumed record.
    pub seconds: i32,
}

/// A group's lag over the last hour, keyed by age in minutes.
pub type LagHistory = BTreeMap<i16, Lag>;

/// The sum over the group's topics. It is empty if an Apache Kafka broker coordinates the group. The request is not
/// retried.
pub async fn lag_history(client: &mut Client, id: &str) -> Result<LagHistory, Error> {
    let mut results = ByGroup::new();
    let add = |id, result| drop(results.insert(id, result));
    try_each(
        client,
        &mut Coordinators::default(),
        &FetchLagHistories,
        keys(&[id]),
        add,
    )
    .await;

    let mut history = LagHistory::new();
    for (minutes_ago, sample) in only(results)?.into_values().flatten() {
        let lag = history.entry(minutes_ago).or_default();
        lag.records = lag.records.saturating_add(sample.records);
        lag.seconds = lag.seconds.max(sample.seconds);
    }
    Ok(history)
}
