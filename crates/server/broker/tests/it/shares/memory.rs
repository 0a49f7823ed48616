//! Sessions, waiting fetches and dead letters on a node with a small memory budget.

use milena_broker::settings::MemoryBudget;
use milena_records::Compression;

use super::*;
use crate::keys::{
    LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, register_other_broker, set_config,
};
use crate::memory_bounds::refusing_pools;

const MIB: usize = 1 << 20;

fn produce_zeros(node: &mut TestNode, bytes: usize) {
    let mut builder = BatchBuilder::new(Compression::Zstd);
    let record = NewRecord {
        timestamp: RECORD_TIMESTAMP,
        value: Some(&vec![0; bytes]),
        ..Default::default()
    };
    builder.append(record).unwrap();
    send(node, "t", builder, None);
}

/// A member of a group whose dead-letter topic is on `broker`, and has the highest size limit.
fn start_with_dead_letters_on(broker: i32) -> (TestNode, Member) {
    let keys = format!("{CONFIGS}{LONG_SESSION_CONFIG}");
    let mut node = TestNode::start_with_budget(&keys, MemoryBudget(256 << 20));
    let topic = create_topic(&mut node, "t", &[]);
    let configs = [
        ("errors.deadletterqueue.topic.name", "dlq.t"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    init_group(&mut node, topic, &configs);
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, "dlq.t", 1, &[broker]);
    let member = Member::connect(&mut node, "a", topic);
    for (key, value) in [
        ("errors.deadletterqueue.group.enable", "true"),
        ("max.message.bytes", "2147483647"),
    ] {
        set_config(&mut node, member.connection, 2, "dlq.t", key, value.into());
    }
    (node, member)
}

#[test]
fn a_dead_letter_that_exceeds_the_budget_has_no_value() {
    let (mut node, mut member) = start_with_dead_letters_on(1);
    produce_zeros(&mut node, 20 * MIB);
    produce_zeros(&mut node, 10);
    assert_eq!(member.fetch(&mut node, &[], 5), [(0, 1, 1)]);
    assert_eq!(member.acknowledge(&mut node, 0, 1, REJECT), 0);
    node.advance_ms(1000);

    let dead_letters = read_first_batch(&mut node, "dlq.t");
    let sizes = dead_letters
        .iter()
        .map(|it| it.value.as_ref().map(Bytes::len));
    assert_eq!(Vec::from_iter(sizes), [None, Some(10)]);
}

#[test]
fn dead_letters_for_a_slow_broker_wait_without_their_records() {
    let (mut node, mut member) = start_with_dead_letters_on(OTHER_BROKER);
    node.holds =
        |action| matches!(action, Action::Call(call) if call.request.api() == ApiKey::Produce);
    for offset in 0..6 {
        produce_zeros(&mut node, 3 * MIB);
        assert_eq!(member.fetch(&mut node, &[], 1), [(offset, offset, 1)]);
        assert_eq!(member.acknowledge(&mut node, offset, offset, REJECT), 0);
    }

    assert_eq!(pool_bytes(&node, "dead_letters") / MIB, 9);
    assert_eq!(refusing_pools(&mut node), ["dead_letters: group g"]);
}

fn pool_bytes(node: &TestNode, name: &str) -> usize {
    let pools = milena_broker::monitoring::metrics::broker_pools(&node.parts.broker);
    pools.iter().find(|it| it.name == name).unwrap().used_bytes as usize
}

/// A fetch that adds 50,000 partitions of an unknown topic to the member's own, which count as about 3 MiB.
fn wide_request(member: &mut Member) -> ShareFetchRequest {
    let partitions = (0..50_000).map(|partition_index| fetch::FetchPartition {
        partition_index,
        acknowledgement_batches: Vec::new(),
    });
    let mut request = member.request(&[], 5);
    request.topics.push(fetch::FetchTopic {
        topic_id: Uuid::from_parts(7, 7),
        partitions: partitions.collect(),
    });
    request
}

#[test]
fn share_fetches_count_while_they_wait_without_their_session() {
    let node = &mut TestNode::start_with_budget(CONFIGS, MemoryBudget(256 << 20));
    let topic = create_topic(node, "t", &[]);
    init_group(node, topic, &[]);

    // Each request replaces the session of the previous one, which keeps waiting.
    let sent = [(); 6].map(|()| {
        let mut member = Member::connect(node, "a", topic);
        member.wait_ms = 60_000;
        let request = wide_request(&mut member);
        (member.connection, node.send(member.connection, 1, &request))
    });
    node.advance_ms(200);
    let is_answered =
        sent.map(|(connection, sequence)| node.response_bytes(connection, sequence).is_some());
    assert_eq!(is_answered, [false, false, false, false, false, true]);

    for (connection, _) in sent {
        node.disconnect(connection);
    }
    node.advance_ms(100);
    assert_eq!(pool_bytes(node, "parked_fetches"), 0);
}

#[test]
fn a_small_share_session_fits_beside_large_ones() {
    let node = &mut TestNode::start_with_budget(CONFIGS, MemoryBudget(256 << 20));
    let topic = create_topic(node, "t", &[]);
    init_group(node, topic, &[]);
    let mut members = ["a", "b", "c", "d"].map(|id| Member::connect(node, id, topic));
    let codes = [0, 1, 2].map(|index| {
        let request = wide_request(&mut members[index]);
        node.request(members[index].connection, 1, &request)
            .error_code
    });
    assert_eq!(codes, [0, 0, SESSION_LIMIT_REACHED]);

    produce(node, "t", 1);
    assert_eq!(members[3].fetch(node, &[], 5), [(0, 0, 1)]);
    for member in &members {
        node.disconnect(member.connection);
    }
    assert_eq!(pool_bytes(node, "share_sessions"), 0);
}
