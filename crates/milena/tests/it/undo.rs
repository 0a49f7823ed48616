//! Delayed deletions, `milena restore --as-of`, `milena undo`, and the manual's steps that restore a topic by hand.

use std::fs;
use std::path::Path;
use std::process::Command;

use milena_base::list_offsets::EARLIEST;
use milena_protocol::{
    ReadShareGroupStateRequest, WriteShareGroupStateRequest, read_share_group_state_request,
    write_share_group_state_request,
};
use milena_records::Codec;
use milena_testkit::Process;

use crate::cluster::until;
use crate::node::{Node, NodeDir};
use crate::recover_quorum::{milena, properties_file};
use crate::restore::{
    assert_restore_fails, commit, committed_offset, empty_node, files, filled_node_in, read,
    restore, restore_ok, row, run, value, wait_for_backup, with_backups, write,
};
use crate::tools::tool;
use crate::transactional::{Producer, TV2};
use crate::wire::{Wire, batch};

const MANUAL: &str = include_str!("../../../../docs/operations/undo.md");
pub const DELAY: &str = "remote.storage.deletion.delay.ms";

/// A filled node whose deletions are delayed, and a time at which its backup was complete.
fn node_before_the_mistake(bucket: &Path) -> (NodeDir, Node, String) {
    let (node_dir, node) = filled_node_in(NodeDir::new().with(DELAY, "86400000"), bucket);
    commit(&mut Wire::connect(&node.address), "readers", "tiered", 7);
    wait_for_backup(bucket);
    let listed = restore_ok(&node_dir, &["--list"]);
    let time = listed.lines().find_map(|it| it.split_once("Last backup:"));
    let time = time.unwrap().1.trim().to_owned();
    wait_for_backup(bucket);
    (node_dir, node, time)
}

fn manifests(bucket: &Path) -> usize {
    let is_manifest = |path: &Path| path.extension().is_some_and(|it| it == "rsm-manifest");
    files(bucket).keys().filter(|it| is_manifest(it)).count()
}

// Sees: remote.storage.deletion.delay.ms
#[test]
fn expired_records_and_deleted_topics_stay_in_the_bucket_for_the_delay() {
    let bucket = tempfile::tempdir().unwrap();
    let (node_dir, node, time) = node_before_the_mistake(bucket.path());
    let mut wire = Wire::connect(&node.address);
    let table = wire.topic_id("table").to_string();
    run(&node, "kafka-topics", "--delete --topic table");
    let altered = wire.alter_config(2, "tiered", "retention.ms", Some("1"));
    assert_eq!(altered.0, 0);
    until("clients no longer see the records", || {
        (wire.list_offset("tiered", 0, EARLIEST).2 >= 28).then_some(())
    });
    // The segment with the last two records is uploaded only now, without the leader epochs of the expired ones.
    write(&mut wire, "tiered", 30..31);
    until("the next segment expires", || {
        (wire.list_offset("tiered", 0, EARLIEST).2 >= 30).then_some(())
    });
    node.kill();
    let node = node_dir.start();
    // Without the delay, only ten backups of the metadata would stay.
    (0..6).for_each(|_| wait_for_backup(bucket.path()));

    let copy = empty_node(bucket.path());
    let current = restore_ok(&copy, &["--dry-run"]);
    assert!(row(&current, "tiered").unwrap().1 <= 2, "{current}");
    assert_eq!(row(&current, "table"), None);
    assert_restore_fails(&copy, &["--as-of", &time], "needs --read-only");
    let too_early = ["--dry-run", "--as-of", "2001-01-01T00:00:00Z"];
    assert_restore_fails(&copy, &too_early, "has no backup from");
    let too_late = ["--dry-run", "--as-of", "2999-01-01T00:00:00"];
    assert_restore_fails(&copy, &too_late, "is in the future");
    let args = ["--read-only", "--as-of", &time];
    let (succeeded, printed) = restore(&node_dir, &args);
    let is_refused_first = printed.contains("an existing node") && !printed.contains("TOPIC");
    assert!(!succeeded && is_refused_first, "{printed}");
    let printed = restore_ok(&copy, &args);
    assert!(printed.contains("Next, start this node."), "{printed}");
    let earlier = copy.start();
    for topic in ["tiered", "table"] {
        let (values, _) = read(&mut Wire::connect(&earlier.address), topic);
        assert_eq!(values, Vec::from_iter((0..30).map(value)), "{topic}");
    }

    let altered = Wire::connect(&node.address).alter_config(4, "", DELAY, Some("0"));
    assert_eq!(altered.0, 0);
    until("the objects are deleted", || {
        let paths = files(bucket.path()).into_keys();
        let of_table = paths.filter(|it| it.to_string_lossy().contains(&table));
        (of_table.count() == 0 && manifests(bucket.path()) == 0).then_some(())
    });
}

