//! Tests a link against a manually driven peer. Calls are identified by numbers.

use std::assert_matches;

use milena_protocol::api_versions_response::ApiVersion;
use milena_protocol::{
    ApiVersionsResponse, HeartbeatRequest, HeartbeatResponse, Message, MetadataRequest,
    ProduceRequest, RequestHeader, SaslAuthenticateResponse, SaslHandshakeResponse,
};

use super::*;
use crate::{BlockingLoginWork, Frame, FramePart, LoginStep};

const SECOND: Duration = Duration::from_secs(1);

fn at_second(second: u64) -> Instant {
    Instant::ZERO + SECOND * second as u32
}

fn options() -> LinkOptions {
    LinkOptions {
        calls_max: 3,
        setup_timeout: 10 * SECOND,
        backoff_min: SECOND,
        backoff_max: 4 * SECOND,
        idle_timeout: 60 * SECOND,
        ..LinkOptions::default()
    }
}

fn heartbeat_call(call_id: u32, deadline: Instant) -> Call<u32> {
    Call {
        request: Box::new(HeartbeatRequest::default()),
        version_max: i16::MAX,
        deadline,
        waiter: Some(call_id),
    }
}

/// An ApiVersions response with one version per API.
fn api_versions_response(apis: &[(ApiKey, i16)]) -> ApiVersionsResponse {
    let api = |(api, version): &(ApiKey, i16)| ApiVersion {
        api_key: api.code(),
        min_version: *version,
        max_version: *version,
    };
    ApiVersionsResponse {
        api_keys: apis.iter().map(api).collect(),
        ..ApiVersionsResponse::default()
    }
}

/// A link with its peer's side of the wire.
struct Harness(Link<u32>);

impl Harness {
    /// A connected link whose peer supports these versions.
    fn open(apis: &[(ApiKey, i16)]) -> Harness {
        let mut harness = Harness(Link::new(options(), None));
        harness.0.on_connected(at_second(0));
        let header = harness.next_header();
        assert_eq!(header.request_api_key, ApiKey::ApiVersions.code());
        harness.respond(&header, &api_versions_response(apis), at_second(0));
        assert_eq!(harness.poll_actions(at_second(0)), ["opened"]);
        harness
    }

    /// The header of the next request that the peer gets.
    fn next_header(&mut self) -> RequestHeader {
        self.next_request().expect("a request").0
    }

    fn next_request(&mut self) -> Option<(RequestHeader, Bytes)> {
        let frame = self.0.poll_transmit()?;
        let request = call::parse_request(frame.slice(4..)).expect("a header");
        request.map(|(_, header, body)| (header, body))
    }

    fn respond<M: Message>(&mut self, header: &RequestHeader, body: &M, now: Instant) {
        let bytes = response_bytes(header, body);
        self.0.buffer().extend_from_slice(&bytes);
        self.0.on_bytes_received(now);
    }

    /// All pending actions of the link, as text.
    fn poll_actions(&mut self, now: Instant) -> Vec<String> {
        let mut events = Vec::new();
        while let Some(action) = self.0.poll(now) {
            events.push(self.describe_action(action, now));
        }
        events
    }

    fn describe_action(&mut self, action: Action<u32>, now: Instant) -> String {
        match action {
            Action::Connect => "connect".to_owned(),
            Action::Opened(_) => "opened".to_owned(),
            Action::RunLoginStep(work) => {
                self.0.resume_login(work.run(), now);
                "ran an external login step".to_owned()
            }
            Action::Response(call_id, Ok(_)) => format!("{call_id} answered"),
            Action::Response(call_id, Err(reason)) => format!("{call_id} {reason:?}"),
            Action::Close(reason) => format!("close: {reason}"),
        }
    }
}

