//! Tests malformed frames and bodies (INVARIANTS F18, F19). Each gets an error or closes its connection, other
//! connections are unaffected, and memory stays bounded.

mod examples;
mod strings;

use std::assert_matches;
use std::time::Duration;

use milena_base::{ErrorCode, Prng};
use milena_connection::call;
use milena_protocol::arbitrary::{Codec, Shape, codecs};
use milena_protocol::describe_quorum_request::{PartitionData, TopicData};
use milena_protocol::{
    ApiKey, ApiVersionsRequest, DescribeQuorumRequest, Message, MetadataRequest, RequestHeader,
    Writer,
};

use crate::node::{Node, NodeDir};
use crate::wire::{Outcome, RESPONSE_TIMEOUT, Wire, api_versions};

/// How long to wait for a request that may legitimately block, such as a JoinGroup.
const SHORT_WAIT: Duration = Duration::from_millis(30);
/// The node's memory limit after these tests, in MiB.
const MEMORY_MIB_MAX: u64 = 130;

/// A frame with its length prefix.
fn frame(body: &[u8]) -> Vec<u8> {
    let mut frame = (body.len() as i32).to_be_bytes().to_vec();
    frame.extend_from_slice(body);
    frame
}

fn request(api: ApiKey, version: i16, body: &[u8]) -> Vec<u8> {
    let mut writer = Writer::new();
    let header = RequestHeader {
        request_api_key: api.code(),
        request_api_version: version,
        correlation_id: 1,
        client_id: Some("raw".into()),
    };
    let header_version = api.request_header_version(version);
    header
        .encode(&mut writer, header_version)
        .expect("a header");
    writer.raw(body);
    frame(&writer.into_bytes().expect("bytes"))
}

/// Sends bytes on a new connection.
fn send_on_new_connection(address: &str, bytes: &[u8], timeout: Duration) -> Outcome {
    let mut wire = Wire::connect(address);
    wire.send_raw(bytes);
    wire.outcome(timeout)
}

/// Address and served APIs of both listeners.
fn listeners(node: &Node) -> Vec<(String, Vec<(ApiKey, i16)>)> {
    let mut wire = Wire::connect(&node.address);
    let quorum = DescribeQuorumRequest {
        topics: vec![TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![PartitionData::default()],
        }],
    };
    let nodes = wire.call(&quorum, 2).nodes;
    let controller = format!("127.0.0.1:{}", nodes[0].listeners[0].port);
    let all = [node.address.clone(), controller].into_iter();
    all.map(|address| {
        let versions = Wire::connect(&address).call(&api_versions(), 3);
        let served = versions.api_keys.iter().map(|row| {
            let api = ApiKey::from_code(row.api_key).expect("a key that we know");
            (api, row.max_version)
        });
        (address, served.collect())
    })
    .collect()
}

fn codec(api: ApiKey) -> &'static Codec {
    let name = format!("{}Request", api.name());
    let found = codecs().iter().find(|codec| codec.name == name);
    found.unwrap_or_else(|| panic!("no {name}"))
}

/// Checks that an existing and a new connection both work, that nothing panicked, and that memory is bounded.
fn assert_healthy(node_dir: &NodeDir, node: &Node, bystander: &mut Wire) {
    assert!(bystander.is_served(), "the bystander is served");
    assert!(Wire::connect(&node.address).is_served(), "a newcomer is");
    let log = node_dir.log();
    let panics: Vec<&str> = log.lines().filter(|l| l.contains("panicked")).collect();
    assert_eq!(panics, Vec::<&str>::new(), "{log}");
    let peak = node.peak_mib();
    assert!(peak < MEMORY_MIB_MAX, "{peak} MiB");
}

