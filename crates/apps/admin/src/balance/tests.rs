use std::collections::BTreeMap;
use std::time::Duration;

use milena_client::{Address, Error};
use milena_protocol::describe_configs_response::DescribeConfigsResourceResult;

use super::automatic::{Decision, Mode, Settings, decide};
use super::decommission::{self, Standing};
use super::marks::{self, Marks, Owner};
use super::*;
use crate::configs::{Change, Configs, Level, Resource};
use crate::reassignments::Reassignment;
use crate::snapshot::{Broker, LogDir, Partition, Quorum, ReplicaState, StoredReplica, Topic};
use crate::throttles::{DIR_RATE, FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS};

const GIB: u64 = 1 << 30;
const HOUR: Duration = Duration::from_secs(3600);

fn set(configs: &mut Result<Configs, Error>, level: Level, key: &str, value: &str) {
    let entry = DescribeConfigsResourceResult {
        value: Some(value.to_owned().into()),
        config_source: level as i8,
        ..Default::default()
    };
    configs.as_mut().unwrap().0.insert(key.into(), entry);
}

/// Brokers 1 to `brokers`, and topic `t` with partitions of 1 GiB. Node 1 is the only voter.
fn cluster(brokers: i32, assignment: &[&[i32]]) -> Snapshot {
    let partitions = || assignment.iter().zip(0..);
    let broker = |id: i32| {
        let stored = partitions().filter(|(replicas, _)| replicas.contains(&id));
        let stored = stored.map(|(_, index)| StoredReplica {
            partition: ("t".into(), index),
            bytes: GIB,
            ..StoredReplica::default()
        });
        let dir = LogDir {
            path: "/a".into(),
            usable_bytes: Some(100 * GIB),
            replicas: stored.collect(),
            ..Default::default()
        };
        Broker {
            id,
            address: Address::new("localhost", 9092),
            rack: None,
            is_fenced: false,
            reached: Ok(()),
            configs: Ok(Configs::default()),
            log_dirs: Ok(vec![dir]),
            remote_failure: None,
            backup: Default::default(),
        }
    };
    let partition = |replicas: &[i32]| Partition {
        leader: Some(replicas[0]),
        replicas: replicas.to_vec(),
        isr: replicas.to_vec(),
        offline_replicas: Vec::new(),
    };
    let mut topic = Topic {
        is_internal: false,
        error: None,
        partitions: partitions()
            .map(|(replicas, index)| (index, partition(replicas)))
            .collect(),
        configs: Ok(Configs::default()),
    };
    set(&mut topic.configs, Level::Topic, "min.insync.replicas", "2");
    Snapshot {
        cluster_id: "c".into(),
        taken_ms: 0,
        brokers: (1..=brokers).map(|id| (id, broker(id))).collect(),
        lists_fenced_brokers: true,
        topics: BTreeMap::from([("t".into(), topic)]),
        default_configs: Ok(Configs::default()),
        reassignments: Ok(BTreeMap::new()),
        quorum: Ok(voters(&[1])),
        features: BTreeMap::from([("kraft.version".into(), 1), ("metadata.version".into(), 30)]),
    }
}

fn voters(ids: &[i32]) -> Quorum {
    let voter = |id: &i32| ReplicaState {
        replica_id: *id,
        last_fetch_timestamp: 100_000,
        last_caught_up_timestamp: 100_000,
        ..Default::default()
    };
    Quorum {
        leader: ids[0],
        voters: ids.iter().map(voter).collect(),
        ..Default::default()
    }
}

fn state(snapshot: &Snapshot) -> State {
    State::new(snapshot.clone()).unwrap()
}

fn set_list(snapshot: &mut Snapshot, key: &str, value: &str) {
    set(
        &mut snapshot.topics.get_mut("t").unwrap().configs,
        Level::Topic,
        key,
        value,
    );
}

fn partition(snapshot: &mut Snapshot, index: i32) -> &mut Partition {
    snapshot
        .topics
        .get_mut("t")
        .unwrap()
        .partitions
        .get_mut(&index)
        .unwrap()
}

fn dirs(snapshot: &mut Snapshot, broker: i32) -> &mut Vec<LogDir> {
    snapshot
        .brokers
        .get_mut(&broker)
        .unwrap()
        .log_dirs
        .as_mut()
        .unwrap()
}

fn fence(snapshot: &mut Snapshot, id: i32) {
    let broker = snapshot.brokers.get_mut(&id).unwrap();
    let error = Error::NotKnown("fenced".into());
    (broker.is_fenced, broker.configs, broker.log_dirs) = (true, Err(error.clone()), Err(error));
}