fn response_bytes<M: Message>(header: &RequestHeader, body: &M) -> Vec<u8> {
    let api = ApiKey::from_code(header.request_api_key).expect("it was asked");
    let version = header.request_api_version;
    let id = header.correlation_id;
    let frame = Frame::response(api, version, id, body, Vec::new()).expect("it has a form");
    let bytes = frame.parts.into_iter().map(|part| match part {
        FramePart::Bytes(bytes) => bytes,
        FramePart::Slice(_) => panic!("there is no file here"),
    });
    bytes.flatten().collect()
}

#[test]
fn a_call_connects_negotiates_versions_and_gets_its_response() {
    let mut harness = Harness(Link::new(options(), None));
    assert_eq!(harness.poll_actions(at_second(0)), [""; 0]);
    harness
        .0
        .call(heartbeat_call(1, at_second(30)), at_second(0));
    assert_eq!(harness.poll_actions(at_second(0)), ["connect"]);
    harness.0.on_connected(at_second(0));
    let header = harness.next_header();
    assert!(
        harness.next_request().is_none(),
        "no call before the versions"
    );
    harness.respond(
        &header,
        &api_versions_response(&[(ApiKey::Heartbeat, 3)]),
        at_second(0),
    );
    let header = harness.next_header();
    assert_eq!(header.request_api_version, 3, "the highest common version");
    harness.respond(&header, &HeartbeatResponse::default(), at_second(0));
    assert_eq!(harness.poll_actions(at_second(0)), ["opened", "1 answered"]);
}

#[test]
fn api_versions_is_retried_in_the_version_of_an_older_peer() {
    let mut harness = Harness(Link::new(options(), None));
    harness.0.on_connected(at_second(0));
    let mut header = harness.next_header();
    assert_eq!(header.request_api_version, 4);
    header.request_api_version = 0; // The version of such a response.
    let unsupported = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: vec![ApiVersion {
            api_key: ApiKey::ApiVersions.code(),
            min_version: 0,
            max_version: 2,
        }],
        ..ApiVersionsResponse::default()
    };
    harness.respond(&header, &unsupported, at_second(0));
    let header = harness.next_header();
    assert_eq!(header.request_api_version, 2);
    harness.respond(
        &header,
        &api_versions_response(&[(ApiKey::Heartbeat, 1)]),
        at_second(0),
    );
    assert_eq!(harness.poll_actions(at_second(0)), ["opened"]);
}

#[test]
fn an_out_of_order_response_closes_the_connection() {
    let mut harness = Harness::open(&[(ApiKey::Heartbeat, 4)]);
    harness
        .0
        .call(heartbeat_call(1, at_second(30)), at_second(0));
    harness
        .0
        .call(heartbeat_call(2, at_second(30)), at_second(0));
    let _first = harness.next_header();
    let second = harness.next_header();
    harness.respond(&second, &HeartbeatResponse::default(), at_second(1));
    let events = [
        "close: it sent correlation id 2, but 1 was expected",
        "1 Unreachable",
        "2 Unreachable",
    ];
    assert_eq!(harness.poll_actions(at_second(1)), events);
}

#[test]
fn a_request_timeout_closes_the_connection() {
    let mut harness = Harness::open(&[(ApiKey::Heartbeat, 4)]);
    harness
        .0
        .call(heartbeat_call(1, at_second(5)), at_second(0));
    harness
        .0
        .call(heartbeat_call(2, at_second(30)), at_second(0));
    assert_eq!(harness.0.deadline(), at_second(5));
    assert_eq!(harness.poll_actions(at_second(4)), [""; 0]);
    let events = [
        "close: it did not respond in time",
        "1 TimedOut",
        "2 Unreachable",
    ];
    assert_eq!(harness.poll_actions(at_second(5)), events);
}

