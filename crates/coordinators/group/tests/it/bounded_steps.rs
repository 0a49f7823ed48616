//! Jobs that grow with the cluster run in steps, and a stall expels no member. The tests count records and lookups.

use std::sync::atomic::Ordering;

use milena_base::Epoch;
use milena_group::{Event, GroupConfig};
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::{ConsumerGroupHeartbeatRequest, OffsetCommitRequest, Str};

use crate::world::{GroupResponse, Output, World};

const PARTITIONS: i32 = 700;
const GROUPS: usize = 7;
const OFFSETS: usize = GROUPS * PARTITIONS as usize;

fn new_world() -> World {
    let mut world = World::new(GroupConfig::default(), 1, 1);
    world.topics.create("t", 1, PARTITIONS);
    world.elect(0);
    world
}

fn commit(world: &mut World, group: usize, partitions: i32) {
    let partition = |partition_index| OffsetCommitRequestPartition {
        partition_index,
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: format!("g{group}").into(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: (0..partitions).map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    world.request(8, "c", request);
}

fn world_with_offsets() -> World {
    let mut world = new_world();
    (0..GROUPS).for_each(|group| commit(&mut world, group, PARTITIONS));
    assert_eq!(offset_count(&world), OFFSETS);
    world
}

fn offset_count(world: &World) -> usize {
    let (shard, _) = world.coordinator.runtime().loaded_shard(0).expect("loaded");
    shard.offsets().len()
}

fn appended(outputs: &[Output]) -> usize {
    let records = outputs
        .iter()
        .filter(|it| matches!(it, Output::Appended(_)));
    records.count()
}

#[test]
fn the_offsets_of_a_deleted_topic_are_deleted_in_steps() {
    let mut world = world_with_offsets();
    let first = appended(&world.topic_deleted("t"));
    let later = [1, 1, 1].map(|ms| appended(&world.advance_clock(ms)));
    assert_eq!((first, later), (2_000, [2_000, 900, 0]));
    assert_eq!(offset_count(&world), 0);
}

#[test]
fn deleting_an_unread_topic_visits_no_offsets() {
    let mut world = world_with_offsets();
    let deadline = world.coordinator.next_deadline();
    world.topics.create("unread", 2, 1);
    assert_eq!(appended(&world.topic_deleted("unread")), 0);
    assert_eq!(
        world.coordinator.next_deadline(),
        deadline,
        "no further step is needed"
    );
}

#[test]
fn a_topic_that_is_recreated_during_the_deletion_keeps_its_new_offsets() {
    let mut world = world_with_offsets();
    world.topic_deleted("t");
    world.topic_changed("t", 2, PARTITIONS);
    commit(&mut world, GROUPS - 1, 5);
    world.advance_clock(10);
    assert_eq!(offset_count(&world), 5);
}

#[test]
fn a_topic_that_is_deleted_during_a_load_loses_its_offsets() {
    let mut world = new_world();
    commit(&mut world, 0, 3);
    world.resign(0);
    let elect = |world: &mut World| {
        world.epoch += 1;
        let epoch = Epoch(world.epoch);
        world.step(Event::Elected { shard: 0, epoch });
    };
    elect(&mut world);
    world.topic_deleted("t");
    elect(&mut world);
    assert_eq!(appended(&world.finish_load(0)), 3);
    assert_eq!(offset_count(&world), 0);
}

#[test]
fn offsets_expire_in_steps() {
    let config = GroupConfig {
        offsets_retention_ms: 1,
        ..GroupConfig::default()
    };
    let interval_ms = config.offsets_retention_check_interval_ms;
    let mut world = World::new(config, 1, 1);
    world.topics.create("t", 1, PARTITIONS);
    world.elect(0);
    (0..GROUPS).for_each(|group| commit(&mut world, group, PARTITIONS));
    let remaining = [interval_ms, 1, 1].map(|ms| {
        world.advance_clock(ms);
        offset_count(&world)
    });
    assert_eq!(remaining, [2_800, 700, 0]);
}

fn join_request(member: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: Str::copy(member),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

/// Returns the member's epoch and its number of topics, if the response has an assignment.
fn heartbeat(world: &mut World, request: ConsumerGroupHeartbeatRequest) -> (i32, Option<usize>) {
    let responses = world.request(1, "c", request).1.into_iter();
    let mut responses = responses.filter_map(|output| match output {
        Output::Reply(_, GroupResponse::ConsumerGroupHeartbeat(response)) => Some(response),
        _ => None,
    });
    let response = responses.next().expect("a response");
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    (
        response.member_epoch,
        response.assignment.map(|it| it.topic_partitions.len()),
    )
}

fn member_count(world: &World) -> usize {
    let (shard, committed) = world.coordinator.runtime().loaded_shard(0).expect("loaded");
    shard
        .summaries(&committed, None, world.now().mono)
        .map(|it| it.members)
        .sum()
}

#[test]
fn a_stall_of_the_coordinator_expels_only_the_silent_members() {
    let mut world = new_world();
    let members = ["queued-first", "queued-second", "blocked", "silent"];
    let epochs = members.map(|member| heartbeat(&mut world, join_request(member)).0);
    let renew = |world: &mut World, index: usize| {
        let request = ConsumerGroupHeartbeatRequest {
            member_epoch: epochs[index],
            topic_partitions: None,
            ..join_request(members[index])
        };
        heartbeat(world, request);
    };
    world.now_ms += 60_000;
    renew(&mut world, 0);
    renew(&mut world, 1);
    world.advance_clock(1_000);
    renew(&mut world, 2);
    assert_eq!(member_count(&world), 4);
    world.advance_clock(4_000);
    assert_eq!(member_count(&world), 3);
}

#[test]
fn each_subscription_is_resolved_once_for_an_assignment() {
    const TOPICS: u64 = 50;
    let mut world = new_world();
    (0..TOPICS).for_each(|number| world.topics.create(&format!("t{number}"), 2 + number, 1));
    let join = |world: &mut World, member: u64| {
        let names = (member % 2..TOPICS).map(|number| Str::from(format!("t{number}")));
        let request = ConsumerGroupHeartbeatRequest {
            subscribed_topic_names: Some(names.collect()),
            ..join_request(&format!("m{member}"))
        };
        heartbeat(world, request);
    };
    (0..20).for_each(|member| join(&mut world, member));
    world.advance_clock(2_000);
    world.topics.5.store(0, Ordering::Relaxed);
    join(&mut world, 20);

    // The 21 members have two different subscriptions. Before that, the check of the memory sizes each topic once.
    let of_subscriptions = 2 * TOPICS - 1;
    assert_eq!(
        world.topics.5.load(Ordering::Relaxed),
        (of_subscriptions + TOPICS) as i64
    );
}

#[test]
fn a_regular_expression_is_resolved_in_steps() {
    let mut world = new_world();
    (0..10_000).for_each(|number| {
        world
            .topics
            .create(&format!("topic-{number}"), 2 + number, 1)
    });
    let request = ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(".*-999.".into()),
        ..join_request("m")
    };
    let (member_epoch, _) = heartbeat(&mut world, request.clone());
    let steps = (1..100).find(|_| appended(&world.advance_clock(1)) > 0);
    assert!(steps > Some(1), "{steps:?} steps");
    world.advance_clock(2_000);
    let request = ConsumerGroupHeartbeatRequest {
        member_epoch,
        ..request
    };
    assert_eq!(heartbeat(&mut world, request).1, Some(10));
}

#[test]
fn a_heartbeat_is_routine_only_if_it_cannot_run_the_assignor() {
    let mut world = new_world();
    let renewal = |member_epoch| ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "first".into(),
        member_epoch,
        ..Default::default()
    };
    let is_routine = |world: &World, epoch| world.coordinator.is_routine(&renewal(epoch));
    let settle = |world: &mut World, epoch| {
        world.advance_clock(2_000);
        heartbeat(world, renewal(epoch)).0
    };

    let (epoch, _) = heartbeat(&mut world, join_request("first"));
    assert!(is_routine(&world, epoch));
    let subscribing = ConsumerGroupHeartbeatRequest {
        member_epoch: epoch,
        ..join_request("first")
    };
    assert!(!world.coordinator.is_routine(&subscribing));

    world.topic_changed("t", 1, PARTITIONS + 1);
    assert!(!is_routine(&world, epoch));
    let epoch = settle(&mut world, epoch);
    assert!(is_routine(&world, epoch));

    // The assignment interval has not passed, so the new member's target is not computed yet.
    heartbeat(&mut world, join_request("second"));
    assert!(!is_routine(&world, epoch));
    let epoch = settle(&mut world, epoch);
    assert!(is_routine(&world, epoch));
}
