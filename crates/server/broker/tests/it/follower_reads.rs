//! Tests how the high watermark reaches a follower that has consumers, and that other followers pay nothing for it.

use milena_base::{Epoch, Offset, Timestamp, Uuid};
use milena_broker::mailbox::Action;
use milena_broker::peers::{PeerCall, PeerChannel};
use milena_broker::requests::ConnectionId;
use milena_protocol::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use milena_protocol::fetch_response::{FetchableTopicResponse, PartitionData};
use milena_protocol::{FetchRequest, FetchResponse, Records};
use milena_records::{BatchBuilder, Codec, NewRecord};

use crate::keys::{
    LONG_SESSION_CONFIG, create_topic_on, decode_call, fetch_response_bytes, register_broker,
    set_config,
};
use crate::memory::TOPIC;
use crate::power::{configure, produce};
use crate::test_node::TestNode;

const SELECTOR: &str =
    "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
const VERSION: i16 = 18;
const BROKER_RESOURCE: i8 = 4;
const NOT_REPORTED: i64 = i64::MAX;
const WAIT_MS: u64 = 500;
const LINGER_MS: u64 = 10;

/// Brokers 1, 2 and 3 are in racks a, b and c. The node is broker 1, and its own fetches are held.
fn start(keys: &str, replicas: &[i32]) -> TestNode {
    let mut node = TestNode::start(&format!("{LONG_SESSION_CONFIG}broker.rack=a\n{keys}"));
    node.holds = |action| matches!(action, Action::Call(call) if matches!(call.channel, PeerChannel::Fetch(_)));
    register_broker(&mut node, 2, Some("b"), true);
    register_broker(&mut node, 3, Some("c"), true);
    create_topic_on(&mut node, TOPIC, 1, replicas);
    // The fetches of a new partition have a shorter wait.
    node.advance_ms(2 * WAIT_MS);
    node
}

fn topic_id(node: &TestNode) -> Uuid {
    node.parts.broker.view.image().topics.id(TOPIC).unwrap()
}

/// A follower or a consumer that fetches from the node.
struct Client {
    connection: ConnectionId,
    request: FetchRequest,
    sequence: u64,
}

impl Client {
    fn consumer(node: &mut TestNode, rack: &'static str) -> Client {
        let request = FetchRequest {
            rack_id: rack.into(),
            min_bytes: 1,
            max_wait_ms: WAIT_MS as i32,
            ..Default::default()
        };
        Client {
            connection: node.connect(),
            request,
            sequence: 0,
        }
    }

    fn follower(node: &mut TestNode, replica_id: i32, has_session: bool) -> Client {
        let mut client = Client::consumer(node, "");
        client.request.replica_state = ReplicaState {
            replica_id,
            ..Default::default()
        };
        client.request.session_epoch = if has_session { 0 } else { -1 };
        client.fetch(node, 0, NOT_REPORTED);
        client.wait(node);
        client
    }

    fn fetch(&mut self, node: &mut TestNode, fetch_offset: i64, high_watermark: i64) {
        let partition = FetchPartition {
            fetch_offset,
            high_watermark,
            partition_max_bytes: 1000,
            ..Default::default()
        };
        self.request.topics = vec![FetchTopic {
            topic_id: topic_id(node),
            partitions: vec![partition],
            ..Default::default()
        }];
        self.sequence = node.send(self.connection, VERSION, &self.request);
    }

    fn fetch_unchanged(&mut self, node: &mut TestNode) {
        self.request.topics.clear();
        self.sequence = node.send(self.connection, VERSION, &self.request);
    }

    /// Returns the milliseconds until the response, and its high watermark if it lists the partition.
    fn wait(&mut self, node: &mut TestNode) -> (u64, Option<i64>) {
        for waited_ms in 0..=WAIT_MS {
            let Some(response) =
                node.response::<FetchRequest>(self.connection, self.sequence, VERSION)
            else {
                node.advance_ms(1);
                continue;
            };
            assert_eq!(response.error_code, 0);
            self.request.session_id = response.session_id;
            self.request.session_epoch += i32::from(response.session_id != 0);
            let topic = response.responses.first();
            return (waited_ms, topic.map(|it| it.partitions[0].high_watermark));
        }
        panic!("no response");
    }
}