#[test]
fn an_unsent_call_times_out_without_closing_the_connection() {
    let mut harness = Harness(Link::new(options(), None));
    harness
        .0
        .call(heartbeat_call(1, at_second(7)), at_second(5));
    harness
        .0
        .call(heartbeat_call(2, at_second(9)), at_second(5));
    assert_eq!(harness.poll_actions(at_second(6)), ["connect"]);
    assert_eq!(harness.poll_actions(at_second(7)), ["1 TimedOut"]);
    assert_eq!(harness.0.deadline(), at_second(9));
}

#[test]
fn a_full_queue_rejects_calls() {
    let mut harness = Harness::open(&[(ApiKey::Heartbeat, 4)]);
    for call_id in 1..=4 {
        harness
            .0
            .call(heartbeat_call(call_id, at_second(30)), at_second(0));
    }
    assert_eq!(harness.poll_actions(at_second(0)), ["4 Overloaded"]);
    let header = harness.next_header();
    harness.respond(&header, &HeartbeatResponse::default(), at_second(0));
    harness
        .0
        .call(heartbeat_call(5, at_second(30)), at_second(0));
    assert_eq!(harness.poll_actions(at_second(0)), ["1 answered"]);
}

#[test]
fn a_produce_without_a_response_can_be_between_two_calls() {
    let mut harness = Harness::open(&[(ApiKey::Heartbeat, 4), (ApiKey::Produce, 9)]);
    harness
        .0
        .call(heartbeat_call(1, at_second(30)), at_second(0));
    let produce = ProduceRequest::default();
    let sent = harness
        .0
        .send(&produce, i16::MAX, at_second(30), None, at_second(0));
    assert_eq!(sent.ok(), Some(9));
    harness
        .0
        .call(heartbeat_call(2, at_second(30)), at_second(0));
    let header = [(); 3].map(|()| harness.next_header());
    for header in [&header[0], &header[2]] {
        harness.respond(header, &HeartbeatResponse::default(), at_second(0));
    }
    assert_eq!(
        harness.poll_actions(at_second(0)),
        ["1 answered", "2 answered"]
    );
}

#[test]
fn frames_may_arrive_in_any_fragments() {
    let mut harness = Harness::open(&[(ApiKey::Heartbeat, 4)]);
    harness
        .0
        .call(heartbeat_call(1, at_second(30)), at_second(0));
    harness
        .0
        .call(heartbeat_call(2, at_second(30)), at_second(0));
    let header = [harness.next_header(), harness.next_header()];
    let bytes = header.map(|header| response_bytes(&header, &HeartbeatResponse::default()));
    let mut events = Vec::new();
    for byte in bytes.concat() {
        harness.0.buffer().extend_from_slice(&[byte]);
        harness.0.on_bytes_received(at_second(0));
        events.extend(harness.poll_actions(at_second(0)));
    }
    assert_eq!(events, ["1 answered", "2 answered"]);
}

#[test]
#[cfg_attr(debug_assertions, should_panic(expected = "request cannot be encoded"))]
fn a_call_that_cannot_be_encoded_is_reported_as_a_bug() {
    let mut harness = Harness::open(&[(ApiKey::Heartbeat, 2)]);
    let mut call = heartbeat_call(1, at_second(30));
    call.request = Box::new(HeartbeatRequest {
        group_instance_id: Some("from version 3".into()),
        ..HeartbeatRequest::default()
    });
    harness.0.call(call, at_second(0));
    assert_eq!(harness.poll_actions(at_second(0)), ["1 Unencodable"]);
}

#[test]
fn an_unsupported_request_is_not_sent() {
    let mut harness = Harness::open(&[(ApiKey::Metadata, 12)]);
    harness
        .0
        .call(heartbeat_call(1, at_second(30)), at_second(0));
    assert_eq!(harness.poll_actions(at_second(0)), ["1 UnsupportedVersion"]);
    let metadata = MetadataRequest::default();
    let sent = harness
        .0
        .send(&metadata, 11, at_second(30), Some(2), at_second(0));
    assert_matches!(sent, Err(SendError::Unsupported), "12 is too high");
    assert!(harness.next_request().is_none());
}

