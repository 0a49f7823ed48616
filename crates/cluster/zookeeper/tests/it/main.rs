//! Tests sessions against the simulated ZooKeeper at the wire level.

mod formats;
mod login;
mod released_znodes;

use std::assert_matches;
use std::time::Duration;

use milena_base::Instant;
use milena_zookeeper::simulated::{Connection, ZooKeeper};
use milena_zookeeper::{ANY_VERSION, Action, Address, Code, Mode, Request, Response, Session};

const TIMEOUT: Duration = Duration::from_secs(18);

/// A session, and the server's end of its connection.
struct Pair {
    session: Session,
    server: Option<Connection>,
    now: Instant,
    actions: Vec<Action>,
}

impl Pair {
    fn new(address: &str) -> Pair {
        let address = Address::parse(address).expect("an address");
        Pair {
            session: Session::new(address, TIMEOUT, 0),
            server: None,
            now: Instant::ZERO,
            actions: Vec::new(),
        }
    }

    /// Exchanges bytes until both sides are idle.
    fn settle(&mut self, zookeeper: &mut ZooKeeper) {
        loop {
            match self.session.poll(self.now) {
                Some(Action::Connect(..)) => {
                    self.server = Some(Connection::default());
                    self.session.connected(self.now);
                }
                Some(Action::Write(bytes)) => {
                    let Some(server) = &mut self.server else {
                        continue;
                    };
                    let Ok(response) = server.received(zookeeper, &bytes) else {
                        self.server = None;
                        self.session.disconnected(self.now);
                        continue;
                    };
                    let events = server.events(zookeeper);
                    // The session must handle arbitrarily fragmented input.
                    for byte in [events, response].concat() {
                        self.session.received(&[byte], self.now);
                    }
                }
                Some(Action::Close(_)) => self.server = None,
                Some(other) => self.actions.push(other),
                None => return,
            }
        }
    }

    fn call(&mut self, zookeeper: &mut ZooKeeper, request: Request) -> Result<Response, Code> {
        self.session.call(1, request, self.now);
        self.settle(zookeeper);
        let response = self
            .actions
            .iter()
            .position(|d| matches!(d, Action::Response(..)));
        match self.actions.remove(response.expect("it is answered")) {
            Action::Response(_, response) => response,
            _ => unreachable!("an answer was looked for"),
        }
    }
}

fn create(path: &str, mode: Mode) -> Request {
    Request::Create {
        path: path.into(),
        data: Some(b"x".to_vec()),
        mode,
    }
}

#[test]
fn a_session_is_confined_to_its_chroot() {
    let mut zookeeper = ZooKeeper::default();
    let mut root = Pair::new("a:1");
    for path in ["/k", "/k/one"] {
        let created = root.call(&mut zookeeper, create(path, Mode::Persistent));
        assert_eq!(created, Ok(Response::Created(path.into())));
    }
    let mut chrooted = Pair::new("a:1/k/one");
    let created = chrooted.call(&mut zookeeper, create("/n", Mode::Ephemeral));
    assert_eq!(created, Ok(Response::Created("/n".into())));
    assert!(zookeeper.dump().contains_key("/k/one/n"));
    let children = Request::Children {
        path: "/".into(),
        watch: true,
    };
    match chrooted.call(&mut zookeeper, children) {
        Ok(Response::Children(names, _)) => assert_eq!(names, ["n"]),
        other => panic!("{other:?}"),
    }
    let deleted = chrooted.call(
        &mut zookeeper,
        Request::Delete {
            path: "/n".into(),
            version: ANY_VERSION,
        },
    );
    assert_eq!(deleted, Ok(Response::Done));
    let changed = |d: &Action| matches!(d, Action::Changed(change) if change.path == "/");
    assert!(
        chrooted.actions.iter().any(changed),
        "{:?}",
        chrooted.actions
    );
}

#[test]
fn a_connection_without_a_handshake_is_retried_with_a_growing_timeout() {
    let mut zookeeper = ZooKeeper::default();
    let mut pair = Pair::new("a:1");
    let timeouts = |pair: &mut Pair, count| -> Vec<u64> {
        let attempt = |_| {
            let start = pair.session.deadline().max(pair.now);
            assert_matches!(pair.session.poll(start), Some(Action::Connect(..)));
            pair.session.connected(start);
            assert_matches!(pair.session.poll(start), Some(Action::Write(_)));
            pair.now = pair.session.deadline();
            assert_matches!(pair.session.poll(pair.now), Some(Action::Close(_)));
            pair.now.since(start).as_secs()
        };
        (0..count).map(attempt).collect()
    };
    assert_eq!(timeouts(&mut pair, 7), [1, 2, 4, 8, 16, 18, 18]);
    pair.now = pair.session.deadline();
    pair.settle(&mut zookeeper);
    assert!(pair.session.is_open());
    pair.session.disconnected(pair.now);
    assert_eq!(timeouts(&mut pair, 1), [1]);
}

