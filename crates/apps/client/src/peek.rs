//! Single fetches that read what is at an offset, without the state of a consumer.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use milena_base::BrokerId;
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};
use milena_protocol::fetch_response::PartitionData;
use milena_protocol::{FetchRequest, Records, TopicPartition};

use crate::consumer::Fetched;
use crate::{Client, Error, Target};

/// The last version of Fetch that names topics.
const FETCH_BY_NAME_VERSION_MAX: i16 = 12;
const TIMEOUT: Duration = Duration::from_secs(2);
/// A larger batch is returned only for the first partition of a request.
const PARTITION_BYTES_MAX: i32 = 32 << 10;
const RESPONSE_BYTES_MAX: i32 = 2 << 20;

/// Reads a few batches of each partition. Partitions whose leader does not respond are omitted. The client must already
/// know the leaders.
pub async fn fetch(
    client: &mut Client,
    start_offsets: &BTreeMap<TopicPartition, i64>,
    is_read_committed: bool,
) -> BTreeMap<TopicPartition, PartitionData> {
    let mut by_leader: BTreeMap<BrokerId, Vec<FetchTopic>> = BTreeMap::new();
    for ((topic, partition), offset) in start_offsets {
        let Ok(leader) = client.leader(topic, *partition) else {
            continue;
        };
        let partition = FetchPartition {
            partition: *partition,
            fetch_offset: *offset,
            partition_max_bytes: PARTITION_BYTES_MAX,
            ..Default::default()
        };
        let topics = by_leader.entry(leader.node).or_default();
        match topics.last_mut().filter(|last| last.topic == *topic) {
            Some(last) => last.partitions.push(partition),
            None => topics.push(FetchTopic {
                topic: topic.clone(),
                partitions: vec![partition],
                ..Default::default()
            }),
        }
    }
    let mut fetched = BTreeMap::new();
    for (leader, topics) in by_leader {
        let request = FetchRequest {
            max_bytes: RESPONSE_BYTES_MAX,
            isolation_level: i8::from(is_read_committed),
            topics,
            ..Default::default()
        };
        fetched.extend(
            fetch_from_leader(client, leader, &request)
                .await
                .unwrap_or_default(),
        );
    }
    fetched
}

/// The first offset from `offset` on at which a read-committed consumer receives a record or waits. `None` if a fetch
/// fails. The caller limits the time.
pub async fn after_aborted(
    client: &mut Client,
    partition: &TopicPartition,
    mut offset: i64,
) -> Option<i64> {
    loop {
        let start = BTreeMap::from([(partition.clone(), offset)]);
        let data = fetch(client, &start, true).await.remove(partition);
        let data = data.filter(|data| data.error_code == 0)?;
        if offset >= data.last_stable_offset {
            return Some(offset);
        }
        let aborted = data.aborted_transactions.as_deref();
        let mut fetched = Fetched::new(partition.clone(), batches(&data), offset, aborted, false);
        fetched.record_bytes_max = 0; // only the offset is needed
        match fetched.next_record().ok()? {
            Some(record) => return Some(record.offset),
            None if fetched.next_offset > offset => offset = fetched.next_offset,
            None => return None,
        }
    }
}

async fn fetch_from_leader(
    client: &mut Client,
    leader: BrokerId,
    request: &FetchRequest,
) -> Result<Vec<(TopicPartition, PartitionData)>, Error> {
    let connection = client.connection(Target::Node(leader)).await?;
    let pending = connection.send_capped(request, FETCH_BY_NAME_VERSION_MAX)?;
    let mut fetched = Vec::new();
    for topic in pending.with_timeout(TIMEOUT).response().await?.responses {
        let name = topic.topic.detached();
        let partitions = topic.partitions.into_iter();
        fetched.extend(partitions.map(|data| ((name.clone(), data.partition_index), data)));
    }
    Ok(fetched)
}

pub fn batches(data: &PartitionData) -> Bytes {
    match &data.records {
        Some(Records::Bytes(bytes)) => bytes.clone(),
        _ => Bytes::new(),
    }
}
