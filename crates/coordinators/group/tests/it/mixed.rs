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
    is_classic: bool,
    id: Str,
    /// The generation or the member epoch.
    generation: i32,
    owned: BTreeSet<i32>,
    next_step: NextStep,
    /// The members that this client assigns as leader.
    members: Vec<Str>,
}

struct MixedGroup {
    world: World,
    prng: Prng,
    clients: BTreeMap<u32, Client>,
    created_count: u32,
    in_flight: BTreeMap<RequestId, u32>,
    migration_count: u64,
    last_kind: Option<&'static str>,
}

#[test]
fn members_of_both_protocols_share_a_group() {
    let (mut migration_count, mut requests) = (0, 0);
    for_each_seed(60, |seed| {
        let mut group = MixedGroup::new(seed);
        for _ in 0..CHURN_ROUNDS {
            group.random_membership_change();
            group.run_round();
        }
        group.converge();
        migration_count += group.migration_count;
        requests += group.world.now_ms / ROUND_MS;
    });
    println!("{migration_count} changes of kind in {requests} rounds");
    assert!(
        migration_count > 60,
        "groups change their kind: {migration_count}"
    );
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
            created_count: 0,
            in_flight: BTreeMap::new(),
            migration_count: 0,
            last_kind: None,
        }
    }

    fn random_membership_change(&mut self) {
        match self.prng.below(8) {
            0..=1 if self.clients.len() < 7 => self.add_client(),
            2 => self.leave(),
            3 => {
                _ = self
                    .random_client()
                    .map(|client_id| self.kill_client(client_id))
            }
            _ => {}
        }
    }

    fn random_client(&mut self) -> Option<u32> {
        let ids: Vec<u32> = self.clients.keys().copied().collect();
        let index = self.prng.below(ids.len().max(1) as u64) as usize;
        ids.get(index).copied()
    }

    fn add_client(&mut self) {
        self.created_count += 1;
        let is_classic = self.prng.chance(1, 2);
        self.clients.insert(
            self.created_count,
            Client {
                is_classic,
                id: if is_classic {
                    Str::EMPTY
                } else {
                    Str::from(format!("n{}", self.created_count))
                },
                generation: 0,
                owned: BTreeSet::new(),
                next_step: NextStep::Join,
                members: Vec::new(),
            },
        );
    }

    fn kill_client(&mut self, client_id: u32) {
        self.clients.remove(&client_id);
        self.in_flight.retain(|_, client| *client != client_id);
    }

    fn leave(&mut self) {
        let Some(client_id) = self.random_client() else {
            return;
        };
        let client = &self.clients[&client_id];
        if client.id.is_empty() {
            return;
        }
        let id = client.id.clone();
        let outputs = if client.is_classic {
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
        self.kill_client(client_id);
        self.handle_outputs(outputs);
    }

    /// Every member takes its next step, in random order, and time advances.
    fn run_round(&mut self) {
        let mut order: Vec<u32> = self.clients.keys().copied().collect();
        while !order.is_empty() {
            let client_id = order.swap_remove(self.prng.below(order.len() as u64) as usize);
            if self.clients.contains_key(&client_id) {
                self.step_client(client_id);
            }
        }
        let outputs = self.world.advance_clock(ROUND_MS);
        self.handle_outputs(outputs);
    }

    fn step_client(&mut self, client_id: u32) {
        let client = self.clients.get_mut(&client_id).expect("it is there");
        let (request_id, outputs) = match (client.is_classic, client.next_step) {
            (_, NextStep::Wait) => return,
            (false, _) => {
                let request = heartbeat_request(client);
                self.world.request(1, "c", request)
            }
            (true, NextStep::Join) => {
                // The member revokes all partitions before it joins.
                client.owned.clear();
                let request = join_request(client);
                self.world.request(9, "c", request)
            }
            (true, NextStep::Sync) => {
                let request = sync_request(client);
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
        self.clients
            .get_mut(&client_id)
            .expect("it is there")
            .next_step = NextStep::Wait;
        self.in_flight.insert(request_id, client_id);
        self.handle_outputs(outputs);
    }

    fn handle_outputs(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            let Output::Reply(request_id, response) = output else {
                continue;
            };
            let Some(client_id) = self.in_flight.remove(&request_id) else {
                continue;
            };
            let client = self.clients.get_mut(&client_id).expect("the living wait");
            match response {
                GroupResponse::JoinGroup(response) => on_join(client, response),
                GroupResponse::SyncGroup(response) => on_sync(client, &response),
                GroupResponse::Heartbeat(response) => {
                    client.next_step = match response.error_code {
                        0 => NextStep::Heartbeat,
                        code => on_error(client, code),
                    };
                }
                GroupResponse::ConsumerGroupHeartbeat(response) => on_heartbeat(client, response),
                other => panic!("unexpected output: {other:?}"),
            }
        }
        self.check_invariants();
    }

    fn check_invariants(&mut self) {
        let (shard, _) = self
            .world
            .coordinator
            .runtime()
            .loaded_shard(0)
            .expect("it is led");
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
            self.migration_count += 1;
        }
        self.last_kind = kind.or(self.last_kind);
        let mut owners = BTreeMap::new();
        for (client_id, client) in &self.clients {
            for partition in &client.owned {
                let other = owners.insert(*partition, client_id);
                assert_eq!(other, None, "{partition} is with two: {:#?}", self.clients);
            }
        }
    }

    fn converge(&mut self) {
        if self.clients.is_empty() {
            self.add_client();
        }
        for _ in 0..CONVERGE_ROUNDS_MAX {
            self.run_round();
            let owned: usize = self.clients.values().map(|client| client.owned.len()).sum();
            let all_stable = self
                .clients
                .values()
                .all(|client| client.next_step == NextStep::Heartbeat);
            if owned == PARTITIONS as usize && all_stable {
                return;
            }
        }
        panic!("the group does not settle: {:#?}", self.clients);
    }
}

