//! The requests of the replicator, each for many partitions of one leader.

use milena_base::{BrokerId, Uuid};
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::list_offsets_request::ListOffsetsPartition;
use milena_protocol::produce_request::{MirrorPartitionData, MirrorTopicData};
use milena_protocol::{
    FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse, ProduceRequest,
    ProduceResponse, Str,
};

use super::partition::Partition;
use super::{Side, Step};

/// The last version of Fetch that names topics.
const FETCH_BY_NAME_VERSION_MAX: i16 = 12;
/// Twice the default `batch.size` of producers.
const SAMPLE_BYTES_MIN: i32 = 32 << 10;
const READ_COMMITTED: i8 = 1;
/// How long a leader may wait for its followers, or for remote storage.
const TIMEOUT_MS: i32 = 15_000;

/// One of the connections to a broker. Each has at most one request in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    pub side: Side,
    pub node: BrokerId,
    pub connection: usize,
}

/// A request to send. Its result goes to [`Replicator::on_response`](super::Replicator::on_response), exactly once.
#[derive(Clone, Debug)]
pub struct Call {
    pub id: u64,
    pub route: Route,
    pub request: Request,
    pub version_max: i16,
}

#[derive(Clone, Debug)]
pub enum Request {
    Fetch(FetchRequest),
    ListOffsets(ListOffsetsRequest),
    Produce(ProduceRequest),
}

#[derive(Clone, Debug)]
pub enum Response {
    Fetch(FetchResponse),
    ListOffsets(ListOffsetsResponse),
    Produce(ProduceResponse),
}

/// A Produce request that carries only a mirror's appends or probes.
pub fn mirror_request(mirror_data: Vec<MirrorTopicData>) -> ProduceRequest {
    ProduceRequest {
        acks: -1,
        timeout_ms: TIMEOUT_MS,
        mirror_data,
        ..ProduceRequest::default()
    }
}

/// Adds a probe or an append to a request's topics.
pub(super) fn add_mirror_data(
    topics: &mut Vec<MirrorTopicData>,
    partition: &Partition,
    data: MirrorPartitionData,
) {
    let topic_id = partition.topic.target_id;
    match topics.last_mut().filter(|topic| topic.topic_id == topic_id) {
        Some(topic) => topic.partitions.push(data),
        None => topics.push(MirrorTopicData {
            topic_id,
            source: partition.topic.source.to_string().into(),
            partitions: vec![data],
        }),
    }
}

fn leader_epoch(partition: &Partition, side: Side) -> i32 {
    partition.leaders[side as usize].map_or(-1, |leader| leader.epoch)
}

/// `partitions` are sorted by topic.
pub(super) fn list_offsets(partitions: &[&Partition], timestamp: i64) -> Request {
    let by_topic = partitions.chunk_by(|a, b| a.topic.name == b.topic.name);
    let lookup = |partition: &&Partition| ListOffsetsPartition {
        partition_index: partition.progress.partition,
        current_leader_epoch: leader_epoch(partition, Side::Source),
        timestamp,
    };
    let topics = by_topic.map(|partitions| {
        let name = partitions[0].topic.name.clone();
        (name, partitions.iter().map(lookup).collect())
    });
    Request::ListOffsets(ListOffsetsRequest {
        timeout_ms: TIMEOUT_MS,
        ..ListOffsetsRequest::for_consumer(topics)
    })
}

pub(super) fn topic_id(partition: &Partition, side: Side) -> Uuid {
    match side {
        Side::Source => partition.topic.source.topic_id,
        Side::Target => partition.topic.target_id,
    }
}

/// Returns the request and its highest version. The broker fills the response in the order of `partitions`.
pub(super) fn fetch(
    partitions: &[&Partition],
    step: Step,
    bytes_max: usize,
) -> (FetchRequest, i16) {
    let side = step.side();
    let max_bytes = i32::try_from(bytes_max).unwrap_or(i32::MAX);
    let partition_max_bytes = match step {
        // These usually need one batch of each partition.
        Step::Compare(_) | Step::Inspect => {
            (max_bytes / partitions.len() as i32).max(SAMPLE_BYTES_MIN)
        }
        // A smaller limit would cut a batch short in every partition.
        _ => max_bytes,
    };
    let by_topic = partitions.chunk_by(|a, b| a.topic.name == b.topic.name);
    let topics = by_topic.map(|partitions| FetchTopic {
        topic: Str::clone(&partitions[0].topic.name),
        topic_id: topic_id(partitions[0], side),
        partitions: partitions
            .iter()
            .map(|partition| FetchPartition {
                partition: partition.progress.partition,
                current_leader_epoch: leader_epoch(partition, side),
                fetch_offset: partition.read_offset(),
                partition_max_bytes,
                ..FetchPartition::default()
            })
            .collect(),
    });
    let request = FetchRequest {
        max_wait_ms: if step == Step::Fetch { 100 } else { 500 },
        min_bytes: 1,
        max_bytes,
        isolation_level: if partitions[0].reads_uncommitted() {
            0
        } else {
            READ_COMMITTED
        },
        topics: topics.collect(),
        ..FetchRequest::default()
    };
    let has_ids = request.topics.iter().all(|topic| !topic.topic_id.is_zero());
    let version_max = if has_ids {
        i16::MAX
    } else {
        FETCH_BY_NAME_VERSION_MAX
    };
    (request, version_max)
}
