//! Requests about many groups at once: one for each coordinator, without retries.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::BrokerId;
use milena_protocol::offset_fetch_request::OffsetFetchRequestGroup;
use milena_protocol::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, FindCoordinatorRequest,
    OffsetFetchRequest, Str, TopicPartition,
};

use crate::consumer::assigned;
use crate::groups::GroupListing;
use crate::offsets::NAMED_VERSION_MAX;
use crate::{Client, Error, Target};

/// The coordinators of some groups, by group id. Groups without one are omitted.
#[derive(Debug, Default)]
pub struct Coordinators(BTreeMap<Str, BrokerId>);

impl Coordinators {
    pub async fn find(client: &mut Client, groups: &[GroupListing]) -> Result<Coordinators, Error> {
        if groups.is_empty() {
            return Ok(Coordinators::default());
        }
        let request = FindCoordinatorRequest {
            coordinator_keys: groups.iter().map(|it| Str::copy(&it.id)).collect(),
            ..Default::default()
        };
        let response = client.call_once(Target::Any, &request).await?;
        let found = response.coordinators.iter().filter(|it| it.error_code == 0);
        let found = found.map(|it| (it.key.clone(), BrokerId(it.node_id)));
        Ok(Coordinators(found.collect()))
    }

    /// The ids of these groups, by coordinator.
    fn split(&self, groups: &[&GroupListing]) -> BTreeMap<BrokerId, Vec<Str>> {
        let mut ids: BTreeMap<BrokerId, Vec<Str>> = BTreeMap::new();
        for group in groups {
            if let Some((id, node)) = self.0.get_key_value(group.id.as_str()) {
                ids.entry(*node).or_default().push(id.clone());
            }
        }
        ids
    }
}

/// The committed offsets by group id. Groups that cannot be read are omitted.
pub async fn committed_offsets(
    client: &mut Client,
    groups: &[GroupListing],
    coordinators: &Coordinators,
) -> Result<BTreeMap<String, BTreeMap<TopicPartition, i64>>, Error> {
    let mut offsets = BTreeMap::new();
    let groups = Vec::from_iter(groups);
    for (node, ids) in coordinators.split(&groups) {
        let group = |group_id| OffsetFetchRequestGroup {
            group_id,
            topics: None,
            ..Default::default()
        };
        let request = OffsetFetchRequest {
            groups: ids.into_iter().map(group).collect(),
            ..Default::default()
        };
        let connection = client.connection(Target::Node(node)).await?;
        let pending = connection.send_capped(&request, NAMED_VERSION_MAX)?;
        let response = pending.response().await?;
        for group in response.groups.iter().filter(|group| group.error_code == 0) {
            let topics = group.topics.iter();
            let committed = topics.flat_map(|topic| {
                let partitions = topic.partitions.iter().filter(|p| p.committed_offset >= 0);
                partitions.map(|p| {
                    (
                        (topic.name.detached(), p.partition_index),
                        p.committed_offset,
                    )
                })
            });
            offsets.insert(group.group_id.to_string(), committed.collect());
        }
    }
    Ok(offsets)
}

/// The topics that are assigned to the members of consumer groups, by group id. Empty groups, groups of other kinds,
/// and groups that cannot be described are omitted.
pub async fn assigned_topics(
    client: &mut Client,
    groups: &[GroupListing],
    coordinators: &Coordinators,
) -> Result<BTreeMap<String, BTreeSet<Str>>, Error> {
    let active = groups
        .iter()
        .filter(|group| group.protocol == "consumer" && group.state != "Empty");
    let (consumer_protocol, classic): (Vec<_>, Vec<_>) =
        active.partition(|group| group.group_type == "Consumer");
    let mut topics = BTreeMap::new();
    for (node, group_ids) in coordinators.split(&consumer_protocol) {
        let request = ConsumerGroupDescribeRequest {
            group_ids,
            ..Default::default()
        };
        let response = client.call_once(Target::Node(node), &request).await?;
        for group in response.groups.iter().filter(|it| it.error_code == 0) {
            let members = group.members.iter();
            let assigned = members.flat_map(|member| &member.assignment.topic_partitions);
            let names = assigned.map(|topic| topic.topic_name.detached());
            topics.insert(group.group_id.to_string(), names.collect());
        }
    }
    for (node, groups) in coordinators.split(&classic) {
        let request = DescribeGroupsRequest {
            groups,
            ..Default::default()
        };
        let response = client.call_once(Target::Node(node), &request).await?;
        for group in response.groups.iter().filter(|it| it.error_code == 0) {
            let members = group.members.iter();
            let partitions = members.flat_map(|member| assigned(&member.member_assignment));
            let names = partitions.flatten().map(|(topic, _)| topic);
            topics.insert(group.group_id.to_string(), names.collect());
        }
    }
    Ok(topics)
}
