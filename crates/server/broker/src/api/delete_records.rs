//! DeleteRecords. v2: flexible. An offset of −1 means the high watermark.
//!
//! With `flush.messages=1`, the leader's new log start offset is durable before the response.

use std::collections::BTreeMap;

use milena_base::{ErrorCode, LogCause, Offset};
use milena_config::topic_policy::TopicPolicy;
use milena_protocol::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use milena_protocol::{DeleteRecordsRequest, DeleteRecordsResponse, Str};
use tracing::{debug, info};

use super::{Broker, Caller, Operation, Outbox, Reply, Resource};
use crate::dir_index::DirIndex;
use crate::view::topics;

/// Kafka Streams deletes the records that it has processed from these topics, by default every 30 seconds.
const REPARTITION_SUFFIX: &str = "-repartition";
const LOGGED_PARTITIONS_MAX: usize = 10;

/// The result for one partition.
struct Deletion {
    old_start: Offset,
    new_start: Offset,
    /// The log directory, if the topic is flushed.
    flushed_dir: Option<DirIndex>,
}

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    mut request: DeleteRecordsRequest,
    out: &mut Outbox,
) -> Reply {
    merge_duplicate_topics(&mut request);
    // If a partition is listed twice, the last offset applies and the response lists it once.
    let mut offsets = BTreeMap::new();
    for topic in &request.topics {
        let partitions = topic.partitions.iter();
        offsets.extend(partitions.map(|p| ((&topic.name, p.partition_index), Offset(p.offset))));
    }
    let policy = broker
        .view
        .with_policy(|rules| std::mem::take(&mut rules.policy));
    let mut topics = Vec::with_capacity(request.topics.len());
    // The positions in the response that wait for the checkpoint of each log directory.
    let mut to_flush: BTreeMap<DirIndex, Vec<(usize, usize)>> = BTreeMap::new();
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        let mut deleted = Vec::new();
        for partition in &topic.partitions {
            let Some(before_offset) = offsets.remove(&(&topic.name, partition.partition_index))
            else {
                continue;
            };
            let index = partition.partition_index;
            let result = authorize(caller, &policy, &topic.name).and_then(|()| {
                delete_partition_records(broker, &topic.name, index, before_offset, out)
            });
            let (low_watermark, code) = match result {
                Ok(deletion) => {
                    if deletion.new_start > deletion.old_start {
                        deleted.push((index, deletion.new_start));
                    }
                    if let Some(dir) = deletion.flushed_dir {
                        let position = (topics.len(), partitions.len());
                        to_flush.entry(dir).or_default().push(position);
                    }
                    (deletion.new_start.0, ErrorCode::None)
                }
                Err(code) => (-1, code),
            };
            partitions.push(DeleteRecordsPartitionResult {
                partition_index: partition.partition_index,
                low_watermark,
                error_code: code.code(),
            });
        }
        log_deletion(broker, caller, &topic.name, &deleted);
        if !partitions.is_empty() {
            topics.push(DeleteRecordsTopicResult {
                name: topic.name.clone(),
                partitions,
            });
        }
    }
    flush_log_starts(broker, to_flush, &mut topics, out);
    caller.respond(&DeleteRecordsResponse {
        topics,
        ..DeleteRecordsResponse::default()
    })
}

fn flush_log_starts(
    broker: &Broker,
    to_flush: BTreeMap<DirIndex, Vec<(usize, usize)>>,
    topics: &mut [DeleteRecordsTopicResult],
    out: &mut Outbox,
) {
    for (dir, positions) in to_flush {
        if let Err(fault) = broker.partitions.write_log_starts_now(dir) {
            broker.partitions.on_fault(fault, out);
            for (topic, partition) in positions {
                let result = &mut topics[topic].partitions[partition];
                result.low_watermark = -1;
                result.error_code = ErrorCode::KafkaStorageError.code();
            }
        }
    }
}

/// `deleted` has the partitions whose log start offset has risen, with the new one.
fn log_deletion(broker: &Broker, caller: &Caller, topic: &str, deleted: &[(i32, Offset)]) {
    if deleted.is_empty() {
        return;
    }
    let listed = deleted.iter().take(LOGGED_PARTITIONS_MAX);
    let listed: Vec<String> = listed
        .map(|(index, start)| format!("{topic}-{index} before offset {start}"))
        .collect();
    let line = format!(
        "records were deleted by {}: {}",
        caller.description(),
        listed.join(", ")
    );
    let partitions = deleted.len();
    let limit = &broker.view.log_limits.deleted_records;
    if !topic.ends_with(REPARTITION_SUFFIX)
        && let Some(id) = broker.view.topic_id(topic)
        && let Some(count) = limit.count_cause(id, LogCause::exact(&line), caller.now.mono)
    {
        info!(partitions, count, "{line}");
    } else {
        debug!(partitions, "{line}");
    }
}

/// The response lists each topic once.
fn merge_duplicate_topics(request: &mut DeleteRecordsRequest) {
    let mut positions = BTreeMap::new();
    for topic in std::mem::take(&mut request.topics) {
        let end = request.topics.len();
        let position = *positions.entry(topic.name.clone()).or_insert(end);
        match request.topics.get_mut(position) {
            Some(first) => first.partitions.extend(topic.partitions),
            None => request.topics.push(topic),
        }
    }
}

fn authorize(caller: &Caller, policy: &TopicPolicy, topic: &str) -> Result<(), ErrorCode> {
    caller.authorize(Operation::Delete, Resource::Topic(topic))?;
    if policy.is_protected(topic) {
        return Err(ErrorCode::PolicyViolation);
    }
    Ok(())
}

fn delete_partition_records(
    broker: &Broker,
    topic: &Str,
    index: i32,
    before_offset: Offset,
    out: &mut Outbox,
) -> Result<Deletion, ErrorCode> {
    let (id, hosted) = broker.partitions.find_by_name(topic, index)?;
    if topics::is_internal(topic) {
        return Err(ErrorCode::InvalidTopicException);
    }
    if hosted.rules().check.compacted && !hosted.rules().has_delete_policy {
        return Err(ErrorCode::PolicyViolation);
    }
    broker.partitions.check_leader(&hosted)?;
    let old_start = hosted.partition.offsets().log_start;
    let deleted = hosted.partition.delete_records(before_offset);
    // Wake the followers' fetches so that they receive the new log start offset.
    broker.waiting.wake(id, out);
    let new_start = deleted.map_err(|error| broker.partitions.append_error(error, out).0)?;
    Ok(Deletion {
        old_start,
        new_start,
        flushed_dir: hosted.flushes_each_append().then(|| hosted.dir()),
    })
}
