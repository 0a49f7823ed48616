//! The requests that a follower sends to its leader.

use std::collections::BTreeMap;

use milena_base::list_offsets::{EARLIEST, LATEST};
use milena_base::{Epoch, TopicIdPartition};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic, ReplicaState};
use milena_protocol::list_offsets_request::ListOffsetsPartition;
use milena_protocol::{FetchRequest, ListOffsetsRequest, Str};
use milena_replica::fetcher::{LeaderOffset, NextFetch, PartitionFetch};

use crate::view::View;

pub(super) fn fetch_request(view: &View, next: &NextFetch) -> FetchRequest {
    let settings = &view.settings;
    let partition_bytes_max = settings.replica_fetch_bytes_max;
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (id, fetch) in &next.partitions {
        let partition = fetch_partition(id.partition, fetch, partition_bytes_max);
        match topics.last_mut().filter(|t| t.topic_id == id.topic_id) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(FetchTopic {
                topic_id: id.topic_id,
                partitions: vec![partition],
                ..FetchTopic::default()
            }),
        }
    }
    let mut forgotten: Vec<ForgottenTopic> = Vec::new();
    for id in &next.forgotten {
        match forgotten.last_mut().filter(|t| t.topic_id == id.topic_id) {
            Some(topic) => topic.partitions.push(id.partition),
            None => forgotten.push(ForgottenTopic {
                topic_id: id.topic_id,
                partitions: vec![id.partition],
                ..ForgottenTopic::default()
            }),
        }
    }
    FetchRequest {
        replica_state: ReplicaState {
            replica_id: view.node().0,
            replica_epoch: view.broker_epoch(),
        },
        max_wait_ms: settings.replica_fetch_wait_max_ms,
        min_bytes: settings.replica_fetch_min_bytes,
        max_bytes: settings.replica_fetch_response_bytes_max,
        session_id: next.session_id,
        session_epoch: next.session_epoch,
        topics,
        forgotten_topics_data: forgotten,
        ..FetchRequest::default()
    }
}

fn fetch_partition(partition: i32, fetch: &PartitionFetch, bytes_max: i32) -> FetchPartition {
    let position = fetch.position;
    let defaults = FetchPartition::default();
    FetchPartition {
        partition,
        current_leader_epoch: position.leader_epoch.0,
        fetch_offset: position.offset.0,
        last_fetched_epoch: position.last_epoch.map_or(-1, |epoch| epoch.0),
        log_start_offset: fetch.stored_start.0,
        partition_max_bytes: bytes_max,
        high_watermark: fetch
            .high_watermark
            .map_or(defaults.high_watermark, |offset| offset.0),
        ..defaults
    }
}

pub(super) fn offsets_request(
    view: &View,
    requested: &[(TopicIdPartition, Epoch, LeaderOffset)],
) -> ListOffsetsRequest {
    let mut topics: BTreeMap<Str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for (id, epoch, kind) in requested {
        let Some(name) = view.topic_name(id.topic_id) else {
            continue; // deleted meanwhile, and about to be removed from the fetcher
        };
        topics.entry(name).or_default().push(ListOffsetsPartition {
            partition_index: id.partition,
            current_leader_epoch: epoch.0,
            timestamp: match kind {
                LeaderOffset::End => LATEST,
                LeaderOffset::Start => EARLIEST,
            },
        });
    }
    ListOffsetsRequest::for_replica(view.node().0, topics)
}
