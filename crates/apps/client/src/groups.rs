//! Admin requests for consumer groups: describes and alters their members and offsets.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{BrokerId, ErrorCode};
use milena_protocol::consumer_group_describe_response::{self, Assignment};
use milena_protocol::describe_groups_response;
use milena_protocol::leave_group_request::MemberIdentity;
use milena_protocol::list_groups_response::ListedGroup;
use milena_protocol::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use milena_protocol::offset_fetch_request::OffsetFetchRequestGroup;
use milena_protocol::{
    ApiKey, ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest,
    LeaveGroupRequest, ListGroupsRequest, OffsetDeleteRequest, OffsetFetchRequest, Str,
};

use crate::consumer::{TopicPartition, assigned, committed, list_offsets};
use crate::offsets::{NAMED_VERSION_MAX, commit_request};
use crate::{Client, Error, Node, Target};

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
    /// Committed offsets with their leader epochs (−1: none).
    pub committed: BTreeMap<TopicPartition, (i64, i32)>,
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
    let request = ListGroupsRequest::default();
    let groups = client.retry("findAllBrokers", async |client: &mut Client| {
        client.metadata_once(Some(&[]), false).await?;
        let mut groups = BTreeSet::new();
        for broker in client.node_ids() {
            let response = client.call_once(Target::Node(broker), &request).await?;
            Error::check(response.error_code, None)?;
            groups.extend(response.groups.iter().map(GroupListing::from));
        }
        Ok(groups)
    });
    Ok(groups.await?.into_iter().collect())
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
    at_coordinator(
        client,
        id,
        "describeConsumerGroups",
        async |client: &mut Client, node: &Node| {
            let connection = client.connection(Target::Node(node.id)).await?;
            if connection.version(ApiKey::ConsumerGroupDescribe).is_some() {
                match describe_consumer_group(client, id, node).await {
                    Err(error) if is_other_protocol(&error) => {}
                    result => return result,
                }
            }
            describe_classic_group(client, id, node).await
        },
    )
    .await
}

fn is_other_protocol(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion)
    )
}

pub fn coordinator(node: &Node) -> (String, u16, BrokerId) {
    (node.address.host.clone(), node.address.port, node.id)
}

async fn describe_consumer_group(
    client: &mut Client,
    id: &str,
    node: &Node,
) -> Result<Group, Error> {
    let request = ConsumerGroupDescribeRequest {
        group_ids: vec![Str::copy(id)],
        ..Default::default()
    };
    let response = client.call_once(Target::Node(node.id), &request).await?;
    let group = response.groups.first().ok_or_else(|| missing(id))?;
    Error::check(group.error_code, group.error_message.as_deref())?;
    Ok(Group {
        id: id.to_string(),
        coordinator: coordinator(node),
        assignor: group.assignor_name.to_string(),
        state: group.group_state.to_string(),
        epochs: Some((group.group_epoch, group.assignment_epoch)),
        members: group.members.iter().map(consumer_member).collect(),
        ..Group::default()
    })
}

fn consumer_member(member: &consumer_group_describe_response::Member) -> Member {
    let partitions = |assignment: &Assignment| {
        let topics = assignment.topic_partitions.iter();
        topics
            .flat_map(|t| t.partitions.iter().map(|p| (t.topic_name.detached(), *p)))
            .collect()
    };
    Member {
        id: member.member_id.to_string(),
        instance_id: member.instance_id.as_ref().map(Str::to_string),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assigned: partitions(&member.assignment),
        epoch: Some(member.member_epoch),
        target: partitions(&member.target_assignment),
    }
}

async fn describe_classic_group(
    client: &mut Client,
    id: &str,
    node: &Node,
) -> Result<Group, Error> {
    let request = DescribeGroupsRequest {
        groups: vec![Str::copy(id)],
        ..Default::default()
    };
    let response = client.call_once(Target::Node(node.id), &request).await?;
    let group = response.groups.first().ok_or_else(|| missing(id))?;
    Error::check(group.error_code, group.error_message.as_deref())?;
    let protocol = &group.protocol_type;
    if !protocol.is_empty() && *protocol != "consumer" {
        return Err(Error::Config(format!(
            "GroupId {id} is not a consumer group ({protocol})."
        )));
    }
    let members = group
        .members
        .iter()
        .map(classic_member)
        .collect::<Result<_, _>>()?;
    Ok(Group {
        id: id.to_string(),
        coordinator: coordinator(node),
        assignor: group.protocol_data.to_string(),
        state: group.group_state.to_string(),
        members,
        ..Group::default()
    })
}

