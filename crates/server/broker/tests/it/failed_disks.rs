//! One of several log directories fails or is removed while a replica is moved or created.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_base::{BrokerId, ErrorCode, Now, Offset};
use milena_broker::mailbox::Action;
use milena_broker::storage::DirIndex;
use milena_disk::{Disk, Op, SimDisk};

use crate::hung_directories::{DIRS, move_replica};
use crate::keys::{
    LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, register_other_broker, set_config,
};
use crate::memory::TOPIC;
use crate::power::{follower_fetch, hosted, produce, send};
use crate::test_node::{StartOptions, TestNode};

const SOURCE: &str = DIRS[0];
const TARGET: &str = DIRS[1];
const RECORDS: i64 = 3;

fn start_with_dirs(disk: &SimDisk, dirs: &[&str]) -> TestNode {
    let keys = format!(
        "{LONG_SESSION_CONFIG}metadata.log.dir=/metadata\nbroker.demotion.mode=off\nlog.dirs={}",
        dirs.join(",")
    );
    let options = StartOptions {
        seed: disk.mutations(),
        ..StartOptions::default()
    };
    let port = Arc::new(disk.clone());
    TestNode::start_with_options(port, Path::new(TARGET), &keys, options).when_serving()
}

fn restart(node: TestNode, disk: &SimDisk, dirs: &[&str]) -> TestNode {
    drop(node);
    disk.kill();
    start_with_dirs(disk, dirs)
}

fn fail(disk: &SimDisk, path: &str) {
    for op in [Op::CreateDir, Op::Open, Op::Write] {
        disk.fail(op, &format!("{path}/"), ErrorKind::Other, u32::MAX);
    }
}

fn leader(node: &TestNode) -> BrokerId {
    let image = node.parts.broker.view.image();
    image.topics.named(TOPIC).unwrap().partitions[&0].leader
}

fn is_target_recorded(node: &TestNode) -> bool {
    let broker = &node.parts.broker;
    let image = broker.view.image();
    let recorded = image.topics.named(TOPIC).unwrap().partitions[&0].directory(BrokerId(1));
    recorded == Some(broker.partitions.dirs.get(DirIndex(1)).id)
}

fn log_end(node: &TestNode) -> Offset {
    hosted(node, TOPIC).partition.offsets().log_end
}

fn folders(disk: &SimDisk, suffix: &str) -> usize {
    let entries = disk.list(Path::new(TARGET)).unwrap();
    let matching = entries.iter().filter(|it| it.name.ends_with(suffix));
    matching.count()
}

fn copy_path(disk: &SimDisk) -> PathBuf {
    let entries = disk.list(Path::new(TARGET)).unwrap();
    let copy = entries.iter().find(|it| it.name.ends_with("-future"));
    Path::new(TARGET).join(&copy.unwrap().name)
}

/// Starts a move that its throttle stops after one step. With small records, the copy has then caught up, and the
/// metadata names its directory.
fn stalled_move(disk: &SimDisk, replicas: &[i32], record_bytes: usize) -> TestNode {
    let mut node = start_with_dirs(disk, &[SOURCE, TARGET]);
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, replicas);
    for _ in 0..RECORDS {
        produce(&mut node, "k", Some(&vec![0; record_bytes]));
    }
    send(&mut node, 11, &follower_fetch(RECORDS));
    start_throttled_move(&mut node, disk);
    node
}

fn start_throttled_move(node: &mut TestNode, disk: &SimDisk) {
    let connection = node.connect();
    let throttle = "replica.alter.log.dirs.io.max.bytes.per.second";
    set_config(node, connection, 4, "1", throttle, "1".into());
    assert_eq!(move_replica(node, 0, 1), 0);
    node.advance_ms(2000);
    assert_eq!(folders(disk, "-future"), 1);
}

fn fail_source(node: &mut TestNode, disk: &SimDisk) {
    fail(disk, SOURCE);
    assert_eq!(produce(node, "k", None), ErrorCode::KafkaStorageError);
    node.advance_ms(5000);
}

#[test]
fn a_leader_whose_source_fails_at_the_end_of_a_move_is_replaced() {
    let disk = SimDisk::new(1);
    let mut node = stalled_move(&disk, &[1, OTHER_BROKER], 100);
    fail_source(&mut node, &disk);
    assert_eq!(leader(&node), BrokerId(OTHER_BROKER));

    let node = restart(node, &disk, &[TARGET]);
    assert_eq!(log_end(&node), Offset::ZERO);
    assert_eq!(folders(&disk, "-stray"), 1);
}

