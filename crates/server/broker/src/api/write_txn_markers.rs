//! WriteTxnMarkers: a transaction coordinator writes commit or abort markers. v2: the transaction version (KIP-890).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use milena_base::{Epoch, ErrorCode, TopicPartition};
use milena_coordinator::{Attempt, Marker, Producer};
use milena_protocol::write_txn_markers_request::{
    PartitionAttempt, WritableTxnMarker, WritableTxnMarkerTopic,
};
use milena_protocol::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use milena_protocol::{Str, WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use super::{Broker, Caller, Operation, Outbox, Reply, Resource};
use crate::coordinators::markers::WriteMarker;
use crate::events::coordinators::MarkerCallback;
use crate::events::reply::ReplyTo;
use crate::waiting::wakeups::Wakeups;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: WriteTxnMarkersRequest,
    out: &mut Outbox,
) -> Reply {
    if !caller.may(Operation::ClusterAction, Resource::Cluster)
        && let Err(code) = caller.authorize(Operation::Alter, Resource::Cluster)
    {
        return caller.reject(&request, code);
    }
    let producer_ids = request.markers.iter().map(|m| m.producer_id).collect();
    let topics = request.markers.iter().flat_map(|marker| &marker.topics);
    if !topics.clone().all(has_valid_attempts) {
        return caller.reject(&request, ErrorCode::InvalidRequest);
    }
    let outstanding: usize = topics.map(|topic| topic.partition_indexes.len()).sum();
    if outstanding == 0 {
        return caller.respond(&WriteTxnMarkersResponse::default());
    }
    let collector = Arc::new(ResponseCollector::new(caller.to, producer_ids, outstanding));
    let mut wakeups = Wakeups::default();
    for (index, entry) in request.markers.iter().enumerate() {
        for topic in &entry.topics {
            for (position, &partition) in topic.partition_indexes.iter().enumerate() {
                let callback = Box::new(PartitionMarkerCallback {
                    collector: collector.clone(),
                    marker_index: index,
                    topic: topic.name.clone(),
                    partition,
                });
                let append = WriteMarker {
                    broker: broker.clone(),
                    partition: TopicPartition::new(topic.name.as_str(), partition),
                    marker: to_marker(entry, topic.attempts.get(position)),
                    requester: callback,
                };
                append.write(caller.now, &mut wakeups, out);
            }
        }
    }
    broker.waiting.wake_all(wakeups, out);
    Reply::Parked
}

fn has_valid_attempts(topic: &WritableTxnMarkerTopic) -> bool {
    topic.attempts.is_empty() || topic.attempts.len() == topic.partition_indexes.len()
}

fn to_marker(entry: &WritableTxnMarker, attempt: Option<&PartitionAttempt>) -> Marker {
    Marker {
        producer: Producer {
            id: entry.producer_id,
            epoch: entry.producer_epoch,
        },
        coordinator_epoch: entry.coordinator_epoch,
        committed: entry.transaction_result,
        transaction_version: i16::from(entry.transaction_version),
        attempt: attempt.map(|attempt| Attempt {
            leader_epoch: Epoch(attempt.leader_epoch),
            coordinator_id: Some(attempt.coordinator_id).filter(|id| *id != 0),
            number: attempt.number,
        }),
    }
}

/// A partition's position in the response.
#[derive(Debug)]
struct PartitionMarkerCallback {
    collector: Arc<ResponseCollector>,
    marker_index: usize,
    topic: Str,
    partition: i32,
}

impl MarkerCallback for PartitionMarkerCallback {
    fn on_result(&self, error: ErrorCode, out: &mut Outbox) {
        let topic = &self.topic;
        let partition = self.partition;
        self.collector
            .on_result(self.marker_index, topic, partition, error, out);
    }
}

/// Collects the partitions' results into a WriteTxnMarkers response.
#[derive(Debug)]
struct ResponseCollector {
    to: ReplyTo,
    state: Mutex<CollectorState>,
}

#[derive(Debug)]
struct CollectorState {
    response: WriteTxnMarkersResponse,
    /// The index of each topic within its marker.
    topic_indexes: BTreeMap<(usize, Str), usize>,
    outstanding: usize,
}

impl ResponseCollector {
    /// `outstanding` is the number of partition results to wait for.
    fn new(to: ReplyTo, producer_ids: Vec<i64>, outstanding: usize) -> ResponseCollector {
        let markers = producer_ids
            .into_iter()
            .map(|producer_id| WritableTxnMarkerResult {
                producer_id,
                topics: Vec::new(),
            });
        let response = WriteTxnMarkersResponse {
            markers: markers.collect(),
            is_pipelined: true,
            checks_attempts: true,
        };
        ResponseCollector {
            to,
            state: Mutex::new(CollectorState {
                response,
                topic_indexes: BTreeMap::new(),
                outstanding,
            }),
        }
    }

    fn on_result(
        &self,
        marker_index: usize,
        topic: &Str,
        partition: i32,
        error: ErrorCode,
        out: &mut Outbox,
    ) {
        let mut state = self.state.lock().expect("no panic while held");
        let CollectorState {
            response,
            topic_indexes,
            outstanding,
        } = &mut *state;
        let result = WritableTxnMarkerPartitionResult {
            partition_index: partition,
            error_code: error.code(),
        };
        let topics = &mut response.markers[marker_index].topics;
        let position = topic_indexes
            .entry((marker_index, topic.clone()))
            .or_insert_with(|| {
                topics.push(WritableTxnMarkerTopicResult {
                    name: topic.clone(),
                    partitions: Vec::new(),
                });
                topics.len() - 1
            });
        topics[*position].partitions.push(result);
        *outstanding -= 1;
        if *outstanding == 0 {
            out.reply(self.to, response);
        }
    }
}
