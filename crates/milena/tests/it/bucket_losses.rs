//! Losses in a cluster that keeps running: of logs, of the objects of a backup, and of a key pair.

use std::fs;
use std::path::{Path, PathBuf};

use milena_base::{ErrorCode, Timestamp};
use milena_records::{BatchBuilder, Codec, NewRecord};
use milena_testkit::{Process, free_ports};

use crate::cluster::until;
use crate::generations::{offsets_of_table, wait_for_generations, with_table};
use crate::node::{Node, NodeDir};
use crate::recover_quorum::{milena, properties_file};
use crate::restore::{
    assert_restore_fails, empty_node, files, filled_node, filled_node_in, read, record, restore,
    restore_ok, row, value, wait_for_backup, with_backups, write,
};
use crate::schema_registry::{http, register, with_registry};
use crate::transactional::{fetch_request, now_ms};
use crate::wire::Wire;

const KEYS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../storage/tiered/testdata");

fn wait_for_doctor(node: &Node, text: &str) {
    until(text, || {
        let (_, printed) = milena(&["doctor", "--bootstrap-server", &node.address]);
        printed.contains(text).then_some(())
    });
}

/// A leader that waits for the bucket can take longer than [`Wire::wait_for_leaders`] allows.
fn wait_for_leader(wire: &mut Wire, topic: &str) {
    until("a leader", || {
        (wire.list_offset(topic, 0, -1).0 == 0).then_some(())
    });
}

fn pieces_of_table(bucket: &Path, node: &Node) -> impl Fn() -> Vec<PathBuf> + use<> {
    let id = Wire::connect(&node.address).topic_id("table").to_string();
    let backups = bucket.join("milena-backup");
    move || {
        let paths = files(&backups).into_keys();
        Vec::from_iter(paths.filter(|path| path.to_string_lossy().contains(&id)))
    }
}

#[test]
fn lost_logs_stay_offline_without_the_bucket_and_then_continue_after_it() {
    let root = tempfile::tempdir().unwrap();
    let [bucket, away] = ["bucket", "away"].map(|name| root.path().join(name));
    fs::create_dir(&bucket).unwrap();
    let (node_dir, node) = filled_node(&bucket);
    Wire::connect(&node.address).create_topic("intact", 1, &[]);
    wait_for_backup(&bucket);
    node.stop();
    let metadata = ["__remote_log_metadata-0", "__remote_log_metadata-1"];
    for name in ["tiered-0", "table-0", "plain-0"].iter().chain(&metadata) {
        fs::remove_dir_all(node_dir.data().join(name)).unwrap();
    }
    fs::rename(&bucket, &away).unwrap();
    fs::create_dir(&bucket).unwrap();

    // The second process finds the directories that the first one has created.
    node_dir.start().stop();
    let node = node_dir.start();
    node_dir.wait_for_log("stays offline");
    let mut wire = Wire::connect(&node.address);
    write(&mut wire, "intact", 0..1);
    for topic in ["tiered", "table", "plain"] {
        let code = wire.produce(topic, record(0), -1).error_code;
        assert_eq!(code, ErrorCode::NotLeaderOrFollower.code(), "{topic}");

        // After OFFSET_OUT_OF_RANGE, a consumer would discard its position.
        let request = fetch_request(&mut wire, topic, 30, 0);
        let code = wire.call(&request, 17).responses[0].partitions[0].error_code;
        assert_eq!(code, ErrorCode::NotLeaderOrFollower.code(), "{topic}");
    }

    fs::remove_dir(&bucket).unwrap();
    fs::rename(&away, &bucket).unwrap();
    for topic in ["tiered", "table", "plain"] {
        wait_for_leader(&mut wire, topic);
        write(&mut wire, topic, 30..32);
    }
    let expected = Vec::from_iter((0..28).chain(30..32).map(value));
    assert_eq!(read(&mut wire, "tiered").0, expected);
    node_dir.wait_for_log("continues at offset 30. The offsets 28 to 29 are lost");
    for lost in [
        "tiered-0 (offsets 28 to 29)",
        "table-0 (offsets 0 to 29)",
        "plain-0 (offsets 0 to 29)",
    ] {
        wait_for_doctor(&node, lost);
    }
    let ids = wait_for_generations(&node_dir, 2);
    for (id, offsets) in ids.iter().zip([30, 2]) {
        until("the generation has its records", || {
            (offsets_of_table(&node_dir, &["--generation", id]) == Some(offsets)).then_some(())
        });
    }
    node.kill();
    let node = node_dir.start();
    wait_for_doctor(&node, "tiered-0 (offsets 28 to 29)");
    wait_for_doctor(&node, "plain-0 (offsets 0 to 29)");

    node.stop();
    let list = node_dir.data().join("lost-records-checkpoint");
    let damaged = fs::read_to_string(&list).unwrap().replace("table ", "?");
    fs::write(&list, damaged).unwrap();
    let node = node_dir.start();
    node_dir.wait_for_log("cannot list all lost records");
    wait_for_doctor(&node, "plain-0 (offsets 0 to 29)");
    wait_for_doctor(&node, "lost-records-checkpoint.damaged");
    wait_for_doctor(&node, "PROBLEM  Topic plain has lost records");
}

