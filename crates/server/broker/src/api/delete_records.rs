//! DeleteRecords. v2: flexible. An offset of −1 means the high watermark.
//!
//! The leader deletes at once, and the response waits until it and the followers have stored that (`parked.rs`).

mod parked;

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{ErrorCode, LogCause, Offset};
use milena_config::topic_policy::TopicPolicy;
use milena_protocol::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use milena_protocol::{DeleteRecordsRequest, DeleteRecordsResponse, Str};
use tracing::{debug, info};

use super::{Broker, Caller, Operation, Outbox, Reply, Resource};
use crate::view::topics;
use crate::waiting::sessions::PartitionChange;
use crate::waiting::wakeups::Wakeups;
use parked::{ParkedDeletion, PendingDeletion};

/// Kafka Streams deletes the records that it has processed from these topics, by default every 30 seconds.
const REPARTITION_SUFFIX: &str = "-repartition";
const LOGGED_PARTITIONS_MAX: usize = 10;

/// The leader's deletion in one partition.
struct Deletion {
    pending: PendingDeletion,
    old_start: Offset,
    new_start: Offset,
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
    let mut topics = Vec::new();
    let mut deletions = Vec::new();
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        let mut deleted = Vec::new();
        for partition in &topic.partitions {
            let Some(before_offset) = offsets.remove(&(&topic.name, partition.partition_index))
            else {
                continue;
            };
            let index = partition.partition_index;
            let position = (topics.len(), partitions.len());
            let result = authorize(caller, &policy, &topic.name).and_then(|()| {
                delete_partition_records(broker, &topic.name, index, before_offset, position, out)
            });
            partitions.push(DeleteRecordsPartitionResult {
                partition_index: index,
                low_watermark: -1,
                error_code: result.as_ref().err().map_or(0, |code| code.code()),
            });
            if let Ok(deletion) = result {
                if deletion.new_start > deletion.old_start {
                    deleted.push((index, deletion.new_start));
                }
                deletions.push(deletion);
            }
        }
        log_deletion(broker, caller, &topic.name, &deleted);
        if !partitions.is_empty() {
            // Repeated partitions have left unused capacity, which a parked response would keep.
            partitions.shrink_to_fit();
            topics.push(DeleteRecordsTopicResult {
                name: topic.name.detached(),
                partitions,
            });
        }
    }

    let response = DeleteRecordsResponse {
        topics,
        ..DeleteRecordsResponse::default()
    };
    wake_fetches(broker, &deletions, out);
    let pending = Vec::from_iter(deletions.into_iter().map(|it| it.pending));
    broker
        .partitions
        .request_log_start_checkpoints(pending.iter().map(|it| it.id), out);
    let deadline = caller.now.mono + Duration::from_millis(request.timeout_ms.max(0) as u64);
    let parked = ParkedDeletion::new(caller.to, response, pending, deadline);
    parked.respond_or_park(caller.client_id(), &broker.waiting, caller.now, out)
}

/// Lets the followers receive the new log start offsets. A parked fetch reads all changed partitions whenever it is
/// woken, so it is woken only once.
fn wake_fetches(broker: &Broker, deletions: &[Deletion], out: &mut Outbox) {
    let waiting = &broker.waiting;
    let mut wakeups = Wakeups::default();
    for deletion in deletions {
        waiting.record_change(deletion.pending.id, PartitionChange::Any, &mut wakeups);
    }
    waiting.wake_all(wakeups, out);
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
    position: (usize, usize),
    out: &mut Outbox,
) -> Result<Deletion, ErrorCode> {
    let (id, hosted) = broker.partitions.find_by_name(topic, index)?;
    if topics::is_internal(topic) {
        return Err(ErrorCode::InvalidTopicException);
    }
    if hosted.rules().check.compacted && !hosted.rules().has_delete_policy {
        return Err(ErrorCode::PolicyViolation);
    }
    let epoch = broker.partitions.check_leader(&hosted)?.epoch();
    let old_start = hosted.partition.offsets().log_start;
    let deleted = hosted.partition.delete_records(before_offset);
    let new_start = deleted.map_err(|error| broker.partitions.append_error(error, out).0)?;
    let required_offset = match before_offset {
        Offset::NONE => new_start,
        offset => offset,
    };
    Ok(Deletion {
        pending: PendingDeletion {
            id,
            position,
            epoch,
            required_offset,
        },
        old_start,
        new_start,
    })
}