#[test]
fn only_a_follower_that_reports_its_high_watermark_gets_an_additional_response() {
    for has_session in [true, false] {
        for (reported, wait_ms) in [
            (0, LINGER_MS),
            (-1, LINGER_MS),
            (1, WAIT_MS),
            (NOT_REPORTED, WAIT_MS),
        ] {
            let node = &mut start(SELECTOR, &[1, 2]);
            let mut follower = Client::follower(node, 2, has_session);
            produce(node, "k", None);
            Client::consumer(node, "a").fetch(node, 0, NOT_REPORTED);
            follower.fetch(node, 1, reported);
            assert_eq!(follower.wait(node), (wait_ms, Some(1)), "{reported}");
        }
    }
}

#[test]
fn the_fetch_of_a_slower_follower_completes_that_of_a_waiting_one() {
    for has_session in [true, false] {
        for delay_ms in [3, 100] {
            let node = &mut start("", &[1, 2, 3]);
            let mut fast = Client::follower(node, 2, has_session);
            let mut slow = Client::follower(node, 3, has_session);
            produce(node, "k", None);
            fast.fetch(node, 1, 0);
            assert_eq!(fast.wait(node).0, WAIT_MS, "nothing is committed");
            fast.fetch(node, 1, 0);
            node.advance_ms(delay_ms);
            slow.fetch(node, 1, NOT_REPORTED);
            assert_eq!(fast.wait(node), (LINGER_MS, Some(1)));
        }
    }
}

#[test]
fn the_next_record_of_a_sequential_producer_finds_the_fetch_parked() {
    let node = &mut start("", &[1, 2]);
    let mut follower = Client::follower(node, 2, true);
    produce(node, "k", None);
    follower.fetch(node, 1, 0);
    node.advance_ms(LINGER_MS - 1);
    produce(node, "k", None);
    let response = node.response::<FetchRequest>(follower.connection, follower.sequence, VERSION);
    let data = response.unwrap().responses.remove(0).partitions.remove(0);
    assert_eq!(data.high_watermark, 1);
    assert!(!data.records.unwrap().is_empty());
}

#[test]
fn a_session_sends_a_high_watermark_once_for_each_report() {
    let node = &mut start("", &[1, 2]);
    let mut follower = Client::follower(node, 2, true);
    produce(node, "k", None);
    for _ in 0..2 {
        follower.fetch(node, 1, 0);
        assert_eq!(follower.wait(node), (LINGER_MS, Some(1)));
        // This includes a scan of all partitions of the session.
        for _ in 0..20 {
            follower.fetch_unchanged(node);
            assert_eq!(follower.wait(node), (WAIT_MS, None));
        }
    }
}

#[test]
fn a_throttled_follower_outside_the_isr_does_not_poll_faster() {
    let node = &mut start("replica.lag.time.max.ms=1000", &[1, 2]);
    configure(node, "leader.replication.throttled.replicas", "*");
    let connection = node.connect();
    let rate = "leader.replication.throttled.rate";
    set_config(node, connection, BROKER_RESOURCE, "", rate, "1".into());
    produce(node, "k", Some(&[0; 900]));
    produce(node, "k", Some(&[0; 900]));
    node.advance_ms(3000);
    let mut follower = Client::follower(node, 2, false);
    follower.fetch(node, 1, 1);
    assert_eq!(follower.wait(node), (WAIT_MS, Some(2)));
}

#[test]
fn a_redirect_completes_the_parked_fetch_and_covers_the_time_to_connect() {
    let node = &mut start(SELECTOR, &[1, 2]);
    let mut follower = Client::follower(node, 2, true);
    produce(node, "k", None);
    follower.fetch(node, 1, NOT_REPORTED);
    node.advance_ms(100);
    Client::consumer(node, "b").fetch(node, 0, NOT_REPORTED);
    node.advance_ms(1);
    assert_eq!(follower.wait(node), (0, Some(1)));

    follower.fetch_unchanged(node);
    Client::consumer(node, "b").fetch(node, 0, NOT_REPORTED);
    assert_eq!(follower.wait(node), (WAIT_MS, None));

    for (offset, wait_ms) in [(2, LINGER_MS), (3, WAIT_MS)] {
        produce(node, "k", None);
        follower.fetch(node, offset, NOT_REPORTED);
        assert_eq!(follower.wait(node), (wait_ms, Some(offset)));
        node.advance_ms(2000);
    }
}