/// Partition 0 moves from broker 1 to `target`.
fn reassign(snapshot: &mut Snapshot, target: i32) {
    let ongoing = Reassignment {
        replicas: vec![target, 2, 1],
        adding: vec![target],
        removing: vec![1],
    };
    snapshot.reassignments = Ok(BTreeMap::from([(("t".into(), 0), ongoing)]));
}

#[test]
fn a_reassignment_is_ours_only_if_the_marks_name_exactly_its_replicas() {
    let is_ours = |leaders: &str, followers: &str, target| {
        let mut snapshot = cluster(4, &[&[1, 2]]);
        set_list(&mut snapshot, LEADER_REPLICAS, leaders);
        set_list(&mut snapshot, FOLLOWER_REPLICAS, followers);
        reassign(&mut snapshot, target);
        let status = Status::of(&state(&snapshot));
        assert_eq!(status.transfers.len() + status.others.len(), 1);
        status.others.is_empty()
    };
    assert!(is_ours("5:1,00:1,00:2,00:3", "00:3,0:3", 3));
    assert!(is_ours("00:1,00:2,00:3", "*", 3));
    assert!(
        !is_ours("00:1,00:2,00:3", "00:3", 4),
        "the target was changed"
    );
    assert!(
        !is_ours("0:1,0:2,0:3", "0:3", 3),
        "kafka-reassign-partitions throttles it"
    );
    assert!(!is_ours("", "", 3));
    assert!(!is_ours("*", "*", 3));
}

#[test]
fn only_our_throttles_are_removed() {
    let mut snapshot = cluster(3, &[&[1, 2]]);
    set_list(&mut snapshot, LEADER_REPLICAS, "0:1,00:1,010:2");
    set_list(&mut snapshot, FOLLOWER_REPLICAS, "00:3");
    set(
        &mut snapshot.default_configs,
        Level::Cluster,
        LEADER_RATE,
        "1000",
    );
    set(
        &mut snapshot.default_configs,
        Level::Cluster,
        FOLLOWER_RATE,
        "002000",
    );
    let state = state(&snapshot);
    let [removals, additions] = marks::changes(&state, &Marks::new(), &state.marks_in_use());
    let expected = [
        (LEADER_REPLICAS, Change::Subtract("00:1,010:2".into())),
        (FOLLOWER_REPLICAS, Change::Delete),
    ];
    assert_eq!(
        removals[&Resource::Topic("t".into())],
        BTreeMap::from(expected)
    );
    assert!(additions.is_empty());
    assert_eq!(state.our_rate(), Some((Owner::Automatic, 2000)));
    assert_eq!(
        state.free_rates().collect::<Vec<_>>(),
        [FOLLOWER_RATE, DIR_RATE]
    );
    assert!(Status::of(&state).has_idle_throttles);
}

#[test]
fn a_part_that_is_unknown_is_not_taken_for_empty() {
    let mut snapshot = cluster(3, &[&[1, 2]]);
    snapshot.brokers.get_mut(&3).unwrap().log_dirs = Err(Error::NotKnown("timeout".into()));
    assert!(matches!(
        propose(&state(&snapshot), &Goal::Balance, None),
        Err(Failure::Incomplete { .. })
    ));
    assert_eq!(
        propose(&state(&snapshot), &Goal::Drain(2), None)
            .unwrap()
            .moves
            .len(),
        1
    );
    snapshot.reassignments = Err(Error::NotKnown("no controller".into()));
    assert!(matches!(
        State::new(snapshot),
        Err(Failure::Incomplete { .. })
    ));
}

#[test]
fn a_lower_replication_factor_keeps_min_insync_replicas() {
    let goal = Goal::ReplicationFactor {
        topic: "t".into(),
        factor: 2,
    };
    let mut snapshot = cluster(3, &[&[1, 2, 3]]);
    let moved = propose(&state(&snapshot), &goal, None)
        .unwrap()
        .moves
        .remove(0);
    assert!(execution::is_current(&state(&snapshot), &moved));
    partition(&mut snapshot, 0)
        .isr
        .retain(|id| *id != moved.to[1].0);
    assert!(!execution::is_current(&state(&snapshot), &moved));
    assert!(matches!(
        propose(&state(&snapshot), &goal, None),
        Err(Failure::BelowMinInsyncReplicas { .. })
    ));
}

