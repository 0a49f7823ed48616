//! `milena undo` succeeds only if everything is back: also at once, beside running clients, and on a small disk.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use milena_base::Uuid;
use milena_protocol::MetadataRequest;
use milena_protocol::metadata_request::MetadataRequestTopic;
use milena_records::Codec;
use milena_testkit::{Process, free_ports};
use tempfile::TempDir;

use crate::cluster::until;
use crate::doctor::{doctor, expect_among};
use crate::node::{Node, NodeDir, TIMEOUT};
use crate::recover_quorum::properties_file;
use crate::replication::cluster::Cluster;
use crate::restore::{
    commit, committed_offset, files, read, restore_ok, run, value, wait_for_backup, with_backups,
    with_bucket, write,
};
use crate::schema_registry::{register, with_registry};
use crate::transactional::{Producer, TV2, now_ms};
use crate::undo::{DELAY, configs_of, undo};
use crate::wire::{Wire, batch};

const TIERED: [(&str, &str); 1] = [("remote.storage.enable", "true")];
const COMPACTED: [(&str, &str); 1] = [("cleanup.policy", "compact")];

/// A node with backups and a deletion delay.
struct Site {
    wire: Wire,
    node: Node,
    node_dir: NodeDir,
    bucket: TempDir,
}

impl Site {
    fn start(node_dir: NodeDir) -> Site {
        let bucket = tempfile::tempdir().unwrap();
        let node_dir = with_backups(node_dir.with(DELAY, "86400000"), bucket.path());
        let node = node_dir.start();
        wait_for_backup(bucket.path());
        Site {
            wire: Wire::connect(&node.address),
            node,
            node_dir,
            bucket,
        }
    }

    fn fill(&mut self, topic: &str, configs: &[(&str, &str)], records: i64) {
        self.wire.create_topic(topic, 1, configs);
        write(&mut self.wire, topic, 0..records);
    }

    fn end_regular_backups(&mut self) {
        wait_for_backup(self.bucket.path());
        let key = "remote.storage.backup.interval.ms";
        assert_eq!(self.wire.alter_config(4, "", key, Some("3600000")).0, 0);
    }

    /// Returns the id of the topic, and the note of its first partition.
    fn delete(&mut self, topic: &str) -> (Uuid, PathBuf) {
        let id = self.wire.topic_id(topic);
        run(
            &self.node,
            "kafka-topics",
            &format!("--delete --topic {topic}"),
        );
        let is_note = |path: &PathBuf| {
            let (_, name) = path.to_str().unwrap().rsplit_once('/').unwrap();
            let numbers = name.strip_prefix(&format!("{id}.0."));
            numbers.is_some_and(|it| it.split('.').all(|it| it.parse::<i64>().is_ok()))
        };
        (
            id,
            until("a note", || {
                files(self.bucket.path()).into_keys().find(is_note)
            }),
        )
    }

    fn start_undo(&self, args: &str) -> Process {
        let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
        command.args(["undo", "--yes", "--bootstrap-server", &self.node.address]);
        command.args(["-c", &properties_file(&self.node_dir), "--work-dir"]);
        Process::start(command.arg(self.node_dir.path()).args(args.split(' ')))
    }

    /// The flag that selects a backup with everything up to now.
    fn as_of_now(&self) -> String {
        wait_for_backup(self.bucket.path());
        let listed = restore_ok(&self.node_dir, &["--list"]);
        let time = listed.lines().find_map(|it| it.split_once("Last backup:"));
        let words = Vec::from_iter(time.unwrap().1.split_whitespace().take(2));
        format!("--as-of {}", words.join("T"))
    }

    fn assert_returns(&self, args: &str, text: &str) {
        let (succeeded, printed) = undo(&self.node_dir, &self.node, &format!("--yes {args}"));
        assert!(succeeded && printed.contains(text), "{printed}");
    }

    fn assert_refuses(&self, args: &str, text: &str) -> String {
        let (succeeded, printed) = undo(&self.node_dir, &self.node, &format!("--yes {args}"));
        let is_refused = !succeeded && printed.contains("Nothing was changed");
        assert!(is_refused && printed.contains(text), "{printed}");
        printed
    }

    fn assert_has(&mut self, topic: &str, records: i64) {
        assert_eq!(
            read(&mut self.wire, topic).0,
            Vec::from_iter((0..records).map(value))
        );
    }
}

