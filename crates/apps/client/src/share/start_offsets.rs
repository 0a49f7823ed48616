//! The start offsets of share groups, as reported by their coordinators.

use std::collections::BTreeMap;

use milena_protocol::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use milena_protocol::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
};
use milena_protocol::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, Str};

use crate::batches::{Batched, Parsed, Recipient, Route, call_each};
use crate::consumer::TopicPartition;
use crate::groups::{ByGroup, keys, missing};
use crate::{Client, Connection, Error};

/// A share group's offsets in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Offsets {
    pub start: Option<i64>,
    pub leader_epoch: Option<i32>,
    /// The number of records that remain to be processed.
    pub lag: Option<i64>,
}

/// The offsets of each group in each of its partitions. Partitions with an error are omitted.
pub async fn offsets_of_each(
    client: &mut Client,
    ids: &[impl AsRef<str>],
) -> ByGroup<BTreeMap<TopicPartition, Offsets>> {
    call_each(client, &DescribeOffsets, keys(ids)).await
}

struct DescribeOffsets;

impl Batched for DescribeOffsets {
    type Key = Str;
    type Output = BTreeMap<TopicPartition, Offsets>;
    type Request = DescribeShareGroupOffsetsRequest;
    const CALL: &'static str = "listShareGroupOffsets";

    fn route(&self, id: &Str) -> Route {
        Route::Group(id.clone())
    }

    fn request(&self, ids: &[Str], _: &Connection) -> DescribeShareGroupOffsetsRequest {
        let group = |id: &Str| DescribeShareGroupOffsetsRequestGroup {
            group_id: id.clone(),
            topics: None,
        };
        DescribeShareGroupOffsetsRequest {
            groups: ids.iter().map(group).collect(),
        }
    }

    fn parse(
        &self,
        _: &[Str],
        response: DescribeShareGroupOffsetsResponse,
        _: &Recipient,
    ) -> Parsed<Str, Self::Output> {
        let groups = response.groups.iter();
        Ok(groups
            .map(|it| (it.group_id.clone(), partitions_of(it)))
            .collect())
    }

    fn omitted(&self, id: &Str) -> Error {
        missing(id)
    }
}

fn partitions_of(
    group: &DescribeShareGroupOffsetsResponseGroup,
) -> Result<BTreeMap<TopicPartition, Offsets>, Error> {
    Error::check(group.error_code, group.error_message.as_deref())?;
    let mut partitions = BTreeMap::new();
    for topic in &group.topics {
        let name = topic.topic_name.detached();
        for part in topic.partitions.iter().filter(|part| part.error_code == 0) {
            partitions.insert((name.clone(), part.partition_index), offsets_of(part));
        }
    }
    Ok(partitions)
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
