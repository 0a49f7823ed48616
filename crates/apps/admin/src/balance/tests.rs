use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

use milena_client::Error;
use milena_protocol::describe_configs_response::DescribeConfigsResourceResult;

use super::admission::{self, Admission, Verdict};
use super::automatic::{Decision, Mode, Settings, decide, reason_to_yield};
use super::decommission::{self, DecommissionStatus};
use super::status::Sizes;
use super::tags::{self, Owner, Tags};
use super::*;
use crate::configs::{Change, Configs, Level, Resource};
use crate::fixtures;
use crate::reassignments::Reassignment;
use crate::snapshot::{Broker, LogDir, Partition, ReplicaState, StoredReplica};
use crate::throttles::{DIR_RATE, FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS};

const GIB: u64 = 1 << 30;
const HOUR: Duration = Duration::from_hours(1);

fn set(configs: &mut Result<Configs, Error>, level: Level, key: &str, value: &str) {
    let entry = DescribeConfigsResourceResult {
        value: Some(value.to_owned().into()),
        config_source: level as i8,
        ..Default::default()
    };
    std::sync::Arc::make_mut(&mut configs.as_mut().unwrap().0).insert(key.into(), entry);
}

/// Brokers 1 to `brokers`, and topic `t` with partitions of 1 GiB. Node 1 is the only voter.
fn cluster(brokers: i32, assignment: &[&[i32]]) -> Snapshot {
    let partitions = || assignment.iter().zip(0..);
    let mut snapshot = fixtures::cluster(brokers);
    for (id, broker) in &mut snapshot.brokers {
        let stored = partitions().filter(|(replicas, _)| replicas.contains(&id.0));
        let stored = stored.map(|(_, index)| StoredReplica {
            partition: TopicPartition::new("t", index),
            bytes: GIB,
            ..StoredReplica::default()
        });
        broker.log_dirs = Ok(vec![LogDir {
            path: "/a".into(),
            usable_bytes: Some(100 * GIB),
            replicas: stored.collect(),
            ..Default::default()
        }]);
    }
    let in_sync = assignment.iter().map(|it| fixtures::partition(it, it));
    let topic = fixtures::topic(in_sync.collect(), "2");
    snapshot.topics.insert("t".into(), topic);
    snapshot.quorum = Ok(fixtures::quorum(&[1]));
    snapshot.features = [("kraft.version".into(), 1), ("metadata.version".into(), 30)].into();
    snapshot
}

fn state(snapshot: &Snapshot) -> State {
    State::new(snapshot.clone()).unwrap()
}

