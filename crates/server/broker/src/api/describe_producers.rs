//! DescribeProducers (KIP-664): returns the producer state of a leader or follower replica. If a Milena tagged field
//! names a share group, it returns that group's backlog instead (see `share_backlog.rs`).

use milena_base::ErrorCode;
use milena_protocol::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use milena_protocol::{DescribeProducersRequest, DescribeProducersResponse, Str};

use super::repeats::SeenPartitions;
use super::{Broker, Caller, Operation, Outbox, Reply, Resource, share_backlog};
use crate::partitions::Partitions;
use crate::view::topics;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    mut request: DescribeProducersRequest,
    out: &mut Outbox,
) -> Reply {
    let mut seen = SeenPartitions::default();
    for topic in &mut request.topics {
        seen.remove_repeats(topic.name.clone(), &mut topic.partition_indexes);
    }

    if let Some(group) = &request.share_group {
        return share_backlog::handle(broker, caller, group, &request, out);
    }
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partition_indexes.iter().map(|&index| {
            let found = active_producer_states(&broker.partitions, caller, &topic.name, index);
            let mut response = PartitionResponse {
                partition_index: index,
                ..PartitionResponse::default()
            };
            match found {
                Ok(producers) => response.active_producers = producers,
                Err(code) => {
                    response.error_code = code.code();
                    let is_illegal = code == ErrorCode::InvalidTopicException;
                    // The message quotes the name, which can be long, so it is not repeated for each partition.
                    let has_message = is_illegal && index == topic.partition_indexes[0];
                    response.error_message =
                        has_message.then(|| topics::illegal_name_message(&topic.name).into());
                }
            }
            response
        });
        TopicResponse {
            name: topic.name.clone(),
            partitions: partitions.collect(),
        }
    });
    caller.respond(&DescribeProducersResponse {
        topics: topics.collect(),
        ..DescribeProducersResponse::default()
    })
}

fn active_producer_states(
    partitions: &Partitions,
    caller: &Caller,
    topic: &Str,
    index: i32,
) -> Result<Vec<ProducerState>, ErrorCode> {
    caller.authorize(Operation::Read, Resource::Topic(topic))?;
    if !topics::is_legal(topic) {
        return Err(ErrorCode::InvalidTopicException);
    }
    let (_, hosted) = partitions.find_by_name(topic, index)?;
    let found = hosted.partition.with_log(|log| {
        let entries = log.active_producers();
        entries
            .map(|entry| ProducerState {
                producer_id: entry.producer_id,
                producer_epoch: i32::from(entry.producer_epoch),
                last_sequence: entry.last_sequence(),
                last_timestamp: entry.last_timestamp.0,
                coordinator_epoch: entry.coordinator_epoch,
                current_txn_start_offset: entry.txn_first_offset.map_or(-1, |offset| offset.0),
            })
            .collect()
    });
    found.ok_or(ErrorCode::KafkaStorageError)
}