#[test]
fn the_estimate_follows_the_busiest_broker_and_the_operators_rate() {
    let mut snapshot = cluster(3, &[&[1, 2], &[1, 2]]);
    let seconds = |snapshot: &Snapshot| {
        propose(&state(snapshot), &Goal::Drain(2), Some(GIB))
            .unwrap()
            .estimated_time
            .as_secs()
    };
    assert_eq!(seconds(&snapshot), 2);
    set(
        &mut snapshot.default_configs,
        Level::Cluster,
        FOLLOWER_RATE,
        &(GIB / 4).to_string(),
    );
    assert_eq!(seconds(&snapshot), 8);
}

#[test]
fn an_impossible_decommission_is_refused() {
    let refusal = |snapshot: &Snapshot, id| {
        decommission::check(&state(snapshot), id, None)
            .unwrap_err()
            .to_string()
    };
    let mut snapshot = cluster(3, &[&[1, 2]]);
    assert!(refusal(&snapshot, 1).contains("last voter"));
    assert!(refusal(&snapshot, 9).contains("not part of the cluster"));
    dirs(&mut snapshot, 3)[0].usable_bytes = Some(GIB);
    assert!(refusal(&snapshot, 2).contains("no broker has room"));
    snapshot.quorum = Ok(voters(&[1, 2, 3]));
    let mut just_died = snapshot.clone();
    just_died.brokers.get_mut(&3).unwrap().reached = Err(Error::NotKnown("refused".into()));
    assert!(refusal(&just_died, 2).contains("no majority"));
    snapshot.quorum.as_mut().unwrap().voters[2].last_caught_up_timestamp = 0;
    assert!(refusal(&snapshot, 2).contains("no majority"));
    assert!(
        decommission::check(&state(&snapshot), 3, None).is_ok(),
        "the silent voter itself can go"
    );
    snapshot.features.remove("kraft.version");
    assert!(refusal(&snapshot, 3).contains("static quorum"));
}

#[test]
fn a_broker_with_a_replica_that_the_metadata_does_not_show_is_not_safe_to_stop() {
    let is_safe =
        |snapshot: &Snapshot| Standing::of(&state(snapshot), 3).unwrap().is_safe_to_stop();
    let mut snapshot = cluster(3, &[&[1, 2]]);
    assert!(is_safe(&snapshot));
    let mut hidden = snapshot.clone();
    dirs(&mut hidden, 3)[0].replicas.push(StoredReplica {
        partition: ("secret".into(), 0),
        ..Default::default()
    });
    assert!(!is_safe(&hidden));
    hidden.brokers.get_mut(&3).unwrap().log_dirs = Err(Error::NotKnown("timeout".into()));
    assert!(!is_safe(&hidden), "its replicas are unknown");
    fence(&mut hidden, 3);
    assert!(is_safe(&hidden), "it has stopped");
    reassign(&mut snapshot, 3);
    assert!(!is_safe(&snapshot));
}

#[test]
fn a_move_is_not_cancelled_if_the_partition_depends_on_its_new_replicas() {
    let is_allowed = |isr: &[i32], adding: &[i32]| {
        let mut snapshot = cluster(4, &[&[3, 4, 1, 2]]);
        partition(&mut snapshot, 0).isr = isr.to_vec();
        super::cancel::check_revert(&state(&snapshot), &("t".to_owned(), 0), adding).is_ok()
    };
    assert!(is_allowed(&[1, 2, 3], &[3, 4]));
    assert!(is_allowed(&[1], &[3, 4]), "no in-sync replica is dropped");
    assert!(
        is_allowed(&[1, 2], &[2, 3, 4]),
        "the factor caps the minimum"
    );
    assert!(!is_allowed(&[1, 3], &[3, 4]));
    assert!(!is_allowed(&[3], &[3, 4]));
}

#[test]
fn a_move_between_directories_is_noticed_without_a_mark() {
    let mut snapshot = cluster(2, &[&[1, 2]]);
    dirs(&mut snapshot, 1)[0].replicas[0].is_future = true;
    let state = state(&snapshot);
    assert!(execution::has_future_copy(&state, &(1, "t".to_owned(), 0)));
    assert!(!execution::has_future_copy(&state, &(2, "t".to_owned(), 0)));
}

fn decision(snapshot: &Snapshot, mode: Mode, stable_for: Duration) -> Decision {
    let settings = Settings {
        mode,
        settle_time: Duration::ZERO,
        broker_lost_time: HOUR,
        throttle: 1,
    };
    decide(&state(snapshot), &settings, stable_for)
}

