//! Tests the quorum mailbox of a complete node, with a simulated disk and a manual clock.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use milena_auth::NoKerberos;
use milena_base::{ErrorCode, Instant, Prng, Timestamp};
use milena_broker::mailbox::{Mailbox, Outbox, Quorum};
use milena_broker::settings::MemoryBudget;
use milena_broker::start::{HostInfo, start};
use milena_config::{NodeConfig, Properties};
use milena_disk::{Disk, SimDisk};
use milena_node_dirs::format::{InitialControllers, format};
use milena_protocol::{
    BeginQuorumEpochRequest, EndQuorumEpochRequest, FetchRequest, FetchSnapshotRequest,
    VoteRequest, begin_quorum_epoch_request, end_quorum_epoch_request, fetch_request,
    fetch_snapshot_request, vote_request,
};

use crate::replica::{at, request};
use crate::test_node::TestNode;

/// A lone controller that has just been elected, at 0 ms.
fn elected_quorum(extra: &[(&str, &str)]) -> Quorum {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    let request = request(Path::new("/data"), InitialControllers::Standalone);
    format(&disk, &request, &mut Prng::new(7), Timestamp(1)).expect("it is formatted");
    let mut properties = Properties::from_iter([
        ("process.roles", "controller"),
        ("node.id", "1"),
        ("controller.listener.names", "CONTROLLER"),
        ("listeners", "CONTROLLER://127.0.0.1:29193"),
        ("controller.quorum.bootstrap.servers", "127.0.0.1:29193"),
        ("log.dirs", "/data/one,/data/two"),
    ]);
    for (key, value) in extra {
        properties.set(*key, *value);
    }
    let (config, _) = NodeConfig::from_properties(&properties).expect("good");
    let host = HostInfo {
        ports: vec![29193],
        host: "here".into(),
        cores: 1,
        memory_budget: MemoryBudget::UNLIMITED,
        loggers: None,
        random_seed: [1; 32],
        kerberos: Arc::new(NoKerberos),
        remote_storage: None,
    };
    let parts = start(config, &host, disk, 5, at(0), &mut Outbox::default());
    parts.expect("it starts").quorum
}

fn has_committed_all(quorum: &Quorum) -> bool {
    let raft = quorum.raft();
    raft.high_watermark() == Some(raft.log().end_offset())
}

// Sees: controller.quorum.append.linger.ms
#[test]
fn appends_linger_for_the_configured_time() {
    let mut quorum = elected_quorum(&[("controller.quorum.append.linger.ms", "40")]);
    assert!(
        !has_committed_all(&quorum),
        "its first records are gathered"
    );
    assert_eq!(quorum.deadline(), Instant::ZERO + Duration::from_millis(40));
    quorum.tick(at(39), &mut Outbox::default());
    assert!(!has_committed_all(&quorum));
    quorum.tick(at(40), &mut Outbox::default());
    assert!(has_committed_all(&quorum));
    // Kafka's default adds no delay.
    assert!(has_committed_all(&elected_quorum(&[])));
}

/// Only later versions include the leader's endpoints, but older releases use the early versions.
#[test]
fn a_leader_responds_to_the_oldest_request_versions() {
    let mut node = TestNode::start("");
    node.listener = 1;
    let connection = node.connect();
    let topic_name = "__cluster_metadata";
    let vote = VoteRequest {
        topics: vec![vote_request::TopicData {
            topic_name: topic_name.into(),
            partitions: vec![vote_request::PartitionData::default()],
        }],
        ..Default::default()
    };
    let vote_response = node.request(connection, 0, &vote);
    assert_eq!(vote_response.topics[0].partitions[0].leader_id, 1);
    let begin = BeginQuorumEpochRequest {
        topics: vec![begin_quorum_epoch_request::TopicData {
            topic_name: topic_name.into(),
            partitions: vec![begin_quorum_epoch_request::PartitionData::default()],
        }],
        ..Default::default()
    };
    let begin_response = node.request(connection, 0, &begin);
    assert_eq!(begin_response.topics[0].partitions[0].leader_id, 1);
    let end = EndQuorumEpochRequest {
        topics: vec![end_quorum_epoch_request::TopicData {
            topic_name: topic_name.into(),
            partitions: vec![end_quorum_epoch_request::PartitionData::default()],
        }],
        ..Default::default()
    };
    let end_response = node.request(connection, 0, &end);
    assert_eq!(end_response.topics[0].partitions[0].leader_id, 1);
    let snapshot = FetchSnapshotRequest {
        topics: vec![fetch_snapshot_request::TopicSnapshot {
            name: topic_name.into(),
            partitions: vec![fetch_snapshot_request::PartitionSnapshot::default()],
        }],
        ..Default::default()
    };
    let response = node.request(connection, 0, &snapshot);
    assert_eq!(response.topics[0].partitions[0].current_leader.leader_id, 1);
    let fetch = FetchRequest {
        topics: vec![fetch_request::FetchTopic {
            topic: topic_name.into(),
            partitions: vec![fetch_request::FetchPartition::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let rejected = node.request(connection, 11, &fetch);
    let code = rejected.responses[0].partitions[0].error_code;
    assert_eq!(code, ErrorCode::InvalidRequest.code());
}

#[test]
fn fetches_get_what_their_limit_allows_and_share_the_bytes() {
    let mut node = TestNode::start("");
    for name in ["a", "b", "c"] {
        crate::keys::create_topic_on(&mut node, name, 200, &[1]);
    }
    node.listener = 1;
    let epoch = node.parts.quorum.raft().log().last_epoch().0;
    let fetch = |max_bytes| FetchRequest {
        max_bytes,
        topics: vec![fetch_request::FetchTopic {
            topic: "__cluster_metadata".into(),
            partitions: vec![fetch_request::FetchPartition {
                current_leader_epoch: epoch,
                fetch_offset: 1,
                last_fetched_epoch: epoch,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let connection = node.connect();
    let [one_batch, limited, all] = [1, 20_000, i32::MAX].map(|max_bytes| {
        let response = node.request(connection, 12, &fetch(max_bytes));
        response.responses[0].partitions[0]
            .records
            .as_ref()
            .unwrap()
            .len()
    });
    assert!(
        one_batch > 61 && limited == 20_000 && all > 30_000,
        "{one_batch}, {limited} and {all}"
    );
    let peak = milena_testkit::peak_memory(|| _ = node.send(connection, 12, &fetch(i32::MAX)));
    assert!(peak.bytes < all as u64 / 2, "{} bytes", peak.bytes);
}