#[test]
fn the_backoff_doubles_until_a_connection_is_open() {
    let mut harness = Harness(Link::new(options(), None));
    let mut now = 0;
    for backoff_seconds in [1, 2, 4, 4] {
        harness
            .0
            .call(heartbeat_call(1, at_second(100)), at_second(now));
        assert_eq!(harness.poll_actions(at_second(now)), ["connect"]);
        harness
            .0
            .on_disconnected(CallError::Refused, at_second(now));
        assert_eq!(harness.poll_actions(at_second(now)), ["1 Refused"]);
        harness
            .0
            .call(heartbeat_call(2, at_second(now)), at_second(now));
        assert_eq!(
            harness.poll_actions(at_second(now)),
            ["2 TimedOut"],
            "it waits for the pause"
        );
        now += backoff_seconds;
    }
    harness
        .0
        .call(heartbeat_call(3, at_second(100)), at_second(now));
    assert_eq!(harness.poll_actions(at_second(now)), ["connect"]);
    harness.0.on_connected(at_second(now));
    let header = harness.next_header();
    harness.respond(&header, &api_versions_response(&[]), at_second(now));
    harness
        .0
        .on_disconnected(CallError::Unreachable, at_second(now));
    harness.poll_actions(at_second(now));
    harness
        .0
        .call(heartbeat_call(4, at_second(100)), at_second(now));
    assert_eq!(harness.0.deadline(), at_second(now + 1));
}

#[test]
fn an_idle_connection_is_closed() {
    let mut harness = Harness::open(&[(ApiKey::Heartbeat, 4)]);
    harness
        .0
        .call(heartbeat_call(1, at_second(300)), at_second(5));
    let header = harness.next_header();
    assert_eq!(
        harness.poll_actions(at_second(200)),
        [""; 0],
        "an answer is awaited"
    );
    harness.respond(&header, &HeartbeatResponse::default(), at_second(200));
    assert_eq!(harness.poll_actions(at_second(259)), ["1 answered"]);
    assert_eq!(
        harness.poll_actions(at_second(260)),
        ["close: the connection was idle for too long"]
    );
    assert_eq!(harness.0.deadline(), Instant::NEVER);
    harness
        .0
        .call(heartbeat_call(2, at_second(300)), at_second(260));
    assert_eq!(
        harness.poll_actions(at_second(260)),
        ["connect"],
        "without a pause"
    );
}

/// A toy mechanism in which the server asks for a colour.
struct ToyMechanism;

impl Login for ToyMechanism {
    fn mechanism(&self) -> &str {
        "COLOUR"
    }

    fn step(&mut self, challenge: Option<&[u8]>, _: Instant) -> Result<LoginStep, String> {
        match challenge {
            None => Ok(LoginStep::Send("hello".into())),
            Some(b"which colour?") => Ok(LoginStep::Send("blue".into())),
            Some(b"welcome") => Ok(LoginStep::Done),
            Some(_) => Err("this is not our server".into()),
        }
    }
}

impl Harness {
    /// The peer's part of the exchange.
    fn accept_login(&mut self, now: Instant) {
        let header = self.next_header();
        assert_eq!(header.request_api_key, ApiKey::SaslHandshake.code());
        self.respond(&header, &SaslHandshakeResponse::default(), now);
        for (message, challenge, session_lifetime_ms) in
            [("hello", "which colour?", 0), ("blue", "welcome", 100_000)]
        {
            let (header, body) = self.next_request().expect("a message of the mechanism");
            assert_eq!(header.request_api_key, ApiKey::SaslAuthenticate.code());
            assert!(body.windows(message.len()).any(|w| w == message.as_bytes()));
            let response = SaslAuthenticateResponse {
                auth_bytes: challenge.into(),
                session_lifetime_ms,
                ..SaslAuthenticateResponse::default()
            };
            self.respond(&header, &response, now);
        }
    }

