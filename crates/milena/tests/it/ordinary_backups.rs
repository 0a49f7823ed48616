//! Backups of topics that are neither compacted nor tiered.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use milena_base::list_offsets::EARLIEST;
use milena_testkit::free_ports;

use crate::cluster::{node_dir, until};
use crate::node::{Node, NodeDir};
use crate::restore::{
    assert_restore_fails, empty_node, files, read, record, restore, restore_ok, row, run, value,
    wait_for_backup, with_backups, write,
};
use crate::tools::tool;
use crate::transactional::{Producer, TV2, committed};
use crate::undo::undo;
use crate::wire::Wire;

const BROKER: i8 = 4;

/// The deletion delay has its default.
fn start(bucket: &Path) -> (NodeDir, Node, Wire) {
    let node_dir = with_backups(
        NodeDir::new().with("remote.storage.deletion.delay.ms", "-1"),
        bucket,
    );
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("orders", 1, &[]);
    (node_dir, node, wire)
}

fn pieces(bucket: &Path) -> Vec<PathBuf> {
    let mut found = Vec::from_iter(files(&bucket.join("milena-streams/v1")).into_keys());
    found.retain(|path| {
        path.file_name()
            .is_some_and(|it| it.to_string_lossy().split('-').count() == 8)
    });
    found.retain(|path| path.extension().is_none());
    found
}

/// Writes three pieces of ten records.
fn fill(wire: &mut Wire, bucket: &Path) {
    for first in [0, 10, 20] {
        write(wire, "orders", first..first + 10);
        wait_for_backup(bucket);
        wait_for_backup(bucket);
    }
}

fn delete_records(node: &Node, node_dir: &NodeDir, offset: i64) {
    let file = node_dir.path().join("delete.json");
    let partition = format!(r#"{{"topic": "orders", "partition": 0, "offset": {offset}}}"#);
    fs::write(
        &file,
        format!(r#"{{"version": 1, "partitions": [{partition}]}}"#),
    )
    .unwrap();
    run(
        node,
        "kafka-delete-records",
        &format!("--offset-json-file {}", file.display()),
    );
}

#[test]
fn committed_records_return_from_the_log_start_and_are_not_copied_again() {
    let bucket = tempfile::tempdir().unwrap();
    let (node_dir, node, mut wire) = start(bucket.path());
    fill(&mut wire, bucket.path());
    let mut producer = Producer::start(&node, "shop", TV2, 60_000);
    for (text, commits) in [("aborted", false), ("paid", true)] {
        producer.send_ok("orders", text);
        assert_eq!(producer.end(commits), 0);
    }
    producer.send_ok("orders", "open");
    delete_records(&node, &node_dir, 28);
    (0..2).for_each(|_| wait_for_backup(bucket.path()));
    node.kill();

    let before = pieces(bucket.path());
    for path in &before {
        assert_eq!(path.metadata().unwrap().mode() & 0o007, 0, "{path:?}");
    }
    let target = empty_node(bucket.path());
    restore_ok(&target, &[]);
    let node = target.start();
    let mut wire = Wire::connect(&node.address);
    assert_eq!(wire.list_offset("orders", 0, EARLIEST).2, 28);
    let flags = "--topic orders --partition 0 --offset earliest --isolation-level read_committed --max-messages 4";
    write(&mut wire, "orders", 36..37);
    let expected = [value(28), value(29), "paid".into(), value(36)].join("\n");
    assert_eq!(run(&node, "kafka-console-consumer", flags).trim(), expected);

    // The new generation adds an anchor, and then only what is new.
    (0..2).for_each(|_| wait_for_backup(bucket.path()));
    let mut added = pieces(bucket.path());
    added.retain(|path| !before.contains(path));
    let first_offset = |path: &PathBuf| {
        path.file_name().unwrap().to_string_lossy()[..20]
            .parse::<i64>()
            .unwrap()
    };
    assert!(
        !added.is_empty() && added.iter().all(|it| first_offset(it) >= 35),
        "{added:?}"
    );
    let printed = restore_ok(&empty_node(bucket.path()), &["--dry-run"]);
    assert_eq!(row(&printed, "orders"), Some(("backup".into(), 9, 0)));
}

#[test]
fn a_missing_piece_is_written_again_alone_or_is_a_loss() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, node, mut wire) = start(bucket.path());
    fill(&mut wire, bucket.path());
    let mut before = pieces(bucket.path());
    fs::remove_file(before.remove(1)).unwrap();
    let after = until("the piece is written again", || {
        Some(pieces(bucket.path())).filter(|it| it.len() > before.len())
    });
    assert!(after.len() == before.len() + 1 && before.iter().all(|it| after.contains(it)));
    wait_for_backup(bucket.path());
    node.kill();

    let target = empty_node(bucket.path());
    assert_eq!(
        row(&restore_ok(&target, &["--dry-run"]), "orders")
            .unwrap()
            .1,
        30
    );
    fs::remove_file(after.last().unwrap()).unwrap();
    assert_restore_fails(&target, &[], "orders-0 lacks the offsets");
    restore_ok(&target, &["--accept-loss"]);
}