#[test]
fn backups_that_were_enabled_dynamically_have_the_default_deadline() {
    let bucket = tempfile::tempdir().unwrap();
    let node_dir = with_bucket(NodeDir::new(), bucket.path());
    let node = node_dir.start();
    let mut site = Site {
        wire: Wire::connect(&node.address),
        node,
        node_dir,
        bucket,
    };
    let key = "remote.storage.backup.interval.ms";
    assert_eq!(site.wire.alter_config(4, "", key, Some("250")).0, 0);
    site.fill("orders", &TIERED, 5);
    wait_for_backup(site.bucket.path());
    site.delete("orders");
    site.assert_returns("--topic orders", "orders");
    site.assert_has("orders", 5);
}

#[test]
fn everything_since_the_last_backup_returns() {
    let eager_cleaner = NodeDir::new()
        .with("log.roll.ms", "1")
        .with("log.initial.task.delay.ms", "0")
        .with("log.cleaner.backoff.ms", "50")
        .with("log.cleaner.min.cleanable.ratio", "0");
    let mut site = Site::start(eager_cleaner);
    site.fill("other", &[], 0);
    site.fill("table", &COMPACTED, 10);
    site.end_regular_backups();
    write(&mut site.wire, "table", 10..15);
    site.fill("young", &TIERED, 5);
    commit(&mut site.wire, "readers", "table", 14);
    run(
        &site.node,
        "kafka-topics",
        "--alter --topic table --partitions 3",
    );
    assert_eq!(
        site.wire.alter_config(2, "table", "flush.ms", Some("77")).0,
        0
    );
    site.delete("young");
    site.delete("table");
    // This closes the segment with the tombstone.
    commit(&mut site.wire, "readers", "other", 0);

    site.assert_returns("--topic table", "is restored.");
    site.assert_has("table", 15);
    assert_eq!(committed_offset(&mut site.wire, "readers", "table"), 14);
    assert_eq!(
        configs_of(&site.node, "table"),
        ["cleanup.policy=compact", "flush.ms=77"]
    );
    let described = run(&site.node, "kafka-topics", "--describe --topic table");
    assert!(described.contains("PartitionCount: 3"), "{described}");
    site.assert_returns("--topic young --groups nobody", "is restored.");
    site.assert_has("young", 5);
    site.assert_returns("--topic young --groups nobody", "already restored");
    site.assert_refuses(
        "--topic young",
        "with --groups nobody, and not with the defaults",
    );
}

#[test]
fn lost_records_and_an_unknown_end_have_to_be_accepted() {
    let mut site = Site::start(NodeDir::new());
    let exclusion = "remote.storage.backup.exclude.pattern";
    assert_eq!(site.wire.alter_config(4, "", exclusion, Some("plain")).0, 0);
    site.fill("plain", &[], 10);
    site.fill("table", &COMPACTED, 10);
    wait_for_backup(site.bucket.path());
    let (_, note) = site.delete("table");
    site.delete("plain");

    site.assert_refuses("--topic plain", "The bucket lacks 10 offsets");
    assert!(!run(&site.node, "kafka-topics", "--list").contains("plain"));
    site.assert_returns(
        "--topic plain --accept-loss",
        "except for the accepted losses",
    );
    write(&mut site.wire, "plain", 10..11);
    site.assert_refuses("--topic plain", "with a loss");
    // Release 0.4.0 writes such notes.
    fs::write(&note, "\n").unwrap();
    site.assert_returns("--topic table --dry-run", "No leader has described");
    fs::remove_file(note).unwrap();
    site.assert_refuses(
        "--topic table",
        "The end of 1 of the partitions is not known",
    );
}

