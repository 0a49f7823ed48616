//! Groups whose members use both protocols and join, leave, crash and switch, while the group migrates between types.
//! The members are eager or cooperative, and static or not. The topic gains partitions, and the coordinator moves.
//! Invariants: no partition has two owners at once; no SyncGroup gets a fatal error; the group's aggregates are
//! correct; and once changes stop, every partition has an owner.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{ErrorCode, Prng};
use milena_group::{Group, GroupConfig};
use milena_protocol::consumer_group_heartbeat_request::TopicPartitions;
use milena_protocol::consumer_protocol_assignment::TopicPartition;
use milena_protocol::consumer_protocol_subscription::TopicPartition as OwnedTopic;
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_protocol::leave_group_request::MemberIdentity;
use milena_protocol::sync_group_request::SyncGroupRequestAssignment;
use milena_protocol::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, ConsumerProtocolAssignment,
    ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse,
    LeaveGroupRequest, Str, SyncGroupRequest, SyncGroupResponse, decode_versioned,
    encode_versioned,
};
use milena_testkit::{for_each_seed, sweep_size};

use crate::world::{GroupResponse, Output, RequestId, World};

const BOTH_PROTOCOLS: &[&str] = &["other", "common"];
const ROUND_MS: u64 = 400;
/// The maximum number of rounds with changes, and of rounds until the group converges.
const CHURN_ROUNDS_MAX: u64 = 60;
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
    /// Whether it keeps its partitions during a classic rebalance.
    is_cooperative: bool,
    id: Str,
    instance_id: Option<Str>,
    /// The generation or the member epoch.
    generation: i32,
    owned: BTreeSet<i32>,
    next_step: NextStep,
    /// Its assignors, and the one that its last JoinGroup response has named.
    protocols: &'static [&'static str],
    protocol: Option<Str>,
    /// The members that this client assigns as leader, with the partitions that they have reported.
    members: Vec<(Str, Vec<i32>)>,
    /// The number of partitions that it has assigned as leader. It rejoins if the topic grows.
    assigned_count: Option<i32>,
}

struct MixedGroup {
    world: World,
    prng: Prng,
    partitions: i32,
    is_cooperative: bool,
    clients: BTreeMap<u32, Client>,
    created_count: u32,
    in_flight: BTreeMap<RequestId, u32>,
    migration_count: u64,
    last_kind: Option<&'static str>,
}

