//! Records of `__remote_log_metadata`, as Kafka's classes print themselves.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_base::Uuid;
use milena_protocol::{
    RemoteLogMetadataRecord, RemoteLogSegmentMetadataRecord,
    RemoteLogSegmentMetadataSnapshotRecord, RemoteLogSegmentMetadataUpdateRecord,
    RemotePartitionDeleteMetadataRecord,
};
use milena_records::Record;

const SEGMENT_STATES: [&str; 4] = [
    "COPY_SEGMENT_STARTED",
    "COPY_SEGMENT_FINISHED",
    "DELETE_SEGMENT_STARTED",
    "DELETE_SEGMENT_FINISHED",
];
const PARTITION_STATES: [&str; 3] = [
    "DELETE_PARTITION_MARKED",
    "DELETE_PARTITION_STARTED",
    "DELETE_PARTITION_FINISHED",
];

pub(super) fn show(record: &Record) -> String {
    let value = record.value.as_ref().ok_or("the record has no value");
    let result = value.map_err(str::to_owned).and_then(text);
    result.unwrap_or_else(|reason| format!("Error at offset {}, skipping. {reason}", record.offset))
}

fn text(value: &Bytes) -> Result<String, String> {
    match RemoteLogMetadataRecord::decode(value).map_err(|error| error.to_string())? {
        RemoteLogMetadataRecord::RemoteLogSegmentMetadata(record) => segment(&record),
        RemoteLogMetadataRecord::RemoteLogSegmentMetadataUpdate(record) => update(&record),
        RemoteLogMetadataRecord::RemotePartitionDeleteMetadata(record) => deletion(&record),
        RemoteLogMetadataRecord::RemoteLogSegmentMetadataSnapshot(record) => snapshot(&record),
    }
}

fn segment(record: &RemoteLogSegmentMetadataRecord) -> Result<String, String> {
    let id = &record.remote_log_segment_id;
    let entries = &record.segment_leader_epochs;
    let partition = &id.topic_id_partition;
    Ok(format!(
        "RemoteLogSegmentMetadata{{remoteLogSegmentId={}, startOffset={}, endOffset={}, brokerId={}, \
         maxTimestampMs={}, eventTimestampMs={}, segmentLeaderEpochs={}, segmentSizeInBytes={}, customMetadata={}, \
         state={}, txnIdxEmpty={}}}",
        segment_id(partition.id, &partition.name, partition.partition, id.id),
        record.start_offset,
        record.end_offset,
        record.broker_id,
        record.max_timestamp_ms,
        record.event_timestamp_ms,
        epochs(entries.iter().map(|e| (e.leader_epoch, e.offset))),
        record.segment_size_in_bytes,
        custom(record.custom_metadata.as_ref()),
        state(&SEGMENT_STATES, record.remote_log_segment_state)?,
        record.txn_index_empty,
    ))
}

fn update(record: &RemoteLogSegmentMetadataUpdateRecord) -> Result<String, String> {
    let id = &record.remote_log_segment_id;
    let partition = &id.topic_id_partition;
    Ok(format!(
        "RemoteLogSegmentMetadataUpdate{{remoteLogSegmentId={}, customMetadata={}, state={}, eventTimestampMs={}, \
         brokerId={}}}",
        segment_id(partition.id, &partition.name, partition.partition, id.id),
        custom(record.custom_metadata.as_ref()),
        state(&SEGMENT_STATES, record.remote_log_segment_state)?,
        record.event_timestamp_ms,
        record.broker_id,
    ))
}

fn deletion(record: &RemotePartitionDeleteMetadataRecord) -> Result<String, String> {
    let partition = &record.topic_id_partition;
    Ok(format!(
        "RemotePartitionDeleteMetadata{{topicPartition={}:{}-{}, state={}, eventTimestampMs={}, brokerId={}}}",
        partition.id,
        partition.name,
        partition.partition,
        state(&PARTITION_STATES, record.remote_partition_delete_state)?,
        record.event_timestamp_ms,
        record.broker_id,
    ))
}

fn snapshot(record: &RemoteLogSegmentMetadataSnapshotRecord) -> Result<String, String> {
    let entries = &record.segment_leader_epochs;
    Ok(format!(
        "RemoteLogSegmentMetadataSnapshot{{segmentId={}, startOffset={}, endOffset={}, maxTimestampMs={}, \
         segmentLeaderEpochs={}, segmentSizeInBytes={}, customMetadata={}, state={}, txnIdxEmpty={}}}",
        record.segment_id,
        record.start_offset,
        record.end_offset,
        record.max_timestamp_ms,
        epochs(entries.iter().map(|e| (e.leader_epoch, e.offset))),
        record.segment_size_in_bytes,
        custom(record.custom_metadata.as_ref()),
        state(&SEGMENT_STATES, record.remote_log_segment_state)?,
        record.txn_index_empty,
    ))
}

fn segment_id(topic_id: Uuid, topic: &str, partition: i32, id: Uuid) -> String {
    format!("RemoteLogSegmentId{{topicIdPartition={topic_id}:{topic}-{partition}, id={id}}}")
}

fn epochs(entries: impl Iterator<Item = (i32, i64)>) -> String {
    let sorted = BTreeMap::from_iter(entries).into_iter();
    let pairs: Vec<String> = sorted.map(|(epoch, at)| format!("{epoch}={at}")).collect();
    format!("{{{}}}", pairs.join(", "))
}

fn custom(metadata: Option<&Bytes>) -> String {
    match metadata {
        Some(bytes) => format!("Optional[CustomMetadata{{{} bytes}}]", bytes.len()),
        None => "Optional.empty".to_owned(),
    }
}

fn state(names: &[&'static str], number: i8) -> Result<&'static str, String> {
    let name = usize::try_from(number).ok().and_then(|at| names.get(at));
    let unknown = || format!("the state {number} is unknown");
    name.copied().ok_or_else(unknown)
}
