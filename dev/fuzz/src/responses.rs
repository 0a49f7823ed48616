//! Fuzzes the responses that a node or tool receives from a server that is not yet authenticated.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use milena_auth::{Kerberos, Logins};
use milena_base::{ErrorCode, Instant, Now};
use milena_connection::{Action, Call, Link, LinkOptions};
use milena_protocol::api_versions_response::ApiVersion;
use milena_protocol::{
    ApiKey, ApiVersionsResponse, Message, MetadataRequest, SaslAuthenticateResponse,
    SaslHandshakeResponse,
};
use milena_zookeeper::{Address, Session, digest};

use crate::listener::StubKerberos;
use crate::login::{nonce_in, with_nonce};

const NEXT: &[u8] = b"\xfe\xfe";
const LINES: [(&str, &str); 2] = [
    (
        "SCRAM-SHA-256",
        "ScramLoginModule required username=alice password=secret;",
    ),
    (
        "GSSAPI",
        "Krb5LoginModule required useTicketCache=true serviceName=kafka;",
    ),
];

fn logins() -> &'static [Logins] {
    static LOGINS: OnceLock<Vec<Logins>> = OnceLock::new();
    LOGINS.get_or_init(|| {
        let logins = LINES.map(|(mechanism, line)| {
            let keys = |key: &str| {
                Some(match key {
                    "security.protocol" => "SASL_PLAINTEXT".to_owned(),
                    "sasl.mechanism" => mechanism.into(),
                    "sasl.jaas.config" => line.into(),
                    _ => return None,
                })
            };
            let kerberos: Arc<dyn Kerberos> = Arc::new(StubKerberos);
            let logins = Logins::new(&keys, [3; 32], &kerberos);
            logins.expect("whole").expect("a login is configured")
        });
        logins.into_iter().collect()
    })
}

/// The input is a mechanism byte, then the responses separated by [`NEXT`].
pub fn seeds() -> Vec<Vec<u8>> {
    let api = |key: ApiKey| ApiVersion {
        api_key: key.code(),
        min_version: 0,
        max_version: key.max_version(),
    };
    let apis = [
        ApiKey::ApiVersions,
        ApiKey::SaslHandshake,
        ApiKey::SaslAuthenticate,
    ];
    let versions = ApiVersionsResponse {
        api_keys: apis.map(api).to_vec(),
        ..ApiVersionsResponse::default()
    };
    let old = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        ..versions.clone()
    };
    let handshake = SaslHandshakeResponse {
        mechanisms: vec!["SCRAM-SHA-256".into(), "GSSAPI".into()],
        ..SaslHandshakeResponse::default()
    };
    let authenticate_response = |message: &'static [u8]| {
        let response = SaslAuthenticateResponse {
            auth_bytes: message.into(),
            session_lifetime_ms: 60_000,
            ..SaslAuthenticateResponse::default()
        };
        // Its header has no tagged fields either.
        [b"\0", &body(&response, 2)[..]].concat()
    };
    let [versions, old] = [body(&versions, 4), body(&old, 0)];
    let handshake = body(&handshake, 1);
    // This iteration count is rejected as too low, so it is cheap.
    let scram = authenticate_response(b"r=\xfd%hvY,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=1");
    let kerberos = [
        authenticate_response(b"it is me"),
        authenticate_response(b"\x01\0\0\0"),
        authenticate_response(b""),
    ]
    .join(NEXT);
    [
        (0, vec![&versions, &handshake, &scram]),
        (0, vec![&old, &versions, &handshake, &scram]),
        (1, vec![&versions, &handshake, &kerberos]),
    ]
    .map(|(mechanism, responses)| {
        let responses: Vec<&[u8]> = responses.into_iter().map(Vec::as_slice).collect();
        [&[mechanism], &responses.join(NEXT)[..]].concat()
    })
    .to_vec()
}

fn body<M: Message>(message: &M, version: i16) -> Vec<u8> {
    let bytes = message.to_bytes(version);
    bytes.expect("it has a form in this version").to_vec()
}

pub fn receive_responses(input: &[u8]) -> bool {
    let Some((mechanism, mut responses)) = input.split_first() else {
        return false;
    };
    let logins = logins();
    let login = logins[usize::from(*mechanism) % logins.len()].begin("n1", Now::from_millis(0, 0));
    let mut link = Link::new(LinkOptions::default(), Some(login));
    let now = Instant::ZERO;
    let call = Call {
        request: Box::new(MetadataRequest::default()),
        version_max: i16::MAX,
        deadline: Instant::NEVER,
        waiter: Some(()),
    };
    link.call(call, now);
    link.poll(now);
    link.on_connected(now);
    let mut nonce = Vec::new();
    for correlation_id in 0..8_i32 {
        while let Some(frame) = link.poll_transmit() {
            nonce = nonce_in(&frame);
        }
        let end = responses.windows(2).position(|bytes| bytes == NEXT);
        let response = with_nonce(&responses[..end.unwrap_or(responses.len())], &nonce);
        let frame = link.buffer();
        frame.extend_from_slice(&(response.len() as u32 + 4).to_be_bytes());
        frame.extend_from_slice(&correlation_id.to_be_bytes());
        frame.extend_from_slice(&response);
        link.on_bytes_received(now);
        while let Some(next) = link.poll(now) {
            match next {
                Action::RunLoginStep(work) => link.resume_login(work.run(), now),
                Action::Opened(_) if end.is_none() => return true,
                Action::Close(_) => return false,
                _ => {}
            }
        }
        let Some(end) = end else { return false };
        responses = &responses[end + NEXT.len()..];
    }
    false
}

/// ZooKeeper's connect response, its challenge, and the messages that follow.
pub fn zookeeper_seeds() -> Vec<Vec<u8>> {
    let frame = |parts: &[&[u8]]| {
        let parts = parts.concat();
        [&(parts.len() as u32).to_be_bytes(), &parts[..]].concat()
    };
    let text = |text: &[u8]| [&(text.len() as u32).to_be_bytes(), text].concat();
    let greeting = frame(&[&[0; 4], &[0, 0, 0x17, 0x70], &[1; 8], &text(&[5; 16]), &[0]]);
    let head = |xid: u8| [&[0, 0, 0, xid][..], &[0; 8], &[0; 4]].concat();
    let challenge = b"realm=\"zk-sasl-md5\",nonce=\"ZtGd5\",charset=utf-8,algorithm=md5-sess";
    let challenge = frame(&[&head(1), &text(challenge)]);
    let event = frame(&[
        &[0xff; 4],
        &[0; 12],
        &[0, 0, 0, 3, 0, 0, 0, 3],
        &text(b"/a"),
    ]);
    vec![
        [&greeting[..], &challenge].concat(),
        [&greeting[..], &challenge, &event].concat(),
    ]
}

pub fn receive_zookeeper(input: &[u8]) -> bool {
    use milena_zookeeper::Action;
    let address = Address::parse("zk:2181/a").expect("an address");
    let mut session = Session::new(address, Duration::from_secs(6), 0);
    session.enable_sasl();
    let now = Instant::ZERO;
    session.poll(now);
    session.connected(now);
    session.received(input, now);
    let mut has_proof = false;
    for _ in 0..8 {
        let Some(next) = session.poll(now) else {
            break;
        };
        if let Action::Authenticate(_, Some(challenge)) = next {
            let proof = digest::prove(&challenge, "alice", "secret", "nonce");
            has_proof |= proof.is_some();
            // Authentication is assumed to succeed here, so that the remaining input is parsed too.
            session.authenticate(proof.as_ref().map(|proof| proof.message.as_bytes()), now);
        }
    }
    has_proof
}
