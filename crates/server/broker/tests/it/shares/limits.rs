//! Queues at their limits: large dead letters, many delayed records, short-lived workers and huge requests.

use std::sync::Arc;

use milena_base::TopicIdPartition;

use super::*;

const FAR_FUTURE_HEADER: (&str, &str) = ("not-before", "9223372036854775807");

fn produce_values(node: &mut TestNode, sizes: &[usize]) {
    let mut builder = BatchBuilder::new(Codec::NONE);
    for size in sizes {
        let value = vec![b'x'; *size];
        let record = NewRecord {
            timestamp: RECORD_TIMESTAMP,
            value: Some(&value),
            ..NewRecord::default()
        };
        builder.append(record).unwrap();
    }
    send(node, "t", builder, None);
}

/// Rejects all records of these batches at once, and returns the size of each dead letter's value.
fn dead_letter_sizes(message_bytes_max: &'static str, sizes: &[&[usize]]) -> Vec<Option<usize>> {
    let mut node = start();
    let topic = create_topic(&mut node, "t", &[]);
    let enable = ("errors.deadletterqueue.group.enable", "true");
    create_topic(
        &mut node,
        "dlq.t",
        &[enable, ("max.message.bytes", message_bytes_max)],
    );
    let configs = [
        ("errors.deadletterqueue.topic.name", "dlq.t"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    init_group(&mut node, topic, &configs);
    sizes
        .iter()
        .for_each(|batch| produce_values(&mut node, batch));
    let mut member = Member::connect(&mut node, "a", topic);
    let fetches = sizes.iter().flat_map(|_| member.fetch(&mut node, &[], 100));
    let (_, last, _) = fetches.last().unwrap();
    assert_eq!(member.acknowledge(&mut node, 0, last, REJECT), 0);
    node.advance_ms(5000);

    let (connection, mut request) = (node.connect(), fetch_request_for(&node, "dlq.t"));
    request.max_bytes = 8 << 20;
    request.topics[0].partitions[0].partition_max_bytes = 8 << 20;
    let response = node.request(connection, 13, &request);
    let Some(Records::Bytes(bytes)) = &response.responses[0].partitions[0].records else {
        panic!("{response:?}");
    };
    let mut found = Vec::new();
    for batch in batches(bytes.clone()).map(Result::unwrap) {
        let records = batch.records(Default::default());
        found.extend(records.map(|record| record.unwrap().value.map(|value| value.len())));
    }
    found
}

#[test]
fn dead_letters_keep_their_values_beyond_one_read_of_the_log() {
    for bytes_max in ["500000", "1048588", "8000000"] {
        let sizes = dead_letter_sizes(bytes_max, &[&[200_000][..]; 12]);
        assert_eq!(sizes, [Some(200_000); 12]);
    }
}

#[test]
fn only_the_record_that_is_too_large_for_a_dead_letter_loses_its_value() {
    let sizes = dead_letter_sizes("2000", &[&[10, 5000, 20], &[30]]);
    assert_eq!(sizes, [Some(10), None, Some(20), Some(30)]);
}

#[test]
fn a_released_record_returns_although_no_worker_stays_for_the_whole_delay() {
    let mut node = start();
    let topic = create_topic(&mut node, "t", &[]);
    init_group(&mut node, topic, &[("share.release.delay.ms", "10000")]);
    produce(&mut node, "t", 1);
    let mut first = Member::connect(&mut node, "a", topic);
    assert_eq!(first.fetch(&mut node, &[], 5), [(0, 0, 1)]);
    assert_eq!(first.acknowledge(&mut node, 0, 0, RELEASE), 0);
    node.disconnect(first.connection);
    for expected in [vec![], vec![], vec![(0, 0, 2)]] {
        node.advance_ms(4000);
        let mut member = Member::connect(&mut node, "b", topic);
        assert_eq!(member.fetch(&mut node, &[], 5), expected);
        node.disconnect(member.connection);
    }
}

#[test]
fn one_fetch_of_a_single_record_gets_past_many_delayed_ones() {
    let mut node = start();
    let topic = create_topic(&mut node, "t", &[]);
    init_group(&mut node, topic, &[("share.not.before.max.ms", "86400000")]);
    (0..60).for_each(|_| produce_with_header(&mut node, "t", 1000, FAR_FUTURE_HEADER));
    produce(&mut node, "t", 1);
    let mut member = Member::connect(&mut node, "a", topic);
    assert_eq!(member.fetch(&mut node, &[], 1), [(60_000, 60_000, 1)]);
}

#[test]
fn delivery_pauses_at_the_message_limit_of_the_state_topic_and_resumes() {
    let mut node = start_with(
        "message.max.bytes=1000\nshare.coordinator.snapshot.update.records.per.snapshot=3",
    );
    let topic = create_topic(&mut node, "t", &[]);
    init_group(&mut node, topic, &[("share.not.before.max.ms", "20000")]);
    for _ in 0..50 {
        produce_with_header(&mut node, "t", 1, FAR_FUTURE_HEADER);
        produce(&mut node, "t", 1);
    }
    let mut member = Member::connect(&mut node, "a", topic);
    let mut accept_all = |node: &mut TestNode| {
        let (mut accepted, mut acks) = (0, Vec::new());
        for _ in 0..100 {
            let acquired = member.fetch(node, &acks, 10).into_iter();
            acks = acquired
                .map(|(first, last, _)| (first, last, ACCEPT))
                .collect();
            if acks.is_empty() {
                break;
            }
            accepted += acks
                .iter()
                .map(|(first, last, _)| last - first + 1)
                .sum::<i64>();
        }
        node.advance_ms(21_000);
        accepted
    };
    let before_pause = accept_all(&mut node);
    assert!((25..40).contains(&before_pause), "{before_pause}");
    assert_eq!(
        before_pause + accept_all(&mut node) + accept_all(&mut node),
        100
    );
}

#[test]
fn a_deleted_topic_is_closed_although_a_worker_holds_a_record() {
    let mut node = start();
    let (topic, other) = (
        create_topic(&mut node, "t", &[]),
        create_topic(&mut node, "u", &[]),
    );
    init_group(&mut node, topic, &[]);
    init_group(&mut node, other, &[]);
    // The fetch waits for both topics, so it stays in the other one's queue after it completes.
    let mut member = Member::connect(&mut node, "a", topic);
    member.wait_ms = 5000;
    let mut request = member.request(&[], 5);
    request.topics.push(fetch::FetchTopic {
        topic_id: other,
        ..request.topics[0].clone()
    });
    let sequence = node.send(member.connection, 1, &request);
    produce(&mut node, "t", 1);
    let response = node.response::<ShareFetchRequest>(member.connection, sequence, 1);
    assert_eq!(
        acquired_ranges(&Member::partition_data(&response.unwrap())),
        [(0, 0, 1)]
    );

    let hosted = node
        .parts
        .broker
        .partitions
        .hosted(TopicIdPartition::new(topic, 0));
    let log = Arc::downgrade(&hosted.unwrap());
    let request = DeleteTopicsRequest {
        topic_names: vec!["t".into()],
        timeout_ms: 1000,
        ..Default::default()
    };
    let connection = node.connect();
    assert_eq!(
        node.request(connection, 5, &request).responses[0].error_code,
        0
    );
    node.advance_ms(1000);
    assert_eq!(log.strong_count(), 0);
}

/// A quadratic handler needs many minutes for these requests.
#[test]
fn requests_with_very_many_topics_and_partitions_get_one_result_for_each() {
    const ELEMENT_COUNT: i32 = 50_000;
    let mut node = start();
    let unknown_topic_id = |number: i32| Uuid((1000 + number as u128).to_be_bytes());
    let topics = (0..ELEMENT_COUNT).map(|number| {
        (
            unknown_topic_id(number),
            0..if number == 0 { ELEMENT_COUNT } else { 1 },
        )
    });
    let mut member = Member::connect(&mut node, "a", Uuid::ONE);
    let mut request = member.request(&[], 5);
    let fetched = topics
        .clone()
        .map(|(topic_id, partitions)| fetch::FetchTopic {
            topic_id,
            partitions: partitions
                .map(|partition_index| fetch::FetchPartition {
                    partition_index,
                    ..Default::default()
                })
                .collect(),
        });
    request.topics = fetched.collect();
    let response = node.request(member.connection, 1, &request);
    let results = response
        .responses
        .iter()
        .map(|topic| topic.partitions.len());
    assert_eq!(results.sum::<usize>(), 2 * ELEMENT_COUNT as usize - 1);

    let acknowledged = topics
        .clone()
        .map(|(topic_id, _)| acknowledge::AcknowledgeTopic {
            topic_id,
            partitions: vec![Default::default()],
        });
    let request = ShareAcknowledgeRequest {
        group_id: Some(GROUP.into()),
        member_id: Some(member.id.clone()),
        share_session_epoch: 1,
        topics: acknowledged.collect(),
        ..Default::default()
    };
    assert_eq!(
        node.request(member.connection, 1, &request).responses.len(),
        ELEMENT_COUNT as usize
    );

    member.epoch = 2;
    let mut request = member.request(&[], 5);
    let forgotten = topics.map(|(topic_id, partitions)| fetch::ForgottenTopic {
        topic_id,
        partitions: partitions.collect(),
    });
    request.forgotten_topics_data = forgotten.collect();
    assert_eq!(
        node.request(member.connection, 1, &request).responses.len(),
        1
    );
}

#[test]
fn records_in_flight_do_not_count_toward_the_limit_of_a_fetch() {
    let mut node = start();
    let topic = create_topic(&mut node, "t", &[]);
    init_group(&mut node, topic, &[]);
    let mut member = Member::connect(&mut node, "a", topic);
    (0..8).for_each(|_| produce(&mut node, "t", 1));
    assert_eq!(member.fetch(&mut node, &[], 5), [(0, 4, 1)]);
    assert_eq!(member.acknowledge(&mut node, 0, 0, RELEASE), 0);
    assert_eq!(member.fetch(&mut node, &[], 3), [(0, 0, 2), (5, 6, 1)]);
}

#[test]
fn an_acknowledgement_of_the_largest_offset_is_rejected() {
    let mut node = start();
    let topic = create_topic(&mut node, "t", &[]);
    init_group(&mut node, topic, &[]);
    let mut member = Member::connect(&mut node, "a", topic);
    produce(&mut node, "t", 1);
    assert_eq!(member.fetch(&mut node, &[], 5), [(0, 0, 1)]);
    let error_code = member.acknowledge(&mut node, i64::MAX, i64::MAX, ACCEPT);
    assert_eq!(error_code, milena_base::ErrorCode::InvalidRequest.code());
}

/// Stores a start offset, and archived records together with the highest counts. Returns the write's error code.
fn store_state(node: &mut TestNode, topic: Uuid, start_offset: i64, archived: (i64, i64)) -> i16 {
    use write_share_group_state_request::{PartitionData, StateBatch, WriteStateData};
    let (connection, mut reset) = (node.connect(), initialize_state_request(topic));
    reset.topics[0].partitions[0].start_offset = start_offset;
    let response = node.request(connection, 0, &reset);
    assert_eq!(response.results[0].partitions[0].error_code, 0);
    let batch = StateBatch {
        first_offset: archived.0,
        last_offset: archived.1,
        delivery_state: 4,
        delivery_count: i16::MAX,
        ..Default::default()
    };
    let partition = PartitionData {
        state_epoch: 1,
        start_offset,
        delivery_complete_count: i32::MAX,
        dead_records: i64::MAX,
        state_batches: vec![batch],
        ..Default::default()
    };
    let request = WriteShareGroupStateRequest {
        group_id: GROUP.into(),
        topics: vec![WriteStateData {
            topic_id: topic,
            partitions: vec![partition],
        }],
    };
    node.request(connection, 1, &request).results[0].partitions[0].error_code
}

#[test]
fn offsets_at_the_ends_of_their_range_do_not_overflow() {
    use describe_share_group_offsets_request::{
        DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
    };
    const MAX: i64 = i64::MAX;
    const INVALID_REQUEST: i16 = 42;
    let group = DescribeShareGroupOffsetsRequestGroup {
        group_id: GROUP.into(),
        topics: Some(vec![DescribeShareGroupOffsetsRequestTopic {
            topic_name: "t".into(),
            partitions: vec![0],
        }]),
    };
    let describe = DescribeShareGroupOffsetsRequest {
        groups: vec![group],
    };
    for (start, archived, error, acquired) in [
        (0, (1, MAX), INVALID_REQUEST, vec![(0, 2, 1)]),
        (0, (i64::MIN, 1), INVALID_REQUEST, vec![(0, 2, 1)]),
        (0, (0, MAX - 1), 0, vec![]),
        (i64::MIN, (1, MAX - 1), 0, vec![(0, 0, 1)]),
        (-2, (0, 0), 0, vec![(1, 2, 1)]),
        (MAX, (MAX - 1, MAX - 1), 0, vec![]),
    ] {
        let mut node = start_with(
            "share.coordinator.snapshot.update.records.per.snapshot=1\n\
             offsets.topic.replication.factor=1\noffsets.topic.num.partitions=1",
        );
        let topic = create_topic(&mut node, "t", &[]);
        init_group(&mut node, topic, &[]);
        produce(&mut node, "t", 3);
        assert_eq!(store_state(&mut node, topic, start, archived), error);
        let connection = node.connect();
        // The offsets topic is created on first lookup.
        let find = FindCoordinatorRequest {
            coordinator_keys: vec![GROUP.into()],
            ..Default::default()
        };
        node.request(connection, 6, &find);
        node.advance_ms(1000);
        let response = node.request(connection, 1, &describe);
        let described = &response.groups[0].topics[0].partitions[0];
        assert_eq!((described.error_code, described.start_offset), (0, start));
        let mut member = Member::connect(&mut node, "a", topic);
        let fetched = member.fetch(&mut node, &[], 5);
        assert_eq!(fetched, acquired, "{start} {archived:?}");
        for (first, last, _) in fetched {
            assert_eq!(member.acknowledge(&mut node, first, last, REJECT), 0);
        }
    }
}