#[test]
fn a_source_that_cannot_be_searched_is_not_replaced_by_its_copy() {
    let disk = SimDisk::new(1);
    let node = stalled_move(&disk, &[1], 100);
    let original = format!("{SOURCE}/{TOPIC}-0");
    disk.fail(Op::Stat, &original, ErrorKind::Other, u32::MAX);
    let node = restart(node, &disk, &[SOURCE, TARGET]);
    assert!(
        node.parts
            .broker
            .partitions
            .dirs
            .get(DirIndex(0))
            .is_offline()
    );
    assert_eq!(folders(&disk, "-future"), 1);
}

#[test]
fn the_copy_of_a_replica_that_was_removed_meanwhile_is_set_aside() {
    let disk = SimDisk::new(1);
    let mut node = stalled_move(&disk, &[1, OTHER_BROKER], 100);
    fail_source(&mut node, &disk);
    crate::kept_leader::reassign(&mut node, &[OTHER_BROKER]);
    assert_eq!(folders(&disk, "-future"), 1);

    let _node = restart(node, &disk, &[TARGET]);
    assert_eq!(folders(&disk, "-future"), 0);
    assert_eq!(folders(&disk, "-stray"), 1);
}

/// Restarts after a crash with a failed source, so that the copy is not opened.
fn start_with_unopened_copy(disk: &SimDisk) -> TestNode {
    let mut node = stalled_move(disk, &[1, OTHER_BROKER], 100);
    fail_source(&mut node, disk);
    drop(node);
    disk.kill();
    disk.heal();
    for op in [Op::Open, Op::Lock] {
        disk.fail(op, &format!("{SOURCE}/.lock"), ErrorKind::Other, u32::MAX);
    }
    let node = start_with_dirs(disk, &[SOURCE, TARGET]);
    assert_eq!(folders(disk, "-future"), 1);
    node
}

#[test]
fn a_copy_that_was_not_recovered_prevents_a_clean_shutdown_marker() {
    for is_copy_removed in [false, true] {
        let disk = SimDisk::new(1);
        let node = start_with_unopened_copy(&disk);
        if is_copy_removed {
            disk.remove_dir_all(&copy_path(&disk)).unwrap();
        }
        node.parts.broker.partitions.close(Now::from_millis(0, 0));
        assert_eq!(
            folders(&disk, ".kafka_cleanshutdown"),
            usize::from(is_copy_removed)
        );
    }
}

#[test]
fn a_move_resumes_if_its_log_or_its_copy_opens_late_for_lack_of_space() {
    for full_dir in [SOURCE, TARGET] {
        let disk = SimDisk::new(1);
        let node = stalled_move(&disk, &[1], 100);
        let files = format!("{full_dir}/{TOPIC}-0");
        disk.fail(Op::SetLen, &files, ErrorKind::StorageFull, u32::MAX);
        let mut node = restart(node, &disk, &[SOURCE, TARGET]);
        node.advance_ms(3000);
        assert_eq!(folders(&disk, "-future"), 1);

        disk.heal();
        node.advance_ms(5000);
        assert_eq!(folders(&disk, "-future"), 0, "{full_dir}");
        assert_eq!(hosted(&node, TOPIC).dir(), DirIndex(1));
        assert_eq!(log_end(&node), Offset(RECORDS));
    }
}

#[test]
fn a_request_cancels_or_continues_a_move_whose_copy_opens_late() {
    for (requested_dirs, strays) in [(&[0][..], 1), (&[1], 0), (&[0, 1], 0)] {
        let disk = SimDisk::new(1);
        let node = stalled_move(&disk, &[1], 100);
        let files = format!("{TARGET}/{TOPIC}-0");
        disk.fail(Op::SetLen, &files, ErrorKind::StorageFull, u32::MAX);
        let mut node = restart(node, &disk, &[SOURCE, TARGET]);
        node.advance_ms(3000);

        disk.heal();
        for dir in requested_dirs {
            assert_eq!(move_replica(&mut node, 0, *dir), 0);
            assert!(folders(&disk, "-future") <= 1, "{requested_dirs:?}");
        }
        node.advance_ms(5000);
        let last_dir = DirIndex(*requested_dirs.last().unwrap());
        assert_eq!(hosted(&node, TOPIC).dir(), last_dir, "{requested_dirs:?}");
        assert_eq!(folders(&disk, "-future"), 0);
        assert_eq!(folders(&disk, "-stray"), strays);
        assert_eq!(log_end(&node), Offset(RECORDS));
    }
}