fn join_request(client: &Client) -> JoinGroupRequest {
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
fn sync_request(client: &Client) -> SyncGroupRequest {
    let members = client.members.len().max(1);
    let assignments = client.members.iter().enumerate().map(|(index, member)| {
        let partitions = (0..PARTITIONS).filter(|p| *p as usize % members == index);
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

fn heartbeat_request(client: &Client) -> ConsumerGroupHeartbeatRequest {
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
        client.next_step = on_error(client, response.error_code);
        return;
    }
    client.id = response.member_id;
    client.generation = response.generation_id;
    client.members = response.members.into_iter().map(|m| m.member_id).collect();
    client.next_step = NextStep::Sync;
}

fn on_sync(client: &mut Client, response: &SyncGroupResponse) {
    if response.error_code != 0 {
        client.next_step = on_error(client, response.error_code);
        return;
    }
    let read = decode_versioned::<ConsumerProtocolAssignment>(&response.assignment);
    let (assignment, _) = read.expect("an assignment");
    let topics = assignment.assigned_partitions.into_iter();
    client.owned = topics.flat_map(|topic| topic.partitions).collect();
    client.next_step = NextStep::Heartbeat;
}

fn on_heartbeat(client: &mut Client, response: ConsumerGroupHeartbeatResponse) {
    if response.error_code != 0 {
        client.owned.clear();
        client.generation = 0;
        client.next_step = NextStep::Join;
        return;
    }
    client.generation = response.member_epoch;
    if let Some(assignment) = response.assignment {
        let topics = assignment.topic_partitions.into_iter();
        client.owned = topics.flat_map(|topic| topic.partitions).collect();
    }
    client.next_step = NextStep::Heartbeat;
}

/// Handles an error as a classic member does. The member drops its id if the coordinator does not know it.
fn on_error(client: &mut Client, code: i16) -> NextStep {
    client.owned.clear();
    if code == ErrorCode::UnknownMemberId.code() {
        client.id = Str::EMPTY;
    }
    NextStep::Join
}