    fn with_login() -> Harness {
        let mut harness = Harness(Link::new(options(), Some(Box::new(ToyMechanism))));
        harness
            .0
            .call(heartbeat_call(1, at_second(30)), at_second(0));
        harness.0.on_connected(at_second(0));
        let header = harness.next_header();
        let apis = [(ApiKey::Heartbeat, 4), (ApiKey::SaslAuthenticate, 2)];
        harness.respond(&header, &api_versions_response(&apis), at_second(0));
        harness
    }
}

#[test]
fn authentication_precedes_the_first_call_and_repeats_before_expiry() {
    let mut harness = Harness::with_login();
    assert_eq!(harness.poll_actions(at_second(0)), [""; 0]);
    harness.accept_login(at_second(0));
    assert_eq!(harness.poll_actions(at_second(0)), ["opened"]);
    let first = harness.next_header();
    assert_eq!(first.request_api_key, ApiKey::Heartbeat.code());
    harness.respond(&first, &HeartbeatResponse::default(), at_second(40));
    // One call is in flight and another is queued when re-authentication becomes due.
    harness
        .0
        .call(heartbeat_call(2, at_second(99)), at_second(84));
    let second = harness.next_header();
    assert_eq!(harness.poll_actions(at_second(84)), ["1 answered"]);
    assert_eq!(harness.0.deadline(), at_second(85));
    assert_eq!(harness.poll_actions(at_second(85)), [""; 0]);
    harness
        .0
        .call(heartbeat_call(3, at_second(99)), at_second(85));
    harness.respond(&second, &HeartbeatResponse::default(), at_second(85));
    harness.accept_login(at_second(85));
    let third = harness.next_header();
    assert_eq!(third.request_api_key, ApiKey::Heartbeat.code());
    harness.respond(&third, &HeartbeatResponse::default(), at_second(85));
    assert_eq!(
        harness.poll_actions(at_second(85)),
        ["2 answered", "opened", "3 answered"]
    );
}

#[test]
fn a_rejected_login_closes_the_connection_with_its_reason() {
    let mut harness = Harness::with_login();
    let header = harness.next_header();
    let rejection = SaslHandshakeResponse {
        error_code: ErrorCode::UnsupportedSaslMechanism.code(),
        mechanisms: vec!["PLAIN".into(), "SCRAM-SHA-512".into()],
    };
    harness.respond(&header, &rejection, at_second(0));
    let events = [
        "close: it does not support the SASL mechanism COLOUR; enabled mechanisms: PLAIN, SCRAM-SHA-512",
        "1 Unreachable",
    ];
    assert_eq!(harness.poll_actions(at_second(0)), events);
}

/// A mechanism whose first message is produced externally.
struct BlockingMechanism;

impl Login for BlockingMechanism {
    fn mechanism(&self) -> &str {
        "TICKET"
    }

    fn step(&mut self, challenge: Option<&[u8]>, _: Instant) -> Result<LoginStep, String> {
        Ok(match challenge {
            None => LoginStep::Wait(BlockingLoginWork::new(|| {
                Ok(LoginStep::Send("ticket".into()))
            })),
            Some(_) => LoginStep::Done,
        })
    }
}

