//! What a broker does around a demotion: held responses, throttles, and clients that have to go elsewhere.

use milena_base::{BrokerId, ErrorCode, Uuid};
use milena_broker::peers::RawResponse;
use milena_protocol::*;

use crate::keys::{
    BROKER_LISTENER, CONTROLLER_LISTENER, LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on,
    register_other_broker, sent_calls, set_config,
};
use crate::memory::TOPIC;
use crate::power::{configure, follower_fetch, produce, produce_request, send};
use crate::test_node::TestNode;

const BROKER_RESOURCE: i8 = 4;

fn start(keys: &str, replicas: &[i32]) -> TestNode {
    let mut node = TestNode::start(&format!("{LONG_SESSION_CONFIG}{keys}"));
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, replicas);
    node
}

fn topic_id(node: &TestNode) -> Uuid {
    node.parts.broker.view.image().topics.id(TOPIC).unwrap()
}

fn other_epoch(node: &TestNode) -> i64 {
    let image = node.parts.broker.view.image();
    image.cluster.broker(BrokerId(OTHER_BROKER)).unwrap().epoch
}

fn send_to_controller<R: Request>(node: &mut TestNode, version: i16, request: &R) -> R::Response {
    node.listener = CONTROLLER_LISTENER;
    let response = send(node, version, request);
    node.listener = BROKER_LISTENER;
    response
}

fn set_cluster_config(node: &mut TestNode, key: &'static str, value: &str) {
    let connection = node.connect();
    set_config(node, connection, BROKER_RESOURCE, "", key, value.into());
}

fn fetch(node: &mut TestNode, request: &FetchRequest) -> fetch_response::PartitionData {
    send(node, 11, request)
        .responses
        .remove(0)
        .partitions
        .remove(0)
}

/// Starts a hold and sends a record with `acks=1`. The result reads its response.
fn produce_while_held(node: &mut TestNode) -> impl Fn(&mut TestNode) -> Option<ErrorCode> + use<> {
    let now = node.now.mono;
    node.parts
        .broker
        .view
        .status
        .update(|it| it.ack_hold.restart(now));
    let connection = node.connect();
    let request = produce_request(node, "k", None);
    let sequence = node.send(connection, 9, &request);
    move |node| {
        let response = node.response::<ProduceRequest>(connection, sequence, 9)?;
        ErrorCode::from_code(response.responses[0].partition_responses[0].error_code)
    }
}

#[test]
fn a_held_response_waits_for_the_followers_or_the_end_of_the_hold() {
    let node = &mut start("broker.demotion.mode=act", &[1, OTHER_BROKER]);
    let replicated = produce_while_held(node);
    assert_eq!(replicated(node), None);
    fetch(node, &follower_fetch(1));
    assert_eq!(replicated(node), Some(ErrorCode::None));

    let unreplicated = produce_while_held(node);
    node.advance_ms(2900);
    assert_eq!(unreplicated(node), None);
    node.advance_ms(400);
    assert_eq!(unreplicated(node), Some(ErrorCode::None));

    let replaced = produce_while_held(node);
    set_cluster_config(node, "demoted.brokers", "1");
    node.advance_ms(300);
    assert_eq!(replaced(node), Some(ErrorCode::NotLeaderOrFollower));
}

#[test]
fn an_isr_of_one_holds_no_response() {
    let node = &mut start(
        "replica.lag.time.max.ms=1000\nbroker.demotion.mode=act",
        &[1, OTHER_BROKER],
    );
    configure(node, "min.insync.replicas", "2");
    node.advance_ms(3000);
    assert_eq!(produce_while_held(node)(node), Some(ErrorCode::None));
}

/// The other broker reports for a while that its disk has been full for this long.
fn report_disk(node: &mut TestNode, full_ms: i32, seconds: u64) {
    let image = node.parts.broker.view.image();
    let other = image.cluster.broker(BrokerId(OTHER_BROKER)).unwrap();
    let heartbeat = BrokerHeartbeatRequest {
        broker_id: OTHER_BROKER,
        broker_epoch: other.epoch,
        current_metadata_offset: other.epoch,
        peer_health: Some(Vec::new()),
        running_ms: i32::MAX,
        acks_held_ms: i32::MAX,
        log_dir_health: vec![broker_heartbeat_request::LogDirHealth {
            directory_id: other.directories[0],
            full_ms,
            ..Default::default()
        }],
        ..Default::default()
    };
    for _ in 0..2 * seconds {
        send_to_controller(node, 1, &heartbeat);
        node.advance_ms(500);
    }
}

