//! Tests the keys that decide how soon a failure is detected, and what survives it.

use milena_metadata::ConfigResource;

use super::*;

const THREE_VOTERS: &str = "controller.quorum.voters=1@n1:9093,2@n2:9093,3@n3:9093\n";

/// As in Kafka, the leader looks for lagging followers twice per period.
// Sees: replica.lag.time.max.ms
#[test]
fn a_silent_follower_blocks_writes_for_the_configured_lag_time() {
    let mut node = TestNode::start(&format!(
        "{LONG_SESSION_CONFIG}replica.lag.time.max.ms=4000\n"
    ));
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    let connection = node.connect();
    let producer = init_producer(&mut node, connection, None);
    let request = first_produce_request(None, producer, b"value");
    let (response, elapsed_ms) = timed_request(&mut node, 9, &request);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    assert!((3800..=6000).contains(&elapsed_ms), "{elapsed_ms}");
}

// Sees: replica.fetch.backoff.ms
#[test]
fn a_failed_replica_fetch_is_retried_after_the_configured_backoff() {
    let mut node = TestNode::start(&format!(
        "{LONG_SESSION_CONFIG}replica.fetch.backoff.ms=2700\n"
    ));
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, &[OTHER_BROKER, 1]);
    node.advance_ms(20_000);
    let fetches = sent_calls(&node, ApiKey::Fetch);
    let [.., previous, last] = &fetches[..] else {
        panic!("the fetch was not retried");
    };
    assert_eq!(last.0 - previous.0, 2700);
}

// Sees: transaction.state.log.min.isr, share.coordinator.state.topic.min.isr
#[test]
fn the_state_topics_are_created_with_the_configured_min_isr() {
    let keys = "
transaction.state.log.replication.factor=2
transaction.state.log.num.partitions=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.replication.factor=2
share.coordinator.state.topic.num.partitions=1
share.coordinator.state.topic.min.isr=1
";
    let mut node = TestNode::start(&format!("{LONG_SESSION_CONFIG}{keys}"));
    register_other_broker(&mut node, true);
    for (key_type, topic) in [(1, TRANSACTION_TOPIC), (2, "__share_group_state")] {
        let request = FindCoordinatorRequest {
            key_type,
            coordinator_keys: vec![format!("g:{}:0", Uuid::from_parts(7, 7)).into()],
            ..Default::default()
        };
        timed_request(&mut node, 6, &request);
        node.advance_ms(1000);
        let image = node.parts.broker.view.image();
        let resource = ConfigResource::topic(topic);
        let min_isr = image.configs.value(&resource, "min.insync.replicas");
        assert_eq!(min_isr.map(|value| &**value), Some("1"), "{topic}");
    }
}

// Sees: broker.heartbeat.interval.ms
#[test]
fn a_broker_is_fenced_if_its_heartbeats_are_rarer_than_its_session_timeout() {
    for (interval_ms, is_fenced) in [(500, false), (6000, true)] {
        let mut node = TestNode::start(&format!(
            "broker.session.timeout.ms=3000\nbroker.heartbeat.interval.ms={interval_ms}\n"
        ));
        let was_fenced = (0..24).any(|_| {
            node.advance_ms(500);
            let (metadata, _) = timed_request(&mut node, 12, &MetadataRequest::default());
            metadata.brokers.is_empty()
        });
        assert_eq!(was_fenced, is_fenced, "{interval_ms}");
    }
}

/// One of three voters, which cannot reach the others.
fn start_voter(key: &str) -> TestNode {
    let (disk, keys) = (Arc::new(SimDisk::new(1)), format!("{THREE_VOTERS}{key}\n"));
    TestNode::start_without_waiting(disk, Path::new(DATA_DIR), &keys)
}

fn first_vote_ms(node: &mut TestNode) -> u64 {
    node.advance_ms(15_000);
    sent_calls(node, ApiKey::Vote)[0].0
}

// Sees: controller.quorum.election.timeout.ms
#[test]
fn a_voter_without_a_leader_waits_for_one_to_two_election_timeouts() {
    let mut node = start_voter("controller.quorum.election.timeout.ms=5000");
    let vote_ms = first_vote_ms(&mut node);
    assert!((5000..=10_000).contains(&vote_ms), "{vote_ms}");
}

// Sees: controller.quorum.fetch.timeout.ms
#[test]
fn a_follower_starts_an_election_after_the_fetch_timeout() {
    let mut node = start_voter("controller.quorum.fetch.timeout.ms=7000");
    follow_other_voter(&mut node);
    let vote_ms = first_vote_ms(&mut node);
    assert!((7000..=9000).contains(&vote_ms), "{vote_ms}");
}

/// The transaction's timeout is ten seconds.
// Sees: transaction.abort.timed.out.transaction.cleanup.interval.ms
#[test]
fn expired_transactions_are_aborted_at_the_configured_interval() {
    let key = "transaction.abort.timed.out.transaction.cleanup.interval.ms=60000\n";
    let mut node = TestNode::start(key);
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    create_topic_on(&mut node, TRANSACTION_TOPIC, 1, &[1]);
    let (connection, name) = (node.connect(), Str::from("x"));
    let producer = init_producer(&mut node, connection, Some(name.clone()));
    let request = first_produce_request(Some(name.clone()), producer, b"value");
    node.request(connection, 12, &request);
    let describe = DescribeTransactionsRequest {
        transactional_ids: vec![name],
    };
    for expected in ["Ongoing", "CompleteAbort"] {
        node.advance_ms(35_000);
        let response = node.request(connection, 0, &describe);
        assert_eq!(&*response.transaction_states[0].transaction_state, expected);
    }
}