#[test]
fn a_move_that_has_filled_its_target_takes_no_freed_space_until_the_rest_fits() {
    const MIB: u64 = 1 << 20;
    let disk = SimDisk::new(1);
    let mut node = start_with_dirs(&disk, &[SOURCE, TARGET]);
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    for _ in 0..32 {
        produce(&mut node, "k", Some(&vec![0; MIB as usize / 2]));
    }
    let used_bytes = || {
        let space = disk.space(Path::new(TARGET)).unwrap();
        space.total - space.free
    };
    let quota = used_bytes() + 2 * MIB;
    disk.set_quota(Some(quota));
    assert_eq!(move_replica(&mut node, 0, 1), 0);
    node.advance_ms(5000);

    disk.set_quota(Some(quota + 8 * MIB));
    let copy_bytes = || {
        let segment = copy_path(&disk).join("00000000000000000000.log");
        disk.stat(&segment).unwrap().unwrap().len
    };
    let before = copy_bytes();
    node.advance_ms(10_000);
    assert_eq!(copy_bytes(), before);

    disk.set_quota(Some(quota + 32 * MIB));
    node.advance_ms(10_000);
    assert_eq!(hosted(&node, TOPIC).dir(), DirIndex(1));
}

#[test]
fn a_found_copy_is_set_aside_if_its_replica_is_removed_before_the_move_resumes() {
    let disk = SimDisk::new(1);
    let mut node = start_with_unopened_copy(&disk);
    let request = milena_protocol::DeleteTopicsRequest {
        topic_names: vec![TOPIC.into()],
        timeout_ms: 5000,
        ..Default::default()
    };
    send(&mut node, 4, &request);
    node.advance_ms(1000);
    assert_eq!(folders(&disk, "-future"), 0);
    assert_eq!(folders(&disk, "-stray"), 1);
}

#[test]
fn the_last_in_sync_replica_keeps_its_copy_after_its_source_is_removed() {
    let disk = SimDisk::new(1);
    let mut node = stalled_move(&disk, &[1, OTHER_BROKER], 100);
    let request = milena_protocol::UnregisterBrokerRequest {
        broker_id: OTHER_BROKER,
    };
    send(&mut node, 0, &request);
    fail_source(&mut node, &disk);
    assert_eq!(leader(&node), BrokerId::NONE);

    let node = restart(node, &disk, &[TARGET]);
    assert_eq!(log_end(&node), Offset(RECORDS));
}

#[test]
fn an_only_replica_finds_its_copy_after_its_source_is_removed() {
    let disk = SimDisk::new(1);
    let mut node = stalled_move(&disk, &[1], 100);
    fail_source(&mut node, &disk);
    assert_eq!(leader(&node), BrokerId::NONE);

    let mut node = restart(node, &disk, &[TARGET]);
    assert_eq!(log_end(&node), Offset(RECORDS));
    assert_eq!(produce(&mut node, "k", None), ErrorCode::None);
}

#[test]
fn a_copy_does_not_replace_a_log_whose_disk_may_return() {
    // The test's formatting reads `meta.properties`, so only the lock of a whole directory fails. The second failure
    // shows only when the log is opened.
    for failing in ["/a/.lock", "/a/t-0/"] {
        let disk = SimDisk::new(1);
        let mut node = stalled_move(&disk, &[1], 100);
        assert!(is_target_recorded(&node));
        assert_eq!(produce(&mut node, "k", None), ErrorCode::None);
        for op in [Op::Open, Op::Lock] {
            disk.fail(op, failing, ErrorKind::Other, u32::MAX);
        }
        let mut node = restart(node, &disk, &[SOURCE, TARGET]);
        assert_eq!(leader(&node), BrokerId::NONE, "{failing}");
        assert_ne!(produce(&mut node, "k", None), ErrorCode::None);
        assert_eq!(folders(&disk, "-future"), 1);

        disk.heal();
        let mut node = restart(node, &disk, &[SOURCE, TARGET]);
        assert_eq!(log_end(&node), Offset(RECORDS + 1), "{failing}");
        assert_eq!(produce(&mut node, "k", None), ErrorCode::None);
    }
}

