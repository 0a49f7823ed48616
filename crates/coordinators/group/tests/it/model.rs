//! Randomized scenarios with well-behaved members, members that vanish, a log that fails and lags, and coordinator
//! moves. At the end all faults stop and the group must converge.
//!
//! These invariants of classic groups are checked after every step:
//! - Every request gets exactly one response.
//! - A member gets the assignment of its generation's leader, so no other member has it in that generation.
//! - Recorded generations never decrease.
//! - A fetched offset is the last acknowledged one, or a later one with an unknown outcome.
//! - No state is returned before a partition is loaded.
//! - Static members keep their assignment across a restart.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::Prng;
use milena_group::{Group, GroupConfig, KeyValue, classic::ClassicState};
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_protocol::leave_group_request::MemberIdentity;
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use milena_protocol::sync_group_request::SyncGroupRequestAssignment;
use milena_protocol::{
    GroupCoordinatorKey, GroupCoordinatorValue, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, OffsetCommitRequest, OffsetFetchRequest, Str,
    SyncGroupRequest, SyncGroupResponse,
};
use milena_testkit::{Arbitrary, for_each_seed, sweep_size};

use crate::print::error_name;
use crate::world::{GroupResponse, Output, RequestId, World};

const GROUP: &str = "g";
const SESSION_MS: i32 = 10_000;
const REBALANCE_MS: i32 = 15_000;
const HEARTBEAT_MS: u64 = 3_000;

#[derive(Clone, Debug, PartialEq)]
enum Phase {
    NotJoined,
    Joining(RequestId),
    /// The member has joined a generation and must send SyncGroup.
    Joined(Vec<(Str, String)>),
    Syncing(RequestId),
    Stable,
}

#[derive(Debug)]
struct Client {
    instance: Option<Str>,
    version: i16,
    member_id: Str,
    generation: i32,
    phase: Phase,
    /// The member's last assignment and its generation.
    assignment: Option<(i32, String)>,
    heartbeat: Option<RequestId>,
    last_heartbeat_ms: u64,
    is_alive: bool,
}

impl Client {
    fn identity(&self) -> String {
        self.instance
            .as_ref()
            .map_or(self.member_id.to_string(), |i| i.to_string())
    }
}

/// The valid values of a committed offset: the last acknowledged one, or a later one with an unknown outcome.
#[derive(Debug, Default)]
struct OffsetModel {
    sent: i64,
    acknowledged: i64,
    unknown_outcomes: BTreeSet<i64>,
}

struct RandomScenario {
    world: World,
    prng: Prng,
    clients: Vec<Client>,
    client_by_request: BTreeMap<RequestId, usize>,
    commits: BTreeMap<RequestId, i64>,
    fetches: BTreeMap<RequestId, bool>,
    untracked_requests: BTreeSet<RequestId>,
    offset_model: OffsetModel,
    recorded_generation: i32,
    rebalances: u64,
    rejected: u64,
    is_leader: bool,
}

#[test]
fn random_scenarios_preserve_the_group_invariants() {
    let (mut rebalances, mut commits) = (0, 0);
    for_each_seed(sweep_size(40, 150), |seed| {
        let mut run = RandomScenario::new(seed);
        for _ in 0..400 {
            run.random_step();
            run.check_invariants();
        }
        run.recover_and_verify();
        rebalances += run.rebalances;
        commits += run.offset_model.acknowledged;
    });
    // The test proves nothing if nothing happened.
    assert!(rebalances > 100, "only {rebalances} generations");
    assert!(commits > 100, "only {commits} commits");
}

