//! Groups that grow or restart while the pool for members is full.

use milena_base::{BytePool, ErrorCode};
use milena_group::{GroupConfig, StateTaskResults};
use milena_protocol::streams_group_heartbeat_request::{Subtopology, Topology};
use milena_protocol::{
    ConsumerGroupHeartbeatRequest, ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest,
};

use crate::transcripts::TranscriptRunner;
use crate::world::{GroupResponse, Output, World};

const POOL_BYTES: usize = 4 << 20;
/// Longer than the initial delay and the assignment interval, and much shorter than a session.
const PAUSE_MS: u64 = 4000;

/// Sends a member's heartbeat. Returns its new epoch, and the size of its assignment if the response has one.
type Heartbeat = fn(&mut World, &'static str, i32) -> (i32, usize);

fn consumer_heartbeat(world: &mut World, member: &'static str, member_epoch: i32) -> (i32, usize) {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: (member_epoch == 0).then(Vec::new),
        ..Default::default()
    };
    let (_, mut outputs) = world.request(1, "c", request);
    let Some(Output::Reply(_, GroupResponse::ConsumerGroupHeartbeat(response))) = outputs.pop()
    else {
        panic!("there is no response");
    };
    assert_eq!(response.error_code, 0);
    let topics = response
        .assignment
        .iter()
        .flat_map(|it| &it.topic_partitions);
    (
        response.member_epoch,
        topics.map(|it| it.partitions.len()).sum(),
    )
}

fn streams_heartbeat(world: &mut World, member: &'static str, member_epoch: i32) -> (i32, usize) {
    let subtopologies = vec![Subtopology {
        source_topics: vec!["t".into()],
        ..Default::default()
    }];
    let request = StreamsGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        rebalance_timeout_ms: 60_000,
        topology: (member_epoch == 0).then_some(Topology {
            epoch: 0,
            subtopologies,
        }),
        ..Default::default()
    };
    let (_, mut outputs) = world.request(0, "c", request);
    let Some(Output::Reply(_, GroupResponse::StreamsGroupHeartbeat(result))) = outputs.pop() else {
        panic!("there is no response");
    };
    assert_eq!(result.response.error_code, 0);
    let tasks = result.response.active_tasks.iter().flatten();
    (
        result.response.member_epoch,
        tasks.map(|it| it.partitions.len()).sum(),
    )
}

/// Also completes the initialization of new partitions, which a later heartbeat then assigns.
fn share_heartbeat(world: &mut World, member: &'static str, member_epoch: i32) -> (i32, usize) {
    let request = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        subscribed_topic_names: (member_epoch == 0).then(|| vec!["t".into()]),
        ..Default::default()
    };
    let mut result = None;
    for output in world.request(1, "c", request).1 {
        match output {
            Output::Task(task) => {
                let results = task.partitions.iter().map(|(id, _)| (*id, Ok(None)));
                world.deliver_results(StateTaskResults {
                    task_id: task.id,
                    results: results.collect(),
                });
            }
            Output::Reply(_, GroupResponse::ShareGroupHeartbeat(response)) => {
                assert_eq!(response.error_code, 0);
                let topics = response
                    .assignment
                    .iter()
                    .flat_map(|it| &it.topic_partitions);
                let size: usize = topics.map(|it| it.partitions.len()).sum();
                result = Some((response.member_epoch, size));
            }
            _ => {}
        }
    }
    result.expect("there is a response")
}

/// Sends the next heartbeat of the member "a" after a pause, and returns the size of its new assignment.
fn next_assignment(world: &mut World, heartbeat: Heartbeat, epoch: &mut i32) -> usize {
    world.advance_clock(PAUSE_MS);
    let (new_epoch, size) = heartbeat(world, "a", *epoch);
    *epoch = new_epoch;
    size
}

fn check(heartbeat: Heartbeat) {
    let pool = BytePool::new(POOL_BYTES as u64);
    let mut config = GroupConfig::default();
    config.memory.members = pool.clone();
    let world = &mut World::new(config, 1, 1);
    world.topic_changed("t", 1, 10);
    world.elect(0);
    let epoch = &mut 0;
    next_assignment(world, heartbeat, epoch);
    next_assignment(world, heartbeat, epoch);

    let other_groups = pool.hold(POOL_BYTES);
    world.topic_changed("t", 1, 1000);
    // A share group initializes the partitions at the first heartbeat, and could assign them at the second.
    for _ in 0..2 {
        assert_eq!(next_assignment(world, heartbeat, epoch), 0);
    }
    drop(other_groups);
    assert_eq!(next_assignment(world, heartbeat, epoch), 1000);

    // The second member's half of the target returns to the first one, even in a full pool.
    world.advance_clock(PAUSE_MS);
    heartbeat(world, "b", 0);
    heartbeat(world, "b", -1);
    let _other_groups = pool.hold(POOL_BYTES);
    let previous_epoch = *epoch;
    next_assignment(world, heartbeat, epoch);
    assert_eq!(*epoch, previous_epoch + 2);
}