#[test]
fn the_operator_chooses_among_topics_and_needs_only_literal_acls() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let node_dir = NodeDir::new().with("authorizer.class.name", authorizer);
    let mut site = Site::start(node_dir.with("allow.everyone.if.no.acl.found", "true"));
    site.fill("orders", &COMPACTED, 20);
    commit(&mut site.wire, "readers", "orders", 1);
    let (original, _) = site.delete("orders");
    site.fill("orders", &[], 3);
    wait_for_backup(site.bucket.path());
    let (recreated, _) = site.delete("orders");
    let after_both = site.as_of_now();
    site.wire.create_topic("orders", 2, &[]);
    for acl in [
        "--allow-principal User:ANONYMOUS --operation All --topic orders",
        "--allow-principal User:other --operation All --topic *",
        "--allow-principal User:ANONYMOUS --operation ClusterAction --operation AlterConfigs --cluster",
    ] {
        run(&site.node, "kafka-acls", &format!("--add {acl}"));
    }

    site.assert_refuses(
        &format!("--topic orders {after_both}"),
        "several deleted topics",
    );
    let printed = site.assert_refuses("--topic orders", "--topic-id");
    let offsets = [original, recreated].map(|id| {
        let row = printed.lines().find(|it| it.starts_with(&id.to_string()));
        row.and_then(|it| it.split_whitespace().nth(2))
    });
    assert_eq!(offsets, [Some("20"), Some("3")], "{printed}");
    let args = format!("--topic orders --topic-id {original} --config flush.ms=5");
    site.assert_refuses(&format!("{args} --replication-factor 2"), "has 1 brokers");
    site.assert_returns(&args, "its free space cannot be read");
    site.assert_has("orders", 20);
}

#[test]
fn open_transactions_are_named_and_their_offsets_wait_for_the_outcome() {
    let mut site = Site::start(NodeDir::new());
    site.fill("jobs", &TIERED, 4);
    let mut producer = Producer::start(&site.node, "writer", TV2, 600_000);
    producer.send_ok("jobs", "undecided");
    assert_eq!(producer.commit_offset("jobs", 3), 0);
    site.delete("jobs");

    site.assert_refuses("--topic jobs", "Group copiers has offsets in a transaction");
    assert_eq!(producer.end(true), 0);
    until("the outcome is backed up", || {
        undo(&site.node_dir, &site.node, "--topic jobs --dry-run")
            .0
            .then_some(())
    });
    site.assert_returns("--topic jobs", "(writer) is restored as aborted");
    site.assert_has("jobs", 4);
    assert_eq!(committed_offset(&mut site.wire, "copiers", "jobs"), 3);
}

#[test]
fn no_schema_id_is_assigned_again() {
    let [port] = free_ports();
    let mut site = Site::start(with_registry(NodeDir::new(), port));
    assert_eq!(register(port, "first", "", "a")["id"], 1);
    site.end_regular_backups();
    assert_eq!(register(port, "second", "", "b")["id"], 2);
    let accept = [
        "--alter",
        "--topic",
        "_schemas",
        "--add-config",
        "schema.registry.owned=false",
    ];
    assert_eq!(
        crate::tools::tool(&site.node, "kafka-configs", &accept).0,
        0
    );
    site.delete("_schemas");
    site.assert_returns("--topic _schemas", "is restored.");
    site.node.stop();
    let _node = site.node_dir.start();
    assert_eq!(register(port, "third", "", "c")["id"], 100_003);
    assert_eq!(register(port, "second", "", "b")["id"], 2);
}

#[test]
fn a_topic_keeps_its_replicas_although_a_client_keeps_creating_it() {
    let bucket = tempfile::tempdir().unwrap();
    let cluster = Cluster::start_each(|node_dir| {
        let node_dir = with_backups(node_dir.with(DELAY, "86400000"), bucket.path());
        node_dir
            .with("auto.create.topics.enable", "true")
            .with("default.replication.factor", "1")
    });
    let client = cluster.client();
    let node = cluster.node(1);
    run(
        node,
        "kafka-topics",
        "--create --topic table --partitions 2 --replication-factor 3 --config cleanup.policy=compact",
    );
    let leader = || Wire::connect(&until("a leader", || client.serving_leader("table", 0)).1);
    write(&mut leader(), "table", 0..5);
    wait_for_backup(bucket.path());
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some("table".into()),
            ..Default::default()
        }]),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    let is_done = AtomicBool::new(false);
    let mut wire = Wire::connect(&cluster.node(2).address);
    let (succeeded, printed) = thread::scope(|scope| {
        scope.spawn(|| {
            let deadline = Instant::now() + TIMEOUT;
            while !is_done.load(Ordering::Relaxed) && Instant::now() < deadline {
                wire.call(&request, 12);
                thread::sleep(std::time::Duration::from_millis(2));
            }
        });
        run(node, "kafka-topics", "--delete --topic table");
        until("the client has created the topic", || {
            let is_recreated =
                |mut wire: Wire| wire.call(&request, 12).topics[0].partitions.len() == 1;
            client.all().all(is_recreated).then_some(())
        });
        let result = undo(&cluster.node_dirs[0], node, "--topic table --yes");
        is_done.store(true, Ordering::Relaxed);
        result
    });
    assert!(succeeded, "{printed}");
    let (partitions, _) = until("the topic", || client.topic("table"));
    assert_eq!(
        Vec::from_iter(partitions.iter().map(|it| it.replica_nodes.len())),
        [3, 3]
    );
    assert_eq!(
        read(&mut leader(), "table").0,
        Vec::from_iter((0..5).map(value))
    );
}