#[test]
fn a_redirect_does_not_make_a_follower_poll_if_its_session_is_refused() {
    let keys = format!("{SELECTOR}\nmax.incremental.fetch.session.cache.slots=0");
    let node = &mut start(&keys, &[1, 2]);
    let mut follower = Client::follower(node, 2, true);
    assert_eq!(follower.request.session_id, 0);
    produce(node, "k", None);
    follower.fetch(node, 1, 0);
    assert_eq!(follower.wait(node), (LINGER_MS, Some(1)));
    Client::consumer(node, "b").fetch(node, 0, NOT_REPORTED);
    follower.fetch(node, 1, NOT_REPORTED);
    assert_eq!(follower.wait(node), (WAIT_MS, Some(1)));
}

/// The node's only fetch from its leader.
fn pending_fetch(node: &TestNode) -> &PeerCall {
    assert_eq!(node.held.len(), 1);
    match &node.held[0] {
        Action::Call(call) => call,
        other => panic!("{other:?}"),
    }
}

/// Responds to the node's fetch, with a record if it has an offset. Returns the high watermark in the next fetch.
fn respond(node: &mut TestNode, offset: Option<i64>, high_watermark: i64) -> i64 {
    let records = offset.map(|offset| {
        let mut builder = BatchBuilder::new(Codec::NONE)
            .base_offset(Offset(offset))
            .leader_epoch(Epoch(0));
        let record = NewRecord {
            timestamp: Timestamp(node.now.wall.0),
            ..Default::default()
        };
        builder.append(record).unwrap();
        Records::Bytes(builder.build().to_bytes())
    });
    let response = fetch_response_bytes(&FetchResponse {
        responses: vec![FetchableTopicResponse {
            topic_id: topic_id(node),
            partitions: vec![PartitionData {
                high_watermark,
                records,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    });
    let action = pending_fetch(node).complete(Ok(response)).into_action();
    node.held.clear();
    node.post(action);
    let next: FetchRequest = decode_call(pending_fetch(node));
    assert_eq!(next.max_wait_ms, WAIT_MS as i32);
    let partition = &next.topics[0].partitions[0];
    assert!(offset.is_none_or(|offset| partition.fetch_offset == offset + 1));
    partition.high_watermark
}

#[test]
fn a_follower_sends_no_additional_byte_without_a_consumer_in_its_rack() {
    // After a leader change, any consumer may briefly fetch from a follower.
    let cases = [
        (SELECTOR, None, 0),
        (SELECTOR, Some(""), 0),
        ("", Some("a"), 0),
        (SELECTOR, Some("a"), 10),
    ];
    for (keys, rack, additional_bytes) in cases {
        let node = &mut start(keys, &[2, 1]);
        if let Some(rack) = rack {
            Client::consumer(node, rack).fetch(node, 0, NOT_REPORTED);
        }
        respond(node, Some(0), 0);
        let request = &pending_fetch(node).request;
        let size = |version| request.encode_frame(version, 0, None).unwrap().len();
        assert_eq!(
            size(VERSION) - size(VERSION - 1),
            additional_bytes,
            "{keys} {rack:?}"
        );
    }
}

#[test]
fn a_follower_reports_its_high_watermark_while_it_hides_records_from_a_consumer() {
    let node = &mut start(SELECTOR, &[2, 1]);
    let mut consumer = Client::consumer(node, "a");
    consumer.request.isolation_level = 1;
    consumer.request.max_wait_ms = 60_000;
    consumer.fetch(node, 0, NOT_REPORTED);
    node.advance_ms(31_000);
    assert_eq!(respond(node, Some(0), 0), 0, "the consumer still waits");
    assert_eq!(respond(node, None, 1), NOT_REPORTED);
    assert_eq!(consumer.wait(node), (0, Some(1)));

    consumer.fetch(node, 0, NOT_REPORTED);
    assert_eq!(respond(node, Some(1), 9), NOT_REPORTED, "the follower lags");
    assert_eq!(respond(node, Some(2), 2), 2, "the consumer may return");
    node.advance_ms(31_000);
    assert_eq!(
        respond(node, Some(3), 3),
        NOT_REPORTED,
        "the consumer has left"
    );
}