/// An application stops, others take all that newcomers may, and it starts again.
fn check_restart(heartbeat: Heartbeat) {
    let pool = BytePool::new(POOL_BYTES as u64);
    let mut config = GroupConfig::default();
    config.memory.members = pool.clone();
    let world = &mut World::new(config, 1, 1);
    world.topic_changed("t", 1, 1000);
    world.elect(0);
    let start = |world: &mut World| {
        let epoch = &mut 0;
        let sizes = [(); 3].map(|()| next_assignment(world, heartbeat, epoch));
        sizes.into_iter().max()
    };

    let _first_groups = pool.hold(POOL_BYTES / 4 * 3);
    assert_eq!(start(world), Some(1000));
    assert_eq!(
        pool.largest_holder().map(|(name, _)| name),
        Some("g".into())
    );
    heartbeat(world, "a", -1);
    let _later_groups = pool.hold(POOL_BYTES / 8);
    assert_eq!(start(world), Some(1000));
    assert_eq!(pool.refusals(), 0);

    let newcomer = ConsumerGroupHeartbeatRequest {
        group_id: "new".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(Vec::new()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let (_, mut outputs) = world.request(1, "c", newcomer);
    let Some(Output::Reply(_, GroupResponse::ConsumerGroupHeartbeat(response))) = outputs.pop()
    else {
        panic!("there is no response");
    };
    assert_eq!(
        response.error_code,
        ErrorCode::CoordinatorNotAvailable.code()
    );
    assert_eq!(pool.refusals(), 1);
}

#[test]
fn a_group_returns_while_newcomers_are_refused() {
    for heartbeat in [consumer_heartbeat, streams_heartbeat, share_heartbeat] {
        check_restart(heartbeat);
    }
}

#[test]
fn a_group_that_was_never_served_does_not_return() {
    let pool = BytePool::new(POOL_BYTES as u64);
    let mut config = GroupConfig::default();
    config.memory.members = pool.clone();
    let world = &mut World::new(config, 1, 1);
    world.topic_changed("t", 1, 1000);
    world.elect(0);
    let _other_groups = pool.hold(POOL_BYTES / 8 * 7 - 20_000);
    for _ in 0..2 {
        assert_eq!(next_assignment(world, consumer_heartbeat, &mut 0), 0);
        consumer_heartbeat(world, "a", -1);
    }
}

#[test]
fn a_classic_group_may_fill_the_pool_and_return() {
    let pool = BytePool::new(80_000);
    let mut config = GroupConfig::default();
    config.memory.classic_members = pool.clone();
    let runner = &mut TranscriptRunner::with_world(World::new(config, 1, 1));
    runner.run_line("elect");
    let is_refused = |runner: &mut TranscriptRunner, line: &str| {
        runner.run_line(line).contains("COORDINATOR_NOT_AVAILABLE")
    };
    let join = "join v=3 session=60000";
    let members = (0..100).take_while(|_| !is_refused(runner, join)).count();
    assert!((68_000..=70_000).contains(&pool.used_bytes()));
    assert_eq!(pool.largest_holder(), Some(("g".into(), pool.used_bytes())));

    let joined = runner.run_line("tick 10s");
    let (_, leader) = joined.split_once("leader=").expect("the join is complete");
    let leader = leader.split(' ').next().unwrap();
    runner.run_line(&format!("sync member={leader} generation=1"));
    runner.run_line("tick 200s");
    assert_eq!(pool.used_bytes(), 0);

    let _other_groups = pool.hold(5000);
    assert!((0..members).all(|_| !is_refused(runner, join)));
    assert!(is_refused(runner, join) && is_refused(runner, "join v=3 group=new"));
    assert_eq!(pool.refusals(), 3);
}

#[test]
fn a_consumer_group_grows_only_within_the_pool() {
    check(consumer_heartbeat);
}

#[test]
fn a_streams_group_grows_only_within_the_pool() {
    check(streams_heartbeat);
}

#[test]
fn a_share_group_grows_only_within_the_pool() {
    check(share_heartbeat);
}