fn set_default(snapshot: &mut Snapshot, key: &str, value: &str) {
    set(&mut snapshot.default_configs, Level::Cluster, key, value);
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

fn broker(snapshot: &mut Snapshot, id: i32) -> &mut Broker {
    snapshot.brokers.get_mut(&BrokerId(id)).unwrap()
}

fn dirs(snapshot: &mut Snapshot, id: i32) -> &mut Vec<LogDir> {
    broker(snapshot, id).log_dirs.as_mut().unwrap()
}

fn fence(snapshot: &mut Snapshot, id: i32) {
    let broker = broker(snapshot, id);
    let error = Error::NotKnown("fenced".into());
    broker.is_fenced = true;
    broker.configs = Err(error.clone());
    broker.log_dirs = Err(error);
}

/// Partition 0 moves from broker 1 to `target`.
fn reassign(snapshot: &mut Snapshot, target: i32) {
    let ongoing = Reassignment {
        replicas: BrokerId::from_wire(&[target, 2, 1]),
        adding: vec![BrokerId(target)],
        removing: vec![BrokerId(1)],
    };
    snapshot.reassignments = Ok(BTreeMap::from([(TopicPartition::new("t", 0), ongoing)]));
}

#[test]
fn a_reassignment_is_ours_only_if_the_tags_name_exactly_its_replicas() {
    let is_ours = |leaders: &str, followers: &str, target| {
        let mut snapshot = cluster(4, &[&[1, 2]]);
        set_list(&mut snapshot, LEADER_REPLICAS, leaders);
        set_list(&mut snapshot, FOLLOWER_REPLICAS, followers);
        reassign(&mut snapshot, target);
        let status = Status::from_state(&state(&snapshot));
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
fn throttles_that_keep_vanishing_are_reported_once() {
    let bare = cluster(3, &[&[1, 2]]);
    let mut throttled = bare.clone();
    set_list(&mut throttled, LEADER_REPLICAS, "00:1,00:2,00:3");
    let warnings = |written: &Tags, snapshots: &[&Snapshot]| {
        let mut lost = lost_throttles::LostThrottles::default();
        let checks = snapshots.iter().map(|it| lost.check(&state(it), written));
        checks.flatten().collect::<Vec<String>>()
    };
    let written = state(&throttled).tags();
    assert!(warnings(&written, &[&bare, &bare, &throttled, &bare, &bare]).is_empty());
    let flapping = [&throttled, &bare].repeat(4);
    let reported = warnings(&written, &flapping);
    assert_eq!(reported.len(), 1);
    assert!(reported[0].contains("the throttled replicas of topic t,"));
    assert!(
        warnings(&Tags::new(), &flapping).is_empty(),
        "we removed them"
    );

    let mut with_rates = throttled.clone();
    for key in [LEADER_RATE, FOLLOWER_RATE, DIR_RATE] {
        set_default(&mut with_rates, key, "01000");
    }
    let reported = warnings(&written, &[&with_rates, &throttled].repeat(2));
    assert!(reported[0].contains("the throttle's rates"));
}

#[test]
fn only_our_throttles_are_removed() {
    let mut snapshot = cluster(3, &[&[1, 2]]);
    set_list(&mut snapshot, LEADER_REPLICAS, "0:1,00:1,010:2");
    set_list(&mut snapshot, FOLLOWER_REPLICAS, "00:3");
    set_default(&mut snapshot, LEADER_RATE, "1000");
    set_default(&mut snapshot, FOLLOWER_RATE, "002000");
    let state = state(&snapshot);
    let [removals, additions] = tags::changes(&state, &Tags::new(), &state.tags_in_use());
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
    assert!(Status::from_state(&state).has_idle_throttles);
}

#[test]
fn a_part_that_is_unknown_is_not_taken_for_empty() {
    let mut snapshot = cluster(3, &[&[1, 2]]);
    broker(&mut snapshot, 3).log_dirs = Err(Error::NotKnown("timeout".into()));
    assert_matches!(
        propose(&state(&snapshot), &Goal::Balance, None),
        Err(Failure::Incomplete { .. })
    );
    assert_eq!(
        propose(&state(&snapshot), &Goal::Drain(BrokerId(2)), None)
            .unwrap()
            .moves
            .len(),
        1
    );
    snapshot.reassignments = Err(Error::NotKnown("no controller".into()));
    assert_matches!(State::new(snapshot), Err(Failure::Incomplete { .. }));
}

#[test]
fn a_lower_replication_factor_keeps_min_insync_replicas() {
    let goal = Goal::ReplicationFactor {
        topic: "t".into(),
        factor: 2,
    };
    let mut snapshot = cluster(3, &[&[1, 2, 3]]);
    let planned_move = propose(&state(&snapshot), &goal, None)
        .unwrap()
        .moves
        .remove(0);
    assert!(admission::is_current(&state(&snapshot), &planned_move));
    partition(&mut snapshot, 0)
        .isr
        .retain(|id| *id != planned_move.to[1]);
    assert!(!admission::is_current(&state(&snapshot), &planned_move));
    let replanned = propose(&state(&snapshot), &goal, None).unwrap();
    assert_eq!(replanned.moves[0].to, partition(&mut snapshot, 0).isr);
}

#[test]
fn the_estimate_follows_the_busiest_broker_and_the_operators_rate() {
    let mut snapshot = cluster(3, &[&[1, 2], &[1, 2]]);
    let seconds = |snapshot: &Snapshot| {
        propose(&state(snapshot), &Goal::Drain(BrokerId(2)), Some(GIB / 100))
            .unwrap()
            .estimated_time
            .as_secs()
    };
    assert_eq!(seconds(&snapshot), 197);
    set_default(&mut snapshot, FOLLOWER_RATE, &(GIB / 400).to_string());
    assert_eq!(seconds(&snapshot), 797);
}

#[test]
fn an_impossible_decommission_is_refused() {
    let refusal = |snapshot: &Snapshot, id| {
        decommission::check(&state(snapshot), BrokerId(id), None)
            .unwrap_err()
            .to_string()
    };
    let mut snapshot = cluster(3, &[&[1, 2]]);
    assert!(refusal(&snapshot, 1).contains("last voter"));
    assert!(refusal(&snapshot, 9).contains("not part of the cluster"));
    dirs(&mut snapshot, 3)[0].usable_bytes = Some(GIB);
    assert!(refusal(&snapshot, 2).contains("no broker has room"));
    snapshot.quorum = Ok(fixtures::quorum(&[1, 2, 3]));
    let mut just_died = snapshot.clone();
    broker(&mut just_died, 3).connectivity = Err(Error::NotKnown("refused".into()));
    assert!(refusal(&just_died, 2).contains("no majority"));
    snapshot.quorum.as_mut().unwrap().voters[2].last_caught_up_timestamp = 0;
    assert!(refusal(&snapshot, 2).contains("no majority"));
    assert!(
        decommission::check(&state(&snapshot), BrokerId(3), None).is_ok(),
        "the silent voter itself can go"
    );
    snapshot.features.remove("kraft.version");
    assert!(refusal(&snapshot, 3).contains("static quorum"));
}

#[test]
fn a_broker_with_a_replica_that_the_metadata_does_not_show_is_not_safe_to_stop() {
    let is_safe = |snapshot: &Snapshot| {
        DecommissionStatus::from_state(&state(snapshot), BrokerId(3))
            .unwrap()
            .is_safe_to_stop()
    };
    let mut snapshot = cluster(3, &[&[1, 2]]);
    assert!(is_safe(&snapshot));
    let mut hidden = snapshot.clone();
    dirs(&mut hidden, 3)[0].replicas.push(StoredReplica {
        partition: TopicPartition::new("secret", 0),
        ..Default::default()
    });
    assert!(!is_safe(&hidden));
    broker(&mut hidden, 3).log_dirs = Err(Error::NotKnown("timeout".into()));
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
        partition(&mut snapshot, 0).isr = BrokerId::from_wire(isr);
        let adding = &BrokerId::from_wire(adding);
        super::cancel::check_revert(&state(&snapshot), &TopicPartition::new("t", 0), adding).is_ok()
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
fn a_move_between_directories_is_noticed_without_a_tag() {
    let mut snapshot = cluster(2, &[&[1, 2]]);
    dirs(&mut snapshot, 1)[0].replicas[0].is_future = true;
    let state = state(&snapshot);
    let replica = |broker| (BrokerId(broker), "t".to_owned(), 0);
    assert!(admission::has_future_copy(&state, &replica(1)));
    assert!(!admission::has_future_copy(&state, &replica(2)));
}

fn settings(mode: Mode) -> Settings {
    Settings {
        mode,
        settle_time: Duration::ZERO,
        broker_lost_time: HOUR,
        throttle: 1,
    }
}

fn decision(snapshot: &Snapshot, mode: Mode, stable_for: Duration) -> Decision {
    decide(&state(snapshot), &settings(mode), stable_for)
}

#[test]
fn on_join_fills_a_new_broker_of_a_healthy_cluster() {
    let on_join = |snapshot: &Snapshot| decision(snapshot, Mode::OnJoin, HOUR);
    let joined = cluster(3, &[&[1, 2], &[2, 1], &[1, 2]]);
    assert_eq!(on_join(&joined), Decision::Run(Goal::Balance));
    let mut lagging = joined.clone();
    partition(&mut lagging, 0).isr.pop();
    assert_matches!(on_join(&lagging), Decision::Hold(_));
    let mut busy = joined.clone();
    reassign(&mut busy, 3);
    assert_matches!(on_join(&busy), Decision::Hold(_));
    let mut draining = joined;
    set(
        &mut broker(&mut draining, 3).configs,
        Level::Broker,
        DIR_RATE,
        tags::DRAINING,
    );
    assert_eq!(on_join(&draining), Decision::Idle);
}

#[test]
fn an_uneven_cluster_is_balanced_only_to_resume_or_to_relieve_a_disk() {
    let uneven = cluster(3, &[&[1, 2], &[2, 1], &[1, 3]]);
    assert_eq!(decision(&uneven, Mode::Continuous, HOUR), Decision::Idle);
    let mut interrupted = uneven.clone();
    set_default(&mut interrupted, LEADER_RATE, "001");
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
    partition(&mut snapshot, 1).leader = Some(BrokerId(3));
    partition(&mut snapshot, 2).leader = None;
    assert_matches!(
        decision(&snapshot, Mode::Continuous, HOUR / 2),
        Decision::Hold(_)
    );
    assert_matches!(decision(&snapshot, Mode::OnJoin, HOUR), Decision::Hold(_));
    assert_eq!(
        decision(&snapshot, Mode::Continuous, HOUR),
        Decision::Run(Goal::Replace(BrokerId(2)))
    );
    fence(&mut snapshot, 3);
    assert_matches!(
        decision(&snapshot, Mode::Continuous, HOUR),
        Decision::Hold(_)
    );
}

#[test]
fn tags_of_a_later_version_are_refused() {
    let mut snapshot = cluster(3, &[&[1, 2]]);
    set_default(&mut snapshot, LEADER_RATE, "0001000");
    assert_eq!(
        state(&snapshot).our_rate(),
        Some((Owner::Cancellation, 1000))
    );
    let mut later_rate = snapshot.clone();
    set_default(&mut later_rate, DIR_RATE, "00001000");
    set_list(&mut snapshot, LEADER_REPLICAS, "0:1,00007:3");
    for later in [later_rate, snapshot] {
        assert_matches!(
            State::new(later),
            Err(Failure::LaterTags { version: 2, .. })
        );
    }
}

#[test]
fn an_unlisted_broker_counts_as_running_while_it_fetches_metadata() {
    for (age_ms, is_running) in [(1_000, true), (90_000, false)] {
        let mut snapshot = cluster(3, &[&[1, 3]]);
        snapshot.brokers.remove(&BrokerId(3));
        snapshot
            .quorum
            .as_mut()
            .unwrap()
            .observers
            .push(ReplicaState {
                replica_id: 3,
                last_fetch_timestamp: fixtures::NOW_MS - age_ms,
                ..Default::default()
            });
        let state = state(&snapshot);
        assert_eq!(
            DecommissionStatus::from_state(&state, BrokerId(3))
                .unwrap()
                .is_running,
            is_running
        );
        let checked = decommission::check(&state, BrokerId(3), None);
        assert_eq!(
            matches!(checked, Err(Failure::NotListed(BrokerId(3)))),
            is_running
        );
    }
}

/// Partition 0 moves from broker 1 to `target`, with a command's tags.
fn start_our_move(snapshot: &mut Snapshot, target: i32) {
    reassign(snapshot, target);
    partition(snapshot, 0).replicas = BrokerId::from_wire(&[target, 2, 1]);
    set_list(snapshot, LEADER_REPLICAS, &format!("00:1,00:2,00:{target}"));
    set_list(snapshot, FOLLOWER_REPLICAS, &format!("00:{target}"));
    set_default(snapshot, LEADER_RATE, "01000");
}

fn add_dir(snapshot: &mut Snapshot, broker: i32, path: &str, usable_bytes: u64) {
    dirs(snapshot, broker).push(LogDir {
        path: path.into(),
        usable_bytes: Some(usable_bytes),
        ..Default::default()
    });
}

fn drain(snapshot: &Snapshot, broker: i32) -> Proposal {
    propose(&state(snapshot), &Goal::Drain(BrokerId(broker)), None).unwrap()
}

/// The verdicts on `moves` if they are admitted in order.
fn verdicts(snapshot: &Snapshot, moves: &[Move], rate: u64) -> Vec<Verdict> {
    let state = state(snapshot);
    let mut admission = Admission::new(&state, &Sizes::from_state(&state), rate);
    moves
        .iter()
        .map(|planned_move| admission.admit(planned_move))
        .collect()
}

fn count_started(verdicts: &[Verdict]) -> usize {
    verdicts.iter().filter(|it| **it == Verdict::Start).count()
}

#[test]
fn space_is_planned_and_checked_for_each_directory() {
    let mut snapshot = cluster(3, &[&[1, 2], &[1, 2]]);
    add_dir(&mut snapshot, 3, "/small", GIB / 2);
    let moves = drain(&snapshot, 2).moves;
    assert!(
        moves
            .iter()
            .all(|planned_move| planned_move.log_dirs[&BrokerId(3)] == "/a")
    );
    dirs(&mut snapshot, 3)[0].usable_bytes = Some(2 * GIB);
    assert_eq!(
        verdicts(&snapshot, &moves, GIB),
        [Verdict::Start, Verdict::Wait]
    );

    // Together the directories have room, but neither has enough.
    dirs(&mut snapshot, 3)[0].usable_bytes = Some(GIB);
    dirs(&mut snapshot, 3)[1].usable_bytes = Some(GIB);
    add_dir(&mut snapshot, 3, "/third", GIB);
    let refusal = Verdict::Refused("broker 3 has no room for t-0 in /a".into());
    assert_eq!(verdicts(&snapshot, &moves, GIB)[0], refusal);
    assert!(propose(&state(&snapshot), &Goal::Drain(BrokerId(2)), None).is_err());
}

#[test]
fn the_copy_of_another_client_counts_against_the_free_space() {
    let mut snapshot = cluster(3, &[&[1, 2], &[1, 2]]);
    let moves = drain(&snapshot, 2).moves;
    dirs(&mut snapshot, 3)[0].usable_bytes = Some(2 * GIB);
    assert_eq!(verdicts(&snapshot, &moves[1..], GIB), [Verdict::Start]);
    reassign(&mut snapshot, 3);
    assert_matches!(
        verdicts(&snapshot, &moves[1..], GIB)[0],
        Verdict::Refused(_)
    );
}

#[test]
fn moves_are_limited_by_the_bytes_in_flight() {
    let mut snapshot = cluster(3, &[&[1, 2][..]; 30]);
    let moves = drain(&snapshot, 2).moves;
    assert_eq!(count_started(&verdicts(&snapshot, &moves, 1)), 4);
    assert_eq!(count_started(&verdicts(&snapshot, &moves, 2 * GIB)), 20);

    snapshot = cluster(3, &vec![&[1, 2][..]; 5000]);
    for broker in [1, 2] {
        dirs(&mut snapshot, broker)[0].replicas.clear();
    }
    let proposal = drain(&snapshot, 2);
    assert_eq!(
        count_started(&verdicts(&snapshot, &proposal.moves, 1)),
        1000
    );
    assert!(proposal.estimated_time > Duration::from_secs(5));

    // The operator's entries leave room for the tags of a few moves only.
    set_list(&mut snapshot, LEADER_REPLICAS, &"1:1,".repeat(7490));
    assert_eq!(count_started(&verdicts(&snapshot, &proposal.moves, 1)), 3);
}

#[test]
fn a_cordoned_directory_is_emptied_within_its_broker_or_to_others() {
    let mut snapshot = cluster(3, &[&[1, 2], &[2, 3], &[3, 1]]);
    add_dir(&mut snapshot, 1, "/b", 100 * GIB);
    dirs(&mut snapshot, 1)[0].is_cordoned = true;
    let within = propose(&state(&snapshot), &Goal::Balance, None).unwrap();
    assert_eq!((within.moves.len(), within.dir_moves.len()), (0, 2));
    assert!(
        within
            .dir_moves
            .iter()
            .all(|planned_move| planned_move.to == "/b")
    );
    assert_eq!(decision(&snapshot, Mode::OnJoin, HOUR), Decision::Idle);
    assert_eq!(
        decision(&snapshot, Mode::Continuous, HOUR),
        Decision::Run(Goal::Balance)
    );
    dirs(&mut snapshot, 1)[1].usable_bytes = Some(GIB);
    let to_others = propose(&state(&snapshot), &Goal::Balance, None).unwrap();
    assert_eq!(to_others.brokers[0].after.replicas, 0);
}

#[test]
fn a_move_to_a_dead_broker_gets_another_target_if_there_is_one() {
    let mut snapshot = cluster(4, &[&[1, 2]]);
    start_our_move(&mut snapshot, 3);
    let running = drain(&snapshot, 1);
    assert!(running.is_empty() && running.describe_empty().contains("in progress"));
    fence(&mut snapshot, 3);
    let replanned = drain(&snapshot, 1);
    assert_eq!(Vec::from_iter(replanned.moves[0].added()), [BrokerId(4)]);
    assert_eq!(BrokerId::to_wire(&replanned.moves[0].from), [2, 1]);
    assert!(replanned.in_progress.is_empty());
    fence(&mut snapshot, 4);
    let waiting = drain(&snapshot, 1);
    assert!(waiting.is_empty() && waiting.in_progress.len() == 1);
    assert!(
        waiting
            .notes
            .iter()
            .any(|note| note.contains("t-0 (broker 3 is offline)"))
    );
}

#[test]
fn a_plan_warns_if_two_replicas_must_share_a_rack() {
    let mut snapshot = cluster(4, &[&[1, 2]]);
    for (id, broker) in &mut snapshot.brokers {
        broker.rack = Some(format!("rack-{}", id.0 % 2));
    }
    let warns = |snapshot: &Snapshot| {
        drain(snapshot, 2)
            .notes
            .iter()
            .any(|note| note.contains("one rack (t-0)"))
    };
    assert!(!warns(&snapshot));
    fence(&mut snapshot, 4);
    assert!(warns(&snapshot));
}

#[test]
fn continuous_repairs_what_it_can_and_reports_the_rest() {
    let mut snapshot = cluster(3, &[&[1, 2, 3], &[1, 2]]);
    fence(&mut snapshot, 2);
    assert_eq!(
        decision(&snapshot, Mode::Continuous, HOUR),
        Decision::Run(Goal::Replace(BrokerId(2)))
    );
    let repair = propose(&state(&snapshot), &Goal::Replace(BrokerId(2)), None).unwrap();
    assert_eq!(
        Vec::from_iter(repair.moves.iter().map(key)),
        [TopicPartition::new("t", 1)]
    );
    partition(&mut snapshot, 1).replicas = BrokerId::from_wire(&[1, 3]);
    let message = "1 partition cannot be repaired (t-0): topic t needs 3 replicas, but only 2 brokers can hold them.";
    assert_eq!(
        decision(&snapshot, Mode::Continuous, HOUR),
        Decision::Unrepairable(message.into())
    );
}

#[test]
fn continuous_takes_over_a_command_whose_target_is_lost() {
    let reason = |snapshot: &Snapshot, mode, stable_for| {
        reason_to_yield(&state(snapshot), &settings(mode), stable_for)
    };
    let mut snapshot = cluster(4, &[&[1, 2]]);
    start_our_move(&mut snapshot, 3);
    assert!(reason(&snapshot, Mode::Continuous, HOUR).is_some());
    fence(&mut snapshot, 3);
    assert_eq!(reason(&snapshot, Mode::Continuous, HOUR), None);
    for (mode, stable_for) in [(Mode::Continuous, HOUR / 2), (Mode::OnJoin, HOUR)] {
        assert!(
            reason(&snapshot, mode, stable_for)
                .unwrap()
                .contains("broker 3 is offline")
        );
    }
}

#[test]
fn replicas_leave_a_demoted_broker_only_if_it_is_full() {
    for (cause, is_relieved) in [("full-disk", true), ("slow-disk", false)] {
        let mut snapshot = cluster(4, &[&[2, 3, 1][..]; 4]);
        (0..4).for_each(|index| partition(&mut snapshot, index).isr = BrokerId::from_wire(&[2, 3]));
        dirs(&mut snapshot, 1)[0].usable_bytes = Some(0);
        broker(&mut snapshot, 1).demotion = Some(crate::snapshot::DemotedBroker {
            broker_id: 1,
            cause: cause.into(),
            is_enforced: true,
            ..Default::default()
        });
        let moves = propose(&state(&snapshot), &Goal::Balance, None)
            .unwrap()
            .moves;
        let leaves = moves.iter().any(|it| it.to.iter().all(|id| id.0 != 1));
        assert_eq!(leaves, is_relieved, "{cause}");
    }
}