#[test]
fn an_accepted_loss_is_counted_and_is_none_for_the_next_generation() {
    for is_missing in [true, false] {
        let bucket = tempfile::tempdir().unwrap();
        let (_node_dir, node, mut wire) = start(bucket.path());
        let mut producer = Producer::start(&node, "shop", TV2, 60_000);
        let back_up = || (0..2).for_each(|_| wait_for_backup(bucket.path()));
        producer.send_ok("orders", "aborted");
        back_up();
        let first = pieces(bucket.path());
        assert_eq!(producer.end(false), 0);
        until("the marker", || (wire.log_end("orders") == 2).then_some(()));
        write(&mut wire, "orders", 2..10);
        back_up();
        let mut lost = pieces(bucket.path());
        lost.retain(|it| !first.contains(it));
        write(&mut wire, "orders", 10..20);
        back_up();
        node.kill();
        for path in lost {
            if is_missing {
                fs::remove_file(path).unwrap();
            } else {
                fs::write(path, "damage").unwrap();
            }
        }

        let target = empty_node(bucket.path());
        let printed = restore_ok(&target, &["--accept-loss"]);
        assert_eq!(row(&printed, "orders"), Some(("backup".into(), 11, 9)));
        let node = target.start();
        back_up();
        node.kill();

        let target = empty_node(bucket.path());
        let generation = printed.split_whitespace().nth(4).unwrap();
        let earlier = ["--dry-run", "--generation", generation];
        assert_restore_fails(&target, &earlier, "The backup of orders-0");
        restore_ok(&target, &[]);
        let node = target.start();
        let records = committed(&mut Wire::connect(&node.address), "orders");
        assert_eq!(records, Vec::from_iter((10..20).map(value)));
    }
}

#[test]
fn deleted_records_return_only_if_the_loss_of_the_offsets_is_accepted() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, node, mut wire) = start(bucket.path());
    write(&mut wire, "orders", 0..10);
    (0..2).for_each(|_| wait_for_backup(bucket.path()));
    node.kill();
    let mut parts = Vec::from_iter(files(bucket.path()).into_keys());
    parts.retain(|path| path.parent().unwrap().ends_with("positions"));

    let target = empty_node(bucket.path());
    fs::write(parts.last().unwrap(), "damage").unwrap();
    assert_restore_fails(&target, &[], "Loss: Deleted records may return");
    parts.iter().for_each(|it| fs::remove_file(it).unwrap());
    assert_restore_fails(&target, &[], "the backup lacks the offsets of");
    let printed = restore_ok(&target, &["--accept-loss"]);
    assert_eq!(row(&printed, "orders").unwrap().1, 10);
}

