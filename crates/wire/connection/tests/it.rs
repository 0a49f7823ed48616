//! Tests the server side of a connection at the wire level.

use std::assert_matches;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use milena_base::Instant;
use milena_connection::{
    Connection, Frame, FramePart, IncomingRequest, Limits, NextConnectionStep, ProduceBacklog,
    ProtocolError, Reply, call,
};
use milena_protocol::produce_request::{PartitionProduceData, TopicProduceData};
use milena_protocol::{
    ApiKey, ApiVersionsRequest, FetchRequest, HeartbeatRequest, HeartbeatResponse,
    ListOffsetsRequest, MetadataRequest, MetadataResponse, ProduceRequest, Records, Request,
};

/// A request begins with four bytes of length, two of the API key, and two of the version.
const VERSION_LOW_BYTE: usize = 7;

fn new_connection() -> Connection {
    Connection::new(Limits::default(), ProduceBacklog::default())
}

fn supports(api: ApiKey, version: i16) -> bool {
    api.has_version(version)
}

fn send<R: Request>(connection: &mut Connection, request: &R, version: i16, correlation_id: i32) {
    let bytes = call::encode(request, version, correlation_id, Some("me".into())).unwrap();
    connection.read_buffer().put_slice(&bytes);
}

fn next_request(connection: &mut Connection) -> Option<IncomingRequest> {
    connection.next_request(supports)
}

fn next_sent_bytes(connection: &mut Connection) -> Option<Bytes> {
    let frame = connection.poll_transmit()?;
    let bytes = frame.parts.iter().flat_map(|part| match part {
        FramePart::Bytes(bytes) => bytes.to_vec(),
        FramePart::Slice(slice) => slice.read().unwrap(),
    });
    Some(bytes.collect())
}

#[test]
fn a_request_round_trips() {
    let mut connection = new_connection();
    send(&mut connection, &MetadataRequest::default(), 12, 7);
    let incoming = next_request(&mut connection).unwrap();
    assert_eq!((incoming.api, incoming.version), (ApiKey::Metadata, 12));
    assert_eq!(incoming.client_id.as_deref(), Some("me"));
    let body = MetadataResponse::default();
    let frame =
        Frame::response(incoming.api, 12, incoming.correlation_id, &body, Vec::new()).unwrap();
    connection.complete(incoming.sequence, Some(frame));
    let bytes = next_sent_bytes(&mut connection).unwrap();
    assert_eq!(
        bytes.len(),
        4 + i32::from_be_bytes(bytes[..4].try_into().unwrap()) as usize
    );
    let response = bytes.slice(4..);
    assert_eq!(call::correlation_id(&response), Some(7));
    assert_eq!(call::decode::<MetadataRequest>(response, 12), Ok(body));
}

#[test]
fn later_requests_overtake_a_waiting_fetch_and_responses_stay_ordered() {
    let mut connection = new_connection();
    send(&mut connection, &FetchRequest::default(), 12, 1);
    send(&mut connection, &HeartbeatRequest::default(), 4, 2);
    send(&mut connection, &HeartbeatRequest::default(), 4, 3);
    let fetch = next_request(&mut connection).unwrap();
    let heartbeat = next_request(&mut connection).unwrap();
    assert!(
        next_request(&mut connection).is_none(),
        "a waiting heartbeat is not passed"
    );
    let response = |incoming: &IncomingRequest| {
        let body = HeartbeatResponse::default();
        Frame::response(ApiKey::Heartbeat, 4, incoming.correlation_id, &body, vec![]).ok()
    };
    connection.complete(heartbeat.sequence, response(&heartbeat));
    assert!(
        next_sent_bytes(&mut connection).is_none(),
        "the fetch comes first"
    );
    let last = next_request(&mut connection).unwrap();
    connection.complete(last.sequence, None);
    connection.complete(fetch.sequence, response(&fetch));
    for correlation_id in [1, 2] {
        let bytes = next_sent_bytes(&mut connection).unwrap();
        assert_eq!(call::correlation_id(&bytes[4..]), Some(correlation_id));
    }
    assert!(
        next_sent_bytes(&mut connection).is_none(),
        "nothing is sent for the last"
    );
    assert_eq!(connection.requests_in_flight(), 0);
}

