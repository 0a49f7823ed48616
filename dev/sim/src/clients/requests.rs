//! Builds a transaction's requests and parses their responses.

use milena_protocol::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use milena_protocol::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use milena_protocol::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, EndTxnRequest,
    InitProducerIdRequest, OffsetFetchRequest, OffsetFetchResponse, ProduceRequest,
    ProduceResponse, Records, Str, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use milena_records::{BatchBuilder, Compression};
use milena_testkit::history::Step;

use super::mixed_writer::keyed_batch;
use super::producer::{Writes, batch_bytes};
use super::transactor::Write;
use crate::plan::{Time, is_mixed};

/// The topic for whose first partition a transaction commits its number.
const TOPIC: &str = "t0";
const TIMEOUT_MS: i32 = 8000;

/// Id and epoch.
type Producer = (i64, i16);

pub fn init(name: &Str) -> InitProducerIdRequest {
    InitProducerIdRequest {
        transactional_id: Some(name.clone()),
        transaction_timeout_ms: TIMEOUT_MS,
        producer_id: -1,
        producer_epoch: -1,
        ..InitProducerIdRequest::default()
    }
}

pub fn fetch_offset(group: &Str, require_stable: bool) -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopics {
        name: TOPIC.into(),
        partition_indexes: vec![0],
        ..OffsetFetchRequestTopics::default()
    };
    OffsetFetchRequest {
        groups: vec![OffsetFetchRequestGroup {
            group_id: group.clone(),
            topics: Some(vec![topic]),
            ..OffsetFetchRequestGroup::default()
        }],
        require_stable,
        ..OffsetFetchRequest::default()
    }
}

/// The error and the offset.
pub fn fetched_offset(response: OffsetFetchResponse) -> (i16, i64) {
    let Some(group) = response.groups.into_iter().next() else {
        return (-1, -1);
    };
    let mut partitions = group.topics.iter().flat_map(|topic| &topic.partitions);
    match (group.error_code, partitions.next()) {
        (0, Some(partition)) => (partition.error_code, partition.committed_offset),
        (0, None) => (-1, -1),
        (code, _) => (code, -1),
    }
}

pub fn add_partitions(
    name: &Str,
    (id, epoch): Producer,
    writes: &[Write],
) -> AddPartitionsToTxnRequest {
    let mut topics: Vec<AddPartitionsToTxnTopic> = Vec::new();
    for write in writes {
        let partition = write.target.partition;
        match topics.iter_mut().find(|topic| topic.name == write.topic) {
            Some(topic) if topic.partitions.contains(&partition) => {}
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(AddPartitionsToTxnTopic {
                name: Str::copy(&write.topic),
                partitions: vec![partition],
            }),
        }
    }
    AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: name.clone(),
        v3_and_below_producer_id: id,
        v3_and_below_producer_epoch: epoch,
        v3_and_below_topics: topics,
        ..AddPartitionsToTxnRequest::default()
    }
}

/// The first error.
pub fn add_partitions_error(response: AddPartitionsToTxnResponse) -> i16 {
    let topics = response.results_by_topic_v3_and_below.iter();
    let codes = topics.flat_map(|topic| &topic.results_by_partition);
    let mut codes = codes.map(|result| result.partition_error_code);
    codes.find(|code| *code != 0).unwrap_or(response.error_code)
}

pub fn write(name: &Str, producer: Producer, write: &Write, now: Time) -> ProduceRequest {
    let bytes = if is_mixed(&write.topic) {
        let (id, epoch) = producer;
        let builder = BatchBuilder::new(Compression::None).producer(id, epoch, write.sequence);
        keyed_batch(builder.transactional(true), &write.values, now)
    } else {
        batch_bytes(
            producer,
            write.sequence,
            &write.values,
            Writes::Transactions,
        )
    };
    ProduceRequest {
        transactional_id: Some(name.clone()),
        acks: -1,
        timeout_ms: 3000,
        topic_data: vec![TopicProduceData {
            name: Str::copy(&write.topic),
            topic_id: write.target.topic_id,
            partition_data: vec![PartitionProduceData {
                index: write.target.partition,
                records: Some(Records::Bytes(bytes)),
            }],
        }],
        ..Default::default()
    }
}

/// The error and the first offset.
pub fn produce_result(response: ProduceResponse) -> (i16, i64) {
    let mut topics = response.responses.iter();
    let partition = topics.find_map(|topic| topic.partition_responses.first());
    partition.map_or((-1, -1), |result| (result.error_code, result.base_offset))
}

/// Converts a write to history steps.
pub fn history_steps(write: &Write, base: Option<i64>) -> Vec<Step> {
    let step = |(at, value): (i64, &u64)| Step::Send {
        partition: number_of(&write.topic, write.target.partition),
        value: *value,
        offset: base.map(|base| base + at),
    };
    (0..).zip(&write.values).map(step).collect()
}

/// A partition's number in the history.
pub fn number_of(topic: &str, partition: i32) -> u32 {
    let topic = topic.trim_start_matches('t').parse().unwrap_or(0);
    topic * 100 + partition as u32
}

pub fn add_offsets(name: &Str, (id, epoch): Producer) -> AddOffsetsToTxnRequest {
    AddOffsetsToTxnRequest {
        transactional_id: name.clone(),
        producer_id: id,
        producer_epoch: epoch,
        group_id: name.clone(),
    }
}

pub fn commit_offset(name: &Str, (id, epoch): Producer, number: i64) -> TxnOffsetCommitRequest {
    TxnOffsetCommitRequest {
        transactional_id: name.clone(),
        group_id: name.clone(),
        producer_id: id,
        producer_epoch: epoch,
        generation_id_or_member_epoch: -1,
        topics: vec![TxnOffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: vec![TxnOffsetCommitRequestPartition {
                partition_index: 0,
                committed_offset: number,
                committed_leader_epoch: -1,
                committed_metadata: Some(Str::default()),
            }],
            ..TxnOffsetCommitRequestTopic::default()
        }],
        ..TxnOffsetCommitRequest::default()
    }
}

pub fn commit_offset_error(response: TxnOffsetCommitResponse) -> i16 {
    let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.next().map_or(-1, |result| result.error_code)
}

pub fn end(name: &Str, (id, epoch): Producer, committed: bool) -> EndTxnRequest {
    EndTxnRequest {
        transactional_id: name.clone(),
        producer_id: id,
        producer_epoch: epoch,
        committed,
    }
}
