//! Two principals send random requests, also in each other's sessions, while their ACLs change.
//!
//! The bytes of every response are checked against the ACLs that apply when it is sent:
//! - It contains a topic's records only if the principal may read the topic.
//! - It contains a topic's name or id only if the principal may describe the topic, or has named it in the same request
//!   or session.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::Prng;
use milena_broker::requests::ConnectionId;
use milena_connection::call;
use milena_testkit::{Arbitrary, for_each_seed};

use super::*;

const USERS: [&str; 2] = ["alice", "bob"];
const MEMBERS: [&str; 2] = ["m0", "m1"];
const SEEDS: u64 = 8;
const STEPS: usize = 600;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Acl {
    Read(usize),
    Write(usize),
    ReadGroup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Session {
    Fetch(i32),
    Share(&'static str),
}

/// A request whose response was not checked yet.
#[derive(Debug)]
struct PendingRequest {
    user: &'static str,
    api: ApiKey,
    version: i16,
    connection: ConnectionId,
    sequence: u64,
    session: Option<Session>,
    topics: Vec<usize>,
    was_parked: bool,
}

struct RandomRun {
    node: AclTestNode,
    prng: Prng,
    acls: BTreeSet<(&'static str, Acl)>,
    pending_requests: Vec<PendingRequest>,
    /// The next epoch of each session.
    epochs: BTreeMap<Session, i32>,
    /// The fetch sessions, with the version that each uses. The newest is last.
    fetch_sessions: Vec<(i32, i16)>,
    /// The topics that each principal has named in each session.
    named_topics: BTreeSet<(&'static str, Session, usize)>,
    /// The APIs whose responses had records, and whether the request was parked.
    apis_with_records: BTreeSet<(ApiKey, bool)>,
}

#[test]
fn no_response_has_forbidden_records_or_names() {
    let mut delivered = BTreeSet::new();
    for_each_seed(SEEDS, |seed| {
        let mut run = RandomRun {
            node: AclTestNode::start(),
            prng: Prng::new(seed),
            acls: BTreeSet::new(),
            pending_requests: Vec::new(),
            epochs: BTreeMap::new(),
            fetch_sessions: Vec::new(),
            named_topics: BTreeSet::new(),
            apis_with_records: BTreeSet::new(),
        };
        for _ in 0..STEPS {
            run.step();
            run.check_responses();
        }
        delivered.append(&mut run.apis_with_records);
    });
    for api in [ApiKey::Fetch, ApiKey::ShareFetch] {
        assert!(
            delivered.contains(&(api, true)),
            "no parked {api} returned records"
        );
    }
}

impl RandomRun {
    fn step(&mut self) {
        let user = *self.prng.pick(&USERS);
        let topic = self.prng.below(TOPICS.len() as u64) as usize;
        match self.prng.below(20) {
            0..5 => self.toggle_acl(user, topic),
            5..8 => {
                _ = self.node.request(
                    "root",
                    9,
                    &produce_request_for(topic, BatchBuilder::new(Codec::NONE)),
                )
            }
            8 => self.produce(user, topic),
            9..14 => self.fetch(user, topic),
            14..17 => self.share_fetch(user, topic),
            17 => self.describe(user),
            _ => self.node.inner.advance_ms(self.prng.below(300)),
        }
    }

    fn toggle_acl(&mut self, user: &'static str, topic: usize) {
        let acl = *self.prng.pick(&[
            Acl::Read(topic),
            Acl::Read(topic),
            Acl::Write(topic),
            Acl::ReadGroup,
        ]);
        let (operation, resource) = match acl {
            Acl::Read(_) => (AclOperation::Read, (ResourceType::Topic, TOPICS[topic])),
            Acl::Write(_) => (AclOperation::Write, (ResourceType::Topic, TOPICS[topic])),
            Acl::ReadGroup => (AclOperation::Read, (ResourceType::Group, GROUP)),
        };
        // A response that is sent during the change may follow the old ACLs or the new ones.
        let is_new = self.acls.insert((user, acl));
        self.node.set_acl(user, operation, resource, is_new);
        self.check_responses();
        if !is_new {
            self.acls.remove(&(user, acl));
        }
    }

    fn produce(&mut self, user: &'static str, topic: usize) {
        let before = self.node.log_end(topic);
        self.send(
            user,
            9,
            &produce_request_for(topic, BatchBuilder::new(Codec::NONE)),
            None,
            &[topic],
        );
        let may_write = self.acls.contains(&(user, Acl::Write(topic)));
        assert_eq!(self.node.log_end(topic) > before, may_write);
    }

    fn fetch(&mut self, user: &'static str, topic: usize) {
        let topics = &[topic][..usize::from(self.prng.chance(2, 3))];
        let recent = self
            .fetch_sessions
            .iter()
            .rev()
            .nth(self.prng.below(3) as usize);
        let (id, epoch, version) = match recent.copied().filter(|_| self.prng.chance(2, 3)) {
            Some((id, version)) => (id, self.epochs[&Session::Fetch(id)], version),
            None => (
                0,
                *self.prng.pick(&[0, 0, -1]),
                *self.prng.pick(&[FETCH_BY_NAME_VERSION, 13]),
            ),
        };
        let mut request = self.node.fetch_request((id, epoch), topics);
        if self.prng.chance(1, 3) {
            request.max_wait_ms = 0;
        }
        if self.prng.chance(1, 20) {
            request.replica_id = 2;
        }
        if let Some(first) = request
            .topics
            .first_mut()
            .filter(|_| self.prng.chance(1, 4))
        {
            first.partitions[0].fetch_offset = 0;
        }
        self.send(
            user,
            version,
            &request,
            (id != 0).then_some(Session::Fetch(id)),
            topics,
        );
    }

    fn share_fetch(&mut self, user: &'static str, topic: usize) {
        let member = *self.prng.pick(&MEMBERS);
        let session = Session::Share(member);
        let epoch = self.epochs.entry(session).or_default();
        if self.prng.chance(1, 2) {
            *epoch = 0;
        }
        let request = ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(member.into()),
            share_session_epoch: *epoch,
            max_wait_ms: 1000,
            min_bytes: 1,
            max_bytes: 1 << 20,
            max_records: 100,
            batch_size: 100,
            topics: vec![share_fetch_request::FetchTopic {
                topic_id: self.node.topic_ids[topic],
                partitions: vec![Default::default()],
            }],
            ..Default::default()
        };
        self.send(user, 1, &request, Some(session), &[topic]);
    }

    fn describe(&mut self, user: &'static str) {
        let metadata = MetadataRequest {
            topics: None,
            ..Default::default()
        };
        self.send(user, 12, &metadata, None, &[]);
        self.send(user, 1, &describe_group_twice_request(), None, &[]);
        let group = ShareGroupDescribeRequest {
            group_ids: vec![GROUP.into()],
            ..Default::default()
        };
        self.send(user, 1, &group, None, &[]);
    }

    fn send<R: Request>(
        &mut self,
        user: &'static str,
        version: i16,
        request: &R,
        session: Option<Session>,
        topics: &[usize],
    ) {
        if let Some(session) = session {
            *self.epochs.entry(session).or_default() += 1;
            self.named_topics
                .extend(topics.iter().map(|&topic| (user, session, topic)));
        }
        let node = &mut self.node.inner;
        node.principal = Some(Principal::user(user));
        let connection = node.connect();
        self.pending_requests.push(PendingRequest {
            user,
            api: R::API_KEY,
            version,
            connection,
            sequence: node.send(connection, version, request),
            session,
            topics: topics.to_vec(),
            was_parked: false,
        });
    }

    fn check_responses(&mut self) {
        for mut pending in std::mem::take(&mut self.pending_requests) {
            let Some(bytes) = self
                .node
                .inner
                .response_bytes(pending.connection, pending.sequence)
            else {
                pending.was_parked = true;
                self.pending_requests.push(pending);
                continue;
            };
            (0..TOPICS.len()).for_each(|topic| self.check_response(&pending, &bytes, topic));
            if pending.api == ApiKey::Fetch {
                let response = call::decode::<FetchRequest>(bytes, pending.version).unwrap();
                self.track_fetch_session(&pending, &response);
            }
        }
    }

    fn check_response(&mut self, pending: &PendingRequest, response: &[u8], topic: usize) {
        let contains = |part: &[u8]| response.windows(part.len()).any(|window| window == part);
        let has_acl = |acl| self.acls.contains(&(pending.user, acl));
        if contains(TOPICS[topic].as_bytes()) || contains(&self.node.topic_ids[topic].0) {
            let in_session = |session| self.named_topics.contains(&(pending.user, session, topic));
            let has_named =
                pending.topics.contains(&topic) || pending.session.is_some_and(in_session);
            let may_describe = has_acl(Acl::Read(topic)) || has_acl(Acl::Write(topic));
            assert!(
                has_named || may_describe,
                "the name of topic {topic} in the response to {pending:?}"
            );
        }
        if contains(secret_value(topic).as_bytes()) {
            let may_read = has_acl(Acl::Read(topic))
                && (pending.api == ApiKey::Fetch || has_acl(Acl::ReadGroup));
            assert!(
                may_read,
                "records of topic {topic} in the response to {pending:?}"
            );
            self.apis_with_records
                .insert((pending.api, pending.was_parked));
        }
    }

    fn track_fetch_session(&mut self, pending: &PendingRequest, response: &FetchResponse) {
        match pending.session {
            // A rejected request does not advance the epoch.
            Some(session) if response.error_code != 0 => {
                *self.epochs.entry(session).or_default() -= 1
            }
            None if response.session_id != 0 => {
                let session = Session::Fetch(response.session_id);
                self.fetch_sessions
                    .push((response.session_id, pending.version));
                self.epochs.insert(session, 1);
                self.named_topics.extend(
                    pending
                        .topics
                        .iter()
                        .map(|&topic| (pending.user, session, topic)),
                );
            }
            _ => {}
        }
    }
}
