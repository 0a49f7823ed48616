//! Requests that describe and alter share groups.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::BrokerId;
use milena_client::consumer::TopicPartition;
use milena_client::groups::{self as collect, at_coordinator, missing};
use milena_client::{Client, Error, Node, Target};
use milena_protocol::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use milena_protocol::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use milena_protocol::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponsePartition;
use milena_protocol::share_group_describe_response;
use milena_protocol::{
    DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, ShareGroupDescribeRequest,
    Str,
};

/// A described share group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    pub id: String,
    /// Host, port and id of the broker.
    pub coordinator: (String, u16, BrokerId),
    pub state: String,
    pub epoch: i32,
    pub assignment_epoch: i32,
    /// By member id.
    pub members: BTreeMap<String, Member>,
    pub offsets: BTreeMap<TopicPartition, Offsets>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    pub host: String,
    pub client_id: String,
    pub epoch: i32,
    pub assigned: BTreeSet<TopicPartition>,
}

/// A group's offsets in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Offsets {
    pub start: Option<i64>,
    pub leader_epoch: Option<i32>,
    /// The number of records that remain to be processed.
    pub lag: Option<i64>,
}

/// Describes a group without its offsets. Fails if the group does not exist.
pub async fn describe(client: &mut Client, id: &str) -> Result<Group, Error> {
    let request = ShareGroupDescribeRequest {
        group_ids: vec![Str::copy(id)],
        ..Default::default()
    };
    let call = async |client: &mut Client, node: &Node| {
        let connection = client.connection(Target::Node(node.id)).await?;
        let response = connection.call(&request).await?;
        let group = response.groups.first().ok_or_else(|| missing(id))?;
        Error::check(group.error_code, group.error_message.as_deref())?;
        let members = group.members.iter();
        Ok(Group {
            id: id.to_string(),
            coordinator: collect::coordinator(node),
            state: group.group_state.to_string(),
            epoch: group.group_epoch,
            assignment_epoch: group.assignment_epoch,
            members: members
                .map(|entry| (entry.member_id.to_string(), member(entry)))
                .collect(),
            offsets: BTreeMap::new(),
        })
    };
    at_coordinator(client, id, "describeShareGroups", call).await
}

fn member(member: &share_group_describe_response::Member) -> Member {
    let topics = member.assignment.topic_partitions.iter();
    let partitions =
        topics.flat_map(|t| t.partitions.iter().map(|p| (t.topic_name.detached(), *p)));
    Member {
        host: member.client_host.to_string(),
        client_id: member.client_id.to_string(),
        epoch: member.member_epoch,
        assigned: partitions.collect(),
    }
}

/// A group's offsets in each of its partitions.
pub async fn offsets(
    client: &mut Client,
    id: &str,
) -> Result<BTreeMap<TopicPartition, Offsets>, Error> {
    let group = DescribeShareGroupOffsetsRequestGroup {
        group_id: Str::copy(id),
        topics: None,
    };
    let request = DescribeShareGroupOffsetsRequest {
        groups: vec![group],
    };
    let call = async |client: &mut Client, node: &Node| {
        let connection = client.connection(Target::Node(node.id)).await?;
        let response = connection.call(&request).await?;
        let group = response.groups.first().ok_or_else(|| missing(id))?;
        Error::check(group.error_code, group.error_message.as_deref())?;
        let mut partitions = BTreeMap::new();
        for topic in &group.topics {
            for part in topic.partitions.iter().filter(|part| part.error_code == 0) {
                let topic_partition = (topic.topic_name.detached(), part.partition_index);
                partitions.insert(topic_partition, offsets_of(part));
            }
        }
        Ok(partitions)
    };
    at_coordinator(client, id, "listShareGroupOffsets", call).await
}

/// Negative values mean unknown.
fn offsets_of(part: &DescribeShareGroupOffsetsResponsePartition) -> Offsets {
    match part.start_offset {
        0.. => Offsets {
            start: Some(part.start_offset),
            leader_epoch: Some(part.leader_epoch).filter(|epoch| *epoch >= 0),
            lag: Some(part.lag).filter(|lag| *lag >= 0),
        },
        _ => Offsets::default(),
    }
}

/// Deletes a group's offsets for topics. Returns a group-level error, or the result of each topic.
pub async fn delete_offsets(
    client: &mut Client,
    id: &str,
    topics: &[&str],
) -> Result<BTreeMap<String, Result<(), Error>>, Error> {
    let topic = |name: &&str| DeleteShareGroupOffsetsRequestTopic {
        topic_name: Str::copy(name),
    };
    let request = DeleteShareGroupOffsetsRequest {
        group_id: Str::copy(id),
        topics: topics.iter().map(topic).collect(),
    };
    let call = async |client: &mut Client, node: &Node| {
        let connection = client.connection(Target::Node(node.id)).await?;
        let response = connection.call(&request).await?;
        Error::check(response.error_code, response.error_message.as_deref())?;
        let results = response.responses.iter().map(|topic| {
            let result = Error::check(topic.error_code, topic.error_message.as_deref());
            (topic.topic_name.to_string(), result)
        });
        Ok(results.collect())
    };
    at_coordinator(client, id, "deleteShareGroupOffsets", call).await
}
