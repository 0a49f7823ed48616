//! Several replicas in one process, with a clock and a network that can be cut. All effects are carried out in order.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use milena_base::{BrokerId, Epoch, ErrorCode, Instant, Now, Offset, Prng, Timestamp, Uuid};
use milena_protocol::{AddRaftVoterRequest, DescribeQuorumRequest, RemoveRaftVoterRequest};
use milena_protocol::{add_raft_voter_request, describe_quorum_request};
use milena_raft::{
    BOOTSTRAP_SNAPSHOT, CallError, Effect, Event, METADATA_TOPIC, QuorumState, Raft, RaftConfig,
    RaftRequest, RaftResponse, ReplicaKey, SnapshotBuilder, SnapshotId, Voter, VoterSet,
};
use milena_testkit::Command;

use crate::memory_log::{Disk, MemoryLog};
use crate::messages::{endpoint, node_at, request_text, supports_reconfiguration};

const LATENCY: Duration = Duration::from_millis(1);
const STEPS_MAX: usize = 200_000;

struct Node {
    log: MemoryLog,
    raft: Option<Raft>,
    high_watermark: Offset,
    active: Option<Epoch>,
}

enum Message {
    Request {
        from: i32,
        correlation: u64,
        request: RaftRequest,
    },
    Response {
        correlation: u64,
        result: Result<RaftResponse, CallError>,
    },
}

pub struct World {
    now: u64,
    nodes: BTreeMap<i32, Node>,
    voters: VoterSet,
    /// The bootstrap servers.
    servers: Vec<i32>,
    dynamic: bool,
    in_transit: BTreeMap<(Instant, u64), (i32, Message)>,
    next: u64,
    /// Pending requests by token: the sender, its correlation id, and the receiver.
    pending: BTreeMap<u64, (i32, u64, i32)>,
    cut: BTreeSet<(i32, i32)>,
    trace: bool,
    /// Nodes whose flushes are delayed.
    flush_held: BTreeSet<i32>,
    /// The ports that nodes advertise from their next start.
    moved: BTreeMap<i32, u16>,
    /// Whether a connection to a dead node is refused instead of timing out.
    refuses: bool,
    /// `controller.quorum.auto.join.voters.odd`.
    keeps_odd: bool,
    /// Nodes that get a refused connection when others get no response.
    refused: BTreeSet<i32>,
    /// The append linger of nodes that start from now on.
    linger: Duration,
    /// How often each node got a new disk.
    disks: BTreeMap<i32, u64>,
    /// Disk backups that can be restored.
    copies: BTreeMap<i32, Disk>,
    /// Set after an older disk was restored, because committed records may then be lost.
    may_lose: bool,
    out: String,
    /// The longest committed log that any replica had. Committed batches never change.
    committed: Vec<Bytes>,
    leaders: BTreeMap<Epoch, i32>,
}

fn directory(id: i32) -> Uuid {
    Uuid::from_parts(0xD1, id as u64)
}

impl World {
    pub fn new() -> World {
        World {
            now: 0,
            nodes: BTreeMap::new(),
            voters: VoterSet::default(),
            servers: Vec::new(),
            dynamic: false,
            in_transit: BTreeMap::new(),
            next: 0,
            pending: BTreeMap::new(),
            cut: BTreeSet::new(),
            trace: false,
            flush_held: BTreeSet::new(),
            moved: BTreeMap::new(),
            refuses: false,
            keeps_odd: false,
            refused: BTreeSet::new(),
            linger: Duration::ZERO,
            disks: BTreeMap::new(),
            copies: BTreeMap::new(),
            may_lose: false,
            out: String::new(),
            committed: Vec::new(),
            leaders: BTreeMap::new(),
        }
    }

    fn now(&self) -> Now {
        Now::from_millis(self.now, 1_000_000 + self.now as i64)
    }