#[test]
fn a_copy_that_has_caught_up_keeps_its_records_in_a_power_failure() {
    for seed in 0..10 {
        let disk = SimDisk::new(seed);
        drop(stalled_move(&disk, &[1], 100));
        disk.power_cut();
        let node = start_with_dirs(&disk, &[TARGET]);
        assert_eq!(log_end(&node), Offset(RECORDS), "seed {seed}");
    }
}

#[test]
fn a_copy_that_replaces_its_log_is_not_taken_for_complete() {
    let disk = SimDisk::new(1);
    let mut node = stalled_move(&disk, &[1, OTHER_BROKER], 100);
    produce(&mut node, "k", None);

    let node = restart(node, &disk, &[TARGET]);
    assert_eq!(log_end(&node), Offset(RECORDS));
    assert!(
        disk.files(Path::new(TARGET))
            .contains_key("t-0/records-lost")
    );
}

#[test]
fn a_copy_that_begins_again_no_longer_counts_as_caught_up() {
    let disk = SimDisk::new(1);
    let mut node = stalled_move(&disk, &[1], 100);
    for _ in 0..RECORDS {
        produce(&mut node, "k", Some(&vec![0; 600_000]));
    }
    // The copy of a compacted log is emptied when its move resumes.
    let connection = node.connect();
    let policy = "compact".into();
    set_config(&mut node, connection, 2, TOPIC, "cleanup.policy", policy);
    let mut node = restart(node, &disk, &[SOURCE, TARGET]);
    node.advance_ms(2000);
    assert_eq!(folders(&disk, "-future"), 1);
    assert!(!is_target_recorded(&node));
}

#[test]
fn a_copy_has_not_caught_up_at_the_end_of_a_small_segment() {
    let disk = SimDisk::new(1);
    let mut node = start_with_dirs(&disk, &[SOURCE, TARGET]);
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    for _ in 0..RECORDS {
        produce(&mut node, "k", Some(&[0; 100]));
        let partition = &hosted(&node, TOPIC).partition;
        partition.with_log(|log| drop(log.roll(node.now).unwrap()));
    }
    start_throttled_move(&mut node, &disk);
    assert!(!is_target_recorded(&node));
}

#[test]
fn a_partial_copy_of_a_removed_log_is_better_than_no_records() {
    let disk = SimDisk::new(1);
    let node = stalled_move(&disk, &[1], 600_000);
    let node = restart(node, &disk, &[TARGET]);
    assert_eq!(log_end(&node), Offset(1));
    assert_eq!(folders(&disk, "-stray"), 0);
}

#[test]
fn a_copy_with_more_records_than_the_log_beside_it_is_set_aside() {
    let disk = SimDisk::new(1);
    let node = stalled_move(&disk, &[1], 100);
    disk.create_dir_all(Path::new("/b/t-0")).unwrap();
    restart(node, &disk, &[TARGET]);
    assert_eq!(folders(&disk, "-stray"), 1);
}

#[test]
fn a_new_partition_that_discovers_a_failed_disk_gets_the_next_one() {
    let disk = SimDisk::new(1);
    let mut node = start_with_dirs(&disk, &DIRS);
    fail(&disk, DIRS[0]);
    fail(&disk, DIRS[1]);
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    node.advance_ms(5000);
    assert_eq!(produce(&mut node, "k", None), ErrorCode::None);
    assert_eq!(hosted(&node, TOPIC).dir().0, 2);
}

/// A node with a record in a replica whose directory has not been reported to the controller yet.
fn unreported_replica(disk: &SimDisk) -> TestNode {
    let mut node = start_with_dirs(disk, &[SOURCE, TARGET]);
    node.holds = |action| matches!(action, Action::Moves(_));
    create_topic_on(&mut node, TOPIC, 1, &[1]);
    assert_eq!(produce(&mut node, "k", None), ErrorCode::None);
    node
}

#[test]
fn a_log_that_fails_to_open_is_not_created_again_elsewhere() {
    let disk = SimDisk::new(1);
    drop(unreported_replica(&disk));
    disk.kill();
    fail(&disk, "/a/t-0");
    let node = start_with_dirs(&disk, &[SOURCE, TARGET]);
    assert_eq!(folders(&disk, "t-0"), 0);
    assert_eq!(leader(&node), BrokerId::NONE);
}

#[test]
fn a_leader_whose_disk_fails_before_it_is_reported_loses_its_leadership() {
    let disk = SimDisk::new(1);
    let mut node = unreported_replica(&disk);
    fail_source(&mut node, &disk);
    while node.run_held() {}
    node.advance_ms(2000);
    assert_eq!(leader(&node), BrokerId::NONE);
}
