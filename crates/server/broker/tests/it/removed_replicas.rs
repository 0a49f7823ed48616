//! Tests the handles that a paused thread can hold while its replica is removed and created again. They must neither use
//! the new log's files nor fail its directory.

mod moves;
mod retention;

use std::assert_matches;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use milena_base::{ErrorCode, Offset, Timestamp};
use milena_broker::mailbox::Outbox;
use milena_broker::storage::Hosted;
use milena_disk::{Disk, Op, SimDisk};
use milena_log::{CheckOutcome, CleanStep, CleanerOptions, Cleaning, Log, ReadError, SegmentCheck};
use milena_protocol::DeleteTopicsRequest;
use milena_replica::{
    CopyError, Isolation, Lookup, LookupRequester, PartitionRead, ReadFailure, ReadFrom, copy_some,
};

use crate::hung_directories::{DIRS, move_replica};
use crate::kept_leader::request_reassignment_of;
use crate::keys::{LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, register_other_broker};
use crate::memory::TOPIC;
use crate::power::{configure, hosted, produce, produce_request, send, start};
use crate::test_node::TestNode;

const KEYS: &str = "log.cleanup.policy=compact\nlog.cleaner.backoff.ms=3600000\nlog.segment.delete.delay.ms=5000\n";
const FOLDER: &str = "/data/t-0";

/// A node with a topic whose three segments have one record each, and no open files.
struct Scene {
    disk: SimDisk,
    node: TestNode,
}

impl Scene {
    fn new(extra_keys: &str) -> Scene {
        let disk = SimDisk::new(1);
        let node = start(&disk, &format!("{KEYS}{extra_keys}"));
        let mut scene = Scene { disk, node };
        scene.create(b"old");
        scene
    }

    fn create(&mut self, value: &[u8]) {
        create_topic_on(&mut self.node, TOPIC, 1, &[1]);
        let now = self.node.now;
        for key in ["a", "b", "c"] {
            assert_eq!(produce(&mut self.node, key, Some(value)), ErrorCode::None);
            self.with_log(|log| drop(log.roll(now).unwrap()));
        }
        self.with_log(|log| log.flush(now.mono)).unwrap();
        (0..2).for_each(|_| self.with_log(|log| log.close_idle_files()));
    }

    fn recreate(&mut self) {
        let request = DeleteTopicsRequest {
            topic_names: vec![TOPIC.into()],
            ..Default::default()
        };
        assert_eq!(send(&mut self.node, 5, &request).responses[0].error_code, 0);
        self.create(b"new");
    }

    fn await_removal_of_files(&mut self) {
        self.node.advance_ms(10_000);
    }

    fn hosted(&self) -> Arc<Hosted> {
        hosted(&self.node, TOPIC)
    }

    fn with_log<T>(&self, body: impl FnOnce(&mut Log) -> T) -> T {
        self.hosted().partition.with_log(body).unwrap()
    }

    fn files(&self) -> BTreeMap<String, Vec<u8>> {
        self.disk.files(Path::new(FOLDER))
    }

    /// Damages a file of the first segment, and checks that segment.
    fn check_after_flip(&self, extension: &str, position: u64) -> SegmentCheck {
        let path = format!("{FOLDER}/00000000000000000000.{extension}");
        self.disk.flip_bit(Path::new(&path), position, 0).unwrap();
        let mut check = self
            .with_log(|log| log.reader())
            .check_segment(Offset::ZERO);
        while !check.is_complete() {
            check.step(1000);
        }
        check
    }

    fn begin_cleaning(&self) -> Cleaning {
        let options = CleanerOptions {
            dedupe_buffer_bytes: 1 << 16,
            dedupe_buffer_load_factor: 0.9,
            io_buffer_bytes: 1000,
            secret: [3; 16],
        };
        let now = self.node.now.wall;
        self.with_log(|log| {
            let cleanable = log.cleanable(None, Offset(3), now).unwrap();
            log.begin_cleaning(&cleanable, Offset(3), now, &options)
                .unwrap()
        })
    }
}