#[test]
fn members_of_both_protocols_share_a_group() {
    let (mut migration_count, mut requests) = (0, 0);
    let seeds = sweep_size(400, 2000);
    for_each_seed(seeds, |seed| {
        let mut group = MixedGroup::new(seed);
        for _ in 0..group.prng.below(CHURN_ROUNDS_MAX) {
            group.run_round(true);
        }
        group.converge();
        migration_count += group.migration_count;
        requests += group.world.now_ms / ROUND_MS;
    });
    println!("{migration_count} changes of kind in {requests} rounds");
    assert!(
        migration_count > seeds,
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
        world.topics.create("t", 1, 5);
        world.elect(0);
        MixedGroup {
            world,
            prng: Prng::new(seed),
            partitions: 5,
            is_cooperative: !seed.is_multiple_of(3),
            clients: BTreeMap::new(),
            created_count: 0,
            in_flight: BTreeMap::new(),
            migration_count: 0,
            last_kind: None,
        }
    }

    fn random_change(&mut self) {
        match self.prng.below(14) {
            0..=3 if self.clients.len() < 5 => self.add_client(),
            4 => self.leave(),
            5 => {
                _ = self
                    .random_client()
                    .map(|client_id| self.kill_client(client_id))
            }
            6..=9 | 12..=13 => self.switch_protocol(),
            10 => {
                self.partitions += 1;
                let outputs = self.world.topic_changed("t", 1, self.partitions);
                self.handle_outputs(outputs);
            }
            11 => {
                let mut outputs = self.world.resign(0);
                outputs.extend(self.world.elect(0));
                self.handle_outputs(outputs);
            }
            _ => {}
        }
    }

    /// Restarts a static member with the other protocol.
    fn switch_protocol(&mut self) {
        let modern = self.clients.iter().find(|(_, client)| !client.is_classic);
        let modern = modern.map(|(id, _)| *id).filter(|_| self.prng.chance(3, 4));
        let Some(client_id) = modern.or_else(|| self.random_client()) else {
            return;
        };
        let client = &self.clients[&client_id];
        let is_classic = client.is_classic;
        if let Some(instance_id) = client.instance_id.clone() {
            self.kill_client(client_id);
            self.start_client(!is_classic, Some(instance_id));
        }
    }

    fn random_client(&mut self) -> Option<u32> {
        let ids: Vec<u32> = self.clients.keys().copied().collect();
        let index = self.prng.below(ids.len().max(1) as u64) as usize;
        ids.get(index).copied()
    }

    fn add_client(&mut self) {
        let is_classic = self.prng.chance(5, 6);
        let instance_id = Str::from(format!("i{}", self.created_count));
        // A static member can switch back, so that the group changes its type often.
        let is_static = !is_classic || self.prng.chance(1, 2);
        let instance_id = is_static.then_some(instance_id);
        self.start_client(is_classic, instance_id);
    }

    fn start_client(&mut self, is_classic: bool, instance_id: Option<Str>) {
        self.created_count += 1;
        let client = Client {
            is_classic,
            is_cooperative: self.is_cooperative,
            id: if is_classic {
                Str::EMPTY
            } else {
                Str::from(format!("n{}", self.created_count))
            },
            instance_id,
            generation: 0,
            owned: BTreeSet::new(),
            next_step: NextStep::Join,
            protocols: if self.prng.chance(1, 2) {
                BOTH_PROTOCOLS
            } else {
                &["common"]
            },
            protocol: None,
            members: Vec::new(),
            assigned_count: None,
        };
        self.clients.insert(self.created_count, client);
        self.step_client(self.created_count);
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
                    group_instance_id: client.instance_id.clone(),
                    ..Default::default()
                }],
                ..Default::default()
            };
            self.world.request(5, "c", request).1
        } else {
            let request = ConsumerGroupHeartbeatRequest {
                group_id: "g".into(),
                member_id: id,
                instance_id: client.instance_id.clone(),
                member_epoch: -1,
                ..Default::default()
            };
            self.world.request(1, "c", request).1
        };
        self.kill_client(client_id);
        self.handle_outputs(outputs);
    }

    /// The members take their next steps in random order, and time advances. With `has_changes`, some members are slow,
    /// and changes happen between any two steps.
    fn run_round(&mut self, has_changes: bool) {
        let mut order: Vec<u32> = self.clients.keys().copied().collect();
        if has_changes && order.is_empty() {
            self.add_client();
        }
        while !order.is_empty() {
            if has_changes && self.prng.chance(1, 5) {
                self.random_change();
            }
            let client_id = order.swap_remove(self.prng.below(order.len() as u64) as usize);
            let is_slow = has_changes && self.prng.chance(1, 3);
            if self.clients.contains_key(&client_id) && !is_slow {
                self.step_client(client_id);
            }
        }
        let outputs = self.world.advance_clock(ROUND_MS);
        self.handle_outputs(outputs);
    }

    fn step_client(&mut self, client_id: u32) {
        let client = self.clients.get_mut(&client_id).expect("it is there");
        let has_topic_grown = client.assigned_count.is_some_and(|it| it < self.partitions);
        if has_topic_grown && client.next_step == NextStep::Heartbeat {
            client.next_step = NextStep::Join;
        }
        let (request_id, outputs) = match (client.is_classic, client.next_step) {
            (_, NextStep::Wait) => return,
            (false, _) => {
                let request = heartbeat_request(client);
                self.world.request(1, "c", request)
            }
            (true, NextStep::Join) => {
                if !client.is_cooperative {
                    client.owned.clear();
                }
                let request = join_request(client);
                self.world.request(9, "c", request)
            }
            (true, NextStep::Sync) => {
                client.assigned_count = (!client.members.is_empty()).then_some(self.partitions);
                let request = sync_request(client, self.partitions);
                self.world.request(5, "c", request)
            }
            (true, NextStep::Heartbeat) => {
                let request = HeartbeatRequest {
                    group_id: "g".into(),
                    generation_id: client.generation,
                    member_id: client.id.clone(),
                    group_instance_id: client.instance_id.clone(),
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
            self.run_round(false);
            let owned: usize = self.clients.values().map(|client| client.owned.len()).sum();
            let all_stable = self
                .clients
                .values()
                .all(|client| client.next_step == NextStep::Heartbeat);
            if owned == self.partitions as usize && all_stable {
                return;
            }
        }
        panic!("the group does not settle: {:#?}", self.clients);
    }
}

fn join_request(client: &Client) -> JoinGroupRequest {
    let subscription = ConsumerProtocolSubscription {
        topics: vec!["t".into()],
        owned_partitions: vec![OwnedTopic {
            topic: "t".into(),
            partitions: client.owned.iter().copied().collect(),
        }],
        ..Default::default()
    };
    let protocols = client
        .protocols
        .iter()
        .map(|name| JoinGroupRequestProtocol {
            name: Str::copy(name),
            metadata: encode_versioned(&subscription, 1).expect("short"),
        });
    JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 6_000,
        rebalance_timeout_ms: 6_000,
        member_id: client.id.clone(),
        group_instance_id: client.instance_id.clone(),
        protocol_type: "consumer".into(),
        protocols: protocols.collect(),
        ..Default::default()
    }
}