#[test]
fn pieces_below_the_log_start_are_deleted_after_the_delay() {
    let bucket = tempfile::tempdir().unwrap();
    let (node_dir, node, mut wire) = start(bucket.path());
    fill(&mut wire, bucket.path());
    let before = pieces(bucket.path());
    delete_records(&node, &node_dir, 29);
    (0..15).for_each(|_| wait_for_backup(bucket.path()));
    assert_eq!(pieces(bucket.path()), before);

    assert_eq!(
        wire.alter_config(BROKER, "", "remote.storage.deletion.delay.ms", Some("0"))
            .0,
        0
    );
    until("only the last piece is left", || {
        (pieces(bucket.path()) == before[before.len() - 1..]).then_some(())
    });
}

#[test]
fn a_deleted_topic_returns_with_its_last_records() {
    let bucket = tempfile::tempdir().unwrap();
    let (node_dir, node, mut wire) = start(bucket.path());
    fill(&mut wire, bucket.path());
    let interval = "remote.storage.backup.interval.ms";
    assert_eq!(
        wire.alter_config(BROKER, "", interval, Some("3600000")).0,
        0
    );
    write(&mut wire, "orders", 30..35);
    run(&node, "kafka-topics", "--delete --topic orders");

    let (succeeded, printed) = undo(&node_dir, &node, "--topic orders --yes");
    assert!(succeeded, "{printed}");
    assert_eq!(
        read(&mut wire, "orders").0,
        Vec::from_iter((0..35).map(value))
    );
}

// Sees: remote.storage.backup.exclude.pattern
#[test]
fn an_excluded_topic_is_listed_and_one_that_a_restore_leaves_out_is_added_later() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, node, mut wire) = start(bucket.path());
    let key = "remote.storage.backup.exclude.pattern";
    assert_ne!(wire.alter_config(BROKER, "", key, Some("(")).0, 0);
    assert_eq!(wire.alter_config(BROKER, "", key, Some("click.*")).0, 0);
    wire.create_topic("clicks", 1, &[]);
    write(&mut wire, "clicks", 0..5);
    fill(&mut wire, bucket.path());
    node.kill();

    let target = empty_node(bucket.path());
    let printed = restore_ok(&target, &["--exclude", "orders"]);
    assert!(
        printed.contains("lack records: clicks. They are excluded"),
        "{printed}"
    );
    assert!(!printed.contains("--as-of"), "{printed}");
    let words = printed.split_whitespace();
    let generation = words.skip_while(|it| *it != "Generation:").nth(1);
    let removal = ["--remove-generation", generation.unwrap()];
    let node = target.start();
    assert!(!run(&node, "kafka-topics", "--list").contains("orders"));
    assert_restore_fails(&target, &removal, "has left out: orders.");
    let (succeeded, printed) = undo(&target, &node, "--topic orders --yes");
    assert!(
        !printed.contains("Waiting for the last leaders"),
        "{printed}"
    );
    assert!(succeeded, "{printed}");
    assert!(printed.contains("none, while its generation"), "{printed}");
    assert_eq!(
        committed(&mut Wire::connect(&node.address), "orders").len(),
        30
    );
    until("a backup shows that the topic was added", || {
        restore(&target, &removal).0.then_some(())
    });
}

#[test]
fn a_controller_and_a_broker_leave_out_the_same_topics() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, node, mut wire) = start(bucket.path());
    write(&mut wire, "orders", 0..10);
    (0..2).for_each(|_| wait_for_backup(bucket.path()));
    node.kill();

    let ports = free_ports::<1>();
    let empty = |id, roles| {
        let address = format!("127.0.0.1:{}", ports[0]);
        let node = with_backups(node_dir(id, roles, &ports), bucket.path());
        node.with("controller.quorum.bootstrap.servers", &address)
    };
    let flags = ["--brokers", "2", "--exclude", "orders", "--again"];
    restore_ok(&empty(1, "controller"), &flags[..2]);
    let broker = empty(2, "broker");
    assert_restore_fails(&broker, &flags[..4], "node 1 has left out other topics");
    restore_ok(&empty(1, "controller"), &flags);
    restore_ok(&broker, &flags[..4]);
}