#[test]
fn a_demoted_follower_is_not_throttled_until_it_has_rejoined() {
    let keys = "replica.lag.time.max.ms=1000\nbroker.heartbeat.interval.ms=500";
    let mut node = TestNode::start(&format!("broker.session.timeout.ms=9000\n{keys}"));
    let node = &mut node;
    register_other_broker(node, true);
    create_topic_on(node, TOPIC, 1, &[1, OTHER_BROKER]);
    configure(node, "leader.replication.throttled.replicas", "*");
    set_cluster_config(node, "leader.replication.throttled.rate", "1");
    produce(node, "k", Some(&[0; 500]));
    report_disk(node, 0, 3);
    let is_throttled = |node: &mut TestNode| {
        let sizes = [(); 2].map(|()| {
            fetch(node, &follower_fetch(0))
                .records
                .map_or(0, |it| it.len())
        });
        sizes[1] == 0
    };
    let is_demoted = |node: &TestNode| {
        node.parts
            .broker
            .view
            .demotions()
            .unwrap()
            .enforced()
            .is_some()
    };
    assert!(is_throttled(node));
    report_disk(node, 5000, 11);
    assert!(is_demoted(node) && !is_throttled(node));
    set_cluster_config(node, "broker.demotion.mode", "off");
    report_disk(node, 0, 1);
    assert!(!is_demoted(node) && !is_throttled(node));
    fetch(node, &follower_fetch(1));
    node.advance_ms(100);
    fetch(node, &follower_fetch(1));
    produce(node, "k", Some(&[0; 500]));
    report_disk(node, 0, 3);
    assert!(is_throttled(node));
}

#[test]
fn a_follower_outside_the_isr_sends_consumers_with_a_rack_back_to_the_leader() {
    let keys = "broker.rack=a\nreplica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
    let node = &mut start(keys, &[OTHER_BROKER, 1]);
    let consumer_fetch = FetchRequest {
        replica_id: -1,
        rack_id: "a".into(),
        ..follower_fetch(0)
    };
    assert_eq!(fetch(node, &consumer_fetch).error_code, 0);
    let shrink = AlterPartitionRequest {
        broker_id: OTHER_BROKER,
        broker_epoch: other_epoch(node),
        topics: vec![alter_partition_request::TopicData {
            topic_id: topic_id(node),
            partitions: vec![alter_partition_request::PartitionData {
                new_isr: vec![OTHER_BROKER],
                ..Default::default()
            }],
        }],
    };
    let response = send_to_controller(node, 2, &shrink);
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
    node.advance_ms(100);
    assert_eq!(
        fetch(node, &consumer_fetch).error_code,
        ErrorCode::NotLeaderOrFollower.code()
    );
}

/// Responds to the last probe that the other broker leads the partition.
fn name_successor(node: &mut TestNode) {
    let response = DescribeClusterResponse {
        disk_stalled_ms: 0,
        metadata_offset: i64::MAX,
        moved_leaders: vec![describe_cluster_response::MovedLeader {
            topic_id: topic_id(node),
            partition_index: 0,
            leader_id: OTHER_BROKER,
            leader_epoch: 1,
        }],
        ..Default::default()
    };
    let version = ApiKey::DescribeCluster.max_version();
    let mut writer = Writer::new();
    ResponseHeader { correlation_id: 0 }
        .encode(&mut writer, 1)
        .unwrap();
    response.encode(&mut writer, version).unwrap();
    let response = RawResponse::new(version, writer.into_bytes().unwrap());
    let (_, _, probe) = sent_calls(node, ApiKey::DescribeCluster).pop().unwrap();
    let action = probe.complete(Ok(response)).into_action();
    node.post(action);
}

#[test]
fn a_replaced_leader_returns_no_offsets_except_to_a_debugging_client() {
    let node = &mut start("", &[1, OTHER_BROKER]);
    let list_offsets = |node: &mut TestNode, replica_id| {
        let request = ListOffsetsRequest {
            replica_id,
            topics: vec![list_offsets_request::ListOffsetsTopic {
                name: TOPIC.into(),
                partitions: vec![list_offsets_request::ListOffsetsPartition {
                    timestamp: -1,
                    ..Default::default()
                }],
            }],
            ..Default::default()
        };
        send(node, 5, &request).topics[0].partitions[0].error_code
    };
    assert_eq!(list_offsets(node, -1), 0);
    name_successor(node);
    let rejected = ErrorCode::NotLeaderOrFollower.code();
    assert_eq!(list_offsets(node, -1), rejected);
    assert_eq!(fetch(node, &follower_fetch(0)).error_code, rejected);
    assert_eq!(list_offsets(node, -2), 0);
}
