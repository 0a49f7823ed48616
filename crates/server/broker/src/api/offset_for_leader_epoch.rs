//! OffsetForLeaderEpoch (KIP-101, KIP-320). v2: the reader's leader epoch is checked. v3: replica id. v4: flexible.

use milena_base::{Epoch, ErrorCode};
use milena_protocol::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use milena_protocol::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use milena_protocol::{OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, Str};

use super::{Broker, Caller, Operation, Outbox, Reply, Resource};
use crate::partitions::Partitions;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: OffsetForLeaderEpochRequest,
    _: &mut Outbox,
) -> Reply {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|requested| {
            let found = epoch_end_offset(&broker.partitions, caller, &topic.topic, requested);
            let (code, epoch, end_offset) = match found {
                Ok((epoch, end_offset)) => (ErrorCode::None, epoch, end_offset),
                Err(code) => (code, -1, -1),
            };
            EpochEndOffset {
                error_code: code.code(),
                partition: requested.partition,
                leader_epoch: epoch,
                end_offset,
            }
        });
        OffsetForLeaderTopicResult {
            topic: topic.topic.clone(),
            partitions: partitions.collect(),
        }
    });
    caller.respond(&OffsetForLeaderEpochResponse {
        topics: topics.collect(),
        ..OffsetForLeaderEpochResponse::default()
    })
}

fn epoch_end_offset(
    partitions: &Partitions,
    caller: &Caller,
    topic: &Str,
    requested: &OffsetForLeaderPartition,
) -> Result<(i32, i64), ErrorCode> {
    if !caller.may(Operation::ClusterAction, Resource::Cluster) {
        caller.authorize_describe(topic)?;
    }
    let (_, hosted) = partitions.find_by_name(topic, requested.partition)?;
    let epoch = Epoch(requested.leader_epoch);
    let found = hosted
        .partition
        .end_of_epoch(epoch, requested.current_leader_epoch)?;
    Ok(found.map_or((-1, -1), |(epoch, end)| (epoch.0, end.0)))
}
