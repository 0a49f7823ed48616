//! Requests that describe and alter share groups.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::BrokerId;
use milena_client::consumer::TopicPartition;
use milena_client::groups::{ByGroup, at_coordinator};
use milena_client::share::{self, Description, Offsets};
use milena_client::{Client, Error, Node, Target};
use milena_protocol::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use milena_protocol::share_group_describe_response;
use milena_protocol::{DeleteShareGroupOffsetsRequest, Str};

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

/// Describes groups without their offsets. A group that does not exist has an error.
pub async fn describe_each(client: &mut Client, ids: &[&str]) -> ByGroup<Group> {
    let described = share::describe_each(client, ids).await.into_iter();
    described.map(|(id, it)| (id, it.map(group))).collect()
}

fn group(Description { group, coordinator }: Description) -> Group {
    let members = group.members.iter();
    Group {
        id: group.group_id.to_string(),
        coordinator,
        state: group.group_state.to_string(),
        epoch: group.group_epoch,
        assignment_epoch: group.assignment_epoch,
        members: members
            .map(|entry| (entry.member_id.to_string(), member(entry)))
            .collect(),
        offsets: BTreeMap::new(),
    }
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
