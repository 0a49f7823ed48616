//! Tests that unusual requests get the same responses as from Apache Kafka 4.4.0.

use std::assert_matches;

use milena_base::{ErrorCode, Uuid};
use milena_connection::call;
use milena_protocol::alter_configs_request::AlterConfigsResource;
use milena_protocol::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use milena_protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use milena_protocol::describe_topic_partitions_request::{Cursor, TopicRequest};
use milena_protocol::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use milena_protocol::metadata_request::MetadataRequestTopic;
use milena_protocol::{
    AlterConfigsRequest, AlterReplicaLogDirsRequest, DeleteRecordsRequest, DescribeClusterRequest,
    DescribeTopicPartitionsRequest, FindCoordinatorRequest, ListOffsetsRequest, MetadataRequest,
    Str,
};
use milena_records::Codec;
use milena_testkit::free_ports;

use crate::node::NodeDir;
use crate::wire::{Outcome, RESPONSE_TIMEOUT, Wire, batch, produce};

/// INVALID_REQUEST.
const INVALID: i16 = 42;

fn records_to_delete(partitions: &[i32]) -> DeleteRecordsTopic {
    let partition = |index: &i32| DeleteRecordsPartition {
        partition_index: *index,
        offset: 0,
    };
    DeleteRecordsTopic {
        name: "t".into(),
        partitions: partitions.iter().map(partition).collect(),
    }
}

#[test]
fn an_old_version_rejects_features_of_later_versions() {
    let [port, controller] = free_ports();
    let listeners = format!("PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}");
    let node_dir = NodeDir::new().with("listeners", &listeners);
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    let by_id = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            topic_id: Uuid::from_parts(1, 2),
            name: None,
        }]),
        ..Default::default()
    };
    let results = [10, 11, 12].map(|version| {
        let response = wire.call(&by_id, version);
        (response.topics[0].error_code, response.brokers.len())
    });
    let unknown = ErrorCode::UnknownTopicId.code();
    assert_eq!(results, [(INVALID, 0), (INVALID, 0), (unknown, 1)]);
    // A client would retry a "not available" error indefinitely.
    let share = FindCoordinatorRequest {
        key_type: 2,
        coordinator_keys: vec!["g".into()],
        ..Default::default()
    };
    let codes = [5, 6].map(|version| wire.call(&share, version).coordinators[0].error_code);
    assert_eq!(
        codes, [INVALID; 2],
        "v6 wants group, topic id and partition"
    );
    let mut wire = Wire::connect(&format!("127.0.0.1:{controller}"));
    let brokers = DescribeClusterRequest {
        endpoint_type: 1,
        ..Default::default()
    };
    let codes = [0, 1].map(|version| wire.call(&brokers, version).error_code);
    let mismatched = ErrorCode::MismatchedEndpointType.code();
    assert_eq!(codes, [INVALID, mismatched]);
}

#[test]
fn duplicate_request_entries_get_one_response_entry() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    let topic = MetadataRequestTopic {
        name: Some("t".into()),
        ..Default::default()
    };
    let by_id = MetadataRequestTopic {
        topic_id: wire.topic_id("t"),
        name: None,
    };
    let metadata = MetadataRequest {
        topics: Some(vec![topic.clone(), by_id, topic]),
        ..Default::default()
    };
    assert_eq!(wire.call(&metadata, 12).topics.len(), 1);
    let partition = ListOffsetsPartition {
        timestamp: -1,
        current_leader_epoch: -1,
        ..Default::default()
    };
    let offsets = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![
            ListOffsetsTopic {
                name: "t".into(),
                partitions: vec![partition; 2],
            };
            2
        ],
        ..Default::default()
    };
    let response = wire.call(&offsets, 7);
    let codes: Vec<Vec<i16>> = response
        .topics
        .iter()
        .map(|topic| topic.partitions.iter().map(|p| p.error_code).collect())
        .collect();
    assert_eq!(codes, [[INVALID]]);
    let delete = DeleteRecordsRequest {
        topics: vec![records_to_delete(&[0, 0]), records_to_delete(&[1])],
        timeout_ms: 10_000,
    };
    assert_eq!(wire.call(&delete, 2).topics[0].partitions.len(), 2);
    let topic = AlterReplicaLogDirTopic {
        name: "t".into(),
        partitions: vec![0, 0],
    };
    let dir = |path: &'static str| AlterReplicaLogDir {
        path: path.into(),
        topics: vec![topic.clone()],
    };
    let moves = AlterReplicaLogDirsRequest {
        dirs: vec![dir("/none"), dir("/neither")],
    };
    assert_eq!(wire.call(&moves, 2).results[0].partitions.len(), 1);
}

#[test]
fn a_duplicate_resource_in_alter_configs_is_rejected() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    wire.create_topic("u", 1, &[]);
    let alter = |name: &'static str| AlterConfigsResource {
        resource_type: 2,
        resource_name: name.into(),
        configs: Vec::new(),
    };
    let replaced = AlterConfigsRequest {
        resources: ["t", "u", "t"].map(alter).into(),
        validate_only: false,
    };
    let response = wire.call(&replaced, 2);
    let mut results: Vec<_> = response
        .responses
        .iter()
        .map(|resource| (resource.resource_name.to_string(), resource.error_code))
        .collect();
    results.sort();
    let expected = [("t", INVALID), ("t", INVALID), ("u", 0)];
    assert_eq!(
        results,
        expected.map(|(name, code)| (name.to_owned(), code))
    );
}

#[test]
fn an_invalid_cursor_fails_every_topic() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    for (topic_name, partition_index) in [("a", -1), ("c", 0), ("", 0)] {
        let request = DescribeTopicPartitionsRequest {
            topics: ["a", "b"]
                .map(|name| TopicRequest { name: name.into() })
                .into(),
            response_partition_limit: 10,
            cursor: Some(Cursor {
                topic_name: Str::from(topic_name),
                partition_index,
            }),
        };
        let response = wire.call(&request, 0);
        let codes: Vec<i16> = response
            .topics
            .iter()
            .map(|topic| topic.error_code)
            .collect();
        assert_eq!(codes, [INVALID; 2], "{topic_name}-{partition_index}");
    }
}

#[test]
fn a_response_does_not_wait_for_the_rest_of_the_next_request() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    let records = batch(&[&[7; 40_000]], 1_700_000_000_000, Codec::NONE);
    let request = produce("t", records, -1);
    let frames = [0, 1, 2, 3, 4, 5, 6].map(|id| call::encode(&request, 9, id, None).unwrap());
    let (stream, length) = (frames.concat(), frames[0].len());
    // Each write ends within a request, and the last one is followed by the end of the stream.
    let (mut sent, mut responses) = (0, 0);
    for end in [length + 4, 3 * length + 20_000, 7 * length - 1] {
        wire.send_raw(&stream[sent..end]);
        sent = end;
        if end == stream.len() - 1 {
            wire.finish();
        }
        while responses < end / length {
            let Outcome::Response(frame) = wire.outcome(RESPONSE_TIMEOUT) else {
                panic!("request {responses} has no response");
            };
            assert_eq!(call::correlation_id(&frame), Some(responses as i32));
            responses += 1;
        }
    }
    assert_matches!(wire.outcome(RESPONSE_TIMEOUT), Outcome::Closed);
    assert_eq!(Wire::connect(&node.address).log_end("t"), 6);
}