#[test]
fn a_login_that_waits_for_external_work_times_out() {
    let start_login = || {
        let mut harness = Harness(Link::new(options(), Some(Box::new(BlockingMechanism))));
        harness.0.on_connected(at_second(0));
        let header = harness.next_header();
        let apis = [(ApiKey::SaslAuthenticate, 2)];
        harness.respond(&header, &api_versions_response(&apis), at_second(0));
        let header = harness.next_header();
        harness.respond(&header, &SaslHandshakeResponse::default(), at_second(0));
        harness
    };
    let mut harness = start_login();
    assert!(
        harness.next_request().is_none(),
        "the ticket is not there yet"
    );
    assert_eq!(
        harness.poll_actions(at_second(0)),
        ["ran an external login step"]
    );
    let (header, body) = harness.next_request().expect("the ticket");
    assert!(body.ends_with(b"ticket\0"));
    harness.respond(&header, &SaslAuthenticateResponse::default(), at_second(0));
    assert_eq!(harness.poll_actions(at_second(0)), ["opened"]);

    let mut harness = start_login();
    let Some(Action::RunLoginStep(work)) = harness.0.poll(at_second(0)) else {
        panic!("there is something to wait for");
    };
    let end = harness.0.deadline();
    assert_eq!(
        harness.poll_actions(end),
        ["close: it did not respond in time"]
    );
    harness.0.resume_login(work.run(), end);
    assert!(harness.next_request().is_none(), "it comes too late");
}

/// A link that expects node 4, and has sent ApiVersions at second 0.
fn link_to_node_4() -> Harness {
    let mut harness = Harness(Link::new(options(), None));
    harness.0.expect_peer(crate::ExpectedPeer {
        cluster_id: "c".into(),
        node: Some(milena_base::BrokerId(4)),
    });
    harness.0.on_connected(at_second(0));
    harness
}

#[test]
fn a_peer_that_is_another_node_receives_no_call() {
    use milena_protocol::{ApiVersionsRequest, ApiVersionsResponse, Reader};

    let mut harness = link_to_node_4();
    let call = heartbeat_call(1, at_second(30));
    harness.0.call(call, at_second(0));
    let (header, body) = harness.next_request().unwrap();
    let request = ApiVersionsRequest::decode(&mut Reader::new(body), header.request_api_version);
    let request = request.unwrap();
    assert_eq!((request.cluster_id, request.node_id), (Some("c".into()), 4));
    let rejection = ApiVersionsResponse {
        error_code: ErrorCode::RebootstrapRequired.code(),
        ..ApiVersionsResponse::default()
    };
    harness.respond(&header, &rejection, at_second(0));
    let actions = harness.poll_actions(at_second(0));
    assert!(actions[0].starts_with("close: it is not node 4 of cluster c"));
    assert_eq!(actions[1..], ["1 Unreachable"]);
}

#[test]
fn an_older_peer_is_resolved_again_if_it_keeps_returning_the_errors_of_another_node() {
    use milena_protocol::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

    let mut harness = link_to_node_4();
    let mut header = harness.next_header();
    let mut older = api_versions_response(&[(ApiKey::ApiVersions, 4)]);
    older.error_code = ErrorCode::UnsupportedVersion.code();
    header.request_api_version = 0;
    harness.respond(&header, &older, at_second(0));
    let header = harness.next_header();
    assert_eq!(header.request_api_version, 4);
    let versions = api_versions_response(&[(ApiKey::BrokerHeartbeat, 1)]);
    harness.respond(&header, &versions, at_second(0));
    let mut is_closed_after = |code: ErrorCode, second| {
        let request = BrokerHeartbeatRequest::default();
        let now = at_second(second);
        let sent = harness.0.send(&request, 1, at_second(30), Some(1), now);
        assert!(sent.is_ok());
        let response = BrokerHeartbeatResponse {
            error_code: code.code(),
            ..BrokerHeartbeatResponse::default()
        };
        let header = harness.next_header();
        harness.respond(&header, &response, now);
        let actions = harness.poll_actions(now);
        assert!(actions.contains(&"1 answered".to_owned()));
        actions.iter().any(|action| action.starts_with("close"))
    };
    // The first errors are those of a leader change.
    assert!(!is_closed_after(ErrorCode::NotController, 1));
    assert!(!is_closed_after(ErrorCode::NotController, 2));
    assert!(!is_closed_after(ErrorCode::None, 3));
    assert!(!is_closed_after(ErrorCode::NotController, 5));
    assert!(is_closed_after(ErrorCode::NotController, 7));
}
