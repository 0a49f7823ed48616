//! Tests a node at older levels of `metadata.version`, and beside older releases of Apache Kafka.

use std::assert_matches;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use milena_auth::Principal;
use milena_base::{BrokerId, ErrorCode, Prng, Timestamp, Uuid};
use milena_broker::mailbox::{Action, Mailbox, Outbox};
use milena_broker::peers::{
    CallError, ControllerCall, PeerCall, PeerChannel, PeerRequest, QuorumRequest, RawResponse,
};
use milena_broker::requests::Reply;
use milena_connection::{PeerVersions, call};
use milena_disk::{Disk, Op, SimDisk};
use milena_metadata::{METADATA_VERSION, MetadataVersion, Partition};
use milena_node_dirs::format::{FormatRequest, format};
use milena_protocol::api_versions_response::ApiVersion;
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::update_features_request::FeatureUpdateKey;
use milena_protocol::{
    AddRaftVoterRequest, AlterPartitionRequest, ApiKey, ApiVersionsRequest, ApiVersionsResponse,
    BrokerHeartbeatRequest, DescribeLogDirsRequest, DescribeQuorumRequest, EnvelopeRequest,
    EnvelopeResponse, FetchRequest, Message, ProduceRequest, Request, ResponseHeader,
    UpdateFeaturesRequest, Writer, alter_partition_request,
};
use milena_raft::RaftRequest;

use crate::keys::{
    BROKER_LISTENER, CONTROLLER_LISTENER, LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on,
    follow_other_voter, register_other_broker, sent_calls, timed_request,
};
use crate::permission_table::batch;
use crate::replica::CLUSTER;
use crate::test_node::{TestNode, node_config};

const TOPIC: &str = "t";
const NODE: BrokerId = BrokerId(1);
const DATA_DIR: &str = "/data";

/// Fails unless a request can be encoded for every peer from Apache Kafka 3.3 on. [`TestNode`] checks all of its calls.
pub fn assert_encodable(call: &PeerCall) {
    let api = call.request.api();
    let oldest = match api {
        ApiKey::Produce => 9,
        ApiKey::Fetch => 13,
        ApiKey::ListOffsets => 7,
        _ => api.min_version(),
    };
    let newest = api.max_version().min(call.version_max);
    let oldest = oldest.min(newest).max(call.request.version_min());
    for version in oldest..=newest {
        let error = call.request.encode_frame(version, 0, None).err();
        assert_eq!(error, None, "{api} v{version}");
    }
}

/// A request as its receiver decodes it.
fn received<R: Request>(request: &dyn PeerRequest, version: i16) -> R {
    let frame = request.encode_frame(version, 0, None).unwrap();
    let (_, _, body) = call::parse_request(frame.slice(4..)).unwrap().unwrap();
    R::from_bytes(body, version).unwrap()
}

/// A node with two log directories, beside another broker.
fn start_at(version: MetadataVersion, disk: &SimDisk) -> TestNode {
    start_with(version, disk, "")
}

fn start_with(version: MetadataVersion, disk: &SimDisk, properties: &str) -> TestNode {
    let extra = format!(
        "{LONG_SESSION_CONFIG}log.dirs=/one,/two\nmetadata.log.dir={DATA_DIR}\n{properties}\n"
    );
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let mut request = FormatRequest::new(&node_config(Path::new(DATA_DIR), &extra), CLUSTER);
    request.release_version = Some(version.name().to_owned());
    format(&disk, &request, &mut Prng::new(1), Timestamp(1)).unwrap();

    let mut node = TestNode::start_on(disk, Path::new(DATA_DIR), &extra);
    register_other_broker(&mut node, true);
    node
}

