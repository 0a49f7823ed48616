//! Groups whose members use both protocols and join, leave, crash and switch, while the group migrates between types.
//! Invariants: no partition has two owners at once; the group's aggregates are correct; and once changes stop, every
//! partition has an owner.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{ErrorCode, Prng};
use milena_group::{Group, GroupConfig};
use milena_protocol::consumer_group_heartbeat_request::TopicPartitions;
use milena_protocol::consumer_protocol_assignment::TopicPartition;
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_protocol::leave_group_request::MemberIdentity;
use milena_protocol::sync_group_request::SyncGroupRequestAssignment;
use milena_protocol::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ConsumerProtocolAssignment,
    ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, Str, SyncGroupRequest, SyncGroupResponse, decode_versioned,
    encode_versioned,
};
use milena_testkit::for_each_seed;

use crate::world::{GroupResponse, Output, RequestId, World};

const PARTITIONS: i32 = 5;
const ROUND_MS: u64 = 400;
/// The number of rounds with changes, and the maximum number of rounds until the group converges.
const CHURN_ROUNDS: u64 = 60;
const CONVERGE_ROUNDS_MAX: u64 = 400;

#[derive(Clone, Copy, Debug, PartialEq)]
enum NextStep {
    Join,
    Sync,
    Heartbeat,
    /// A request is in flight.
    Wait,
}

#[derive(Debug)]
struct Client {
    classic: bool,
    id: Str,
    /// The generation or the member epoch.
    generation: i32,
    owned: BTreeSet<i32>,
    next: NextStep,
    /// The members that this client assigns as leader.
    members: Vec<Str>,
}

struct MixedGroup {
    world: World,
    prng: Prng,
    clients: BTreeMap<u32, Client>,
    created: u32,
    in_flight: BTreeMap<RequestId, u32>,
    changes: u64,
    last_kind: Option<&'static str>,
}

#[test]
fn members_of_both_protocols_share_a_group() {
    let (mut changes, mut requests) = (0, 0);
    for_each_seed(60, |seed| {
        let mut mixed = MixedGroup::new(seed);
        for _ in 0..CHURN_ROUNDS {
            mixed.change();
            mixed.round();
        }
        mixed.converge();
        changes += mixed.changes;
        requests += mixed.world.now_ms / ROUND_MS;
    });
    println!("{changes} changes of kind in {requests} rounds");
    assert!(changes > 60, "groups change their kind: {changes}");
}

impl MixedGroup {
    fn new(seed: u64) -> MixedGroup {
        let mut config = GroupConfig {
            initial_rebalance_delay_ms: 0,
            ..GroupConfig::default()
        };
        config.consumer.defaults.assignment_interval_ms = 0;
        config.consumer.defaults.session_timeout_ms = 6_000;
        let mut world = World::new(config, 1, seed);
        world.topics.create("t", 1, PARTITIONS);
        world.elect(0);
        MixedGroup {
            world,
            prng: Prng::new(seed),
            clients: BTreeMap::new(),
            created: 0,
            in_flight: BTreeMap::new(),
            changes: 0,
            last_kind: None,
        }
    }

    fn change(&mut self) {
        match self.prng.below(8) {
            0..=1 if self.clients.len() < 7 => self.add(),
            2 => self.leave(),
            3 => _ = self.random_client().map(|at| self.kill(at)),
            _ => {}
        }
    }

    fn random_client(&mut self) -> Option<u32> {
        let ids: Vec<u32> = self.clients.keys().copied().collect();
        let at = self.prng.below(ids.len().max(1) as u64) as usize;
        ids.get(at).copied()
    }

    fn add(&mut self) {
        self.created += 1;
        let classic = self.prng.chance(1, 2);
        self.clients.insert(
            self.created,
            Client {
                classic,
                id: if classic {
                    Str::EMPTY
                } else {
                    Str::from(format!("n{}", self.created))
                },
                generation: 0,
                owned: BTreeSet::new(),
                next: NextStep::Join,
                members: Vec::new(),
            },
        );
    }

