//! DeleteRecords. v2: flexible. An offset of −1 means the high watermark.

use std::collections::BTreeMap;

use milena_base::{ErrorCode, Offset};
use milena_protocol::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use milena_protocol::{DeleteRecordsRequest, DeleteRecordsResponse, Str};

use super::{Api, Broker, Caller, Operation, Outbox, Reply, Resource, ServedOn};
use crate::view::topics;

pub(super) const API: Api = Api {
    served_on: ServedOn::Brokers,
    is_quick: false,
};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DeleteRecordsRequest,
    out: &mut Outbox,
) -> Reply {
    // If a partition is listed twice, the last offset applies and the response lists it once.
    let mut offsets = BTreeMap::new();
    for topic in &request.topics {
        let partitions = topic.partitions.iter();
        offsets.extend(partitions.map(|p| ((&topic.name, p.partition_index), Offset(p.offset))));
    }
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let Some(before_offset) = offsets.remove(&(&topic.name, partition.partition_index))
            else {
                continue;
            };
            let result = delete_partition_records(
                broker,
                caller,
                &topic.name,
                partition.partition_index,
                before_offset,
                out,
            );
            let (low_watermark, code) = match result {
                Ok(start) => (start.0, ErrorCode::None),
                Err(code) => (-1, code),
            };
            partitions.push(DeleteRecordsPartitionResult {
                partition_index: partition.partition_index,
                low_watermark,
                error_code: code.code(),
            });
        }
        if !partitions.is_empty() {
            topics.push(DeleteRecordsTopicResult {
                name: topic.name.clone(),
                partitions,
            });
        }
    }
    caller.respond(&DeleteRecordsResponse {
        topics,
        ..DeleteRecordsResponse::default()
    })
}

fn delete_partition_records(
    broker: &Broker,
    caller: &Caller,
    topic: &Str,
    index: i32,
    before_offset: Offset,
    out: &mut Outbox,
) -> Result<Offset, ErrorCode> {
    caller.authorize(Operation::Delete, Resource::Topic(topic))?;
    let (id, hosted) = broker.partitions.find_by_name(topic, index)?;
    if topics::is_internal(topic) {
        return Err(ErrorCode::InvalidTopicException);
    }
    if hosted.rules().check.compacted && !hosted.rules().has_delete_policy {
        return Err(ErrorCode::PolicyViolation);
    }
    let deleted = hosted.partition.delete_records(before_offset);
    // Wake the followers' fetches so that they receive the new log start offset.
    broker.waiting.wake(id, out);
    deleted.map_err(|error| broker.partitions.append_error(error, out).0)
}