#[test]
fn a_shorter_log_continues_without_the_bucket_and_is_reported_when_that_returns() {
    let root = tempfile::tempdir().unwrap();
    let [bucket, away] = ["bucket", "away"].map(|name| root.path().join(name));
    fs::create_dir(&bucket).unwrap();
    let node_dir = with_backups(NodeDir::new(), &bucket);
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("plain", 1, &[]);
    write(&mut wire, "plain", 0..10);
    wait_for_backup(&bucket);
    node.kill();
    let segment = node_dir.partition_file("plain", ".log");
    let bytes = fs::read(&segment).unwrap();
    fs::write(&segment, &bytes[..4 * record(0).len()]).unwrap();
    fs::rename(&bucket, &away).unwrap();
    fs::create_dir(&bucket).unwrap();

    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wait_for_leader(&mut wire, "plain");
    // The log grows beyond its former end, so its length no longer shows the loss.
    write(&mut wire, "plain", 4..12);
    fs::remove_dir(&bucket).unwrap();
    fs::rename(&away, &bucket).unwrap();
    wait_for_doctor(&node, "plain-0 (offsets 4 to 9)");
    node_dir.wait_for_log("The offsets 4 to 9 are lost, and are assigned again");
    let ids = wait_for_generations(&node_dir, 2);
    until("the log is backed up again", || {
        let printed = restore(&node_dir, &["--dry-run", "--generation", &ids[1]]).1;
        row(&printed, "plain").filter(|(_, offsets, _)| *offsets == 12)
    });
}

#[test]
fn a_log_that_has_lost_its_end_continues_after_it_in_a_new_generation() {
    let bucket = tempfile::tempdir().unwrap();
    let node_dir = with_backups(NodeDir::new(), bucket.path());
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("table", 1, &[("cleanup.policy", "compact")]);
    write(&mut wire, "table", 0..10);
    wait_for_backup(bucket.path());
    node.kill();
    let segment = node_dir.partition_file("table", ".log");
    let bytes = fs::read(&segment).unwrap();
    fs::write(&segment, &bytes[..4 * record(0).len()]).unwrap();

    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wait_for_leader(&mut wire, "table");
    write(&mut wire, "table", 10..11);
    assert_eq!(read(&mut wire, "table").0, [0, 1, 2, 3, 10].map(value));
    wait_for_doctor(&node, "table-0 (offsets 4 to 9)");
    let ids = wait_for_generations(&node_dir, 2);
    assert_eq!(
        offsets_of_table(&node_dir, &["--generation", &ids[0]]),
        Some(10)
    );
    // The first backup of a generation is listed with the time of its beginning, when it had no records yet.
    wait_for_backup(bucket.path());
    // Without a deletion delay, a running node deletes the listed backup a few seconds after it has written the next.
    node.stop();
    let listed = restore_ok(&node_dir, &["--list"]);
    let (_, rest) = listed.rsplit_once("Last backup:").unwrap();
    let time = rest.lines().next().unwrap();
    for (id, is_continued) in ids.iter().zip([true, false]) {
        let args = ["--dry-run", "--generation", id, "--as-of", time];
        let printed = restore_ok(&node_dir, &args);
        assert_eq!(printed.contains("can be much older"), is_continued);
    }
}

#[test]
fn backups_from_before_a_clock_was_set_back_do_not_hide_newer_ones() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, _node) = with_table(bucket.path());
    let objects = files(bucket.path());
    let hiding = ["metadata", "positions"].map(|dir| {
        let is_part = |path: &Path| path.parent().unwrap().ends_with(dir);
        let parts = objects.iter().filter(|(path, _)| is_part(path));
        let mut parts = parts.filter_map(|(path, bytes)| {
            let (start, time) = path.to_str()?.rsplit_once('-')?;
            let later = time.parse::<i64>().ok()? + 3_600_000;
            Some((PathBuf::from(format!("{start}-{later:020}")), bytes))
        });
        let (path, bytes) = parts.next_back().unwrap();
        fs::write(&path, bytes).unwrap();
        path
    });
    until("the objects with future times are deleted", || {
        hiding.iter().all(|path| !path.exists()).then_some(())
    });
}

