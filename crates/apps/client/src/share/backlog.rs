//! The backlog of a share group, as reported by the partition leaders. Kafka has no request for it;
//! `crates/wire/protocol/messages/README.md` describes the extension.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::describe_producers_request::TopicRequest;
use milena_protocol::describe_producers_response::{PartitionResponse, ShareRecords};
use milena_protocol::{DescribeProducersRequest, DescribeProducersResponse, Str};

use super::offsets_of_each;
use crate::batches::{Batched, Parsed, Recipient, Results, Route, call_each};
use crate::consumer::TopicPartition;
use crate::groups::ByGroup;
use crate::offsets::by_topic;
use crate::{Client, Connection, Error};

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
pub type Backlogs = BTreeMap<TopicPartition, Option<Backlog>>;

/// The backlogs of each group in one topic, or in all (`None`). An error for one partition fails its group.
pub async fn backlogs(
    client: &mut Client,
    ids: &[impl AsRef<str>],
    topic: Option<&str>,
) -> ByGroup<Backlogs> {
    let (mut groups, keys) = share_partitions(client, ids, topic).await;
    add_backlogs(client, &mut groups, keys).await;
    groups
}

/// Like [`backlogs`], but a partition without a leader has the backlog `None` instead of failing its group.
pub async fn available_backlogs(
    client: &mut Client,
    ids: &[impl AsRef<str>],
    topic: Option<&str>,
) -> ByGroup<Backlogs> {
    let (mut groups, mut keys) = share_partitions(client, ids, topic).await;
    let topics = BTreeSet::from_iter(keys.iter().map(|(_, (topic, _))| topic.clone()));
    let topics = Vec::from_iter(topics);
    if !topics.is_empty()
        && client
            .metadata("describeTopics", Some(&topics))
            .await
            .is_ok()
    {
        for (id, partition) in keys.extract_if(.., |(_, (topic, index))| {
            client.leader(topic, *index).is_err()
        }) {
            if let Some(Ok(backlogs)) = groups.get_mut(&id) {
                backlogs.insert(partition, None);
            }
        }
    }
    add_backlogs(client, &mut groups, keys).await;
    groups
}

/// The groups without their backlogs, and the partitions that they read.
async fn share_partitions(
    client: &mut Client,
    ids: &[impl AsRef<str>],
    topic: Option<&str>,
) -> (ByGroup<Backlogs>, Vec<SharePartition>) {
    let mut groups = ByGroup::new();
    let mut keys = Vec::new();
    for (id, offsets) in offsets_of_each(client, ids).await {
        let partitions = offsets.iter().flat_map(BTreeMap::keys);
        let selected = partitions.filter(|(name, _)| topic.is_none_or(|topic| *name == topic));
        keys.extend(selected.map(|partition| (id.clone(), partition.clone())));
        groups.insert(id, offsets.map(|_| Backlogs::new()));
    }
    (groups, keys)
}

async fn add_backlogs(
    client: &mut Client,
    groups: &mut ByGroup<Backlogs>,
    keys: Vec<SharePartition>,
) {
    for ((id, partition), result) in call_each(client, &DescribeBacklog, keys).await {
        let group = groups.get_mut(&id).expect("it was requested");
        match (group.as_mut(), result) {
            (Ok(backlogs), Ok(backlog)) => drop(backlogs.insert(partition, backlog)),
            (Ok(_), Err(error)) => *group = Err(error),
            (Err(_), _) => {}
        }
    }
}

/// A group id and one of the group's partitions.
type SharePartition = (Str, TopicPartition);

struct DescribeBacklog;

impl Batched for DescribeBacklog {
    type Key = SharePartition;
    type Output = Option<Backlog>;
    type Request = DescribeProducersRequest;
    const CALL: &'static str = "describeShareGroupBacklog";

    fn route(&self, (_, (topic, index)): &SharePartition) -> Route {
        Route::Leader(topic.clone(), *index)
    }

    /// A request names one group.
    fn can_share_request(&self, (first, _): &SharePartition, (second, _): &SharePartition) -> bool {
        first == second
    }

    fn request(&self, keys: &[SharePartition], _: &Connection) -> DescribeProducersRequest {
        let (group, _) = &keys[0];
        let topics = by_topic(keys.iter().map(|(_, (topic, index))| (topic, *index)));
        let topic = |(name, partition_indexes)| TopicRequest {
            name,
            partition_indexes,
        };
        DescribeProducersRequest {
            topics: topics.into_iter().map(topic).collect(),
            share_group: Some(group.clone()),
        }
    }

    fn parse(
        &self,
        keys: &[SharePartition],
        response: DescribeProducersResponse,
        _: &Recipient,
    ) -> Parsed<SharePartition, Option<Backlog>> {
        let (group, _) = &keys[0];
        let mut results = Results::new();
        for topic in &response.topics {
            for part in &topic.partitions {
                let key = (group.clone(), (topic.name.clone(), part.partition_index));
                let checked = Error::check(part.error_code, part.error_message.as_deref());
                results.insert(key, checked.map(|()| parse_backlog(part)));
            }
        }
        Ok(results)
    }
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