/// Returns whether the cleaning has completed a segment within that many steps.
fn run_steps(cleaning: &mut Cleaning, steps: usize) -> bool {
    (0..steps).any(|_| matches!(cleaning.step(), Ok(CleanStep::Ready)))
}

#[track_caller]
fn assert_not_hosted<T>(result: Result<T, impl Into<ReadFailure>>) {
    let failure = result.err().map(Into::into);
    assert_matches!(
        failure,
        Some(ReadFailure::Code(ErrorCode::NotLeaderOrFollower))
    );
}

#[test]
fn requests_are_sent_to_another_replica() {
    let mut scene = Scene::new("");
    let old = scene.hosted();
    scene.recreate();

    let read = PartitionRead {
        offset: Offset::ZERO,
        bytes_max: 1000,
        at_least_one: true,
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
        from: ReadFrom::Nearest(Isolation::ReadCommitted),
    };
    assert_not_hosted(old.partition.read(read));
    assert_not_hosted(
        old.partition
            .look_up(Lookup::MaxTimestamp, LookupRequester::Follower, -1),
    );
    assert_not_hosted(old.partition.leader_view());
}

#[test]
fn fetches_and_backups_read_only_their_own_records() {
    let mut scene = Scene::new("");
    let reader = scene.with_log(|log| log.reader());
    scene.recreate();

    let slice = reader.read(Offset(0), 1000, Offset::MAX, true).unwrap();
    assert!(slice.file.unwrap().read().unwrap().ends_with(b"old\0"));
    let mut scan = reader.scan_batches(Offset(1)..Offset(2)).unwrap();
    assert!(scan.step(1000).unwrap().unwrap().ends_with(b"old\0"));
}

#[test]
fn removed_files_are_neither_out_of_range_nor_a_failed_disk() {
    let mut scene = Scene::new("");
    let reader = scene.with_log(|log| log.reader());
    scene.recreate();
    scene.await_removal_of_files();

    assert_not_hosted(reader.read(Offset(1), 1000, Offset::MAX, true));
    assert_not_hosted(reader.offset_for_timestamp(Timestamp(0)));
    let now = scene.node.now;
    let copied = scene.with_log(|log| {
        log.truncate_fully_and_start_at(Offset::ZERO, now).unwrap();
        copy_some(&reader, log, 1000, now)
    });
    assert_matches!(copied, Err(CopyError::LogRemoved));
}

#[test]
fn the_old_log_of_a_move_is_not_out_of_range() {
    let mut scene = Scene::new(&format!("log.dirs={}", DIRS[..2].join(",")));
    let reader = scene.with_log(|log| log.reader());
    let target = 1 - scene.hosted().dir().0;
    assert_eq!(move_replica(&mut scene.node, 0, target), 0);
    scene.await_removal_of_files();

    // A scan opens the indexes, which the move did not need.
    assert_not_hosted(reader.scan_segment(Offset::ZERO));
}

#[test]
fn an_upload_that_has_not_read_the_indexes_yet_finds_no_fault() {
    let mut scene = Scene::new("");
    scene.node.advance_ms(120_000);
    scene.node = crate::power::restart_after_power_cut(
        scene.node,
        &scene.disk,
        &format!("{KEYS}log.initial.task.delay.ms=3600000"),
    );
    let reader = scene.with_log(|log| log.reader());
    scene.recreate();
    scene.await_removal_of_files();
    assert_not_hosted(reader.segment_summaries().map_err(ReadError::Fault));
}