#[test]
fn a_log_that_was_copied_a_year_ahead_can_be_restored_as_of_the_next_backup() {
    const YEAR_MS: i64 = 365 * 86_400_000;
    let bucket = tempfile::tempdir().unwrap();
    let (node_dir, node) = with_table(bucket.path());
    let pieces = pieces_of_table(bucket.path(), &node);
    node.stop();
    for path in pieces() {
        let fields = path.file_name().unwrap().to_str().unwrap().split('-');
        let shifted = fields.zip([0, YEAR_MS, 0, 0, 0, YEAR_MS]);
        let shifted = shifted.map(|(field, ms)| (field.parse::<i64>().unwrap() + ms).to_string());
        fs::rename(
            &path,
            path.with_file_name(Vec::from_iter(shifted).join("-")),
        )
        .unwrap();
    }
    for end in [10, 12] {
        let node = node_dir.start();
        let mut wire = Wire::connect(&node.address);
        wait_for_leader(&mut wire, "table");
        write(&mut wire, "table", 10..end);
        wait_for_backup(bucket.path());
        wait_for_backup(bucket.path());
        node.stop();
        let listed = restore_ok(&node_dir, &["--list"]);
        let (_, rest) = listed.rsplit_once("Last backup:").unwrap();
        let as_of = ["--as-of", rest.lines().next().unwrap()];
        assert_eq!(offsets_of_table(&node_dir, &as_of), Some(end));
    }
}

#[test]
fn an_expired_object_of_an_unchanged_log_is_written_again() {
    let bucket = tempfile::tempdir().unwrap();
    let (node_dir, node) = with_table(bucket.path());
    let pieces = pieces_of_table(bucket.path(), &node);
    pieces().iter().for_each(|it| fs::remove_file(it).unwrap());
    node_dir.wait_for_log("The backup of table-0 cannot be restored and is written again");
    until("the new copy", || {
        (offsets_of_table(&node_dir, &[]) == Some(10)).then_some(())
    });
}

/// The first pair is the current one. They differ only in their ids.
fn with_key_pairs(mut node_dir: NodeDir, ids: &[&str]) -> NodeDir {
    let prefix = "rsm.config.encryption";
    for id in ids {
        for half in ["public", "private"] {
            let key = format!("{prefix}.key.pairs.{id}.{half}.key.file");
            node_dir = node_dir.with(&key, &format!("{KEYS}/{half}.pem"));
        }
    }
    node_dir
        .with(&format!("{prefix}.enabled"), "true")
        .with(&format!("{prefix}.key.pair.id"), ids[0])
        .with(&format!("{prefix}.key.pairs"), &ids.join(","))
}

#[test]
fn after_a_key_rotation_only_remote_segments_need_the_old_pair() {
    let bucket = tempfile::tempdir().unwrap();
    let node_dir = with_key_pairs(NodeDir::new(), &["old"]);
    let (node_dir, node) = filled_node_in(node_dir, bucket.path());
    wait_for_backup(bucket.path());
    node.stop();

    let node_dir = with_key_pairs(node_dir, &["new", "old"]);
    let node = node_dir.start();
    until("the backup is written again", || {
        let (_, printed) = restore(&node_dir, &["--dry-run"]);
        let line = "Key pair old is needed for 0 objects of the backup and 14 remote segments";
        printed.contains(line).then_some(())
    });
    let file = properties_file(&node_dir);
    let address = ["--bootstrap-server", &node.address];
    let (_, printed) = milena(&[&["adopt-store", "--dry-run", "-c", &file], &address[..]].concat());
    let line = "Key pair old is needed for 14 remote segments";
    assert!(printed.contains(line), "{printed}");
    node.stop();

    let node_dir = with_key_pairs(node_dir, &["new"]);
    assert_eq!(offsets_of_table(&node_dir, &[]), Some(30));
    let loss = "Loss: The key pair old is not configured";
    assert_restore_fails(&node_dir, &["--dry-run"], loss);
    let printed = restore_ok(&node_dir, &["--dry-run", "--accept-loss"]);
    assert_eq!(row(&printed, "tiered"), Some(("empty".into(), 0, 30)));
    wait_for_doctor(&node_dir.start(), "needs the key pair old");
}