/// The manual's command with these words, with its placeholders replaced.
fn manual_command(words: &str, replacements: &[(&str, &str)]) -> Command {
    let text = MANUAL.replace("\\\n", "");
    let text = text.replace("kafka-topics.sh", "milena kafka-topics");
    let mut lines = text.lines().map(str::trim);
    let line = lines.find(|it| it.starts_with("milena ") && it.contains(words));
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    for word in line.expect(words).split_whitespace().skip(1) {
        let replacement = replacements.iter().find(|(shown, _)| *shown == word);
        command.arg(replacement.map_or(word, |(_, used)| used));
    }
    command
}

#[test]
fn the_manuals_procedure_returns_a_deleted_topic() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, node, time) = node_before_the_mistake(bucket.path());
    let configs = configs_of(&node, "tiered");
    run(&node, "kafka-topics", "--delete --topic tiered");
    wait_for_final_upload(bucket.path());

    let copy_dir = empty_node(bucket.path()).with("remote.storage.read.only", "true");
    let file = properties_file(&copy_dir);
    let mut replacements = vec![
        ("copy.properties", &*file),
        ("2026-12-31T14:54:28Z", &time),
        ("production:9092", &node.address),
        ("orders", "tiered"),
    ];
    let succeed = |mut command: Command| {
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    succeed(manual_command("--dry-run", &replacements));
    succeed(manual_command("--read-only", &replacements));
    let copy = copy_dir.start();
    replacements.push(("copy:9092", &copy.address));
    succeed(manual_command("--create", &replacements));
    let mirror = Process::start(&mut manual_command("mirror", &replacements));
    let mut wire = Wire::connect(&node.address);
    until("the records are copied", || {
        (wire.list_offset("tiered", 0, -1).2 == 30).then_some(())
    });
    let (_, report) = milena(&["doctor", "--bootstrap-server", &node.address]);
    assert!(report.contains("milena mirror --promote"), "{report}");
    succeed(manual_command("--promote", &replacements));
    drop((mirror, copy));

    assert_eq!(configs_of(&node, "tiered"), configs);
    let (values, _) = read(&mut wire, "tiered");
    assert_eq!(values, Vec::from_iter((0..30).map(value)));
    assert_eq!(committed_offset(&mut wire, "readers", "tiered"), 7);
}

/// The topic's own configs, without those of the mirror.
pub fn configs_of(node: &Node, topic: &str) -> Vec<String> {
    let described = run(
        node,
        "kafka-configs",
        &format!("--describe --topic {topic}"),
    );
    let pairs = described
        .lines()
        .skip(1)
        .filter_map(|it| it.split_whitespace().next());
    pairs
        .filter(|it| !it.starts_with("mirror."))
        .map(String::from)
        .collect()
}

/// The tiered topic has 14 closed segments.
fn wait_for_final_upload(bucket: &Path) {
    until("the last segment is uploaded", || {
        (manifests(bucket) == 15).then_some(())
    });
}

pub fn undo(node_dir: &NodeDir, node: &Node, args: &str) -> (bool, String) {
    let (file, dir) = (
        properties_file(node_dir),
        node_dir.path().display().to_string(),
    );
    let common = [
        "undo",
        "--bootstrap-server",
        &node.address,
        "-c",
        &file,
        "--work-dir",
        &dir,
    ];
    milena(&[&common[..], &Vec::from_iter(args.split(' '))].concat())
}