fn classic_member(
    member: &describe_groups_response::DescribedGroupMember,
) -> Result<Member, Error> {
    let assigned = assigned(&member.member_assignment).map_err(|error| Error::Malformed {
        peer: "the coordinator".into(),
        description: format!("a malformed assignment for {}: {error}", member.member_id),
    })?;
    Ok(Member {
        id: member.member_id.to_string(),
        instance_id: member.group_instance_id.as_ref().map(Str::to_string),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assigned,
        ..Member::default()
    })
}

pub fn missing(id: &str) -> Error {
    let message = format!("Group {id} not found.");
    Error::refused(ErrorCode::GroupIdNotFound, Some(&message))
}

/// The committed offsets with their leader epochs (−1: none).
pub async fn committed_offsets(
    client: &mut Client,
    id: &str,
) -> Result<BTreeMap<TopicPartition, (i64, i32)>, Error> {
    let id = Str::copy(id);
    let operation =
        async |client: &mut Client, node: &Node| committed(client, node.id, &id, None).await;
    at_coordinator(client, &id, "listConsumerGroupOffsets", operation).await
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
    let partitions = offsets.iter();
    let partitions = partitions.map(|(tp, offset)| (tp, *offset, -1, Some(metadata.clone())));
    let request = commit_request(&Str::copy(id), partitions);
    let call = async |client: &mut Client, node: &Node| {
        let connection = client.connection(Target::Node(node.id)).await?;
        let pending = connection.send_capped(&request, NAMED_VERSION_MAX)?;
        let response = pending.response().await?;
        let mut parts = response.topics.iter().flat_map(|topic| &topic.partitions);
        parts.try_for_each(|part| Error::check(part.error_code, None))
    };
    at_coordinator(client, id, "alterConsumerGroupOffsets", call).await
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

/// Adds the committed offsets, and the log end offset of each assigned or committed partition.
pub async fn add_offsets(client: &mut Client, group: &mut Group) -> Result<(), Error> {
    group.committed = committed_offsets(client, &group.id).await?;
    let assigned = group.members.iter().flat_map(|member| &member.assigned);
    let partitions: BTreeSet<TopicPartition> =
        assigned.chain(group.committed.keys()).cloned().collect();
    let topics: BTreeSet<Str> = partitions.iter().map(|tp| tp.0.clone()).collect();
    if topics.is_empty() {
        return Ok(());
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
    group.end_offsets = end_offsets.collect();
    Ok(())
}

/// Deletes a group that has no members.
pub async fn delete(client: &mut Client, id: &str) -> Result<(), Error> {
    let name = Str::copy(id);
    let request = DeleteGroupsRequest {
        groups_names: vec![name.clone()],
    };
    let delete = async |client: &mut Client| {
        let node = client.coordinator_once(&name).await?;
        let response = client.call_once(Target::Node(node.id), &request).await?;
        let result = response.results.first().ok_or_else(|| missing(id))?;
        Error::check(result.error_code, None)
    };
    let already_applied = ErrorCode::GroupIdNotFound;
    client
        .change("deleteConsumerGroups", already_applied, delete)
        .await
}

/// A group's lag in the topics that the user may see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    pub records: i64,
    /// The age of the oldest unconsumed record.
    pub seconds: i32,
}

/// The group's lag over the last hour, keyed by age in minutes. It is empty if an Apache Kafka broker coordinates the
/// group. The request is not retried.
pub async fn lag_history(client: &mut Client, id: &str) -> Result<BTreeMap<i16, Lag>, Error> {
    let group_id = Str::copy(id);
    let node = client.coordinator_once(&group_id).await?;
    let request = OffsetFetchRequest {
        groups: vec![OffsetFetchRequestGroup {
            group_id,
            topics: None,
            ..Default::default()
        }],
        include_lag_history: true,
        ..Default::default()
    };
    let response = client.call_once(Target::Node(node.id), &request).await?;
    let topics = response.groups.iter().flat_map(|group| &group.topics);
    let mut history: BTreeMap<i16, Lag> = BTreeMap::new();
    for sample in topics.flat_map(|topic| &topic.lag_history) {
        let lag = history.entry(sample.minutes_ago).or_default();
        lag.records = lag.records.saturating_add(sample.records);
        lag.seconds = lag.seconds.max(sample.seconds);
    }
    Ok(history)
}
