//! The backlog of a share group, as reported by the partition leaders. Kafka has no request for it;
//! `crates/wire/protocol/messages/README.md` describes the extension.

use std::collections::BTreeMap;

use milena_base::{BrokerId, ErrorCode};
use milena_protocol::describe_producers_request::TopicRequest;
use milena_protocol::describe_producers_response::{PartitionResponse, ShareRecords};
use milena_protocol::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use milena_protocol::{DescribeProducersRequest, DescribeShareGroupOffsetsRequest, Str};

use crate::consumer::TopicPartition;
use crate::{Client, Error, Target};

/// The records of a partition that are in one state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BacklogRecords {
    pub records: i64,
    /// The offset of the oldest record.
    pub first_offset: Option<i64>,
    /// The oldest record's timestamp. `None` if the log no longer contains it.
    pub first_timestamp: Option<i64>,
}

/// A share group's backlog in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Available for delivery.
    pub ready: BacklogRecords,
    /// Acquired by a member.
    pub locked: BacklogRecords,
    /// Released, and waiting for their redelivery delay.
    pub delayed: BacklogRecords,
    /// Abandoned by the group.
    pub dead: BacklogRecords,
}

/// The backlog of each partition of a share group. `None` if an Apache Kafka broker leads the partition.
pub async fn backlog(
    client: &mut Client,
    group: &str,
) -> Result<BTreeMap<TopicPartition, Option<Backlog>>, Error> {
    let group = Str::copy(group);
    let call = "describeShareGroupBacklog";
    let mut missing = client
        .retry(call, async |client: &mut Client| {
            partitions(client, &group).await
        })
        .await?;
    let mut found = BTreeMap::new();
    client
        .retry(call, async |client: &mut Client| {
            while let Some(topic) = missing.first().map(|(topic, _)| topic.clone()) {
                let indexes = missing.iter().filter(|(name, _)| *name == topic);
                let indexes: Vec<i32> = indexes.map(|(_, partition)| *partition).collect();
                for (partition, backlog) in topic_backlog(client, &group, &topic, indexes).await? {
                    found.insert((topic.clone(), partition), backlog);
                }
                // This includes partitions missing from the response, which would otherwise be requested forever.
                missing.retain(|(name, _)| *name != topic);
            }
            Ok(())
        })
        .await?;
    Ok(found)
}

/// The partitions that the group's coordinator knows.
async fn partitions(client: &mut Client, group: &Str) -> Result<Vec<TopicPartition>, Error> {
    let request = DescribeShareGroupOffsetsRequest {
        groups: vec![DescribeShareGroupOffsetsRequestGroup {
            group_id: group.clone(),
            topics: None,
        }],
    };
    let node = client.coordinator_once(group).await?;
    let response = client.call_once(Target::Node(node.id), &request).await?;
    let group = response.groups.first();
    let group = group.ok_or_else(|| Error::refused(ErrorCode::GroupIdNotFound, None))?;
    Error::check(group.error_code, group.error_message.as_deref())?;
    let topics = group.topics.iter().flat_map(|topic| {
        let known = topic.partitions.iter().filter(|part| part.error_code == 0);
        known.map(|part| (topic.topic_name.detached(), part.partition_index))
    });
    Ok(topics.collect())
}

/// Queries the leaders of these partitions.
async fn topic_backlog(
    client: &mut Client,
    group: &Str,
    topic: &Str,
    partitions: Vec<i32>,
) -> Result<Vec<(i32, Option<Backlog>)>, Error> {
    client
        .metadata_once(Some(std::slice::from_ref(topic)), false)
        .await?;
    let mut by_leader: BTreeMap<BrokerId, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        let leader = client.leader(topic, partition)?;
        by_leader.entry(leader.node).or_default().push(partition);
    }
    let mut found = Vec::new();
    for (leader, partition_indexes) in by_leader {
        let request = DescribeProducersRequest {
            topics: vec![TopicRequest {
                name: topic.clone(),
                partition_indexes,
            }],
            share_group: Some(group.clone()),
        };
        let response = client.call_once(Target::Node(leader), &request).await?;
        for part in response.topics.iter().flat_map(|topic| &topic.partitions) {
            Error::check(part.error_code, part.error_message.as_deref())?;
            found.push((part.partition_index, parse_backlog(part)));
        }
    }
    Ok(found)
}

fn parse_backlog(part: &PartitionResponse) -> Option<Backlog> {
    let convert = |reported: &ShareRecords| BacklogRecords {
        records: reported.records,
        first_offset: Some(reported.first_offset).filter(|offset| *offset >= 0),
        first_timestamp: Some(reported.first_timestamp).filter(|timestamp| *timestamp >= 0),
    };
    let [ready, locked, delayed, dead] = part.share_backlog.first_chunk::<4>()?;
    Some(Backlog {
        ready: convert(ready),
        locked: convert(locked),
        delayed: convert(delayed),
        dead: convert(dead),
    })
}