    /// Carries out a line of a transcript, and returns what happened.
    pub fn command(&mut self, line: &str) -> String {
        let command = Command::parse(line);
        match command.name() {
            "voters" => self.set_voters(&command),
            "start" => self.start(command.word(0)),
            "kill" => self.kill(command.word(0)),
            "power-cut" => self.power_cut(command.word(0)),
            "stop" => self.event(command.word(0), Event::Stop),
            "run" => self.run(command.millis(&command.words()[0])),
            "append" => self.append(command.word(0), command.word(1)),
            "cut" => self.set_cut(command.word(0), command.word(1), true),
            "heal" => self.set_cut(command.word(0), command.word(1), false),
            "trace" => self.trace = command.word::<String>(0) == "on",
            "hold-flush" => {
                self.flush_held.insert(command.word(0));
            }
            "flush" => {
                self.flush_held.remove(&command.word(0));
                self.flush(command.word(0));
            }
            "snapshot" => self.snapshot(command.word(0)),
            "clean" => self.clean(command.word(0)),
            "resign" => self.resign(command.word(0)),
            "dynamic" => self.become_dynamic(command.word(0)),
            "keep-odd" => self.keeps_odd = true,
            "refuse" => self.refuses = true,
            "refuse-to" => {
                self.refused.insert(command.word(0));
            }
            "linger" => self.linger = Duration::from_millis(command.millis(&command.words()[0])),
            "join" => self.start_to_join(command.word(0)),
            "move" => _ = self.moved.insert(command.word(0), command.get("port")),
            "copy-disk" => self.copy_disk(command.word(0)),
            "put-back" => self.restore_disk(command.word(0)),
            "damage" => self.nodes[&command.word(0)].log.disk().damage(),
            "lose-state" => self.nodes[&command.word(0)].log.disk().quorum_state = None,
            "lose-disk" => self.lose_disk(command.word(0)),
            "add-voter" => self.add_voter(command.word(0), command.word(1)),
            "remove-voter" => self.remove_voter(command.word(0), command.word(1)),
            "voters-of" => self.show_voters(command.word(0)),
            "describe" => self.describe(command.word(0), command.word(1)),
            "log" => self.show_log(command.word(0)),
            "roles" => self.show_roles(),
            "state" => self.show_state(command.word(0)),
            "fail-flush" => self.nodes[&command.word(0)].log.disk().fail_flush = true,
            other => panic!("no command {other}"),
        }
        std::mem::take(&mut self.out)
    }

    fn set_voters(&mut self, command: &Command) {
        let ids: Vec<i32> = command.list("ids");
        self.dynamic = command.find("dynamic").unwrap_or(false);
        self.servers = ids.clone();
        self.servers.extend(command.list::<i32>("servers"));
        self.voters = VoterSet::new(ids.iter().map(|&id| Voter {
            key: ReplicaKey {
                id: BrokerId(id),
                directory: self.dynamic.then(|| directory(id)),
            },
            endpoints: vec![endpoint(id)],
            kraft_versions: (0, 1),
        }));
        for id in ids {
            let log = MemoryLog::default();
            if self.dynamic {
                let head = (1, Some(&self.voters));
                let time = Timestamp(1);
                let bytes = SnapshotBuilder::new(BOOTSTRAP_SNAPSHOT, time, head, time).finish(time);
                let bytes = Bytes::from(bytes.concat());
                log.disk().snapshots.insert(BOOTSTRAP_SNAPSHOT, bytes);
            }
            self.add_node(id, log);
        }
    }

    fn add_node(&mut self, id: i32, log: MemoryLog) {
        let node = Node {
            log,
            raft: None,
            high_watermark: Offset::ZERO,
            active: None,
        };
        self.nodes.insert(id, node);
    }

    pub fn start(&mut self, id: i32) {
        self.open(id, false);
    }

    /// Starts a node that asks to become a voter.
    fn start_to_join(&mut self, id: i32) {
        self.open(id, true);
    }

    fn directory(&self, id: i32) -> Uuid {
        let disk = self.disks.get(&id).copied().unwrap_or(0);
        Uuid::from_parts(0xD1 + disk, id as u64)
    }

    fn lose_disk(&mut self, id: i32) {
        let node = self.nodes.get_mut(&id).unwrap();
        node.raft = None;
        node.active = None;
        node.log = MemoryLog::default();
        *self.disks.entry(id).or_default() += 1;
    }

    fn copy_disk(&mut self, id: i32) {
        let disk = self.nodes[&id].log.disk().clone();
        self.copies.insert(id, disk);
    }

    /// Restores the node's disk from its backup.
    fn restore_disk(&mut self, id: i32) {
        let copy = self.copies[&id].clone();
        *self.nodes[&id].log.disk() = copy;
        self.may_lose = true;
        self.committed.clear();
    }

