//! Elections between this replica and a voter of Apache Kafka, after the third voter has died. Apache Kafka's voter
//! grants no pre-vote while its fetch timeout is running, and does not notice that the leader refuses connections.

use std::collections::VecDeque;

use milena_base::{BrokerId, Epoch, ErrorCode, Now, Offset, Prng, Uuid};
use milena_protocol::vote_request::{self, VoteRequest};
use milena_protocol::vote_response::{self, VoteResponse};
use milena_protocol::{FetchRequest, FetchResponse, Records, fetch_response};
use milena_raft::{
    CallError, Effect, Endpoint, Event, METADATA_TOPIC, OffsetAndEpoch, QuorumState, Raft,
    RaftConfig, RaftRequest, RaftResponse, ReplicaKey, ReplicatedLog, Voter, VoterSet,
};

use crate::memory_log::MemoryLog;

const FETCH_TIMEOUT: u64 = 2000;
const FETCH_WAIT: u64 = 500;
const ELECTION_TIMEOUT: u64 = 1000;

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Follower { has_fetched: bool },
    Prospective,
    Candidate,
    Unattached,
    Leader,
}

/// A voter that behaves like Apache Kafka's in an election.
struct Kafka {
    id: i32,
    epoch: i32,
    end: OffsetAndEpoch,
    role: Role,
    /// The timeout of its role.
    until: u64,
    prng: Prng,
}

impl Kafka {
    fn become_role(&mut self, role: Role, now: u64) {
        self.role = role;
        self.until = now
            + match role {
                Role::Follower { .. } => FETCH_TIMEOUT,
                _ => ELECTION_TIMEOUT + self.prng.below(ELECTION_TIMEOUT),
            };
    }

    fn on_vote(&mut self, request: &VoteRequest, now: u64) -> bool {
        let requested = &request.topics[0].partitions[0];
        let up_to_date =
            OffsetAndEpoch::new(requested.last_offset, requested.last_offset_epoch) >= self.end;
        if requested.replica_epoch > self.epoch {
            self.epoch = requested.replica_epoch;
            self.become_role(Role::Unattached, now);
            return up_to_date;
        }
        let follows = matches!(self.role, Role::Follower { has_fetched: true });
        requested.replica_epoch == self.epoch && requested.pre_vote && up_to_date && !follows
    }

    /// Handles the timeout. Returns whether the voter now requests pre-votes.
    fn on_time(&mut self, now: u64) -> bool {
        match self.role {
            Role::Prospective => self.become_role(Role::Follower { has_fetched: false }, now),
            _ => self.become_role(Role::Prospective, now),
        }
        self.role == Role::Prospective
    }

    /// Handles a granted vote. Returns whether the voter now requests votes.
    fn on_granted(&mut self, now: u64) -> bool {
        match self.role {
            Role::Prospective => {
                self.epoch += 1;
                self.become_role(Role::Candidate, now);
            }
            Role::Candidate => self.role = Role::Leader,
            _ => {}
        }
        self.role == Role::Candidate
    }

    fn vote_request(&self, local: i32) -> RaftRequest {
        let partition = vote_request::PartitionData {
            replica_epoch: self.epoch,
            replica_id: self.id,
            replica_directory_id: directory(self.id),
            voter_directory_id: directory(local),
            last_offset_epoch: self.end.epoch.0,
            last_offset: self.end.offset.0,
            pre_vote: self.role == Role::Prospective,
            ..Default::default()
        };
        RaftRequest::Vote(VoteRequest {
            cluster_id: Some("cluster".into()),
            voter_id: local,
            topics: vec![vote_request::TopicData {
                topic_name: METADATA_TOPIC.into(),
                partitions: vec![partition],
            }],
        })
    }
}

fn directory(id: i32) -> Uuid {
    Uuid::from_parts(0xD1, id as u64)
}

