//! A streams group whose tasks exceed the limit only after it was stored.

use milena_base::ErrorCode;
use milena_group::GroupConfig;
use milena_protocol::StreamsGroupHeartbeatRequest;
use milena_protocol::streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};

use crate::world::{GroupResponse, Output, World};

fn world_with_limit(tasks_max: usize) -> World {
    let mut config = GroupConfig::default();
    config.memory.assignment_bytes_max = tasks_max * 512;
    let mut world = World::new(config, 1, 1);
    set_partitions(&mut world, 6);
    world
}

fn set_partitions(world: &mut World, partitions: i32) {
    world.topic_changed("t", 1, partitions);
    world.topic_changed("changelog", 2, partitions);
}

/// Returns the new member epoch, or the error code.
fn heartbeat(world: &mut World, member_epoch: i32) -> Result<i32, i16> {
    let subtopologies = vec![Subtopology {
        source_topics: vec!["t".into()],
        state_changelog_topics: vec![TopicInfo {
            name: "changelog".into(),
            ..Default::default()
        }],
        ..Default::default()
    }];
    let request = StreamsGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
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
    match result.response.error_code {
        0 => Ok(result.response.member_epoch),
        code => Err(code),
    }
}

#[test]
fn a_refusal_is_counted() {
    let mut config = GroupConfig::default();
    config.memory.assignment_bytes_max = 512;
    let refusals = config.memory.task_refusals.clone();
    let world = &mut World::new(config, 1, 1);
    set_partitions(world, 6);
    world.elect(0);
    assert!(heartbeat(world, 0).is_err());
    assert_eq!(refusals.latest().map(|it| it.total), Some(1));
}

#[test]
fn later_standbys_and_partitions_are_counted() {
    let rejected = Err(ErrorCode::StreamsInvalidTopology.code());
    let world = &mut world_with_limit(10);
    world.elect(0);
    let epoch = heartbeat(world, 0).unwrap();

    let mut settings = GroupConfig::default().streams.defaults;
    settings.standby_replicas = 1;
    *world.topics.4.lock().unwrap() = Some(settings);
    assert_eq!(heartbeat(world, epoch), rejected);
    assert!(world.advance_clock(4000).is_empty());
    *world.topics.4.lock().unwrap() = None;
    let epoch = heartbeat(world, epoch).unwrap();

    set_partitions(world, 11);
    assert_eq!(heartbeat(world, epoch), rejected);
    assert!(heartbeat(world, -1).is_ok());
}

#[test]
fn a_stored_group_keeps_its_assignment_under_a_lower_limit() {
    let mut large = world_with_limit(10);
    large.elect(0);
    let epoch = heartbeat(&mut large, 0).unwrap();
    large.advance_clock(4000);
    let epoch = heartbeat(&mut large, epoch).unwrap();

    let mut small = world_with_limit(1);
    small.logs = large.logs;
    small.elect(0);
    assert_eq!(heartbeat(&mut small, epoch), Ok(epoch));
}
