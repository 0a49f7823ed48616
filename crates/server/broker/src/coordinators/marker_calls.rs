//! Sends WriteTxnMarkers requests for partitions that other brokers lead, and handles the responses.

use std::collections::BTreeMap;
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Instant, TopicPartition};
use milena_coordinator::Marker;
use milena_protocol::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use milena_protocol::{Str, WriteTxnMarkersRequest};

use crate::events::peers::{PeerAddress, PeerCall, PeerChannel, PeerResponse, Requester};
use crate::events::reply::Outbox;

/// The request timeout. It exceeds the time for which the remote broker waits for a marker to be replicated.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);

/// The in-flight requests, each with its task and partitions.
#[derive(Default)]
pub(crate) struct MarkerCalls {
    in_flight: BTreeMap<u64, (u64, Vec<TopicPartition>)>,
    last_call_id: u64,
}

impl MarkerCalls {
    /// Asks the leader of the partitions to write the marker into each.
    pub(crate) fn write_markers(
        &mut self,
        leader: BrokerId,
        task_id: u64,
        marker: &Marker,
        partitions: Vec<TopicPartition>,
        now: Instant,
        out: &mut Outbox,
    ) {
        let request = markers_request(marker, &partitions);
        self.last_call_id += 1;
        self.in_flight
            .insert(self.last_call_id, (task_id, partitions));
        let (to, channel) = (PeerAddress::Broker(leader), PeerChannel::Markers);
        let (deadline, requester) = (now + REQUEST_TIMEOUT, Requester::MARKERS);
        out.call(PeerCall::new(
            to,
            channel,
            request,
            deadline,
            requester,
            self.last_call_id,
        ));
    }

    /// The result of each partition, with its task.
    pub(crate) fn on_response(
        &mut self,
        peer_response: PeerResponse,
    ) -> Vec<(u64, TopicPartition, ErrorCode)> {
        let Some((task_id, partitions)) = self.in_flight.remove(&peer_response.call_id) else {
            return Vec::new();
        };
        let errors = marker_errors(peer_response);
        let results = partitions.into_iter().map(|partition| {
            // A partition that is missing from the response is retried.
            let error = errors.get(&partition).copied();
            (
                task_id,
                partition,
                error.unwrap_or(ErrorCode::NetworkException),
            )
        });
        results.collect()
    }
}

fn markers_request(marker: &Marker, partitions: &[TopicPartition]) -> WriteTxnMarkersRequest {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        let indexes = topics.entry(&partition.topic).or_default();
        indexes.push(partition.partition);
    }
    let topics = topics
        .into_iter()
        .map(|(name, partition_indexes)| WritableTxnMarkerTopic {
            name: Str::copy(name),
            partition_indexes,
        });
    WriteTxnMarkersRequest {
        markers: vec![WritableTxnMarker {
            producer_id: marker.producer.id,
            producer_epoch: marker.producer.epoch,
            transaction_result: marker.committed,
            topics: topics.collect(),
            coordinator_epoch: marker.coordinator_epoch,
            transaction_version: marker.transaction_version as i8,
        }],
    }
}

fn marker_errors(peer_response: PeerResponse) -> BTreeMap<TopicPartition, ErrorCode> {
    let Ok(response) = peer_response.decode::<WriteTxnMarkersRequest>() else {
        return BTreeMap::new();
    };
    let topics = response.markers.iter().flat_map(|marker| &marker.topics);
    let partitions = topics.flat_map(|topic| {
        topic.partitions.iter().map(|result| {
            let error = ErrorCode::from_code(result.error_code);
            let partition = TopicPartition::new(topic.name.as_str(), result.partition_index);
            (partition, error.unwrap_or(ErrorCode::UnknownServerError))
        })
    });
    partitions.collect()
}