#[test]
fn offsets_are_listed_only_after_an_earlier_fetch_is_complete() {
    let mut connection = new_connection();
    send(&mut connection, &FetchRequest::default(), 12, 1);
    send(&mut connection, &ListOffsetsRequest::default(), 7, 2);
    let fetch = next_request(&mut connection).unwrap();
    connection.set_reply(fetch.sequence, Reply::Parked);
    assert!(next_request(&mut connection).is_none());
    assert_matches!(connection.next_step(), NextConnectionStep::Wait);

    connection.complete(fetch.sequence, None);
    assert_matches!(connection.next_step(), NextConnectionStep::Execute);
    assert_eq!(
        next_request(&mut connection).unwrap().api,
        ApiKey::ListOffsets
    );
}

#[test]
fn an_unknown_api_closes_the_connection_but_an_unknown_api_versions_version_does_not() {
    let mut connection = new_connection();
    let mut bytes = call::encode(&ApiVersionsRequest::default(), 0, 9, None)
        .unwrap()
        .to_vec();
    bytes[VERSION_LOW_BYTE] = 99;
    connection.read_buffer().put_slice(&bytes);
    let incoming = next_request(&mut connection).unwrap();
    assert!(incoming.unsupported_version);
    assert_eq!(incoming.correlation_id, 9);

    for (key, version) in [(1000i16, 0i16), (3, 99), (-1, 0), (4, 0)] {
        let mut connection = new_connection();
        let mut bytes = vec![0, 0, 0, 10];
        bytes.extend(key.to_be_bytes());
        bytes.extend(version.to_be_bytes());
        bytes.extend([0, 0, 0, 1, 0xff, 0xff]);
        connection.read_buffer().put_slice(&bytes);
        assert!(next_request(&mut connection).is_none());
        assert_eq!(
            connection.close_reason(),
            Some(&ProtocolError::Api { key, version })
        );
    }
}