impl RandomScenario {
    fn new(seed: u64) -> RandomScenario {
        let mut prng = Prng::new(seed);
        let config = GroupConfig {
            initial_rebalance_delay_ms: 500,
            members_max: if prng.chance(1, 4) { 3 } else { i32::MAX },
            ..GroupConfig::default()
        };
        let world = World::new(config, 1, seed);
        world.topics.create("t", 1, 1);
        let clients = (0..4).map(|i| Client {
            instance: (i >= 2).then(|| Str::from(format!("static-{i}"))),
            version: *prng.pick(&[2, 3, 4, 5, 7, 8, 9]),
            member_id: Str::EMPTY,
            generation: -1,
            phase: Phase::NotJoined,
            assignment: None,
            heartbeat: None,
            last_heartbeat_ms: 0,
            is_alive: true,
        });
        let clients = clients.map(|mut client| {
            if client.instance.is_some() {
                client.version = client.version.max(5);
            }
            client
        });
        let mut run = RandomScenario {
            world,
            clients: clients.collect(),
            prng,
            client_by_request: BTreeMap::new(),
            commits: BTreeMap::new(),
            fetches: BTreeMap::new(),
            untracked_requests: BTreeSet::new(),
            offset_model: OffsetModel::default(),
            recorded_generation: 0,
            rebalances: 0,
            rejected: 0,
            is_leader: true,
        };
        let outputs = run.world.elect(0);
        run.handle_outputs(outputs);
        run
    }

    // Fault injection.

    fn random_step(&mut self) {
        match self.prng.below(100) {
            0..=2 => self.world.logs.append_error = Some(*self.prng.pick(&APPEND_ERRORS)),
            3..=9 => self.world.logs.append_error = None,
            10..=12 => self.world.logs.hold_high_watermark = true,
            13..=17 => {
                let outputs = self.world.release_high_watermarks();
                self.handle_outputs(outputs);
            }
            18..=19 => self.resign(),
            20..=24 => self.reelect(),
            25..=27 => self.crash(),
            28..=30 => self.leave(),
            31..=40 => self.commit(),
            41..=50 => self.fetch(),
            51..=52 => self.send_from_unknown_member(),
            _ => self.run_clients(1000),
        }
    }

    fn resign(&mut self) {
        let outputs = self.world.resign(0);
        self.is_leader = false;
        self.handle_outputs(outputs);
        assert!(
            self.client_by_request.is_empty() && self.commits.is_empty() && self.fetches.is_empty()
        );
        if self.prng.chance(1, 2) {
            // Uncommitted records are lost with the old leader.
            self.world.logs.truncate_uncommitted(0);
        }
        self.world.logs.hold_high_watermark = false;
        self.world.logs.append_error = None;
    }

    fn reelect(&mut self) {
        if self.is_leader {
            return;
        }
        self.recorded_generation = 0;
        self.is_leader = true;
        let outputs = self.world.elect(0);
        self.handle_outputs(outputs);
    }

    /// A member crashes. A static member may return with its instance id.
    fn crash(&mut self) {
        let client_index = self.prng.below(self.clients.len() as u64) as usize;
        let client = &mut self.clients[client_index];
        client.is_alive = !client.is_alive;
        client.phase = Phase::NotJoined;
        client.member_id = Str::EMPTY;
        client.heartbeat = None;
        self.client_by_request
            .retain(|_, owner| *owner != client_index);
        self.untracked_requests.clear();
    }

    fn run_clients(&mut self, millis_max: u64) {
        for client_index in 0..self.clients.len() {
            if self.clients[client_index].is_alive {
                self.step_client(client_index);
            }
        }
        let millis = self.prng.below(millis_max) + 1;
        let outputs = self.world.advance_clock(millis);
        self.handle_outputs(outputs);
    }

    // The members.

    fn step_client(&mut self, client_index: usize) {
        let now_ms = self.world.now_ms;
        match self.clients[client_index].phase.clone() {
            Phase::NotJoined => self.join(client_index),
            Phase::Joined(members) => self.sync(client_index, &members),
            Phase::Stable | Phase::Syncing(_)
                if self.clients[client_index].heartbeat.is_none()
                    && now_ms >= self.clients[client_index].last_heartbeat_ms + HEARTBEAT_MS =>
            {
                self.heartbeat(client_index);
            }
            _ => {}
        }
    }