fn voters(ids: &[i32]) -> VoterSet {
    VoterSet::new(ids.iter().map(|&id| Voter {
        key: ReplicaKey::new(BrokerId(id), directory(id)),
        endpoints: vec![Endpoint {
            name: "CONTROLLER".into(),
            host: format!("n{id}"),
            port: 9093,
        }],
        kraft_versions: (0, 1),
    }))
}

struct Quorum {
    now: u64,
    local: i32,
    dead: i32,
    dies_at: u64,
    raft: Raft,
    log: MemoryLog,
    kafka: Kafka,
    /// Events for this replica, and when they arrive.
    inbox: VecDeque<(u64, Event)>,
    is_leader: bool,
}

impl Quorum {
    /// This replica and `other` follow `dead` in this epoch. If `is_equal` is false, the other log lacks the last
    /// record.
    fn new(local: i32, other: i32, epoch: i32, is_equal: bool, prng: &mut Prng) -> Quorum {
        let dead = 6 - local - other;
        let log = MemoryLog::default();
        open(&log, local, &[local], None, prng);
        let end = OffsetAndEpoch {
            offset: log.end_offset() - i64::from(!is_equal),
            epoch: log.last_epoch(),
        };
        assert!(end.offset >= Offset::ZERO);
        let state = QuorumState {
            epoch: Epoch(epoch),
            leader: Some(BrokerId(dead)),
            voted: None,
        };
        let (raft, effects) = open(&log, local, &[1, 2, 3], Some(state), prng);
        let dies_at = 1 + prng.below(FETCH_WAIT);
        let mut quorum = Quorum {
            now: 0,
            local,
            dead,
            dies_at,
            raft,
            log,
            kafka: Kafka {
                id: other,
                epoch,
                end,
                role: Role::Follower { has_fetched: true },
                until: dies_at + FETCH_TIMEOUT - prng.below(FETCH_WAIT),
                prng: prng.fork(),
            },
            inbox: VecDeque::new(),
            is_leader: false,
        };
        quorum.run_effects(effects);
        quorum
    }

    /// Advances the clock by one millisecond.
    fn step(&mut self) {
        self.now += 1;
        while self.inbox.front().is_some_and(|(at, _)| *at <= self.now) {
            let (_, event) = self.inbox.pop_front().unwrap();
            self.handle(event);
        }
        self.handle(Event::Tick);
        if self.kafka.until <= self.now && self.kafka.on_time(self.now) {
            self.kafka_requests_vote();
        }
    }

    fn handle(&mut self, event: Event) {
        let now = Now::from_millis(self.now, 1_000_000 + self.now as i64);
        let mut effects = Vec::new();
        self.raft.step(event, now, &mut effects).unwrap();
        self.run_effects(effects);
    }

