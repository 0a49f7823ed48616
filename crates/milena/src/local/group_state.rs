//! What classic, consumer, share and streams groups have in common: a state, members, topics and offsets.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::ErrorCode;
use milena_client::groups::{self, missing};
use milena_client::{Client, Error, Target};
use milena_protocol::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use milena_protocol::{
    DescribeShareGroupOffsetsRequest, ShareGroupDescribeRequest, Str, StreamsGroupDescribeRequest,
    TopicPartition,
};

pub struct GroupState {
    pub state: String,
    pub members: usize,
    /// The topics that the members read.
    pub topics: BTreeSet<Str>,
    is_share_group: bool,
}

impl GroupState {
    /// Returns `None` if the group does not exist.
    pub async fn describe(client: &mut Client, id: &str) -> Result<Option<GroupState>, Error> {
        if let Some(group) = if_found(consumer_group(client, id).await)? {
            return Ok(Some(group));
        }
        if let Some(group) = if_found(share_group(client, id).await)? {
            return Ok(Some(group));
        }
        if_found(streams_group(client, id).await)
    }

    /// The offset in each partition below which the group has finished all records.
    pub async fn offsets(
        &self,
        client: &mut Client,
        id: &str,
    ) -> Result<BTreeMap<TopicPartition, i64>, Error> {
        if self.is_share_group {
            return share_offsets(client, id).await;
        }
        let committed = groups::committed_offsets(client, id).await?.into_iter();
        Ok(committed
            .map(|(partition, (offset, _))| (partition, offset))
            .collect())
    }
}

/// A kind of group that is disabled has no groups.
fn if_found(result: Result<GroupState, Error>) -> Result<Option<GroupState>, Error> {
    match result {
        Err(
            Error::Unsupported { .. }
            | Error::Refused {
                code: ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion,
                ..
            },
        ) => Ok(None),
        result => result.map(Some),
    }
}

async fn coordinator(client: &mut Client, id: &str) -> Result<Target, Error> {
    let node = client.coordinator_once(&Str::copy(id)).await?;
    Ok(Target::Node(node.id))
}

async fn consumer_group(client: &mut Client, id: &str) -> Result<GroupState, Error> {
    let group = groups::describe(client, id).await?;
    let assigned = group.members.iter().flat_map(|member| &member.assigned);
    Ok(GroupState {
        state: group.state,
        members: group.members.len(),
        topics: assigned.map(|(topic, _)| topic.clone()).collect(),
        is_share_group: false,
    })
}

async fn share_group(client: &mut Client, id: &str) -> Result<GroupState, Error> {
    let request = ShareGroupDescribeRequest {
        group_ids: vec![Str::copy(id)],
        ..Default::default()
    };
    let target = coordinator(client, id).await?;
    let response = client.call_once(target, &request).await?;
    let group = response.groups.first().ok_or_else(|| missing(id))?;
    Error::check(group.error_code, group.error_message.as_deref())?;
    let members = &group.members;
    let assigned = members
        .iter()
        .flat_map(|it| &it.assignment.topic_partitions);
    // A share group reports that it is stable before its members have their assignments.
    let is_reconciled = members
        .iter()
        .all(|it| it.member_epoch == group.group_epoch);
    let state = if is_reconciled {
        &*group.group_state
    } else {
        "Reconciling"
    };
    Ok(GroupState {
        state: state.to_owned(),
        members: members.len(),
        topics: assigned.map(|topic| topic.topic_name.clone()).collect(),
        is_share_group: true,
    })
}

async fn streams_group(client: &mut Client, id: &str) -> Result<GroupState, Error> {
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![Str::copy(id)],
        ..Default::default()
    };
    let target = coordinator(client, id).await?;
    let response = client.call_once(target, &request).await?;
    let group = response.groups.first().ok_or_else(|| missing(id))?;
    Error::check(group.error_code, group.error_message.as_deref())?;
    let has_tasks = group
        .members
        .iter()
        .any(|it| !it.assignment.active_tasks.is_empty());
    let topology = group.topology.iter().filter(|_| has_tasks);
    let mut topics = BTreeSet::new();
    for part in topology.flat_map(|it| it.subtopologies.iter().flatten()) {
        topics.extend(part.source_topics.iter().cloned());
        topics.extend(
            part.repartition_source_topics
                .iter()
                .map(|it| it.name.clone()),
        );
    }
    Ok(GroupState {
        state: group.group_state.to_string(),
        members: group.members.len(),
        topics,
        is_share_group: false,
    })
}

async fn share_offsets(
    client: &mut Client,
    id: &str,
) -> Result<BTreeMap<TopicPartition, i64>, Error> {
    let request = DescribeShareGroupOffsetsRequest {
        groups: vec![DescribeShareGroupOffsetsRequestGroup {
            group_id: Str::copy(id),
            topics: None,
        }],
    };
    let target = coordinator(client, id).await?;
    let response = client.call_once(target, &request).await?;
    let group = response.groups.first().ok_or_else(|| missing(id))?;
    Error::check(group.error_code, group.error_message.as_deref())?;
    let mut offsets = BTreeMap::new();
    for topic in &group.topics {
        for it in &topic.partitions {
            Error::check(it.error_code, it.error_message.as_deref())?;
            if it.start_offset >= 0 {
                // The stored start offset can be behind the acknowledged records, which the lag excludes.
                let offset = if it.lag == 0 {
                    i64::MAX
                } else {
                    it.start_offset
                };
                offsets.insert((topic.topic_name.clone(), it.partition_index), offset);
            }
        }
    }
    Ok(offsets)
}
