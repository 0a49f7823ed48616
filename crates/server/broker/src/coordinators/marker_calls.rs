//! Sends WriteTxnMarkers requests for partitions that other brokers lead, and handles the responses.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use milena_base::{BrokerId, ErrorCode, Instant, TopicPartition};
use milena_coordinator::{Marker, Owner};
use milena_metadata::Image;
use milena_protocol::write_txn_markers_request::{
    PartitionAttempt, WritableTxnMarker, WritableTxnMarkerTopic,
};
use milena_protocol::{Str, WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use super::lanes::{LaneEntry, Lanes, Target};
use super::protected::ProtectedBrokers;
use crate::events::peers::{PeerChannel, PeerRequest, PeerResponse, Requester};
use crate::events::reply::Outbox;

/// A marker for one partition.
struct MarkerEntry {
    task_id: u64,
    marker: Marker,
    partition: TopicPartition,
}

impl LaneEntry for MarkerEntry {
    type Key = (i64, TopicPartition);
    const REQUESTER: Requester = Requester::MARKERS;

    fn channel(lane: u16) -> PeerChannel {
        PeerChannel::Markers(lane)
    }

    fn key(&self) -> (i64, TopicPartition) {
        (self.marker.producer.id, self.partition.clone())
    }

    /// The response identifies a marker only by its producer id.
    fn may_share_request(&self, other: &MarkerEntry) -> bool {
        let content = |entry: &MarkerEntry| Marker {
            attempt: None,
            ..entry.marker
        };
        self.marker.producer.id != other.marker.producer.id || content(self) == content(other)
    }

    fn request(entries: &[MarkerEntry]) -> Box<dyn PeerRequest> {
        Box::new(markers_request(entries))
    }
}

/// The markers that other brokers write.
pub(crate) struct MarkerCalls {
    lanes: Lanes<MarkerEntry>,
    protected: ProtectedBrokers,
}

/// The task, the partition, and the result of its marker.
pub(crate) type MarkerResult = (u64, TopicPartition, ErrorCode);

impl MarkerCalls {
    pub(crate) fn new(owner: Owner, request_timeout: Duration) -> MarkerCalls {
        MarkerCalls {
            lanes: Lanes::new(owner, request_timeout),
            protected: ProtectedBrokers::default(),
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.lanes.deadline()
    }

    /// Fails the markers that wait for a former leader, unless it could still apply them to a later transaction. Being
    /// fenced does not rule that out: the connection stays open, and the broker can lead again within seconds.
    pub(crate) fn abandon_replaced(
        &mut self,
        image: &Image,
        now: Instant,
        out: &mut Outbox,
    ) -> Vec<MarkerResult> {
        let abandoned = self.lanes.abandon(now, |receiver, entry| {
            let topic = image.topics.named(&entry.partition.topic);
            let partition = topic.and_then(|it| it.partitions.get(&entry.partition.partition));
            self.protected.contains(receiver, image)
                && partition.is_none_or(|it| it.leader != receiver)
        });
        self.lanes.flush(now, out);
        let fail = |it: MarkerEntry| (it.task_id, it.partition, ErrorCode::NotLeaderOrFollower);
        abandoned.into_iter().map(fail).collect()
    }

    /// Requests that the leader of the partitions writes their markers. A partition that may be slow gets a
    /// lane of its own, so that the many transactions that include it do not stall one lane each.
    pub(crate) fn write_markers(
        &mut self,
        leader: BrokerId,
        task_id: u64,
        markers: Vec<(TopicPartition, Marker)>,
        now: Instant,
        out: &mut Outbox,
    ) {
        let stalled = self.lanes.stalled_entries(leader, now);
        let suspects: BTreeSet<_> = stalled.map(|entry| &entry.partition).collect();
        let (separate, together): (Vec<_>, Vec<_>) = markers
            .into_iter()
            .partition(|(partition, _)| suspects.contains(partition));
        for markers in separate.chunks(1).chain([&together[..]]) {
            let mut hasher = DefaultHasher::new();
            for (partition, _) in markers {
                partition.hash(&mut hasher);
            }
            let target = Target {
                broker: leader,
                logs: hasher.finish(),
            };
            for (partition, marker) in markers.iter().cloned() {
                let entry = MarkerEntry {
                    task_id,
                    marker,
                    partition,
                };
                self.lanes.submit(target, entry, now);
            }
        }
        self.lanes.flush(now, out);
    }

    pub(crate) fn on_response(
        &mut self,
        response: PeerResponse,
        image: &Image,
        now: Instant,
        out: &mut Outbox,
    ) -> Vec<MarkerResult> {
        let Some((leader, entries)) = self.lanes.complete(&response, now) else {
            return Vec::new();
        };
        let response = response
            .decode::<WriteTxnMarkersRequest>()
            .unwrap_or_default();
        self.lanes.set_pipelined(leader, response.is_pipelined);
        if response.checks_attempts {
            self.protected.insert(leader, image);
        }
        self.lanes.flush(now, out);
        let errors = marker_errors(&response);
        let results = entries.into_iter().map(|entry| {
            // A partition that is missing from the response is retried.
            let error = errors.get(&entry.key()).copied();
            let error = error.unwrap_or(ErrorCode::NetworkException);
            (entry.task_id, entry.partition, error)
        });
        results.collect()
    }
}

fn markers_request(entries: &[MarkerEntry]) -> WriteTxnMarkersRequest {
    let mut by_producer: BTreeMap<i64, Vec<&MarkerEntry>> = BTreeMap::new();
    for entry in entries {
        by_producer
            .entry(entry.marker.producer.id)
            .or_default()
            .push(entry);
    }
    WriteTxnMarkersRequest {
        markers: by_producer.values().map(|it| writable_marker(it)).collect(),
    }
}

/// The markers of all entries differ only in their attempts.
fn writable_marker(entries: &[&MarkerEntry]) -> WritableTxnMarker {
    let mut topics: BTreeMap<&str, WritableTxnMarkerTopic> = BTreeMap::new();
    for MarkerEntry {
        partition, marker, ..
    } in entries
    {
        let new_topic = || WritableTxnMarkerTopic {
            name: Str::copy(&partition.topic),
            ..Default::default()
        };
        let topic = topics.entry(&partition.topic).or_insert_with(new_topic);
        let attempt = marker.attempt.map(|attempt| PartitionAttempt {
            leader_epoch: attempt.leader_epoch.0,
            number: attempt.number,
            coordinator_id: attempt.coordinator_id.unwrap_or(0),
        });
        topic.partition_indexes.push(partition.partition);
        topic.attempts.extend(attempt);
    }
    let marker = entries[0].marker;
    WritableTxnMarker {
        producer_id: marker.producer.id,
        producer_epoch: marker.producer.epoch,
        transaction_result: marker.committed,
        topics: topics.into_values().collect(),
        coordinator_epoch: marker.coordinator_epoch,
        transaction_version: marker.transaction_version as i8,
    }
}

/// The error code for each producer id and partition.
fn marker_errors(response: &WriteTxnMarkersResponse) -> BTreeMap<(i64, TopicPartition), ErrorCode> {
    let mut errors = BTreeMap::new();
    for marker in &response.markers {
        for topic in &marker.topics {
            for result in &topic.partitions {
                let partition = TopicPartition::new(topic.name.as_str(), result.partition_index);
                let error = ErrorCode::from_code(result.error_code);
                let error = error.unwrap_or(ErrorCode::UnknownServerError);
                errors.insert((marker.producer_id, partition), error);
            }
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use milena_base::{Epoch, Uuid};
    use milena_coordinator::{Attempt, Producer};

    use super::*;
    use crate::events::mailbox::Action;

    fn marker(producer_id: i64, epoch: i16) -> Marker {
        Marker {
            producer: Producer {
                id: producer_id,
                epoch,
            },
            coordinator_epoch: 0,
            committed: true,
            transaction_version: 2,
            attempt: None,
        }
    }

    #[test]
    fn a_request_names_each_producer_once() {
        let entry = |marker, index| MarkerEntry {
            task_id: 0,
            marker,
            partition: TopicPartition::new("t", index),
        };
        let entries = [
            entry(marker(7, 0), 0),
            entry(marker(8, 0), 0),
            entry(marker(7, 0), 1),
        ];
        let markers = markers_request(&entries).markers;
        let named = markers
            .iter()
            .map(|it| (it.producer_id, &it.topics[0].partition_indexes[..]));
        assert_eq!(Vec::from_iter(named), [(7, &[0, 1][..]), (8, &[0][..])]);
        assert!(!entries[0].may_share_request(&entry(marker(7, 1), 2)));
    }

    #[test]
    fn each_partition_is_sent_with_its_own_attempt() {
        let entries = [(3, 5), (1, 9)].map(|(index, epoch)| MarkerEntry {
            task_id: 0,
            marker: Marker {
                attempt: Some(Attempt {
                    leader_epoch: Epoch(epoch),
                    coordinator_id: None,
                    number: 40,
                }),
                ..marker(7, 0)
            },
            partition: TopicPartition::new("t", index),
        });
        assert!(entries[0].may_share_request(&entries[1]));
        let topic = &markers_request(&entries).markers[0].topics[0];
        assert_eq!(topic.partition_indexes, [3, 1]);
        let attempts = topic.attempts.iter().map(|it| (it.leader_epoch, it.number));
        assert_eq!(Vec::from_iter(attempts), [(5, 40), (9, 40)]);
    }

    /// Broker 2 is fenced and leads nothing.
    fn fenced_image(epoch: i64) -> Image {
        let broker = milena_metadata::Broker {
            id: BrokerId(2),
            epoch,
            incarnation: Uuid::ONE,
            listeners: BTreeMap::new(),
            features: BTreeMap::new(),
            rack: None,
            fenced: true,
            in_controlled_shutdown: false,
            migrating_zk: false,
            directories: Vec::new(),
            cordoned_directories: None,
        };
        let mut image = Image::default();
        image.cluster.brokers.insert(broker.id, broker.into());
        image
    }

    #[test]
    fn a_marker_waits_for_a_fenced_leader_that_might_accept_it_late() {
        let mut calls = MarkerCalls::new(Owner::SINGLE_OWNER, Duration::from_secs(30));
        let markers = vec![(TopicPartition::new("t", 0), marker(7, 0))];
        let out = &mut Outbox::default();
        calls.write_markers(BrokerId(2), 0, markers, Instant::ZERO, out);
        let mut abandoned = |calls: &mut MarkerCalls, image: Image| {
            calls.abandon_replaced(&image, calls.deadline(), out).len()
        };
        assert_eq!(abandoned(&mut calls, fenced_image(5)), 0, "unprotected");
        calls.protected.insert(BrokerId(2), &fenced_image(5));
        assert_eq!(abandoned(&mut calls, Image::default()), 0, "unregistered");
        assert_eq!(abandoned(&mut calls, fenced_image(6)), 0, "restarted");
        assert_eq!(abandoned(&mut calls, fenced_image(5)), 1);
    }

    #[test]
    fn transactions_that_include_a_slow_partition_leave_the_other_lanes_free() {
        let mut calls = MarkerCalls::new(Owner::SINGLE_OWNER, Duration::from_secs(30));
        let mut sent_requests = |producer_id, indexes: &[i32], seconds: u64| {
            let partitions = indexes
                .iter()
                .map(|index| (TopicPartition::new("t", *index), marker(producer_id, 0)))
                .collect();
            let now = Instant::from_millis(1000 * seconds);
            let mut out = Outbox::default();
            calls.write_markers(BrokerId(2), 0, partitions, now, &mut out);
            out.actions
                .iter()
                .filter(|it| matches!(it, Action::Call(_)))
                .count()
        };
        assert_eq!(sent_requests(1, &[0, 1], 0), 1);
        assert_eq!(
            sent_requests(2, &[0, 1], 2),
            2,
            "either partition may be the slow one"
        );
        assert_eq!(
            sent_requests(3, &[0, 2, 3], 2),
            1,
            "partition 0 waits on its lane"
        );
    }
}