    fn join(&mut self, client_index: usize) {
        let client = &self.clients[client_index];
        let request = JoinGroupRequest {
            group_id: GROUP.into(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: REBALANCE_MS,
            member_id: client.member_id.clone(),
            group_instance_id: client.instance.clone(),
            protocol_type: "consumer".into(),
            protocols: ["range", "sticky"]
                .map(|name| JoinGroupRequestProtocol {
                    name: name.into(),
                    metadata: b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff".as_slice().into(),
                })
                .to_vec(),
            reason: None,
        };
        let version = client.version;
        let (request_id, outputs) = self.world.request(version, "c", request);
        self.clients[client_index].phase = Phase::Joining(request_id);
        self.client_by_request.insert(request_id, client_index);
        self.handle_outputs(outputs);
    }

    fn sync(&mut self, client_index: usize, members: &[(Str, String)]) {
        let client = &self.clients[client_index];
        let generation = client.generation;
        let assignments = members
            .iter()
            .map(|(member_id, identity)| SyncGroupRequestAssignment {
                member_id: member_id.clone(),
                assignment: format!("{generation}/{identity}").into_bytes().into(),
            });
        let request = SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: generation,
            member_id: client.member_id.clone(),
            group_instance_id: client.instance.clone(),
            assignments: assignments.collect(),
            ..Default::default()
        };
        let (request_id, outputs) = self.world.request(4, "c", request);
        self.clients[client_index].phase = Phase::Syncing(request_id);
        self.client_by_request.insert(request_id, client_index);
        self.handle_outputs(outputs);
    }

    fn heartbeat(&mut self, client_index: usize) {
        let client = &self.clients[client_index];
        let request = HeartbeatRequest {
            group_id: GROUP.into(),
            generation_id: client.generation,
            member_id: client.member_id.clone(),
            group_instance_id: client.instance.clone(),
        };
        let (request_id, outputs) = self.world.request(4, "c", request);
        self.clients[client_index].heartbeat = Some(request_id);
        self.clients[client_index].last_heartbeat_ms = self.world.now_ms;
        self.client_by_request.insert(request_id, client_index);
        self.handle_outputs(outputs);
    }

    fn leave(&mut self) {
        let client_index = self.prng.below(self.clients.len() as u64) as usize;
        let client = &mut self.clients[client_index];
        if !client.is_alive || client.phase != Phase::Stable {
            return;
        }
        let request = LeaveGroupRequest {
            group_id: GROUP.into(),
            members: vec![MemberIdentity {
                member_id: client.member_id.clone(),
                group_instance_id: client.instance.clone(),
                reason: Some("enough".into()),
            }],
            ..Default::default()
        };
        client.phase = Phase::NotJoined;
        client.member_id = Str::EMPTY;
        client.heartbeat = None;
        self.client_by_request
            .retain(|_, owner| *owner != client_index);
        let (request_id, outputs) = self.world.request(5, "c", request);
        self.untracked_requests.insert(request_id);
        self.handle_outputs(outputs);
    }