#[test]
fn one_command_returns_a_topic_with_the_records_that_were_not_uploaded() {
    let bucket = tempfile::tempdir().unwrap();
    let (node_dir, node, _) = node_before_the_mistake(bucket.path());
    let mut wire = Wire::connect(&node.address);
    let (succeeded, printed) = undo(&node_dir, &node, "--topic tiered --yes");
    assert!(!succeeded && printed.contains("has records"), "{printed}");
    let configs = configs_of(&node, "tiered");
    commit(&mut wire, "readers", "table", 3);
    wait_for_backup(bucket.path());
    run(&node, "kafka-topics", "--delete --topic tiered");
    commit(&mut wire, "readers", "table", 9);
    wire.create_topic("tiered", 2, &[]);

    let (succeeded, printed) = undo(&node_dir, &node, "--topic tiered");
    assert!(
        !succeeded && printed.contains("0 to 29") && printed.contains("--yes"),
        "{printed}"
    );
    assert_eq!(wire.log_end("tiered"), 0);
    let (names, protected) = (
        "topic.policy.name.pattern",
        "topic.policy.protected.pattern",
    );
    for key in [names, protected] {
        assert_eq!(wire.alter_config(4, "", key, Some("tiered")).0, 0);
    }
    let (succeeded, printed) = undo(&node_dir, &node, "--topic tiered --yes");
    assert!(
        !succeeded && printed.contains("it is protected"),
        "{printed}"
    );
    until("the topic is no longer marked", || {
        let configs = run(&node, "kafka-configs", "--describe --topic tiered");
        (!configs.contains("mirror.source")).then_some(())
    });
    assert_eq!(wire.alter_config(4, "", protected, None).0, 0);
    for result in ["is restored", "is already restored"] {
        let (succeeded, printed) = undo(&node_dir, &node, "--topic tiered --yes");
        assert!(succeeded && printed.contains(result), "{printed}");
    }
    write(&mut wire, "tiered", 30..31);
    assert_eq!(
        read(&mut wire, "tiered").0,
        Vec::from_iter((0..31).map(value))
    );
    assert_eq!(configs_of(&node, "tiered"), configs);
    let offsets = ["tiered", "table"].map(|topic| committed_offset(&mut wire, "readers", topic));
    assert_eq!(offsets, [7, 9]);
    let left = fs::read_dir(node_dir.path()).unwrap().flatten();
    assert!(
        left.into_iter()
            .all(|it| !it.file_name().to_string_lossy().contains("undo"))
    );
}

/// Stores that the group `workers` has acknowledged these offsets, without moving its start offset from 0.
fn store_acknowledgements(wire: &mut Wire, topic: &str, offsets: &[i64]) {
    let topic_id = wire.topic_id(topic);
    let read = ReadShareGroupStateRequest {
        group_id: "workers".into(),
        topics: vec![read_share_group_state_request::ReadStateData {
            topic_id,
            partitions: vec![Default::default()],
        }],
    };
    let state_epoch = wire.call(&read, 0).results[0].partitions[0].state_epoch;
    let batches = offsets
        .iter()
        .map(|offset| write_share_group_state_request::StateBatch {
            first_offset: *offset,
            last_offset: *offset,
            delivery_state: 2,
            delivery_count: 1,
            ..Default::default()
        });
    let partition = write_share_group_state_request::PartitionData {
        state_epoch,
        state_batches: batches.collect(),
        ..Default::default()
    };
    let write = WriteShareGroupStateRequest {
        group_id: "workers".into(),
        topics: vec![write_share_group_state_request::WriteStateData {
            topic_id,
            partitions: vec![partition],
        }],
    };
    assert_eq!(wire.call(&write, 1).results[0].partitions[0].error_code, 0);
}

