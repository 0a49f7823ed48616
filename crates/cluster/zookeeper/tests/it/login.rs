//! Authentication precedes all other requests on every connection.

use std::time::Duration;

use milena_base::Instant;
use milena_zookeeper::{Action, Address, Mode, Request, Session};

fn frame(parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    [&(body.len() as u32).to_be_bytes(), &body[..]].concat()
}

fn handshake_response() -> Vec<u8> {
    let password = [&16_i32.to_be_bytes()[..], &[7; 16]].concat();
    let (timeout, id) = (6000_i32.to_be_bytes(), 5_i64.to_be_bytes());
    frame(&[&[0; 4], &timeout, &id, &password])
}

/// Encodes a response to the request with this xid.
fn response(xid: i32, code: i32, body: &[u8]) -> Vec<u8> {
    frame(&[&xid.to_be_bytes(), &[0; 8], &code.to_be_bytes(), body])
}

fn drain(session: &mut Session) -> Vec<Action> {
    std::iter::from_fn(|| session.poll(Instant::ZERO)).collect()
}

#[test]
fn no_request_is_sent_before_authentication() {
    let now = Instant::ZERO;
    let address = Address::parse("zoo:1").expect("an address");
    let mut session = Session::new(address, Duration::from_secs(6), 0);
    session.enable_sasl();
    session.enable_acls();
    let create = Request::Create {
        path: "/config/users".into(),
        data: None,
        mode: Mode::Persistent,
    };
    session.call(1, create, now);
    assert_eq!(drain(&mut session), [Action::Connect("zoo".into(), 1)]);
    session.connected(now);
    assert_eq!(drain(&mut session).len(), 1, "its greeting");
    session.received(&handshake_response(), now);
    assert_eq!(
        drain(&mut session),
        [Action::Authenticate("zoo".into(), None)]
    );
    session.authenticate(Some(b"who?"), now);
    assert_eq!(
        drain(&mut session),
        [Action::Write(frame(&[
            &[0, 0, 0, 1, 0, 0, 0, 102, 0, 0, 0, 4],
            b"who?"
        ]))]
    );
    session.received(&response(1, 0, &[0, 0, 0, 2, b'o', b'k']), now);
    assert_eq!(
        drain(&mut session),
        [Action::Authenticate("zoo".into(), Some(b"ok".to_vec()))]
    );
    assert!(!session.is_open());
    session.authenticate(None, now);
    let [Action::Started, Action::Write(create)] = &drain(&mut session)[..] else {
        panic!("the request goes out now");
    };
    let has = |text: &[u8]| create.windows(text.len()).any(|part| part == text);
    assert!(
        has(b"auth") && !has(b"world"),
        "passwords must stay private"
    );
}

#[test]
fn failed_authentication_closes_the_connection() {
    let now = Instant::ZERO;
    let address = Address::parse("zoo").expect("an address");
    let mut session = Session::new(address, Duration::from_secs(6), 0);
    session.enable_sasl();
    drain(&mut session);
    session.connected(now);
    session.received(&handshake_response(), now);
    session.authenticate(Some(b""), now);
    drain(&mut session);
    session.received(&response(1, -115, &[]), now);
    assert_eq!(
        drain(&mut session),
        [Action::Close("authentication failed".into())]
    );
}