#[test]
fn on_join_fills_a_new_broker_of_a_healthy_cluster() {
    let on_join = |snapshot: &Snapshot| decision(snapshot, Mode::OnJoin, HOUR);
    let joined = cluster(3, &[&[1, 2], &[2, 1], &[1, 2]]);
    assert_eq!(on_join(&joined), Decision::Run(Goal::Balance));
    let mut lagging = joined.clone();
    partition(&mut lagging, 0).isr.pop();
    assert!(matches!(on_join(&lagging), Decision::Hold(_)));
    let mut busy = joined.clone();
    reassign(&mut busy, 3);
    assert!(matches!(on_join(&busy), Decision::Hold(_)));
    let mut draining = joined;
    set(
        &mut draining.brokers.get_mut(&3).unwrap().configs,
        Level::Broker,
        DIR_RATE,
        marks::DRAINING,
    );
    assert_eq!(on_join(&draining), Decision::Idle);
}

#[test]
fn an_uneven_cluster_is_balanced_only_to_resume_or_to_relieve_a_disk() {
    let uneven = cluster(3, &[&[1, 2], &[2, 1], &[1, 3]]);
    assert_eq!(decision(&uneven, Mode::Continuous, HOUR), Decision::Idle);
    let mut interrupted = uneven.clone();
    set(
        &mut interrupted.default_configs,
        Level::Cluster,
        LEADER_RATE,
        "001",
    );
    assert_eq!(
        decision(&interrupted, Mode::OnJoin, HOUR),
        Decision::Run(Goal::Balance)
    );
    let mut full = uneven;
    dirs(&mut full, 1)[0].usable_bytes = Some(GIB / 2);
    assert_eq!(decision(&full, Mode::OnJoin, HOUR), Decision::Idle);
    assert_eq!(
        decision(&full, Mode::Continuous, HOUR),
        Decision::Run(Goal::Balance)
    );
}

#[test]
fn continuous_replaces_one_lost_broker_and_never_several() {
    let mut snapshot = cluster(4, &[&[1, 2], &[2, 3], &[2]]);
    fence(&mut snapshot, 2);
    partition(&mut snapshot, 1).leader = Some(3);
    partition(&mut snapshot, 2).leader = None;
    assert!(matches!(
        decision(&snapshot, Mode::Continuous, HOUR / 2),
        Decision::Hold(_)
    ));
    assert!(matches!(
        decision(&snapshot, Mode::OnJoin, HOUR),
        Decision::Hold(_)
    ));
    assert_eq!(
        decision(&snapshot, Mode::Continuous, HOUR),
        Decision::Run(Goal::Replace(2))
    );
    fence(&mut snapshot, 3);
    assert!(matches!(
        decision(&snapshot, Mode::Continuous, HOUR),
        Decision::Hold(_)
    ));
}

#[test]
fn marks_of_a_later_version_are_refused() {
    let mut snapshot = cluster(3, &[&[1, 2]]);
    set(
        &mut snapshot.default_configs,
        Level::Cluster,
        LEADER_RATE,
        "0001000",
    );
    assert_eq!(
        state(&snapshot).our_rate(),
        Some((Owner::Cancellation, 1000))
    );
    let mut later_rate = snapshot.clone();
    set(
        &mut later_rate.default_configs,
        Level::Cluster,
        DIR_RATE,
        "00001000",
    );
    set_list(&mut snapshot, LEADER_REPLICAS, "0:1,00007:3");
    for later in [later_rate, snapshot] {
        assert!(matches!(
            State::new(later),
            Err(Failure::LaterMarks { version: 2, .. })
        ));
    }
}

#[test]
fn an_unlisted_broker_counts_as_running_while_it_fetches_metadata() {
    for (last_fetch_timestamp, is_running) in [(99_000, true), (10_000, false)] {
        let mut snapshot = cluster(3, &[&[1, 3]]);
        snapshot.brokers.remove(&3);
        snapshot
            .quorum
            .as_mut()
            .unwrap()
            .observers
            .push(ReplicaState {
                replica_id: 3,
                last_fetch_timestamp,
                ..Default::default()
            });
        let state = state(&snapshot);
        assert_eq!(Standing::of(&state, 3).unwrap().is_running, is_running);
        let checked = decommission::check(&state, 3, None);
        assert_eq!(matches!(checked, Err(Failure::NotListed(3))), is_running);
    }
}