/// The leader assigns round-robin. Like a cooperative assignor, it withholds a partition that another member reports.
fn sync_request(client: &Client, partitions: i32) -> SyncGroupRequest {
    let members = &client.members;
    let assignments = members.iter().enumerate().map(|(index, (member, _))| {
        let is_free = |p: &i32| {
            members
                .iter()
                .all(|(id, owned)| id == member || !owned.contains(p))
        };
        let partitions = (0..partitions).filter(|p| *p as usize % members.len() == index);
        let assignment = ConsumerProtocolAssignment {
            assigned_partitions: vec![TopicPartition {
                topic: "t".into(),
                partitions: partitions.filter(is_free).collect(),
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
        group_instance_id: client.instance_id.clone(),
        protocol_type: Some("consumer".into()),
        protocol_name: client.protocol.clone(),
        assignments: assignments.collect(),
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
        instance_id: client.instance_id.clone(),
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
    // Kafka's record has only the selected protocol of each member, so a loaded group may refuse all others.
    if response.error_code == ErrorCode::InconsistentGroupProtocol.code() {
        client.protocols = BOTH_PROTOCOLS;
    }
    if response.error_code != 0 {
        if !response.member_id.is_empty() {
            client.id = response.member_id;
        }
        client.next_step = on_error(client, response.error_code);
        return;
    }
    client.id = response.member_id;
    client.generation = response.generation_id;
    client.protocol = response.protocol_name;
    let members = response.members.into_iter().map(|member| {
        let read = decode_versioned::<ConsumerProtocolSubscription>(&member.metadata);
        let (mut subscription, _) = read.expect("a subscription");
        (
            member.member_id,
            subscription.owned_partitions.remove(0).partitions,
        )
    });
    client.members = members.collect();
    client.next_step = NextStep::Sync;
}

fn on_sync(client: &mut Client, response: &SyncGroupResponse) {
    let fatal = ErrorCode::InconsistentGroupProtocol.code();
    assert_ne!(response.error_code, fatal, "{client:?}");
    if response.error_code != 0 {
        client.next_step = on_error(client, response.error_code);
        return;
    }
    let read = decode_versioned::<ConsumerProtocolAssignment>(&response.assignment);
    let (assignment, _) = read.expect("an assignment");
    let topics = assignment.assigned_partitions.into_iter();
    let assigned = BTreeSet::from_iter(topics.flat_map(|topic| topic.partitions));
    // A member that has revoked partitions rejoins, so that others can get them.
    client.next_step = if client.owned.is_subset(&assigned) {
        NextStep::Heartbeat
    } else {
        NextStep::Join
    };
    client.owned = assigned;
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

/// Handles an error as a classic member does. It loses its partitions with its id or its generation.
fn on_error(client: &mut Client, code: i16) -> NextStep {
    // A new coordinator may not have stored the id that a static member got in a rebalance. Its process restarts.
    let id_errors = [ErrorCode::UnknownMemberId, ErrorCode::FencedInstanceId];
    if id_errors.map(ErrorCode::code).contains(&code) {
        client.id = Str::EMPTY;
    }
    if client.id.is_empty() || code == ErrorCode::IllegalGeneration.code() {
        client.owned.clear();
    }
    NextStep::Join
}