#[test]
fn a_failed_sync_leaves_the_directory_online() {
    let mut scene = Scene::new("");
    assert_eq!(produce(&mut scene.node, "d", None), ErrorCode::None);
    let flush = scene.with_log(Log::start_flush).unwrap().unwrap();
    configure(&mut scene.node, "flush.messages", "1");
    scene.node.held_syncs = Some(Default::default());
    let connection = scene.node.connect();
    let request = produce_request(&scene.node, "e", None);
    scene.node.send(connection, 9, &request);
    let sync = scene.node.held_syncs.take().unwrap().pop_front().unwrap();
    scene.recreate();

    let files = scene.files();
    scene
        .disk
        .fail(Op::Sync, "00000000000000000003.log", ErrorKind::Other, 1);
    assert_not_hosted(flush.run().map_err(ReadError::Fault));
    let mut out = Outbox::default();
    scene
        .node
        .parts
        .broker
        .waiting
        .execute_sync(sync, scene.node.now, &mut out);
    scene.node.run_outbox(out);
    assert_eq!(scene.files(), files);
    assert_eq!(produce(&mut scene.node, "f", None), ErrorCode::None);
}

#[test]
fn a_cleaning_that_pauses_at_any_step_leaves_the_next_one_alone() {
    for steps in 0..100 {
        let mut scene = Scene::new("");
        let mut old = scene.begin_cleaning();
        let was_ready = run_steps(&mut old, steps);
        scene.recreate();
        let mut new = scene.begin_cleaning();
        assert!(run_steps(&mut new, 100));

        let files = scene.files();
        run_steps(&mut old, 100);
        old.abandon().unwrap();
        assert!(scene.files() == files, "after {steps} steps");
        assert!(
            scene
                .with_log(|log| log.replace_segments(&mut new, scene.node.now))
                .unwrap()
        );
        if was_ready {
            return;
        }
    }
    panic!("the cleaning never completed a segment");
}

#[test]
fn a_swap_without_its_file_keeps_the_old_segments() {
    for extension in ["log", "index", "timeindex"] {
        let scene = Scene::new("");
        let files = scene.files();
        let mut cleaning = scene.begin_cleaning();
        assert!(run_steps(&mut cleaning, 100));
        let path = format!("{FOLDER}/00000000000000000000.{extension}.cleaned");
        scene.disk.remove_file(Path::new(&path)).unwrap();

        assert!(
            !scene
                .with_log(|log| log.replace_segments(&mut cleaning, scene.node.now))
                .unwrap()
        );
        cleaning.abandon().unwrap();
        assert_eq!(scene.files(), files);
    }
}

#[test]
fn a_scan_stores_no_finding_in_the_new_log() {
    let mut scene = Scene::new("");
    let check = scene.check_after_flip("log", 65);
    scene
        .with_log(|log| log.finish_check(check, scene.node.now))
        .unwrap();
    let reader = scene.with_log(|log| log.reader());
    scene.recreate();

    let files = scene.files();
    assert_not_hosted(reader.store_findings().map_err(ReadError::Fault));
    assert_eq!(scene.files(), files);
}

#[test]
fn an_abandoned_check_leaves_the_rebuilt_index_of_the_new_log() {
    let mut scene = Scene::new("");
    let old = scene.check_after_flip("timeindex", 7);
    scene.recreate();
    let new = scene.check_after_flip("timeindex", 7);
    drop(old);

    let outcome = scene.with_log(|log| log.finish_check(new, scene.node.now));
    assert_matches!(outcome, Ok(CheckOutcome::Sound { rebuilt_indexes: 1 }));
}

#[test]
fn replicas_that_return_before_their_topic_ids_are_written_leave_the_directory_online() {
    const PARTITIONS: i32 = 40;
    let disk = SimDisk::new(1);
    let mut node = start(&disk, LONG_SESSION_CONFIG);
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, PARTITIONS, &[OTHER_BROKER]);
    for replicas in [&[OTHER_BROKER, 1][..], &[OTHER_BROKER], &[OTHER_BROKER, 1]] {
        request_reassignment_of(&mut node, PARTITIONS, replicas);
        node.advance_ms(10);
    }

    node.advance_ms(2000);
    assert!(
        disk.files(Path::new(FOLDER))
            .contains_key("partition.metadata")
    );
    assert!(!hosted(&node, TOPIC).partition.role().offline);
}