#[test]
fn a_share_group_returns_after_markers_and_aborted_records_but_before_an_unfinished_record() {
    let bucket = tempfile::tempdir().unwrap();
    let node_dir = with_backups(NodeDir::new().with(DELAY, "86400000"), bucket.path());
    let node_dir = node_dir.with("share.coordinator.state.topic.prune.interval.ms", "50");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("jobs", 1, &[("remote.storage.enable", "true")]);
    let mut producer = Producer::start(&node, "writer", TV2, 60_000);
    // The records have the even offsets, and the one at offset 2 is aborted.
    for commits in [true, false, true, true, true] {
        producer.send_ok("jobs", "job");
        assert_eq!(producer.end(commits), 0);
    }
    let reset = "--group workers --topic jobs --reset-offsets --to-earliest --execute";
    until("the group has a start offset", || {
        let (status, ..) = tool(
            &node,
            "kafka-share-groups",
            &Vec::from_iter(reset.split(' ')),
        );
        (status == 0).then_some(())
    });
    wait_for_backup(bucket.path());
    let interval = "remote.storage.backup.interval.ms";
    assert_eq!(wire.alter_config(4, "", interval, Some("3600000")).0, 0);
    store_acknowledgements(&mut wire, "jobs", &[0, 4, 8]);
    run(&node, "kafka-topics", "--delete --topic jobs");

    let (succeeded, printed) = undo(&node_dir, &node, "--topic jobs --yes");
    assert!(succeeded, "{printed}");
    let described = run(&node, "kafka-share-groups", "--describe --group workers");
    let row = described.lines().find(|it| it.starts_with("workers"));
    let start = row.and_then(|it| it.split_whitespace().nth(3));
    assert_eq!(start, Some("5"), "{described}");
}

#[test]
fn a_final_upload_continues_after_a_restart_and_is_deleted_after_the_delay() {
    let root = tempfile::tempdir().unwrap();
    let [bucket, away] = ["bucket", "away"].map(|name| root.path().join(name));
    fs::create_dir(&bucket).unwrap();
    let (node_dir, node, _) = node_before_the_mistake(&bucket);
    fs::rename(&bucket, &away).unwrap();
    write(&mut Wire::connect(&node.address), "table", 30..32);
    run(&node, "kafka-topics", "--delete --topic tiered,table");
    until("both uploads are saved", || {
        let paths = files(&node_dir.data()).into_keys();
        (paths.filter(|it| it.ends_with("final-upload")).count() == 2).then_some(())
    });
    // After a rollback, the previous release reads only this form.
    for path in files(&node_dir.data())
        .keys()
        .filter(|it| it.ends_with("final-upload"))
    {
        let text = fs::read_to_string(path).unwrap();
        assert!(
            text.starts_with("1\n") && text.lines().count() == 3,
            "{text}"
        );
    }
    node_dir.wait_for_log("cannot upload the rest of a deleted topic");
    node.kill();
    drop(fs::remove_dir_all(&bucket));
    fs::rename(&away, &bucket).unwrap();
    let node = node_dir.start();
    wait_for_final_upload(&bucket);
    let (succeeded, printed) = undo(&node_dir, &node, "--topic table --dry-run");
    assert!(succeeded && printed.contains("0 to 31"), "{printed}");

    assert_eq!(
        Wire::connect(&node.address)
            .alter_config(4, "", DELAY, Some("0"))
            .0,
        0
    );
    until("the segments and the note are deleted", || {
        let mut paths = files(&bucket).into_keys();
        paths
            .all(|it| !it.to_string_lossy().contains("/tiered"))
            .then_some(())
    });
}

#[test]
fn records_that_would_expire_at_once_are_not_returned() {
    let bucket = tempfile::tempdir().unwrap();
    let node_dir = NodeDir::new()
        .with(DELAY, "86400000")
        .with("log.retention.ms", "-1");
    let node_dir = with_backups(node_dir, bucket.path());
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("old", 1, &[("remote.storage.enable", "true")]);
    assert_eq!(
        wire.produce("old", batch(&[b"a", b"b"], 1_000, Codec::NONE), -1)
            .error_code,
        0
    );
    until("a backup", || {
        let printed = restore(&node_dir, &["--dry-run"]).1;
        row(&printed, "old").filter(|(_, restored, lost)| restored + lost == 2)
    });
    run(&node, "kafka-topics", "--delete --topic old");
    let (succeeded, printed) = undo(
        &node_dir,
        &node,
        "--topic old --yes --config retention.ms=60000",
    );
    assert!(
        !succeeded && printed.contains("would expire at once"),
        "{printed}"
    );
    let (succeeded, printed) = undo(&node_dir, &node, "--topic old --yes");
    assert!(succeeded, "{printed}");
    assert_eq!(configs_of(&node, "old"), ["remote.storage.enable=true"]);
    assert_eq!(read(&mut wire, "old").0, ["a", "b"]);
}
