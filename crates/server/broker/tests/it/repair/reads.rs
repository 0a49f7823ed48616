//! Where consumers get the records that a replica has only with damage.

use milena_base::ErrorCode;
use milena_protocol::FetchRequest;
use milena_protocol::fetch_request::{FetchPartition, FetchTopic};

use super::cluster::{Cluster, ONE_DIR, TOPIC};
use super::{AS_FOLLOWER, AS_LEADER};

const STORAGE_ERROR: (ErrorCode, i32, bool) = (ErrorCode::KafkaStorageError, -1, false);
const RECORDS: (ErrorCode, i32, bool) = (ErrorCode::None, -1, true);

fn sent_to(broker: i32) -> (ErrorCode, i32, bool) {
    (ErrorCode::None, broker, false)
}

/// Fetches these offsets on one connection. Returns each error and preferred replica, and whether there were records.
fn fetch<const N: usize>(
    cluster: &mut Cluster,
    version: i16,
    offsets: [i64; N],
) -> [(ErrorCode, i32, bool); N] {
    let connection = cluster.node.connect();
    offsets.map(|fetch_offset| {
        let partition = FetchPartition {
            fetch_offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let request = FetchRequest {
            topics: vec![FetchTopic {
                topic: TOPIC.into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = cluster.node.request(connection, version, &request);
        let data = &response.responses[0].partitions[0];
        let has_records = data.records.as_ref().is_some_and(|it| !it.is_empty());
        (
            ErrorCode::from_code(data.error_code).unwrap(),
            data.preferred_read_replica,
            has_records,
        )
    })
}

#[test]
fn a_damaged_leader_sends_a_consumer_to_each_follower_in_turn() {
    let cluster = &mut Cluster::damaged(ONE_DIR, AS_LEADER);
    let expected = [sent_to(2), sent_to(3), STORAGE_ERROR, sent_to(2), RECORDS];
    assert_eq!(fetch(cluster, 12, [0, 0, 0, 0, 1]), expected);
    assert_eq!(fetch(cluster, 10, [0, 1]), [STORAGE_ERROR, RECORDS]);
}

#[test]
fn a_damaged_follower_sends_a_consumer_back_to_the_leader() {
    let cluster = &mut Cluster::damaged(ONE_DIR, AS_FOLLOWER);
    let rejected = (ErrorCode::NotLeaderOrFollower, -1, false);
    assert_eq!(fetch(cluster, 12, [0, 1]), [rejected, RECORDS]);
}

#[test]
fn an_only_replica_serves_its_sound_batches() {
    let cluster = &mut Cluster::damaged(ONE_DIR, &[1]);
    assert_eq!(fetch(cluster, 12, [0, 1]), [STORAGE_ERROR, RECORDS]);
}