    fn open(&mut self, id: i32, auto_join: bool) {
        if !self.nodes.contains_key(&id) {
            self.add_node(id, MemoryLog::default());
        }
        let mut config = RaftConfig::new(BrokerId(id), self.directory(id), "cluster");
        config.endpoints = vec![endpoint(id)];
        if let Some(port) = self.moved.get(&id) {
            config.endpoints[0].port = *port;
        }
        config.auto_join = auto_join;
        config.auto_join_voters_max = 3;
        config.auto_join_voters_odd = self.keeps_odd;
        config.append_linger = self.linger;
        if !self.dynamic {
            config.static_voters = self.voters.clone();
        }
        let servers = self.servers.iter().filter(|other| **other != id);
        config.bootstrap = servers.map(|other| (format!("n{other}"), 9093)).collect();
        let log = self.nodes[&id].log.clone();
        let stored = log.disk().quorum_state.clone();
        let stored = stored.map(|bytes| QuorumState::from_file(&bytes).unwrap());
        let mut effects = Vec::new();
        let prng = Prng::new(id as u64 * 1000 + self.now);
        let raft = Raft::open(
            config,
            Box::new(log),
            stored,
            prng,
            self.now(),
            &mut effects,
        );
        let node = self.nodes.get_mut(&id).unwrap();
        node.raft = Some(raft.unwrap());
        node.high_watermark = Offset::ZERO;
        self.run_effects(id, effects);
    }

    fn kill(&mut self, id: i32) {
        let node = self.nodes.get_mut(&id).unwrap();
        node.raft = None;
        node.active = None;
        if self.refuses || !self.refused.is_empty() {
            self.disconnect(id);
        }
    }

    /// Closes the connections of a dead process and fails the requests that wait for it.
    fn disconnect(&mut self, id: i32) {
        let lost: Vec<u64> = self
            .pending
            .iter()
            .filter(|(_, a)| a.2 == id)
            .map(|a| *a.0)
            .collect();
        for token in lost {
            let (requester, correlation, _) = self.pending.remove(&token).expect("it is there");
            let result = Err(CallError::Unreachable);
            self.send(
                id,
                requester,
                Message::Response {
                    correlation,
                    result,
                },
            );
        }
    }

    fn power_cut(&mut self, id: i32) {
        self.kill(id);
        self.nodes[&id].log.disk().cut_power();
    }

    fn set_cut(&mut self, a: i32, b: i32, cut: bool) {
        for link in [(a, b), (b, a)] {
            if cut {
                self.cut.insert(link)
            } else {
                self.cut.remove(&link)
            };
        }
    }

    fn event(&mut self, id: i32, event: Event) {
        let now = self.now();
        let Some(raft) = &mut self.nodes.get_mut(&id).unwrap().raft else {
            return;
        };
        let mut effects = Vec::new();
        raft.step(event, now, &mut effects).unwrap();
        self.run_effects(id, effects);
    }

    fn run_effects(&mut self, id: i32, effects: Vec<Effect>) {
        let mut flush = false;
        for effect in effects {
            match effect {
                Effect::Persist(bytes) => {
                    let text = String::from_utf8(bytes.clone()).unwrap();
                    self.print_trace(id, &format!("persist {text}"));
                    self.nodes[&id].log.disk().quorum_state = Some(bytes);
                }
                Effect::Flush => flush = true,
                Effect::Send {
                    to,
                    correlation,
                    request,
                } => {
                    self.print_trace(
                        id,
                        &format!("send {} to {}", request_text(&request), to.host),
                    );
                    self.send(
                        id,
                        node_at(&to),
                        Message::Request {
                            from: id,
                            correlation,
                            request,
                        },
                    );
                }
                Effect::Respond { token, response } => self.respond(id, token, response),
                Effect::Leader(leader) => {
                    let name = leader
                        .leader
                        .map_or("nobody".to_string(), |l| l.to_string());
                    self.print(id, &format!("leader {name} epoch {}", leader.epoch));
                    if leader.leader == Some(BrokerId(id)) {
                        let other = self.leaders.insert(leader.epoch, id);
                        assert!(other.is_none_or(|o| o == id), "one leader in an epoch");
                    } else {
                        self.nodes.get_mut(&id).unwrap().active = None;
                    }
                }
                Effect::Committed { high_watermark } => self.on_committed(id, high_watermark),
                Effect::Active { epoch, next_offset } => {
                    self.print(id, &format!("active epoch {epoch} next {next_offset}"));
                    self.nodes.get_mut(&id).unwrap().active = Some(epoch);
                }
                Effect::SnapshotLoaded(snapshot) => {
                    self.print(id, &format!("snapshot {snapshot}"));
                }
                Effect::Lost { from, end } => {
                    // A single voter may also have sent records that it had not flushed before a power cut.
                    let mut up = self.nodes.values().flat_map(|node| &node.raft);
                    let is_only_voter = up.any(|raft| raft.voters().len() == 1);
                    assert!(self.may_lose || is_only_voter, "committed records stay");
                    self.print(id, &format!("lost {from} to {end}"));
                    self.nodes.get_mut(&id).unwrap().high_watermark = Offset::ZERO;
                }
                Effect::Notice(text) => self.print(id, &text),
                Effect::Stopped => {
                    self.print(id, "stopped");
                    self.nodes.get_mut(&id).unwrap().raft = None;
                }
            }
        }
        if flush && !self.flush_held.contains(&id) {
            self.flush(id);
        }
    }

