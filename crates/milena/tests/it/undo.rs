//! Delayed deletions, `milena restore --as-of`, and the manual's procedure that returns a topic.

use std::path::Path;
use std::process::Command;

use milena_base::list_offsets::EARLIEST;
use milena_testkit::Process;

use crate::cluster::until;
use crate::node::{Node, NodeDir};
use crate::recover_quorum::properties_file;
use crate::restore::{
    assert_restore_fails, commit, committed_offset, empty_node, files, filled_node_in, read,
    restore, restore_ok, row, run, value, wait_for_backup, write,
};
use crate::wire::Wire;

const MANUAL: &str = include_str!("../../../../docs/operations/undo.md");
const DELAY: &str = "remote.storage.deletion.delay.ms";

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
    run(&node, "kafka-topics", "--delete --topic tiered");
    wait_for_backup(bucket.path());

    let copy_dir = empty_node(bucket.path()).with("remote.storage.read.only", "true");
    let file = properties_file(&copy_dir);
    let mut replacements = vec![
        ("copy.properties", &*file),
        ("2026-01-31T12:00:00Z", &time),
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
        (wire.list_offset("tiered", 0, -1).2 == 28).then_some(())
    });
    succeed(manual_command("--promote", &replacements));
    drop((mirror, copy));

    write(&mut wire, "tiered", 28..30);
    let (values, _) = read(&mut wire, "tiered");
    assert_eq!(values, Vec::from_iter((0..30).map(value)));
    assert_eq!(committed_offset(&mut wire, "readers", "tiered"), 7);
}
