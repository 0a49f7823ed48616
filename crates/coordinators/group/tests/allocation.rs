//! Counts the allocations of the two most frequent group requests. This is a separate binary because it uses a counting
//! allocator.

use std::alloc::System;
use std::sync::Arc;

use milena_base::{Epoch, Now, Offset, Prng, Uuid};
use milena_group::{
    Batch, ConsumerGroupSettings, Effect, Event, GroupConfig, GroupCoordinator, GroupShard,
    GroupShared, LogEnd, Request, RequestContext, Response, Topics,
};
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, OffsetCommitRequest, Str,
    SyncGroupRequest,
};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static GLOBAL: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// One allocation for the response.
const HEARTBEAT_ALLOCATIONS_MAX: usize = 1;
/// The keys, records, bytes and results of three offsets, plus the batch and the response's copy of the topic name.
const COMMIT_ALLOCATIONS_MAX: usize = 34;

struct SingleTopicMetadata;

impl Topics for SingleTopicMetadata {
    fn name(&self, _: Uuid) -> Option<Str> {
        Some("t".into())
    }

    fn id(&self, _: &str) -> Option<Uuid> {
        Some(Uuid::from_parts(0, 1))
    }

    fn has_partition(&self, _: &str, partition: i32) -> bool {
        (0..9).contains(&partition)
    }

    fn partitions(&self, _: &str) -> Option<i32> {
        Some(9)
    }

    fn racks(&self, _: &str) -> Option<Vec<Vec<Str>>> {
        None
    }

    fn names(&self) -> milena_group::TopicNames {
        milena_group::TopicNames::unit("t".into(), Uuid::ONE)
    }

    fn version(&self) -> i64 {
        1
    }

    fn consumer_settings(&self, _: &str) -> Option<ConsumerGroupSettings> {
        None
    }
}

/// A coordinator whose log accepts every append.
struct World {
    coordinator: GroupCoordinator<()>,
    log_end: i64,
    now_ms: u64,
}

impl World {
    fn new() -> World {
        let config = GroupConfig {
            initial_rebalance_delay_ms: 0,
            ..GroupConfig::default()
        };
        let shared = GroupShared {
            config: Arc::new(config),
            topics: Arc::new(SingleTopicMetadata),
        };
        let mut world = World {
            coordinator: GroupCoordinator::new(shared, 1, Prng::new(1)),
            log_end: 0,
            now_ms: 1,
        };
        let (shard, epoch) = (0, Epoch(1));
        let result = Ok(LogEnd {
            log_end: Offset(0),
            high_watermark: Offset(0),
        });
        world.step(Event::Elected { shard, epoch });
        world.step(Event::Loaded {
            shard,
            epoch,
            result,
        });
        world
    }

    fn now(&self) -> Now {
        Now::from_millis(self.now_ms, 1_000_000)
    }

    fn step(&mut self, event: Event) -> Option<Box<dyn Response>> {
        self.coordinator.step(event, self.now());
        self.run_effects()
    }

    fn send(
        &mut self,
        api_version: i16,
        request: impl Request<GroupShard>,
    ) -> Option<Box<dyn Response>> {
        let context = RequestContext {
            api_version,
            client_id: Str::EMPTY,
            client_host: [127, 0, 0, 1].into(),
            authorizer: None,
        };
        let now = self.now();
        request.dispatch(&mut self.coordinator, (), context, now);
        self.run_effects()
    }

    /// Performs all effects and returns the last response.
    fn run_effects(&mut self) -> Option<Box<dyn Response>> {
        let mut last = None;
        while let Some(effect) = self.coordinator.poll() {
            match effect {
                Effect::Respond { response, .. } => last = Some(response),
                Effect::Append {
                    shard,
                    batch: Batch::Records(records),
                    ..
                } => {
                    let result = Ok(Offset(self.log_end));
                    self.log_end += records.len() as i64;
                    let offset = Offset(self.log_end);
                    let now = self.now();
                    let committed = Event::HighWatermark { shard, offset };
                    self.coordinator.step(committed, now);
                    self.coordinator
                        .step(Event::Appended { shard, result }, now);
                }
                _ => {}
            }
        }
        last
    }

    /// A group with one member, in its first generation.
    fn join(&mut self) -> Str {
        let join = JoinGroupRequest {
            group_id: "g".into(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol {
                name: "range".into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let joined = self.send(3, join);
        let joined: Box<dyn std::any::Any> = match joined {
            Some(response) => response,
            None => self.step(Event::Tick).expect("the time to join is over"),
        };
        let joined: Box<JoinGroupResponse> = joined.downcast().expect("a JoinGroup's answer");
        let sync = SyncGroupRequest {
            group_id: "g".into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            ..Default::default()
        };
        self.send(3, sync).expect("the leader is answered");
        joined.member_id
    }
}

/// The allocations until the response is ready, after warm-up.
fn count_allocations(
    world: &mut World,
    version: i16,
    request: impl Request<GroupShard> + Clone,
) -> usize {
    for _ in 0..20 {
        world.send(version, request.clone()).expect("an answer");
    }
    let measured_request = request.clone();
    let region = Region::new(GLOBAL);
    let response = world.send(version, measured_request);
    let allocations = region.change().allocations;
    assert!(response.is_some());
    allocations
}

#[test]
fn heartbeats_and_offset_commits_allocate_little() {
    let mut world = World::new();
    let member_id = world.join();
    let heartbeat = HeartbeatRequest {
        group_id: "g".into(),
        generation_id: 1,
        member_id: member_id.clone(),
        ..Default::default()
    };
    let partition = |partition_index| OffsetCommitRequestPartition {
        partition_index,
        committed_offset: 5,
        ..Default::default()
    };
    let commit = OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: 1,
        member_id,
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: (0..3).map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let heartbeat = count_allocations(&mut world, 4, heartbeat);
    let commit = count_allocations(&mut world, 7, commit);
    println!("a heartbeat allocates {heartbeat} times, a commit of three offsets {commit} times");
    assert!(heartbeat <= HEARTBEAT_ALLOCATIONS_MAX, "{heartbeat}");
    assert!(commit <= COMMIT_ALLOCATIONS_MAX, "{commit}");
}