fn write_mebibytes(wire: &mut Wire, topic: &str, count: usize) {
    let records = batch(&[&[7; 1 << 16]], now_ms(), Codec::NONE);
    for _ in 0..count * 16 {
        assert_eq!(wire.produce(topic, records.clone(), -1).error_code, 0);
    }
}

#[test]
fn a_large_topic_respects_the_deadline_and_the_disk_and_is_compared_with_its_preview() {
    let node_dir = NodeDir::new().with("log.dir.max.bytes", &(40 << 20).to_string());
    let mut site = Site::start(node_dir.with("log.segment.delete.delay.ms", "0"));
    site.wire.create_topic("large", 1, &TIERED);
    write_mebibytes(&mut site.wire, "large", 7);
    site.delete("large");
    let printed = site.assert_refuses(
        "--topic large --throttle 10",
        &format!("--add-config {DELAY}="),
    );
    assert!(printed.contains("7.0 MiB"), "{printed}");
    until("the directory is removed", || {
        let mut entries = fs::read_dir(site.node_dir.data()).unwrap().flatten();
        entries
            .all(|it| !it.file_name().to_string_lossy().starts_with("large"))
            .then_some(())
    });
    site.wire.create_topic("other", 1, &[]);
    write_mebibytes(&mut site.wire, "other", 34);

    let running = site.start_undo("--topic large");
    running.wait_for("Paused", TIMEOUT);
    drop(running);
    let advised = "local.retention.bytes=100000000";
    let mut running = site.start_undo(&format!("--topic large --config {advised}"));
    running.wait_for("Paused", TIMEOUT);
    until("the config applies during the pause", || {
        configs_of(&site.node, "large")
            .into_iter()
            .find(|it| it == advised)
    });
    write(&mut site.wire, "other", 34 * 16..35 * 16);
    assert_eq!(
        site.wire.alter_config(2, "large", "flush.ms", Some("9")).0,
        0
    );
    site.delete("other");
    running.wait_for("flush.ms is 9 instead of not set", TIMEOUT);
    assert!(!running.wait(TIMEOUT).success());
    site.assert_returns("--topic large --config flush.ms=9", "is restored.");
    assert_eq!(site.wire.log_end("large"), 7 * 16);
}

#[test]
fn a_continued_copy_reports_what_the_interrupted_one_may_have_left_out() {
    let mut site = Site::start(NodeDir::new());
    site.wire.create_topic("large", 1, &TIERED);
    write_mebibytes(&mut site.wire, "large", 3);
    let as_of = site.as_of_now();
    let (id, note) = site.delete("large");
    site.assert_returns("--topic large --dry-run", "0 to 47");
    let description = fs::read(&note).unwrap();
    fs::remove_file(&note).unwrap();
    let running = site.start_undo("--topic large --accept-loss --throttle 10000");
    until("the copy has begun", || {
        (site.wire.list_offset("large", 0, -1).2 > 0).then_some(())
    });
    drop(running);
    fs::write(&note, description).unwrap();
    let unfinished = "problem The undo of topic large is not finished";
    expect_among(&site.node.address, unfinished);

    site.assert_refuses("--topic large", "The interrupted command left out records");
    site.assert_refuses(&format!("--topic large {as_of}"), "had another --as-of");
    run(&site.node, "kafka-topics", "--delete --topic large");
    site.assert_returns(&format!("--topic large --topic-id {id}"), "is restored.");
    assert_eq!(site.wire.log_end("large"), 48);
    let (findings, _) = doctor(&["--bootstrap-server", &site.node.address]);
    assert!(
        !findings
            .iter()
            .any(|finding| finding.text.starts_with(unfinished))
    );
}