#[test]
fn the_backlog_of_a_deleted_topic_delays_no_other_last_upload() {
    let bucket = tempfile::tempdir().unwrap();
    let (node_dir, node, mut wire) = start(bucket.path());
    let quota = "remote.log.manager.copy.max.bytes.per.second";
    assert_eq!(wire.alter_config(BROKER, "", quota, Some("1")).0, 0);
    wire.create_topic("table", 1, &[("cleanup.policy", "compact")]);
    fill(&mut wire, bucket.path());
    run(&node, "kafka-topics", "--delete --topic orders");
    wait_for_backup(bucket.path());

    let interval = "remote.storage.backup.interval.ms";
    assert_eq!(wire.alter_config(BROKER, "", interval, Some("5000")).0, 0);
    write(&mut wire, "table", 0..5);
    run(&node, "kafka-topics", "--delete --topic table");
    node_dir.wait_for_log("Uploaded the deleted table-0 up to offset 4");
}

#[test]
fn the_offsets_that_compaction_has_removed_do_not_count_as_expired() {
    let bucket = tempfile::tempdir().unwrap();
    let (node_dir, node, mut wire) = start(bucket.path());
    assert_eq!(
        wire.alter_config(BROKER, "", "log.cleaner.backoff.ms", Some("100"))
            .0,
        0
    );
    let configs = [
        ("cleanup.policy", "compact,delete"),
        ("min.cleanable.dirty.ratio", "0.01"),
        ("segment.ms", "100"),
    ];
    wire.create_topic("table", 1, &configs);
    until("most offsets precede the first record", || {
        assert_eq!(wire.produce("table", record(0), -1).error_code, 0);
        (wire.list_offset("table", 0, 0).2 > wire.log_end("table") * 3 / 4).then_some(())
    });
    run(&node, "kafka-topics", "--delete --topic table");
    let (succeeded, printed) = undo(&node_dir, &node, "--topic table --dry-run");
    assert!(succeeded && !printed.contains("older than"), "{printed}");
}

#[test]
fn a_throttled_backlog_delays_no_compacted_topic_and_has_to_be_accepted() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, node, mut wire) = start(bucket.path());
    let quota = "remote.log.manager.copy.max.bytes.per.second";
    assert_eq!(wire.alter_config(BROKER, "", quota, Some("1")).0, 0);
    wire.create_topic("table", 1, &[("cleanup.policy", "compact")]);
    fill(&mut wire, bucket.path());
    write(&mut wire, "table", 0..5);
    until("the doctor shows the backlog", || {
        tool(&node, "doctor", &[])
            .1
            .contains("A backup is still copying")
            .then_some(())
    });
    (0..2).for_each(|_| wait_for_backup(bucket.path()));
    node.kill();

    let target = empty_node(bucket.path());
    assert_restore_fails(&target, &[], "These topics lack records: orders");
    assert_eq!(
        row(&restore_ok(&target, &["--accept-loss"]), "table")
            .unwrap()
            .1,
        5
    );
}

#[test]
fn a_topic_that_has_just_become_tiered_keeps_its_backed_up_records() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, node, mut wire) = start(bucket.path());
    write(&mut wire, "orders", 0..10);
    (0..2).for_each(|_| wait_for_backup(bucket.path()));
    let tiering = wire.alter_config(2, "orders", "remote.storage.enable", Some("true"));
    assert_eq!(tiering.0, 0);
    (0..2).for_each(|_| wait_for_backup(bucket.path()));
    node.kill();

    let target = empty_node(bucket.path());
    restore_ok(&target, &[]);
    let node = target.start();
    let records = read(&mut Wire::connect(&node.address), "orders").0;
    assert_eq!(records, Vec::from_iter((0..10).map(value)));
}
