//! Tests that a marker which arrives after its retry does not end the producer's next transaction.

use milena_base::ErrorCode;
use milena_protocol::WriteTxnMarkersRequest;
use milena_protocol::write_txn_markers_request::{
    PartitionAttempt, WritableTxnMarker, WritableTxnMarkerTopic,
};

use crate::node::NodeDir;
use crate::transactional::{Producer, TV1, committed, offset_of_group, wait_for_state};
use crate::wire::Wire;

fn abort(
    producer: &mut Producer,
    topic: &'static str,
    attempts: Vec<PartitionAttempt>,
) -> ErrorCode {
    let marker = WritableTxnMarker {
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        topics: vec![WritableTxnMarkerTopic {
            name: topic.into(),
            partition_indexes: vec![0],
            attempts,
        }],
        ..Default::default()
    };
    let markers = vec![marker];
    let response = producer.wire.call(&WriteTxnMarkersRequest { markers }, 1);
    ErrorCode::from_code(response.markers[0].topics[0].partitions[0].error_code).unwrap()
}

#[test]
fn a_late_marker_ends_neither_the_next_records_nor_the_next_offsets() {
    let node_dir = NodeDir::new().with("offsets.topic.num.partitions", "1");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    let mut producer = Producer::start(&node, "late", TV1, 60_000);
    producer.send_ok("t", "aborted");
    assert_eq!(producer.commit_offset("t", 1), 0);
    assert_eq!(producer.end(false), 0);
    producer.send_ok("t", "committed");
    assert_eq!(producer.commit_offset("t", 2), 0);

    let attempt = |leader_epoch, number| PartitionAttempt {
        leader_epoch,
        number,
        ..Default::default()
    };
    for topic in ["t", "__consumer_offsets"] {
        for (attempts, error) in [
            (vec![attempt(0, 1)], ErrorCode::RequestTimedOut),
            (vec![attempt(1, i64::MAX)], ErrorCode::NotLeaderOrFollower),
            (vec![attempt(0, i64::MAX); 2], ErrorCode::InvalidRequest),
        ] {
            assert_eq!(abort(&mut producer, topic, attempts), error, "{topic}");
        }
    }
    assert_eq!(producer.end(true), 0);
    wait_for_state(&mut producer.coordinator, "late", "CompleteCommit");
    assert_eq!(committed(&mut wire, "t"), ["committed"]);
    assert_eq!(offset_of_group(&mut wire, "copiers", "t", true), (0, 2));

    // Apache Kafka, earlier releases and the tool for hanging transactions send no attempts.
    producer.send_ok("t", "hanging");
    assert_eq!(abort(&mut producer, "t", Vec::new()), ErrorCode::None);
}