#[test]
fn malformed_frames_close_their_connection() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut bystander = Wire::connect(&node.address);
    let mut cases = 0;
    for (address, _) in listeners(&node) {
        let mut bad: Vec<Vec<u8>> = Vec::new();
        for length in [-1, i32::MIN, i32::MAX, (100 << 20) + 1] {
            bad.push(length.to_be_bytes().to_vec());
        }
        bad.push(frame(b""));
        bad.push(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".to_vec());
        bad.push(b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".to_vec());
        for (key, version) in [
            (-1, 0),
            (999, 0),
            (i16::MAX, 3),
            (3, 99),
            (3, -1),
            (0, 2),
            (7, 0),
        ] {
            let (key, version): (i16, i16) = (key, version);
            let mut body = [key.to_be_bytes(), version.to_be_bytes()].concat();
            body.extend_from_slice(&[0, 0, 0, 1, 0, 1, b'a', 0]);
            bad.push(frame(&body));
        }
        let whole = call::encode(&MetadataRequest::default(), 12, 1, Some("raw".into())).unwrap();
        for cut in 1..14 {
            bad.push(frame(&whole[4..4 + cut]));
        }
        for bytes in &bad {
            let outcome = send_on_new_connection(&address, bytes, RESPONSE_TIMEOUT);
            assert_eq!(outcome, Outcome::Closed, "{bytes:02x?}");
            cases += 1;
        }
        // An incomplete frame must not retain any resources.
        let mut wire = Wire::connect(&address);
        wire.send_raw(&whole[..10]);
        wire.finish();
        assert_eq!(wire.outcome(RESPONSE_TIMEOUT), Outcome::Closed);
        cases += 1;
    }
    assert_healthy(&node_dir, &node, &mut bystander);
    println!("bad frames: {cases} cases");
}

#[test]
fn an_unknown_version_of_api_versions_gets_a_version_0_response() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut cases = 0;
    for (address, _) in listeners(&node) {
        for version in [6, 99, i16::MAX, -1] {
            let bytes = request(ApiKey::ApiVersions, version, b"\x04abc\x04def\0");
            let mut wire = Wire::connect(&address);
            wire.send_raw(&bytes);
            let Outcome::Response(frame) = wire.outcome(RESPONSE_TIMEOUT) else {
                panic!("version {version} is not answered");
            };
            let response = call::decode::<ApiVersionsRequest>(frame, 0).expect("version 0");
            let refused = ErrorCode::UnsupportedVersion.code();
            assert_eq!(response.error_code, refused, "{version}");
            let row = &response.api_keys[0];
            assert_eq!((row.api_key, row.min_version, row.max_version), (18, 0, 5));
            assert!(
                wire.is_served(),
                "the connection stays, so that it can be tried again"
            );
            cases += 1;
        }
    }
    println!("ApiVersions: {cases} unsupported versions");
}

#[test]
fn bodies_cut_short_close_their_connection() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut bystander = Wire::connect(&node.address);
    let mut prng = Prng::new(18);
    let (mut cases, mut apis) = (0, 0);
    for (address, served) in listeners(&node) {
        for (api, version) in served {
            let codec = codec(api);
            apis += 1;
            for shape in [Shape::Full, Shape::Any] {
                let value = codec.instance(version, shape, &mut prng);
                let body = codec.bytes(&value, version, false);
                for _ in 0..3 {
                    let Some(bound) = (body.len() as u64).checked_sub(1).filter(|b| *b > 0) else {
                        continue;
                    };
                    let cut = prng.below(bound) as usize;
                    let bytes = request(api, version, &body[..cut]);
                    let outcome = send_on_new_connection(&address, &bytes, RESPONSE_TIMEOUT);
                    let cut_at = format!("{api:?} v{version} cut at {cut} of {}", body.len());
                    // ApiVersions v0 to v2 have no body. From v3 on, an invalid body gets a response or closes the
                    // connection.
                    assert_eq!(outcome, Outcome::Closed, "{cut_at}");
                    cases += 1;
                }
            }
        }
    }
    assert_healthy(&node_dir, &node, &mut bystander);
    println!("cut bodies: {cases} cases over {apis} APIs of both listeners");
}