    fn run_effects(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Send {
                    to,
                    correlation,
                    request,
                } => {
                    let (at, result) = self.call(to.id.0, request);
                    let event = Event::Response {
                        correlation,
                        result,
                    };
                    self.inbox.push_back((at, event));
                    self.inbox.make_contiguous().sort_by_key(|(at, _)| *at);
                }
                Effect::Respond {
                    response: RaftResponse::Vote(response),
                    ..
                } if response.topics[0].partitions[0].vote_granted
                    && self.kafka.on_granted(self.now) =>
                {
                    self.kafka_requests_vote();
                }
                Effect::Leader(leader) => {
                    self.is_leader = leader.leader == Some(BrokerId(self.local))
                }
                _ => {}
            }
        }
    }

    fn kafka_requests_vote(&mut self) {
        let event = Event::Request {
            token: self.now,
            version: 2,
            request: self.kafka.vote_request(self.local),
        };
        self.inbox.push_back((self.now + 1, event));
    }

    /// A peer's response to this replica, and its arrival time.
    fn call(&mut self, to: i32, request: RaftRequest) -> (u64, Result<RaftResponse, CallError>) {
        let soon = self.now + 1;
        match request {
            // The leader responds to one fetch and crashes while the next one is parked.
            RaftRequest::Fetch(request) if to == self.dead && self.now == 0 => {
                (soon, Ok(RaftResponse::Fetch(self.fetch_response(&request))))
            }
            _ if to == self.dead => (soon.max(self.dies_at), Err(CallError::Refused)),
            RaftRequest::Vote(request) => {
                let granted = self.kafka.on_vote(&request, self.now);
                (soon, Ok(RaftResponse::Vote(self.vote_response(granted))))
            }
            _ => (soon, Err(CallError::Unreachable)),
        }
    }

    fn fetch_response(&self, request: &FetchRequest) -> FetchResponse {
        let from = Offset(request.topics[0].partitions[0].fetch_offset);
        let records = self.log.read(from, usize::MAX).unwrap();
        let partition = fetch_response::PartitionData {
            high_watermark: self.log.end_offset().0,
            records: Some(Records::Bytes(records)),
            current_leader: fetch_response::LeaderIdAndEpoch {
                leader_id: self.dead,
                leader_epoch: self.kafka.epoch,
            },
            ..Default::default()
        };
        FetchResponse {
            responses: vec![fetch_response::FetchableTopicResponse {
                topic_id: Uuid::METADATA_TOPIC,
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn vote_response(&self, granted: bool) -> VoteResponse {
        VoteResponse {
            topics: vec![vote_response::TopicData {
                topic_name: METADATA_TOPIC.into(),
                partitions: vec![vote_response::PartitionData {
                    error_code: ErrorCode::None.code(),
                    leader_id: -1,
                    leader_epoch: self.kafka.epoch,
                    vote_granted: granted,
                    ..Default::default()
                }],
            }],
            ..Default::default()
        }
    }

    /// How long the quorum had no leader, and whether this replica leads now.
    fn elect(mut self) -> (u64, bool) {
        while !self.is_leader && self.kafka.role != Role::Leader {
            self.step();
            assert!(self.now < 20_000, "there is no leader");
        }
        (self.now - self.dies_at, self.is_leader)
    }
}

/// Opens a replica with this log. A single voter elects itself, which appends the first batch.
fn open(
    log: &MemoryLog,
    local: i32,
    ids: &[i32],
    state: Option<QuorumState>,
    prng: &mut Prng,
) -> (Raft, Vec<Effect>) {
    let mut config = RaftConfig::new(BrokerId(local), directory(local), "cluster");
    config.static_voters = voters(ids);
    config.endpoints = vec![Endpoint {
        name: "CONTROLLER".into(),
        host: format!("n{local}"),
        port: 9093,
    }];
    let (log, now, mut effects) = (log.clone(), Now::from_millis(0, 1_000_000), Vec::new());
    let raft = Raft::open(config, Box::new(log), state, prng.fork(), now, &mut effects);
    let mut raft = raft.unwrap();
    raft.step(Event::Tick, now, &mut effects).unwrap();
    // The replica begins to fetch after its log was flushed.
    raft.flush(now, &mut effects).unwrap();
    (raft, effects)
}

/// How often this replica wins, and the longest election, over all positions in the quorum and several epochs.
fn elections(is_equal: bool) -> (usize, usize, u64) {
    let mut prng = Prng::new(7);
    let pairs = [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)];
    let (mut won, mut count, mut longest) = (0, 0, 0);
    for (local, other) in pairs {
        for epoch in 2..32 {
            let quorum = Quorum::new(local, other, epoch, is_equal, &mut prng);
            let (time, wins) = quorum.elect();
            won += usize::from(wins);
            count += 1;
            longest = longest.max(time);
        }
    }
    (won, count, longest)
}

#[test]
fn with_equal_logs_each_voter_wins_a_fair_share_of_elections() {
    let (won, count, longest) = elections(true);
    assert!(
        (count / 3..=count * 2 / 3).contains(&won),
        "{won} of {count}"
    );
    assert!(longest <= FETCH_TIMEOUT + 10, "{longest} ms");
}

#[test]
fn an_election_takes_one_fetch_timeout_if_the_other_log_is_behind() {
    let (won, count, longest) = elections(false);
    assert_eq!(won, count);
    assert!(longest <= FETCH_TIMEOUT + 10, "{longest} ms");
}