    fn flush(&mut self, id: i32) {
        let now = self.now();
        let Some(raft) = &mut self.nodes.get_mut(&id).unwrap().raft else {
            return;
        };
        let mut effects = Vec::new();
        match raft.flush(now, &mut effects) {
            Ok(()) => self.run_effects(id, effects),
            Err(fault) => {
                self.print(id, &format!("halts: {fault}"));
                self.nodes.get_mut(&id).unwrap().raft = None;
            }
        }
    }

    fn on_committed(&mut self, id: i32, high_watermark: Offset) {
        self.print(id, &format!("committed {high_watermark}"));
        let node = self.nodes.get_mut(&id).unwrap();
        assert!(high_watermark >= node.high_watermark, "it never goes back");
        node.high_watermark = high_watermark;
        let disk = node.log.disk();
        if disk.dump().starts_with("start=0 ") {
            let prefix = disk.prefix(high_watermark);
            let common = prefix.len().min(self.committed.len());
            assert_eq!(
                prefix[..common],
                self.committed[..common],
                "committed once, committed for good"
            );
            if prefix.len() > self.committed.len() {
                self.committed = prefix;
            }
        }
    }

    fn send(&mut self, from: i32, to: i32, message: Message) {
        self.next += 1;
        let at = Instant::from_millis(self.now) + LATENCY;
        if self.cut.contains(&(from, to)) {
            if let Message::Request { correlation, .. } = message {
                let result = Err(CallError::Unreachable);
                self.in_transit.insert(
                    (at, self.next),
                    (
                        from,
                        Message::Response {
                            correlation,
                            result,
                        },
                    ),
                );
            }
            return;
        }
        self.in_transit.insert((at, self.next), (to, message));
    }

    fn respond(&mut self, id: i32, token: u64, response: RaftResponse) {
        if let RaftResponse::DescribeQuorum(response) = &response {
            let partition = &response.topics[0].partitions[0];
            let text = format!("{partition:?} nodes={:?}", response.nodes);
            self.print(id, &text);
            return;
        }
        let Some((requester, correlation, _)) = self.pending.remove(&token) else {
            return self.respond_to_client(id, response);
        };
        let result = Ok(response);
        self.send(
            id,
            requester,
            Message::Response {
                correlation,
                result,
            },
        );
    }

    fn respond_to_client(&mut self, id: i32, response: RaftResponse) {
        let (api, code, reason) = match response {
            RaftResponse::AddRaftVoter(r) => ("add-voter", r.error_code, r.error_message),
            RaftResponse::RemoveRaftVoter(r) => ("remove-voter", r.error_code, r.error_message),
            other => panic!("answered twice: {other:?}"),
        };
        let code = ErrorCode::from_code(code).unwrap();
        let reason = reason.unwrap_or_default();
        self.print(id, format!("{api} {code:?} {reason}").trim_end());
    }

    fn add_voter(&mut self, leader: i32, id: i32) {
        let endpoint = endpoint(id);
        let request = RaftRequest::AddRaftVoter(AddRaftVoterRequest {
            cluster_id: None,
            voter_id: id,
            voter_directory_id: self.directory(id),
            listeners: vec![add_raft_voter_request::Listener {
                name: endpoint.name.into(),
                host: endpoint.host.into(),
                port: endpoint.port,
            }],
            ..AddRaftVoterRequest::default()
        });
        self.request(leader, request);
    }