/// The maximum length prefixes of arrays, strings and bytes, in the classic and flexible encodings.
const HUGE: [&[u8]; 3] = [
    b"\x7f\xff\xff\xff",
    b"\xff\xff\xff\xff\x07",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff",
];

#[test]
fn announced_lengths_reserve_nothing() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut bystander = Wire::connect(&node.address);
    let mut prng = Prng::new(19);
    let (mut cases, mut responded, mut waiting) = (0, 0, 0);
    for (address, served) in listeners(&node) {
        for (api, version) in served {
            let codec = codec(api);
            let value = codec.instance(version, Shape::Full, &mut prng);
            let body = codec.bytes(&value, version, false);
            for huge in HUGE {
                let at = prng.below(body.len() as u64 + 1) as usize;
                let mut bad = body[..at].to_vec();
                bad.extend_from_slice(huge);
                bad.extend_from_slice(&body[at..]);
                match send_on_new_connection(&address, &request(api, version, &bad), SHORT_WAIT) {
                    Outcome::Response(_) => responded += 1,
                    Outcome::TimedOut => waiting += 1,
                    Outcome::Closed => {}
                }
                cases += 1;
            }
        }
    }
    assert_healthy(&node_dir, &node, &mut bystander);
    println!("huge lengths: {cases} cases, {responded} answered, {waiting} waiting");
}

#[test]
fn random_requests_break_nothing() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut bystander = Wire::connect(&node.address);
    let mut prng = Prng::new(20);
    let (mut cases, mut responded) = (0, 0);
    let endpoints = listeners(&node);
    let (address, served) = &endpoints[0];
    for &(api, version) in served {
        for shape in Shape::ALL {
            let value = codec(api).instance(version, shape, &mut prng);
            let mut body = codec(api).bytes(&value, version, true).to_vec();
            if shape == Shape::Any && !body.is_empty() {
                let at = prng.below(body.len() as u64) as usize;
                body[at] ^= 1 << prng.below(8);
            }
            let outcome =
                send_on_new_connection(address, &request(api, version, &body), SHORT_WAIT);
            responded += usize::from(matches!(outcome, Outcome::Response(_)));
            cases += 1;
        }
    }
    assert_healthy(&node_dir, &node, &mut bystander);
    println!("random requests: {cases} cases, {responded} answered at once");
}

// Sees: socket.request.max.bytes
#[test]
fn frames_beyond_the_limit_are_not_waited_for() {
    let node_dir = NodeDir::new().with("socket.request.max.bytes", "1048576");
    let node = node_dir.start();
    let mut bystander = Wire::connect(&node.address);
    let small = vec![0_u8; 64 * 1024];
    // Frames just above and far above the limit close the connection as soon as the length is read.
    for length in [1_048_577_i32, 100 << 20, i32::MAX] {
        let outcome =
            send_on_new_connection(&node.address, &length.to_be_bytes(), RESPONSE_TIMEOUT);
        assert_eq!(outcome, Outcome::Closed, "{length}");
    }
    // Unfinished frames within the limit use only as much memory as was sent.
    let mut slow: Vec<Wire> = (0..50).map(|_| Wire::connect(&node.address)).collect();
    for wire in &mut slow {
        wire.send_raw(&1_048_576_i32.to_be_bytes());
        wire.send_raw(&small);
    }
    assert_healthy(&node_dir, &node, &mut bystander);
    drop(slow);
    // Many requests queued on one connection are all answered, in order.
    let mut eager = Wire::connect(&node.address);
    let queued = request(ApiKey::ApiVersions, 3, b"\x04raw\x021\0");
    eager.send_raw(&queued.repeat(500));
    for at in 0..500 {
        let outcome = eager.outcome(RESPONSE_TIMEOUT);
        assert_matches!(
            outcome,
            Outcome::Response(_),
            "the answer {at}: {outcome:?}"
        );
    }
    assert_healthy(&node_dir, &node, &mut bystander);
    println!("limits: 3 oversized frames, 50 unfinished ones, 500 queued requests");
}