#[test]
fn a_removed_version_is_reported_with_its_client() {
    let long = "x".repeat(1000);
    for (client_id, shown) in [
        ("a\nb", r#""a\nb""#),
        (&long, &format!("{:?}", &long[..200])),
    ] {
        let mut connection = new_connection();
        let buffer = connection.read_buffer();
        buffer.put_i32(10 + client_id.len() as i32);
        buffer.put_slice(&[0, 1, 0, 3, 0, 0, 0, 1]);
        buffer.put_i16(client_id.len() as i16);
        buffer.put_slice(client_id.as_bytes());
        assert!(next_request(&mut connection).is_none());
        let reason = connection.close_reason().unwrap().to_string();
        let expected =
            format!("client {shown} sent Fetch version 3, but the lowest supported version is 4.");
        assert!(reason.starts_with(&expected), "{reason}");
    }
}

#[test]
fn a_truncated_header_is_rejected() {
    for length in 0..12usize {
        let mut connection = new_connection();
        let header = [0, 3, 0, 12, 0, 0, 0, 1, 0, 5, b'a', b'b'];
        connection.read_buffer().put_u32(length as u32);
        connection.read_buffer().put_slice(&header[..length]);
        assert!(next_request(&mut connection).is_none());
        let close_reason = connection.close_reason();
        assert_matches!(
            close_reason,
            Some(ProtocolError::Header(_)),
            "{length}: {close_reason:?}"
        );
    }
}

#[test]
fn a_throttled_client_gets_responses_but_is_not_read() {
    let mut connection = new_connection();
    for id in 0..4 {
        send(&mut connection, &FetchRequest::default(), 12, id);
    }
    let [first, second] = [(); 2].map(|()| next_request(&mut connection).unwrap());
    let response = |throttle_time| {
        Some(heartbeat_frame(1).with_throttle_time(Duration::from_millis(throttle_time)))
    };
    connection.complete(first.sequence, response(300));
    assert!(
        next_sent_bytes(&mut connection).is_some(),
        "the answer leaves at once"
    );
    assert!(connection.is_muted() && !connection.accepts_input());
    assert!(next_request(&mut connection).is_none());
    let mut remaining = |at| {
        connection
            .remaining_mute_time(Instant::from_millis(at))
            .as_millis()
    };
    assert_eq!([remaining(1000), remaining(1200)], [300, 100]);
    // An in-flight response has a shorter throttle time; the longer one applies.
    connection.complete(second.sequence, response(50));
    let mut remaining = |at| {
        connection
            .remaining_mute_time(Instant::from_millis(at))
            .as_millis()
    };
    assert_eq!([remaining(1200), remaining(1300)], [100, 0]);
    let third = next_request(&mut connection).unwrap();
    connection.set_reply(third.sequence, Reply::NoResponse(Duration::from_secs(1)));
    assert!(
        next_request(&mut connection).is_none(),
        "also without an answer"
    );
}

#[test]
fn requests_beyond_the_limit_become_available_once_responses_are_sent() {
    let limits = Limits {
        requests_in_flight_max: 2,
        ..Limits::default()
    };
    let mut connection = Connection::new(limits, ProduceBacklog::default());
    for id in 0..3 {
        send(&mut connection, &MetadataRequest::default(), 12, id);
    }
    for _ in 0..2 {
        let incoming = next_request(&mut connection).unwrap();
        connection.complete(incoming.sequence, Some(heartbeat_frame(0)));
    }
    assert_eq!(connection.next_step(), NextConnectionStep::Wait);
    assert!(next_request(&mut connection).is_none());
    while connection.poll_transmit().is_some() {}
    // No bytes have arrived since, so this is the only indication of another request.
    assert_eq!(connection.next_step(), NextConnectionStep::Execute);
    assert!(next_request(&mut connection).is_some());
    assert_eq!(connection.next_step(), NextConnectionStep::Wait);
}

/// Sends three requests. The second is parked, and `close` makes the third close the connection.
fn check_responses_before_close(close: impl FnOnce(&mut Connection)) {
    let mut connection = new_connection();
    send(&mut connection, &MetadataRequest::default(), 12, 1);
    let first = next_request(&mut connection).unwrap();
    connection.set_reply(first.sequence, Reply::Now(heartbeat_frame(1)));
    send(&mut connection, &FetchRequest::default(), 12, 2);
    let parked = next_request(&mut connection).unwrap();
    connection.set_reply(parked.sequence, Reply::Parked);
    close(&mut connection);
    send(&mut connection, &MetadataRequest::default(), 12, 4);
    assert!(
        next_request(&mut connection).is_none(),
        "nothing is begun behind it"
    );
    assert!(!connection.accepts_input());
    let correlation_of = |bytes: Option<Bytes>| call::correlation_id(&bytes?[4..]);
    assert_eq!(correlation_of(next_sent_bytes(&mut connection)), Some(1));
    assert_eq!(correlation_of(next_sent_bytes(&mut connection)), None);
    assert_ne!(
        connection.next_step(),
        NextConnectionStep::Close,
        "the second is not answered yet"
    );
    connection.complete(parked.sequence, Some(heartbeat_frame(2)));
    assert_ne!(
        connection.next_step(),
        NextConnectionStep::Close,
        "its answer is not taken yet"
    );
    assert_eq!(correlation_of(next_sent_bytes(&mut connection)), Some(2));
    assert_eq!(correlation_of(next_sent_bytes(&mut connection)), None);
    assert_eq!(connection.next_step(), NextConnectionStep::Close);
    assert!(connection.close_reason().is_some());
}

fn heartbeat_frame(correlation_id: i32) -> Frame {
    let body = HeartbeatResponse::default();
    Frame::response(ApiKey::Heartbeat, 4, correlation_id, &body, vec![]).unwrap()
}

#[test]
fn a_request_that_closes_the_connection_does_not_drop_earlier_responses() {
    check_responses_before_close(|connection| {
        send(connection, &ProduceRequest::default(), 9, 3);
        let failing_request = next_request(connection).unwrap();
        connection.set_reply(failing_request.sequence, Reply::Close("it failed".into()));
    });
    check_responses_before_close(|connection| {
        let mut unsupported = call::encode(&MetadataRequest::default(), 12, 3, None)
            .unwrap()
            .to_vec();
        unsupported[VERSION_LOW_BYTE] = 99;
        connection.read_buffer().put_slice(&unsupported);
        assert!(next_request(connection).is_none());
    });
    check_responses_before_close(|connection| {
        connection.read_buffer().put_i32(-1); // the length of a frame
        assert!(next_request(connection).is_none());
    });
}

#[test]
fn requests_received_before_a_half_close_get_responses() {
    let mut connection = new_connection();
    send(&mut connection, &HeartbeatRequest::default(), 4, 1);
    send(&mut connection, &HeartbeatRequest::default(), 4, 2);
    connection.read_buffer().put_slice(&[0, 0]); // the beginning of a third
    connection.close_input();
    for correlation_id in [1, 2] {
        assert_ne!(connection.next_step(), NextConnectionStep::Close);
        assert!(!connection.accepts_input());
        let incoming = next_request(&mut connection).unwrap();
        assert_eq!(incoming.correlation_id, correlation_id);
        connection.set_reply(
            incoming.sequence,
            Reply::Now(heartbeat_frame(correlation_id)),
        );
        assert_ne!(connection.next_step(), NextConnectionStep::Close);
        assert!(next_sent_bytes(&mut connection).is_some());
    }
    assert_eq!(connection.next_step(), NextConnectionStep::Close);
    assert_eq!(connection.close_reason(), None);
}

#[test]
fn api_versions_closes_a_connection_that_accepts_no_requests() {
    let mut connection = new_connection();
    send(&mut connection, &ApiVersionsRequest::default(), 3, 1);
    assert!(connection.next_request(|_, _| false).is_none());
    assert_eq!(connection.next_step(), NextConnectionStep::Close);
}

#[test]
fn a_throttled_client_finishes_only_the_request_that_holds_memory() {
    let mut connection = new_connection();
    for id in 0..3 {
        send(&mut connection, &ProduceRequest::default(), 9, id);
    }
    let first = next_request(&mut connection).unwrap();
    connection.set_reply(first.sequence, Reply::NoResponse(Duration::from_secs(1)));
    assert!(!connection.accepts_input());
    connection.set_has_reservation(true);
    assert!(connection.accepts_input() && next_request(&mut connection).is_some());
    assert!(!connection.accepts_input() && next_request(&mut connection).is_none());
}

#[test]
fn requests_between_brokers_do_not_wait_for_each_others_replication() {
    fn executed<R: Request + Default>(version: i16) -> usize {
        let mut connection = new_connection();
        (0..3).for_each(|id| send(&mut connection, &R::default(), version, id));
        std::iter::from_fn(|| next_request(&mut connection)).count()
    }
    assert_eq!(executed::<milena_protocol::WriteTxnMarkersRequest>(1), 3);
    assert_eq!(
        executed::<milena_protocol::WriteShareGroupStateRequest>(0),
        3
    );
    assert_eq!(executed::<milena_protocol::EnvelopeRequest>(0), 3);
    assert_eq!(executed::<milena_protocol::AddPartitionsToTxnRequest>(4), 3);
    assert_eq!(executed::<milena_protocol::AddPartitionsToTxnRequest>(3), 1);
}

/// Executes and parks a Produce request without a producer id, and returns its sequence.
fn park_produce(connection: &mut Connection, record_bytes: usize) -> u64 {
    park_as(connection, record_bytes, Reply::Parked)
}

fn park_as(connection: &mut Connection, record_bytes: usize, reply: Reply) -> u64 {
    let topic = TopicProduceData {
        partition_data: vec![PartitionProduceData {
            index: 0,
            records: Some(Records::Bytes(vec![0; record_bytes].into())),
        }],
        ..Default::default()
    };
    let request = ProduceRequest {
        topic_data: vec![topic],
        ..Default::default()
    };
    send(connection, &request, 9, 0);

    let sequence = next_request(connection).unwrap().sequence;
    connection.set_reply(sequence, reply);
    sequence
}

/// Parks as many requests as the connection admits, responds to them, and returns their number.
fn requests_in_one_round_trip(connection: &mut Connection, record_bytes: usize) -> usize {
    let mut parked = Vec::new();
    while connection.accepts_requests() {
        parked.push(park_produce(connection, record_bytes));
    }

    for sequence in &parked {
        connection.set_reply(*sequence, Reply::Now(heartbeat_frame(0)));
        connection.poll_transmit().unwrap();
    }
    assert!(connection.is_idle());
    parked.len()
}

#[test]
fn without_idempotence_only_small_produce_requests_share_a_round_trip() {
    let mut connection = new_connection();
    for (record_bytes, expected) in [
        (100, 100),
        (5_000, 4),
        (16_000, 2),
        (16_384, 1),
        (300_000, 1),
    ] {
        let admitted = [(); 3].map(|()| requests_in_one_round_trip(&mut connection, record_bytes));
        assert_eq!(admitted, [expected; 3], "{record_bytes} bytes");
    }
}

#[test]
fn a_response_for_a_quiet_topic_admits_no_second_large_request() {
    let mut connection = new_connection();
    let small = park_produce(&mut connection, 100);
    let large = park_produce(&mut connection, 300_000);

    connection.set_reply(small, Reply::Now(heartbeat_frame(0)));
    connection.poll_transmit().unwrap();
    assert!(!connection.accepts_requests());

    connection.set_reply(large, Reply::Now(heartbeat_frame(0)));
    connection.poll_transmit().unwrap();
    assert!(connection.accepts_requests());
}

#[test]
fn the_response_to_a_large_produce_request_is_sent_before_the_next_request_is_executed() {
    let mut connection = new_connection();
    let sequence = park_produce(&mut connection, 20_000);

    connection.set_reply(sequence, Reply::Now(heartbeat_frame(0)));
    assert!(!connection.accepts_requests());

    connection.poll_transmit().unwrap();
    assert!(connection.accepts_requests());
}

/// Parks idempotent requests for as long as the connection admits them, and returns their sequences.
fn fill_backlog(connection: &mut Connection, record_bytes: usize) -> Vec<u64> {
    let mut parked = Vec::new();
    while connection.accepts_requests() {
        parked.push(park_as(connection, record_bytes, Reply::ParkedIdempotent));
    }
    parked
}

fn connection_of(backlog: &ProduceBacklog) -> Connection {
    Connection::new(Limits::default(), backlog.clone())
}

#[test]
fn idempotent_requests_overlap_up_to_one_replica_fetch() {
    for (replica_fetch_bytes, expected) in [(0, 1), (250_000, 3), (1 << 20, 11), (64 << 20, 11)] {
        let mut connection = connection_of(&ProduceBacklog::new(replica_fetch_bytes));
        assert_eq!(fill_backlog(&mut connection, 100_000).len(), expected);
    }
}

#[test]
fn a_full_backlog_reduces_other_connections_to_one_request() {
    let backlog = ProduceBacklog::default();
    let mut stalled = connection_of(&backlog);
    fill_backlog(&mut stalled, 100_000);

    let mut other = connection_of(&backlog);
    for _ in 0..3 {
        let [sequence] = fill_backlog(&mut other, 5_000)[..] else {
            panic!("requests have overlapped");
        };
        other.set_reply(sequence, Reply::Now(heartbeat_frame(0)));
        assert!(!other.accepts_requests(), "the response is sent first");
        other.poll_transmit().unwrap();
    }

    // The requests of a quiet producer still overlap.
    assert!(fill_backlog(&mut other, 100).len() > 10);
}

#[test]
fn a_flood_of_small_producers_gets_no_overlap_of_its_own() {
    let backlog = ProduceBacklog::default();
    let mut flood = Vec::from_iter((0..400).map(|_| connection_of(&backlog)));
    let parked = Vec::from_iter(flood.iter_mut().map(|it| fill_backlog(it, 1_000).len()));
    assert_eq!(parked[399], 1);
    assert!(backlog.bytes() < (1 << 20) + 400 * 1_100);

    // The guarantee returns with the end of that flood, although a large one has begun.
    drop(flood);
    let mut stalled = connection_of(&backlog);
    fill_backlog(&mut stalled, 100_000);
    assert!(fill_backlog(&mut connection_of(&backlog), 100).len() > 10);
}

#[test]
fn a_request_that_holds_memory_is_executed_although_the_backlog_has_filled() {
    let backlog = ProduceBacklog::default();
    let mut reading = connection_of(&backlog);
    park_as(&mut reading, 100_000, Reply::ParkedIdempotent);
    reading.set_has_reservation(true);

    let mut stalled = connection_of(&backlog);
    fill_backlog(&mut stalled, 100_000);

    assert_eq!(fill_backlog(&mut reading, 100_000).len(), 1);
}

#[test]
fn the_backlog_returns_to_zero_however_requests_end() {
    let backlog = ProduceBacklog::default();
    let mut connection = connection_of(&backlog);
    let parked = fill_backlog(&mut connection, 100_000);
    let full = backlog.bytes();

    connection.set_reply(parked[0], Reply::Now(heartbeat_frame(0)));
    connection.poll_transmit().unwrap();
    assert_eq!(backlog.bytes(), full / 11 * 10);

    // One response is complete but unsent, one request closes the connection, and the others still wait.
    connection.set_reply(parked[1], Reply::Now(heartbeat_frame(0)));
    connection.set_reply(parked[2], Reply::Close("test".into()));
    drop(connection);
    assert_eq!(backlog.bytes(), 0);
}