#[test]
fn a_registry_that_has_lost_its_topic_assigns_no_id_until_one_is_imported() {
    let bucket = tempfile::tempdir().unwrap();
    let [port] = free_ports::<1>();
    let node_dir = with_registry(with_backups(NodeDir::new(), bucket.path()), port);
    let node = node_dir.start();
    assert_eq!(register(port, "orders", "", "a")["id"], 1);
    wait_for_backup(bucket.path());
    node.stop();
    fs::remove_dir_all(node_dir.data().join("_schemas-0")).unwrap();
    let node = node_dir.start();
    wait_for_doctor(&node, "_schemas-0");
    let refusal = register(port, "payments", "", "b").to_string();
    assert!(refusal.contains("has lost its records"), "{refusal}");
    for (line, body) in [
        ("PUT /mode/old", r#"{"mode":"IMPORT"}"#),
        (
            "POST /subjects/old/versions",
            r#"{"schema":"\"int\"","id":50,"version":1}"#,
        ),
    ] {
        assert_eq!(http(port, line, "", body).unwrap().0, 200);
    }
    assert_eq!(register(port, "payments", "", "b")["id"], 51);
}

#[test]
fn a_mirror_whose_target_has_lost_a_log_is_neither_healthy_nor_promoted() {
    let bucket = tempfile::tempdir().unwrap();
    let source_dir = NodeDir::new();
    let source = source_dir.start();
    let target_dir = with_backups(NodeDir::new(), bucket.path());
    let target = target_dir.start();
    let mut wire = Wire::connect(&source.address);
    wire.create_topic("orders", 1, &[]);
    write(&mut wire, "orders", 0..10);
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_milena"));
    let mirror = Process::start(command.args([
        "mirror",
        "--from",
        &source.address,
        "--to",
        &target.address,
    ]));
    until("the records are copied", || {
        (Wire::connect(&target.address)
            .list_offset("orders", 0, -1)
            .2
            == 10)
            .then_some(())
    });
    wait_for_backup(bucket.path());
    drop(mirror);
    target.stop();
    fs::remove_dir_all(target_dir.data().join("orders-0")).unwrap();
    let target = target_dir.start();
    wait_for_doctor(&target, "orders-0");
    for action in ["--status", "--promote"] {
        let (succeeded, printed) = milena(&[
            "mirror",
            "--from",
            &source.address,
            "--to",
            &target.address,
            action,
        ]);
        assert!(
            !succeeded && printed.contains("has lost the offsets 0 to 9"),
            "{printed}"
        );
    }
}

fn write_key(wire: &mut Wire, key: &str, value: Option<&str>) {
    let mut builder = BatchBuilder::new(Codec::NONE);
    let record = NewRecord {
        timestamp: Timestamp(now_ms()),
        key: Some(key.as_bytes()),
        value: value.map(str::as_bytes),
        headers: &[],
    };
    builder.append(record).unwrap();
    assert_eq!(
        wire.produce("table", builder.build().to_bytes(), -1)
            .error_code,
        0
    );
}

#[test]
fn an_erased_value_leaves_the_bucket() {
    let bucket = tempfile::tempdir().unwrap();
    let node_dir =
        with_backups(NodeDir::new(), bucket.path()).with("log.cleaner.backoff.ms", "100");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    let configs = [
        ("cleanup.policy", "compact"),
        ("max.compaction.lag.ms", "1"),
        ("delete.retention.ms", "4000"),
    ];
    wire.create_topic("table", 1, &configs);
    write_key(&mut wire, "anna", Some("private"));
    let pieces = pieces_of_table(bucket.path(), &node);
    let first = until("a backup", || pieces().pop());
    write_key(&mut wire, "anna", None);
    until("the value is compacted", || {
        write_key(&mut wire, "ben", Some("public"));
        let log = std::fs::read(node_dir.partition_file("table", ".log")).ok()?;
        (!String::from_utf8_lossy(&log).contains("private")).then_some(())
    });
    // A backup that is late copies the log again, possibly before its compaction.
    wait_for_backup(bucket.path());
    let earlier = [pieces(), vec![first]].concat();
    until("the earlier copies are deleted", || {
        write_key(&mut wire, "ben", Some("public"));
        earlier.iter().all(|piece| !piece.exists()).then_some(())
    });
    node.kill();
    let copy = empty_node(bucket.path()).with("log.cleaner.enable", "false");
    restore_ok(&copy, &["--read-only"]);
    let _node = copy.start();
    let has = |text: &str| {
        files(&copy.data().join("table-0"))
            .values()
            .any(|it| String::from_utf8_lossy(it).contains(text))
    };
    assert!(has("public") && !has("private"));
}

#[test]
fn the_copy_of_a_topic_that_is_no_longer_compacted_is_replaced_by_a_stream() {
    let bucket = tempfile::tempdir().unwrap();
    let (node_dir, node) = with_table(bucket.path());
    let pieces = pieces_of_table(bucket.path(), &node);
    let mut wire = Wire::connect(&node.address);
    assert_eq!(
        wire.alter_config(2, "table", "cleanup.policy", Some("delete"))
            .0,
        0
    );
    wait_for_backup(bucket.path());
    write(&mut wire, "table", 10..20);
    wait_for_backup(bucket.path());
    let printed = restore_ok(&node_dir, &["--dry-run"]);
    assert_eq!(row(&printed, "table"), Some(("backup".into(), 20, 0)));
    until("the copy is deleted", || pieces().is_empty().then_some(()));
}
