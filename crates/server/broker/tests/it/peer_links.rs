//! Tests the timeouts of requests between nodes, their late arrival, and refused connections.

use std::assert_matches;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use milena_base::BrokerId;
use milena_broker::mailbox::Action;
use milena_broker::peers::PeerChannel;
use milena_broker::requests::Reply;
use milena_disk::SimDisk;
use milena_health::PeerWait;
use milena_protocol::*;

use crate::keys::{
    BROKER_LISTENER, CONTROLLER_LISTENER, LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on,
    decode_call, follow_other_voter, register_other_broker, sent_calls,
};
use crate::test_node::TestNode;

#[test]
fn an_attempt_to_reach_the_controller_has_the_request_timeout_unless_it_is_forwarded() {
    let keys = "controller.quorum.voters=1@n1:9093,2@n2:9093,3@n3:9093\nrequest.timeout.ms=1234";
    let disk = Arc::new(SimDisk::new(1));
    let mut node = TestNode::start_without_waiting(disk, Path::new("/data"), keys);
    follow_other_voter(&mut node);
    node.advance_ms(100);
    let (_, timeout_ms, _) = sent_calls(&node, ApiKey::BrokerRegistration)[0];
    assert_eq!(timeout_ms, 1234);

    node.listener = BROKER_LISTENER;
    let connection = node.connect();
    node.send(connection, 7, &CreateTopicsRequest::default());
    let (_, timeout_ms, _) = sent_calls(&node, ApiKey::Envelope)[0];
    assert_eq!(timeout_ms, 30_000);
}

#[test]
fn the_wait_for_peers_expires_without_a_controller() {
    let mut node = TestNode::start(LONG_SESSION_CONFIG);
    node.holds = |action| matches!(action, Action::ToController(_));
    let wait = PeerWait::starting_at(node.now.mono);
    let status = &node.parts.broker.view.status;
    status.update(|it| it.broker_wait = wait);
    let connection = node.connect();
    for (ms, awaits_peers) in [(59_000, true), (4000, false)] {
        node.advance_ms(ms);
        let response = node.request(connection, 4, &DescribeLogDirsRequest::default());
        assert_eq!(response.awaits_peers, awaits_peers);
    }
}

#[test]
fn share_state_has_numbered_attempts_that_outlast_the_wait_of_their_coordinator() {
    use alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic as Topic;
    for (key, expected_ms) in [
        ("", 10_000),
        ("request.timeout.ms=1200", 1400),
        ("share.coordinator.write.timeout.ms=60000", 70_000),
    ] {
        let mut node = TestNode::start(&format!("{LONG_SESSION_CONFIG}{key}"));
        register_other_broker(&mut node, true);
        create_topic_on(&mut node, "t", 1, &[1]);
        create_topic_on(&mut node, "__consumer_offsets", 1, &[1]);
        create_topic_on(&mut node, "__share_group_state", 1, &[OTHER_BROKER]);
        let reset = AlterShareGroupOffsetsRequest {
            group_id: "g".into(),
            topics: vec![Topic {
                topic_name: "t".into(),
                partitions: vec![Default::default()],
            }],
        };
        let connection = node.connect();
        node.send(connection, 0, &reset);
        node.advance_ms(300);
        let calls = sent_calls(&node, ApiKey::InitializeShareGroupState);
        let [first, retry] = [calls[0], calls[1]].map(|(_, timeout_ms, call)| {
            assert_eq!(timeout_ms, expected_ms, "{key}");
            let request: InitializeShareGroupStateRequest = decode_call(call);
            request.topics[0].partitions[0].attempt.number
        });
        assert!(0 < first && first < retry);
    }
}

#[test]
fn an_idle_link_closes_before_its_peer_would_close_it() {
    for (idle_ms, expected_seconds) in [(10_000, 9), (3_600_000, 540), (-1, 540)] {
        let node = TestNode::start(&format!("connections.max.idle.ms={idle_ms}"));
        let options = node
            .parts
            .broker
            .peers
            .links
            .link_options(PeerChannel::Forwarding);
        assert_eq!(options.idle_timeout.as_secs(), expected_seconds);
    }
}

#[test]
fn a_late_heartbeat_does_not_unfence_a_broker_that_has_stopped() {
    let mut node = TestNode::start(LONG_SESSION_CONFIG);
    register_other_broker(&mut node, true);
    let image = node.parts.broker.view.image();
    let epoch = image.cluster.broker(BrokerId(OTHER_BROKER)).unwrap().epoch;
    let heartbeat = |want_shut_down| BrokerHeartbeatRequest {
        broker_id: OTHER_BROKER,
        broker_epoch: epoch,
        current_metadata_offset: epoch,
        want_shut_down,
        ..Default::default()
    };
    node.listener = CONTROLLER_LISTENER;
    node.client_id = OTHER_BROKER.to_string().into();
    let [forwarding, abandoned, current] = [(); 3].map(|()| node.connect());
    assert!(node.request(current, 1, &heartbeat(true)).should_shut_down);
    let late = node.handle(abandoned, 1, &heartbeat(false));
    assert!(late.actions.is_empty());
    assert_matches!(late.replies[..], [(_, Reply::Close(_))]);

    // Other APIs and other nodes have connections of their own.
    let is_closed = |node: &mut TestNode, connection| {
        let out = node.handle(connection, 0, &EnvelopeRequest::default());
        matches!(out.replies[..], [(_, Reply::Close(_))])
    };
    assert!(!is_closed(&mut node, forwarding));
    assert!(!is_closed(&mut node, current));
    assert!(is_closed(&mut node, forwarding));
    node.client_id = "3".into();
    assert!(!is_closed(&mut node, forwarding));
}

#[test]
fn lanes_leave_capacity_for_other_connections_and_only_lasting_refusals_are_reported() {
    let mut node = TestNode::start(LONG_SESSION_CONFIG);
    register_other_broker(&mut node, true);
    let peers = node.parts.broker.peers.clone();
    let refusals = &peers.links.refusals;
    let peer = BrokerId(OTHER_BROKER);
    let lanes = |limit: usize, now| peers.links.lanes_max(peer, |_| limit, now).get();
    let allowed = [0, 30, 1200, usize::MAX].map(|limit| lanes(limit, node.now.mono));
    assert_eq!(allowed, [1, 2, 100, u16::MAX]);

    let connection = node.connect();
    let is_reported = |node: &mut TestNode| {
        let response = node.request(connection, 4, &DescribeLogDirsRequest::default());
        response.refusing_brokers == [OTHER_BROKER]
    };
    refusals.on_link_refused(peer, PeerChannel::Fetch(0), node.now.mono);
    assert_eq!(lanes(1200, node.now.mono), 1);
    node.advance_ms(3000);
    assert!(!is_reported(&mut node));
    refusals.on_link_refused(peer, PeerChannel::Fetch(0), node.now.mono);
    refusals.on_link_opened(peer, PeerChannel::Health);
    assert!(is_reported(&mut node));
    refusals.on_link_opened(peer, PeerChannel::Fetch(0));
    assert!(!is_reported(&mut node));
    assert_eq!(lanes(1200, node.now.mono + Duration::from_mins(10)), 100);
}