    fn kill(&mut self, at: u32) {
        self.clients.remove(&at);
        self.in_flight.retain(|_, client| *client != at);
    }

    fn leave(&mut self) {
        let Some(at) = self.random_client() else {
            return;
        };
        let client = &self.clients[&at];
        if client.id.is_empty() {
            return;
        }
        let id = client.id.clone();
        let outputs = if client.classic {
            let request = LeaveGroupRequest {
                group_id: "g".into(),
                members: vec![MemberIdentity {
                    member_id: id,
                    ..Default::default()
                }],
                ..Default::default()
            };
            self.world.request(5, "c", request).1
        } else {
            let request = ConsumerGroupHeartbeatRequest {
                group_id: "g".into(),
                member_id: id,
                member_epoch: -1,
                ..Default::default()
            };
            self.world.request(1, "c", request).1
        };
        self.kill(at);
        self.observe(outputs);
    }

    /// Every member takes its next step, in random order, and time advances.
    fn round(&mut self) {
        let mut order: Vec<u32> = self.clients.keys().copied().collect();
        while !order.is_empty() {
            let at = order.swap_remove(self.prng.below(order.len() as u64) as usize);
            if self.clients.contains_key(&at) {
                self.act(at);
            }
        }
        let outputs = self.world.advance(ROUND_MS);
        self.observe(outputs);
    }

    fn act(&mut self, at: u32) {
        let client = self.clients.get_mut(&at).expect("it is there");
        let (token, outputs) = match (client.classic, client.next) {
            (_, NextStep::Wait) => return,
            (false, _) => {
                let request = heartbeat(client);
                self.world.request(1, "c", request)
            }
            (true, NextStep::Join) => {
                // The member revokes all partitions before it joins.
                client.owned.clear();
                let request = join(client);
                self.world.request(9, "c", request)
            }
            (true, NextStep::Sync) => {
                let request = sync(client);
                self.world.request(5, "c", request)
            }
            (true, NextStep::Heartbeat) => {
                let request = HeartbeatRequest {
                    group_id: "g".into(),
                    generation_id: client.generation,
                    member_id: client.id.clone(),
                    ..Default::default()
                };
                self.world.request(4, "c", request)
            }
        };
        self.clients.get_mut(&at).expect("it is there").next = NextStep::Wait;
        self.in_flight.insert(token, at);
        self.observe(outputs);
    }

    fn observe(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            let Output::Reply(token, response) = output else {
                continue;
            };
            let Some(at) = self.in_flight.remove(&token) else {
                continue;
            };
            let client = self.clients.get_mut(&at).expect("the living wait");
            match response {
                GroupResponse::JoinGroup(response) => on_join(client, response),
                GroupResponse::SyncGroup(response) => on_sync(client, &response),
                GroupResponse::Heartbeat(response) => {
                    client.next = match response.error_code {
                        0 => NextStep::Heartbeat,
                        code => on_error(client, code),
                    };
                }
                GroupResponse::ConsumerGroupHeartbeat(response) => on_heartbeat(client, response),
                other => panic!("unexpected output: {other:?}"),
            }
        }
        self.check();
    }

    fn check(&mut self) {
        let (shard, _) = self.world.coordinator.runtime().peek(0).expect("it is led");
        let kind = shard.groups().next().map(|(_, group)| match group {
            Group::Consumer(group) => {
                group.check_invariants();
                "consumer"
            }
            Group::Classic(group) => {
                group.check_invariants();
                "classic"
            }
            Group::Share(_) => "share",
            Group::Streams(_) => "streams",
        });
        if kind.is_some() && self.last_kind.is_some() && kind != self.last_kind {
            self.changes += 1;
        }
        self.last_kind = kind.or(self.last_kind);
        let mut owners = BTreeMap::new();
        for (at, client) in &self.clients {
            for partition in &client.owned {
                let other = owners.insert(*partition, at);
                assert_eq!(other, None, "{partition} is with two: {:#?}", self.clients);
            }
        }
    }

    fn converge(&mut self) {
        if self.clients.is_empty() {
            self.add();
        }
        for _ in 0..CONVERGE_ROUNDS_MAX {
            self.round();
            let owned: usize = self.clients.values().map(|client| client.owned.len()).sum();
            let all_stable = self
                .clients
                .values()
                .all(|client| client.next == NextStep::Heartbeat);
            if owned == PARTITIONS as usize && all_stable {
                return;
            }
        }
        panic!("the group does not settle: {:#?}", self.clients);
    }
}