fn upgrade(node: &mut TestNode) {
    let request = UpdateFeaturesRequest {
        feature_updates: vec![FeatureUpdateKey {
            feature: METADATA_VERSION.into(),
            max_version_level: MetadataVersion::LATEST_PRODUCTION.level(),
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(timed_request(node, 2, &request).0.error_code, 0);
    node.advance_ms(5000);
}

/// Returns the error code.
fn produce(node: &mut TestNode, transactional_id: Option<&'static str>) -> i16 {
    let request = ProduceRequest {
        transactional_id: transactional_id.map(Into::into),
        acks: 1,
        topic_data: vec![TopicProduceData {
            name: TOPIC.into(),
            partition_data: vec![PartitionProduceData {
                index: 0,
                records: Some(batch(transactional_id.is_some())),
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let (response, _) = timed_request(node, 9, &request);
    response.responses[0].partition_responses[0].error_code
}

fn partition(node: &TestNode) -> Arc<Partition> {
    let image = node.parts.broker.view.image();
    image
        .topics
        .named(TOPIC)
        .unwrap()
        .partitions
        .get(&0)
        .unwrap()
        .clone()
}

#[test]
fn a_follower_names_itself_at_every_level() {
    for version in MetadataVersion::production() {
        let mut node = start_at(version, &SimDisk::new(1));
        create_topic_on(&mut node, TOPIC, 1, &[OTHER_BROKER, NODE.0]);
        let (_, _, call) = sent_calls(&node, ApiKey::Fetch)[0];
        assert_eq!(call.version_max, version.fetch_request_version());
        let fetch: FetchRequest = received(&*call.request, call.version_max);
        let replica = fetch.replica_id.max(fetch.replica_state.replica_id);
        assert_eq!(replica, NODE.0, "{version}");
    }
}

#[test]
fn an_upgrade_from_any_level_completes_the_registrations_and_moves_no_leader() {
    for version in MetadataVersion::production() {
        let mut node = start_at(version, &SimDisk::new(1));
        create_topic_on(&mut node, TOPIC, 1, &[NODE.0, OTHER_BROKER]);
        let epoch = node.parts.broker.view.broker_epoch();
        upgrade(&mut node);

        let image = node.parts.broker.view.image();
        let broker = image.cluster.broker(NODE).unwrap();
        let partition = partition(&node);
        assert!(image.cluster.controller(NODE).is_some(), "{version}");
        assert!(
            broker.directories.contains(&partition.directories[0]),
            "{version}"
        );
        assert_eq!(broker.epoch, epoch, "{version}");
        assert_eq!(partition.leader_epoch, 0, "{version}");
    }
}

#[test]
fn a_directory_that_failed_before_the_upgrade_loses_its_leaders_after_it() {
    let disk = SimDisk::new(1);
    let mut node = start_at(MetadataVersion::MINIMUM, &disk);
    create_topic_on(&mut node, TOPIC, 1, &[NODE.0, OTHER_BROKER]);
    disk.fail(Op::Write, "/t-0/", ErrorKind::Other, 1);
    assert_eq!(
        produce(&mut node, None),
        ErrorCode::KafkaStorageError.code()
    );
    upgrade(&mut node);
    assert_eq!(partition(&node).leader.0, OTHER_BROKER);
}

#[test]
fn a_verification_is_skipped_only_if_the_coordinator_lacks_it() {
    let mut node = start_at(MetadataVersion::V3_5_IV2, &SimDisk::new(1));
    create_topic_on(&mut node, "__transaction_state", 1, &[OTHER_BROKER]);
    create_topic_on(&mut node, TOPIC, 1, &[NODE.0]);
    node.peer_responder = |_| Err(CallError::Unreachable);
    assert_ne!(produce(&mut node, Some("id")), 0);
    node.peer_responder = |_| Err(CallError::Unencodable);
    assert_ne!(produce(&mut node, Some("id")), 0);
    node.peer_responder = |_| Err(CallError::UnsupportedVersion);
    assert_eq!(produce(&mut node, Some("id")), 0);
}

#[test]
fn an_older_controller_receives_the_isr_without_epochs() {
    use alter_partition_request::{BrokerState, PartitionData, TopicData};
    let member = |broker_id| BrokerState {
        broker_id,
        broker_epoch: 7,
    };
    let request = AlterPartitionRequest {
        topics: vec![TopicData {
            topic_id: Uuid::ONE,
            partitions: vec![PartitionData {
                new_isr_with_epochs: vec![member(3), member(1)],
                ..Default::default()
            }],
        }],
        ..Default::default()
    };
    let sent = ControllerCall::internal(request.clone(), None).request;
    assert_eq!(received::<AlterPartitionRequest>(&sent, 3), request);
    let older: AlterPartitionRequest = received(&sent, 2);
    assert_eq!(older.topics[0].partitions[0].new_isr, [3, 1]);
}

#[test]
fn an_older_controller_receives_heartbeats_after_a_directory_has_failed() {
    let request = BrokerHeartbeatRequest {
        broker_epoch: 7,
        offline_log_dirs: vec![Uuid::ONE],
        ..Default::default()
    };
    let sent = ControllerCall::internal(request.clone(), None).request;
    assert_eq!(received::<BrokerHeartbeatRequest>(&sent, 1), request);
    assert_eq!(received::<BrokerHeartbeatRequest>(&sent, 0).broker_epoch, 7);
}

#[test]
fn an_older_leader_receives_a_request_to_join() {
    let request = AddRaftVoterRequest {
        voter_id: 4,
        ack_when_committed: false,
        ..Default::default()
    };
    let sent = QuorumRequest::Quorum(RaftRequest::AddRaftVoter(request.clone()));
    assert_eq!(received::<AddRaftVoterRequest>(&sent, 1), request);
    assert_eq!(received::<AddRaftVoterRequest>(&sent, 0).voter_id, 4);
}

/// A node whose active controller is the other broker.
fn quorum_follower() -> TestNode {
    let voters = "controller.quorum.voters=1@n1:9093,2@n2:9093,3@n3:9093";
    let disk = Arc::new(SimDisk::new(1));
    let mut node = TestNode::start_without_waiting(disk, Path::new(DATA_DIR), voters);
    follow_other_voter(&mut node);
    node.listener = BROKER_LISTENER;
    node
}

/// Reports a link to a peer whose only API is DescribeQuorum.
fn open_link(node: &TestNode, peer: i32, channel: PeerChannel, max_version: i16) {
    let versions = PeerVersions::new(ApiVersionsResponse {
        api_keys: vec![ApiVersion {
            api_key: ApiKey::DescribeQuorum.code(),
            min_version: 0,
            max_version,
        }],
        ..Default::default()
    });
    let known = &node.parts.broker.peers.controller_versions;
    known.set_peer_versions(BrokerId(peer), channel, Arc::new(versions));
}

fn advertised(node: &mut TestNode, api: ApiKey) -> Option<i16> {
    let (response, waited_ms) = timed_request(node, 0, &ApiVersionsRequest::default());
    assert_eq!(waited_ms, 0);
    let found = response
        .api_keys
        .iter()
        .find(|entry| entry.api_key == api.code());
    found.map(|entry| entry.max_version)
}

#[test]
fn a_broker_advertises_forwarded_apis_as_the_active_controller_does() {
    let mut node = quorum_follower();
    open_link(&node, 3, PeerChannel::Quorum, 0);
    open_link(&node, OTHER_BROKER, PeerChannel::Health, 0);
    assert_eq!(advertised(&mut node, ApiKey::DescribeQuorum), Some(2));

    open_link(&node, OTHER_BROKER, PeerChannel::Heartbeat, 1);
    assert_eq!(advertised(&mut node, ApiKey::DescribeQuorum), Some(1));
    assert_eq!(advertised(&mut node, ApiKey::AddRaftVoter), None);
    assert_eq!(
        advertised(&mut node, ApiKey::Fetch),
        Some(ApiKey::Fetch.max_version())
    );

    // The leader does not respond, so an election begins.
    node.advance_ms(10_000);
    assert_eq!(advertised(&mut node, ApiKey::DescribeQuorum), Some(1));
    node.listener = CONTROLLER_LISTENER;
    assert_eq!(advertised(&mut node, ApiKey::DescribeQuorum), Some(2));
}

#[test]
fn a_version_that_the_controller_rejects_closes_the_connection() {
    let mut node = quorum_follower();
    node.holds =
        |action| matches!(action, Action::Call(call) if call.request.api() == ApiKey::Envelope);
    let connection = node.connect();
    node.send(connection, 2, &DescribeQuorumRequest::default());
    let Some(Action::Call(call)) = node.held.pop_front() else {
        panic!("the request was not forwarded");
    };

    let mut frame = Writer::new();
    ResponseHeader::default().encode(&mut frame, 1).unwrap();
    let rejection = EnvelopeResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        ..Default::default()
    };
    rejection.encode(&mut frame, 0).unwrap();
    let response = RawResponse::new(0, frame.into_bytes().unwrap());
    let Action::ToController(event) = call.complete(Ok(response)).into_action() else {
        panic!("another mailbox has sent the request");
    };

    let mut out = Outbox::default();
    node.parts.to_controller.step(event, node.now, &mut out);
    assert_matches!(out.replies[..], [(to, Reply::Close(_))] if to.connection == connection);
}

#[test]
fn a_standby_controller_rejects_the_envelope_of_a_quorum_request() {
    let mut node = quorum_follower();
    node.listener = CONTROLLER_LISTENER;
    let frame = call::encode(&DescribeQuorumRequest::default(), 1, 0, None).unwrap();
    let envelope = EnvelopeRequest {
        request_data: frame.slice(4..),
        request_principal: Some(Principal::ANONYMOUS.to_bytes().unwrap()),
        client_host_address: vec![127, 0, 0, 1].into(),
    };
    let (response, _) = timed_request(&mut node, 0, &envelope);
    assert_eq!(response.error_code, ErrorCode::NotController.code());
}

#[test]
fn a_cordon_is_reported_only_once_the_controller_respects_it() {
    let mut node = start_with(
        MetadataVersion::MINIMUM,
        &SimDisk::new(1),
        "cordoned.log.dirs=/one",
    );
    let cordoned_count = |node: &mut TestNode| {
        let dirs = timed_request(node, 5, &DescribeLogDirsRequest::default())
            .0
            .results;
        dirs.iter().filter(|dir| dir.is_cordoned).count()
    };
    assert_eq!(cordoned_count(&mut node), 0);
    upgrade(&mut node);
    assert_eq!(cordoned_count(&mut node), 1);
}