#[test]
fn a_multi_is_atomic() {
    let mut zookeeper = ZooKeeper::default();
    let mut pair = Pair::new("a:1");
    let create_both = |second: &str| {
        Request::Multi(vec![
            create("/a", Mode::Persistent),
            create(second, Mode::Persistent),
        ])
    };
    let failed = pair.call(&mut zookeeper, create_both("/missing/b"));
    assert_eq!(failed, Err(Code::NoNode));
    assert!(zookeeper.dump().is_empty());
    let created = pair.call(&mut zookeeper, create_both("/a/b"));
    assert_matches!(created, Ok(Response::Multi(responses)) if responses.len() == 2);
}

#[test]
fn a_session_survives_a_disconnect_but_not_its_timeout() {
    let mut zookeeper = ZooKeeper::default();
    let mut pair = Pair::new("a:1");
    let created = pair.call(&mut zookeeper, create("/mine", Mode::Ephemeral));
    assert!(created.is_ok());
    let (first, started) = (pair.session.id(), std::mem::take(&mut pair.actions));
    assert_eq!(started, [Action::Started]);
    // A request in flight is completed when the connection closes.
    pair.session
        .call(7, create("/lost", Mode::Persistent), pair.now);
    pair.session.disconnected(pair.now);
    pair.server = None;
    pair.now += Duration::from_secs(1);
    pair.settle(&mut zookeeper);
    let lost = Action::Response(7, Err(Code::ConnectionLoss));
    assert_eq!(std::mem::take(&mut pair.actions), [lost, Action::Resumed]);
    assert_eq!(pair.session.id(), first);
    zookeeper.end_session(first);
    assert!(!zookeeper.dump().contains_key("/mine"));
    pair.session.disconnected(pair.now);
    pair.now += Duration::from_secs(1);
    pair.settle(&mut zookeeper);
    assert_eq!(pair.actions, [Action::Started]);
    assert_ne!(pair.session.id(), first);
}

#[test]
fn a_server_that_has_lost_its_data_starts_a_new_session() {
    let mut pair = Pair::new("a:1");
    let created = pair.call(&mut ZooKeeper::default(), create("/a", Mode::Persistent));
    assert!(created.is_ok());
    pair.actions.clear();
    pair.session.disconnected(pair.now);
    let mut empty = ZooKeeper::default();
    for _ in 0..3 {
        pair.now += Duration::from_secs(1);
        pair.settle(&mut empty);
    }
    assert_eq!(pair.actions, [Action::Started]);
}

#[test]
fn an_unresponsive_server_causes_a_failover() {
    let mut session = Session::new(Address::parse("a:1,b:2").unwrap(), TIMEOUT, 0);
    let mut now = Instant::ZERO;
    assert_eq!(session.poll(now), Some(Action::Connect("a".into(), 1)));
    session.call(3, create("/x", Mode::Persistent), now);
    assert_eq!(session.poll(now), None);
    now = session.deadline();
    assert_matches!(session.poll(now), Some(Action::Close(_)));
    assert_eq!(session.poll(now), Some(Action::Connect("b".into(), 2)));
    session.disconnected(now);
    // All servers were tried, so the session backs off.
    assert_eq!(session.poll(now), None);
    assert!(session.deadline() > now && session.deadline() < now + TIMEOUT);
}

#[test]
fn malformed_input_only_closes_the_connection() {
    let mut now = Instant::ZERO;
    for bytes in [&[0xff; 64][..], &[0, 0, 0, 1, 0], &[0x7f; 4], &[0, 0, 0, 0]] {
        let mut session = Session::new(Address::parse("a:1").unwrap(), TIMEOUT, 0);
        session.poll(now);
        session.connected(now);
        assert_matches!(session.poll(now), Some(Action::Write(_)));
        session.received(bytes, now);
        assert_matches!(session.poll(now), Some(Action::Close(_)), "{bytes:?}");
        now += Duration::from_secs(1);
        assert_matches!(session.poll(now), Some(Action::Connect(..)));
    }
}