    fn remove_voter(&mut self, leader: i32, id: i32) {
        let request = RaftRequest::RemoveRaftVoter(RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: id,
            voter_directory_id: self.directory(id),
        });
        self.request(leader, request);
    }

    fn request(&mut self, id: i32, request: RaftRequest) {
        self.next += 1;
        let token = self.next;
        let version = 1;
        self.event(
            id,
            Event::Request {
                token,
                version,
                request,
            },
        );
    }

    fn become_dynamic(&mut self, id: i32) {
        let now = self.now();
        let Some(raft) = &mut self.nodes.get_mut(&id).unwrap().raft else {
            return;
        };
        let error = raft.dynamic_voters().err();
        let mut effects = Vec::new();
        let done = raft.become_dynamic(now, &mut effects).unwrap();
        self.print(id, &format!("dynamic {done} {}", error.unwrap_or_default()));
        self.run_effects(id, effects);
    }

    fn show_voters(&mut self, id: i32) {
        let Some(raft) = &self.nodes[&id].raft else {
            return;
        };
        let voters = raft.voters().iter().map(|voter| {
            let endpoint = &voter.endpoints[0];
            format!("{}@{}:{}", voter.key, endpoint.host, endpoint.port)
        });
        let voters: Vec<String> = voters.collect();
        self.print(id, &voters.join(" "));
    }

    /// Advances the clock, event by event.
    fn run(&mut self, millis: u64) {
        let end = self.now + millis;
        for _ in 0..STEPS_MAX {
            let message = self
                .in_transit
                .first_key_value()
                .map(|((at, _), _)| at.as_millis());
            let timers = self.nodes.iter().filter_map(|(id, node)| {
                let deadline = node.raft.as_ref()?.deadline();
                (deadline != Instant::NEVER).then(|| (deadline.as_millis().max(self.now), *id))
            });
            let timer = timers.min();
            let next = message.into_iter().chain(timer.map(|(at, _)| at)).min();
            let Some(next) = next.filter(|&at| at <= end) else {
                self.now = end;
                return;
            };
            self.now = self.now.max(next);
            if message.is_some_and(|at| at <= next) {
                let ((_, _), (to, message)) = self.in_transit.pop_first().unwrap();
                self.deliver(to, message);
            } else if let Some((_, id)) = timer {
                self.now += u64::from(self.is_idle(id));
                self.event(id, Event::Tick);
            }
        }
        let state: Vec<String> = self
            .nodes
            .iter()
            .filter_map(|(id, node)| {
                let raft = node.raft.as_ref()?;
                Some(format!(
                    "{id}: {} until {:?}",
                    raft.role_name(),
                    raft.deadline()
                ))
            })
            .collect();
        panic!(
            "the world does not come to rest at {}: {state:?}\n{}",
            self.now, self.out
        );
    }

    /// Whether a tick leaves a past deadline unchanged, which would stall the clock.
    fn is_idle(&self, id: i32) -> bool {
        let raft = self.nodes[&id].raft.as_ref();
        raft.is_some_and(|raft| raft.deadline().as_millis() < self.now)
    }

    fn deliver(&mut self, to: i32, message: Message) {
        match message {
            Message::Request {
                from,
                correlation,
                request,
            } => {
                if self.nodes.get(&to).is_none_or(|node| node.raft.is_none()) {
                    let refuses = self.refuses || self.refused.contains(&from);
                    let result = Err(if refuses {
                        CallError::Refused
                    } else {
                        CallError::Unreachable
                    });
                    self.send(
                        to,
                        from,
                        Message::Response {
                            correlation,
                            result,
                        },
                    );
                    return;
                }
                if let RaftRequest::ApiVersions(_) = request {
                    let result = Ok(RaftResponse::ApiVersions(supports_reconfiguration()));
                    return self.send(
                        to,
                        from,
                        Message::Response {
                            correlation,
                            result,
                        },
                    );
                }
                self.next += 1;
                let token = self.next;
                self.pending.insert(token, (from, correlation, to));
                let version = match request {
                    RaftRequest::Fetch(_) => 18,
                    _ => 1,
                };
                self.event(
                    to,
                    Event::Request {
                        token,
                        version,
                        request,
                    },
                );
            }
            Message::Response {
                correlation,
                result,
            } => {
                self.event(
                    to,
                    Event::Response {
                        correlation,
                        result,
                    },
                );
            }
        }
    }

    fn append(&mut self, id: i32, count: usize) {
        let now = self.now();
        let node = self.nodes.get_mut(&id).unwrap();
        let epoch = node.active.unwrap_or(Epoch(99));
        let Some(raft) = &mut node.raft else { return };
        let values: Vec<Bytes> = (0..count)
            .map(|i| Bytes::from(format!("{id}.{epoch}.{i}")))
            .collect();
        let mut effects = Vec::new();
        match raft.append(epoch, &values, now, &mut effects) {
            Ok(at) => self.print(id, &format!("appended {}-{}", at.first, at.last)),
            Err(reason) => self.print(id, &format!("not appended: {reason:?}")),
        }
        self.run_effects(id, effects);
    }

    fn snapshot(&mut self, id: i32) {
        let now = self.now();
        let node = self.nodes.get_mut(&id).unwrap();
        let raft = node.raft.as_ref().unwrap();
        let end = node.high_watermark;
        let at = SnapshotId {
            offset: end,
            epoch: node.log.disk().epoch_before(end),
        };
        match raft.begin_snapshot(at, now.wall, now.wall) {
            Ok(mut builder) => {
                builder.append(Bytes::from_static(b"state"), now.wall);
                let bytes = Bytes::from(builder.finish(now.wall).concat());
                node.log.disk().snapshots.insert(at, bytes);
                self.event(id, Event::SnapshotFrozen(at));
                self.print(id, &format!("snapshot {at}"));
            }
            Err(reason) => self.print(id, &format!("no snapshot {at}: {reason:?}")),
        }
    }

    fn clean(&mut self, id: i32) {
        let now = self.now();
        let raft = self.nodes.get_mut(&id).unwrap().raft.as_mut().unwrap();
        let retention = milena_raft::Retention {
            bytes_max: 1,
            age_ms_max: -1,
        };
        let cleaned = retention.clean(raft.log_mut(), now).unwrap();
        self.print(id, &format!("cleaned {cleaned}"));
    }

    fn resign(&mut self, id: i32) {
        let raft = self.nodes[&id].raft.as_ref().unwrap();
        let epoch = raft.leader_and_epoch().epoch;
        self.event(id, Event::Resign(epoch));
    }

    fn describe(&mut self, id: i32, version: i16) {
        let request = RaftRequest::DescribeQuorum(DescribeQuorumRequest {
            topics: vec![describe_quorum_request::TopicData {
                topic_name: METADATA_TOPIC.into(),
                partitions: vec![describe_quorum_request::PartitionData { partition_index: 0 }],
            }],
        });
        self.event(
            id,
            Event::Request {
                token: 0,
                version,
                request,
            },
        );
    }

    /// Running nodes that are active leaders, with their epochs.
    pub fn active(&self) -> Vec<(i32, Epoch)> {
        let nodes = self.nodes.iter();
        nodes
            .filter_map(|(id, node)| Some((*id, node.active?)))
            .collect()
    }

    /// Whether this node is running.
    pub fn is_up(&self, id: i32) -> bool {
        self.nodes[&id].raft.is_some()
    }

    /// The high watermark and the log of each replica, to compare them.
    pub fn log_states(&self) -> Vec<(Offset, String)> {
        let nodes = self.nodes.values();
        nodes
            .map(|node| {
                let dump = node.log.disk().dump();
                let log = dump.split(" snapshot").next().unwrap_or_default();
                let log = log.split_once(' ').map_or("", |(_, batches)| batches);
                (node.high_watermark, log.to_owned())
            })
            .collect()
    }

    fn show_log(&mut self, id: i32) {
        let dump = self.nodes[&id].log.disk().dump();
        self.print(id, &dump);
    }

    fn show_roles(&mut self) {
        let roles = self.nodes.iter().map(|(id, node)| {
            let role = node.raft.as_ref().map_or("down", |raft| raft.role_name());
            format!("{id}={role}")
        });
        let roles: Vec<String> = roles.collect();
        let _ = writeln!(self.out, "{}", roles.join(" "));
    }

    fn show_state(&mut self, id: i32) {
        let state = self.nodes[&id].log.disk().quorum_state.clone().unwrap();
        self.print(id, &String::from_utf8(state).unwrap());
    }

    fn print(&mut self, id: i32, text: &str) {
        let _ = writeln!(self.out, "{id}: {text}");
    }

    fn print_trace(&mut self, id: i32, text: &str) {
        if self.trace {
            self.print(id, text);
        }
    }
}