fn join(client: &Client) -> JoinGroupRequest {
    let subscription = ConsumerProtocolSubscription {
        topics: vec!["t".into()],
        ..Default::default()
    };
    JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 6_000,
        rebalance_timeout_ms: 6_000,
        member_id: client.id.clone(),
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: encode_versioned(&subscription, 1).expect("short"),
        }],
        ..Default::default()
    }
}

/// No member owns anything while the leader assigns, so it reassigns all partitions.
fn sync(client: &Client) -> SyncGroupRequest {
    let members = client.members.len().max(1);
    let assignments = client.members.iter().enumerate().map(|(at, member)| {
        let partitions = (0..PARTITIONS).filter(|p| *p as usize % members == at);
        let assignment = ConsumerProtocolAssignment {
            assigned_partitions: vec![TopicPartition {
                topic: "t".into(),
                partitions: partitions.collect(),
            }],
            user_data: None,
        };
        SyncGroupRequestAssignment {
            member_id: member.clone(),
            assignment: encode_versioned(&assignment, 1).expect("short"),
        }
    });
    SyncGroupRequest {
        group_id: "g".into(),
        generation_id: client.generation,
        member_id: client.id.clone(),
        protocol_type: Some("consumer".into()),
        protocol_name: Some("range".into()),
        assignments: assignments.collect(),
        ..Default::default()
    }
}

fn heartbeat(client: &Client) -> ConsumerGroupHeartbeatRequest {
    let owned = TopicPartitions {
        topic_id: milena_base::Uuid::from_parts(0, 1),
        partitions: client.owned.iter().copied().collect(),
    };
    ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: client.id.clone(),
        member_epoch: client.generation,
        rebalance_timeout_ms: 6_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(if client.owned.is_empty() {
            Vec::new()
        } else {
            vec![owned]
        }),
        ..Default::default()
    }
}

fn on_join(client: &mut Client, response: JoinGroupResponse) {
    if response.error_code != 0 {
        if !response.member_id.is_empty() {
            client.id = response.member_id;
        }
        client.next = on_error(client, response.error_code);
        return;
    }
    client.id = response.member_id;
    client.generation = response.generation_id;
    client.members = response.members.into_iter().map(|m| m.member_id).collect();
    client.next = NextStep::Sync;
}

fn on_sync(client: &mut Client, response: &SyncGroupResponse) {
    if response.error_code != 0 {
        client.next = on_error(client, response.error_code);
        return;
    }
    let read = decode_versioned::<ConsumerProtocolAssignment>(&response.assignment);
    let (assignment, _) = read.expect("an assignment");
    let topics = assignment.assigned_partitions.into_iter();
    client.owned = topics.flat_map(|topic| topic.partitions).collect();
    client.next = NextStep::Heartbeat;
}

fn on_heartbeat(client: &mut Client, response: ConsumerGroupHeartbeatResponse) {
    if response.error_code != 0 {
        client.owned.clear();
        client.generation = 0;
        client.next = NextStep::Join;
        return;
    }
    client.generation = response.member_epoch;
    if let Some(assignment) = response.assignment {
        let topics = assignment.topic_partitions.into_iter();
        client.owned = topics.flat_map(|topic| topic.partitions).collect();
    }
    client.next = NextStep::Heartbeat;
}

/// Handles an error as a classic member does. The member drops its id if the coordinator does not know it.
fn on_error(client: &mut Client, code: i16) -> NextStep {
    client.owned.clear();
    if code == ErrorCode::UnknownMemberId.code() {
        client.id = Str::EMPTY;
    }
    NextStep::Join
}