    /// A request from an unknown member, which must be rejected.
    fn send_from_unknown_member(&mut self) {
        let request = SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: self.prng.below(20) as i32 - 2,
            member_id: Str::from(self.prng.text(3)),
            ..Default::default()
        };
        let (request_id, outputs) = self.world.request(3, "stray", request);
        self.untracked_requests.insert(request_id);
        self.handle_outputs(outputs);
        assert!(
            !self.untracked_requests.contains(&request_id),
            "strangers are answered at once"
        );
    }

    // Offsets.

    /// A commit by the chosen member, or without a member.
    fn commit(&mut self) {
        let client_index = self.prng.below(self.clients.len() as u64) as usize;
        let client = &self.clients[client_index];
        self.offset_model.sent += 1;
        let value = self.offset_model.sent;
        let (member_id, generation) = (client.member_id.clone(), client.generation);
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: generation,
            member_id: member_id.clone(),
            group_instance_id: client.instance.clone(),
            topics: vec![OffsetCommitRequestTopic {
                name: "t".into(),
                partitions: vec![OffsetCommitRequestPartition {
                    committed_offset: value,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let before = self.world.logs.log_end(0);
        let current = self
            .classic_group_state()
            .map(|(_, generation, members)| (generation, members));
        let (request_id, outputs) = self.world.request(8, "c", request);
        if self.world.logs.log_end(0) > before && generation >= 0 {
            let (current_generation, members) =
                current.expect("only a group takes a member's commit");
            assert_eq!(
                generation, current_generation,
                "a commit of another generation"
            );
            assert!(members.contains(&member_id), "a commit of a stranger");
        }
        self.commits.insert(request_id, value);
        self.handle_outputs(outputs);
    }

    fn fetch(&mut self) {
        let require_stable = self.prng.chance(1, 2);
        let request = OffsetFetchRequest {
            groups: vec![OffsetFetchRequestGroup {
                group_id: GROUP.into(),
                topics: Some(vec![OffsetFetchRequestTopics {
                    name: "t".into(),
                    partition_indexes: vec![0],
                    ..Default::default()
                }]),
                ..Default::default()
            }],
            require_stable,
            ..Default::default()
        };
        let (request_id, outputs) = self.world.request(9, "c", request);
        self.fetches.insert(request_id, require_stable);
        self.handle_outputs(outputs);
    }

    // Responses.

    fn handle_outputs(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Appended(record) => self.on_record(&record),
                Output::Rejected(_) => self.rejected += 1,
                Output::AppendedInTransaction(..)
                | Output::Marker(..)
                | Output::Task(_)
                | Output::TransactionEnded(..) => {
                    unreachable!("the model uses no transactions")
                }
                Output::Loading(_) => {}
                Output::Reply(request_id, response) => self.on_response(request_id, response),
            }
        }
    }

    fn on_record(&mut self, record: &KeyValue) {
        let Ok(GroupCoordinatorKey::GroupMetadata(_)) = GroupCoordinatorKey::decode(&record.key)
        else {
            return;
        };
        let Some(value) = &record.value else {
            self.recorded_generation = 0;
            return;
        };
        let (value, _) = GroupCoordinatorValue::decode(2, value).unwrap();
        if let GroupCoordinatorValue::GroupMetadata(value) = value {
            assert!(
                value.generation >= self.recorded_generation,
                "the generation went back"
            );
            self.recorded_generation = value.generation;
        }
    }

    fn on_response(&mut self, request_id: RequestId, response: GroupResponse) {
        match response {
            GroupResponse::OffsetCommit(response) => {
                let value = self.commits.remove(&request_id).expect("answered once");
                self.on_commit(value, response.topics[0].partitions[0].error_code);
            }
            GroupResponse::OffsetFetch(response) => {
                self.fetches.remove(&request_id).expect("answered once");
                self.on_fetch(&response.groups[0]);
            }
            response => match self.client_by_request.remove(&request_id) {
                Some(client_index) => self.on_member_response(client_index, request_id, response),
                // The response is for a removed or unknown member.
                None => _ = self.untracked_requests.remove(&request_id),
            },
        }
    }

    fn on_commit(&mut self, value: i64, error: i16) {
        match error_name(error) {
            "NONE" => {
                self.offset_model.acknowledged = self.offset_model.acknowledged.max(value);
                let acknowledged = self.offset_model.acknowledged;
                self.offset_model
                    .unknown_outcomes
                    .retain(|unknown| *unknown > acknowledged);
            }
            "COORDINATOR_NOT_AVAILABLE" | "NOT_COORDINATOR" => {
                self.offset_model.unknown_outcomes.insert(value);
            }
            "UNKNOWN_MEMBER_ID"
            | "ILLEGAL_GENERATION"
            | "REBALANCE_IN_PROGRESS"
            | "FENCED_INSTANCE_ID" => {}
            other => panic!("a commit is answered {other}"),
        }
    }

    fn on_fetch(
        &mut self,
        group: &milena_protocol::offset_fetch_response::OffsetFetchResponseGroup,
    ) {
        if group.error_code != 0 {
            let error = error_name(group.error_code);
            assert!(
                ["NOT_COORDINATOR", "COORDINATOR_LOAD_IN_PROGRESS"].contains(&error),
                "{error}"
            );
            return;
        }
        let value = group.topics[0].partitions[0].committed_offset.max(0);
        let in_flight = self.commits.values().any(|sent| *sent == value);
        assert!(
            value == self.offset_model.acknowledged
                || self.offset_model.unknown_outcomes.contains(&value)
                || in_flight,
            "read {value}, which is not {:?}",
            self.offset_model
        );
    }

    fn on_member_response(
        &mut self,
        client_index: usize,
        request_id: RequestId,
        response: GroupResponse,
    ) {
        match response {
            GroupResponse::JoinGroup(response) => self.on_join(client_index, response),
            GroupResponse::SyncGroup(response) => self.on_sync(client_index, &response),
            GroupResponse::Heartbeat(response) => {
                if self.clients[client_index].heartbeat == Some(request_id) {
                    self.clients[client_index].heartbeat = None;
                }
                self.on_member_error(client_index, response.error_code);
            }
            other => panic!("unexpected output: {other:?}"),
        }
    }

    fn on_join(&mut self, client_index: usize, response: JoinGroupResponse) {
        let client = &mut self.clients[client_index];
        client.phase = Phase::NotJoined;
        match error_name(response.error_code) {
            "NONE" => {}
            "MEMBER_ID_REQUIRED" => return client.member_id = response.member_id,
            "UNKNOWN_MEMBER_ID" | "FENCED_INSTANCE_ID" | "GROUP_MAX_SIZE_REACHED" => {
                return client.member_id = Str::EMPTY;
            }
            "COORDINATOR_NOT_AVAILABLE" | "NOT_COORDINATOR" | "REBALANCE_IN_PROGRESS" => return,
            other => panic!("a join is answered {other}"),
        }
        assert!(!response.member_id.is_empty());
        client.member_id = response.member_id.clone();
        client.generation = response.generation_id;
        client.last_heartbeat_ms = self.world.now_ms;
        let is_assignor = response.leader == response.member_id && !response.skip_assignment;
        assert_eq!(
            !response.members.is_empty(),
            response.leader == response.member_id
        );
        let members = response
            .members
            .into_iter()
            .filter(|_| is_assignor)
            .map(|member| {
                let identity = member
                    .group_instance_id
                    .as_ref()
                    .unwrap_or(&member.member_id);
                (member.member_id.clone(), identity.to_string())
            });
        client.phase = Phase::Joined(members.collect());
        self.rebalances += u64::from(is_assignor);
    }

    fn on_sync(&mut self, client_index: usize, response: &SyncGroupResponse) {
        let client = &mut self.clients[client_index];
        if response.error_code != 0 {
            return self.on_member_error(client_index, response.error_code);
        }
        let assignment = String::from_utf8(response.assignment.to_vec()).unwrap();
        let expected = format!("{}/{}", client.generation, client.identity());
        assert_eq!(assignment, expected, "wrong share");
        client.assignment = Some((client.generation, assignment));
        client.phase = Phase::Stable;
    }

    /// Handles an error as a member does.
    fn on_member_error(&mut self, client_index: usize, error: i16) {
        let client = &mut self.clients[client_index];
        match error_name(error) {
            "NONE" => {}
            "REBALANCE_IN_PROGRESS" => client.phase = Phase::NotJoined,
            "ILLEGAL_GENERATION" | "UNKNOWN_MEMBER_ID" | "FENCED_INSTANCE_ID" => {
                client.phase = Phase::NotJoined;
                client.member_id = Str::EMPTY;
            }
            "COORDINATOR_NOT_AVAILABLE" | "NOT_COORDINATOR" => {
                if matches!(client.phase, Phase::Syncing(_)) {
                    client.phase = Phase::NotJoined;
                }
            }
            other => panic!("a member is told {other}"),
        }
        let phase = &client.phase;
        if *phase == Phase::NotJoined {
            // Its other requests belong to its previous incarnation.
            client.heartbeat = None;
            self.client_by_request
                .retain(|_, owner| *owner != client_index);
        }
    }

    // Checks.

    fn classic_group_state(&self) -> Option<(ClassicState, i32, BTreeSet<Str>)> {
        let (shard, _) = self.world.coordinator.runtime().loaded_shard(0)?;
        let group = shard.groups().find(|(id, _)| **id == GROUP)?.1;
        match group {
            Group::Classic(group) => {
                group.check_invariants();
                let members = group.member_ids().cloned().collect();
                Some((group.state(), group.generation(), members))
            }
            Group::Consumer(_) | Group::Share(_) | Group::Streams(_) => {
                panic!("the model creates no group of another type")
            }
        }
    }

    fn check_invariants(&self) {
        self.classic_group_state();
    }

    /// Without faults, all live members must reach the same generation within a bounded time.
    fn recover_and_verify(&mut self) {
        self.reelect();
        self.world.logs.append_error = None;
        let outputs = self.world.release_high_watermarks();
        self.handle_outputs(outputs);
        self.clients
            .iter_mut()
            .for_each(|client| client.is_alive = true);
        let end = self.world.now_ms + 120_000;
        while self.world.now_ms < end {
            self.run_clients(500);
            self.check_invariants();
        }
        let (state, generation, members) = self.classic_group_state().expect("there is a group");
        let stable = self.clients.iter().filter(|c| c.phase == Phase::Stable);
        let stable: Vec<&Client> = stable.collect();
        assert_eq!(state, ClassicState::Stable);
        let is_full = members.len() == 3 && stable.len() == 3;
        assert!(
            stable.len() == self.clients.len() || is_full,
            "{:?}",
            self.clients
        );
        for client in stable {
            assert_eq!(client.generation, generation);
            assert!(members.contains(&client.member_id));
            assert!(client.assignment.is_some());
        }
        self.restart_static_member();
        self.fetch();
        let outputs = self.world.resign(0);
        self.handle_outputs(outputs);
        assert!(
            self.client_by_request.is_empty(),
            "unanswered: {:?}",
            self.client_by_request
        );
        assert!(self.commits.is_empty() && self.fetches.is_empty());
    }

    /// A static member that returns within its session keeps its assignment without a rebalance.
    fn restart_static_member(&mut self) {
        let found = self
            .clients
            .iter()
            .position(|c| c.instance.is_some() && c.phase == Phase::Stable);
        let Some(client_index) = found else {
            return;
        };
        let assignment = self.clients[client_index].assignment.clone();
        self.clients[client_index].member_id = Str::EMPTY;
        self.clients[client_index].phase = Phase::NotJoined;
        self.clients[client_index].heartbeat = None;
        let before = self.classic_group_state().expect("it is there").1;
        self.join(client_index);
        self.step_client(client_index);
        assert_eq!(self.clients[client_index].phase, Phase::Stable);
        assert_eq!(self.clients[client_index].assignment, assignment);
        assert_eq!(self.classic_group_state().expect("it is there").1, before);
    }
}

use milena_base::ErrorCode;

const APPEND_ERRORS: [ErrorCode; 3] = [
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::NotEnoughReplicas,
    ErrorCode::KafkaStorageError,
];
