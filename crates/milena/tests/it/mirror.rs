//! `milena mirror` between two nodes.

mod configs;
mod failover;
mod refusals;
mod retention;
mod sources;

use std::process::Command;

use bytes::Bytes;
use milena_base::list_offsets::{EARLIEST, EARLIEST_LOCAL, LATEST};
use milena_base::{ErrorCode, Timestamp};
use milena_protocol::join_group_request::JoinGroupRequestProtocol;
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::{FindCoordinatorRequest, JoinGroupRequest, OffsetCommitRequest};
use milena_records::{BatchBuilder, Codec, Compression, NewRecord};
use milena_testkit::{Process, free_ports};
use serde_json::{Value, json};

use crate::cluster::until;
use crate::node::{Node, NodeDir, TIMEOUT};
use crate::schema_registry::{call, register, with_registry};
use crate::tools::tool;
use crate::transactional::{Producer, TV2, now_ms};
use crate::wire::Wire;

const TOPIC_CONFIG: i8 = 2;

struct Pair {
    source: Node,
    target: Node,
    dirs: [NodeDir; 2],
}

impl Pair {
    fn start(configure: impl Fn(NodeDir, usize) -> NodeDir) -> Pair {
        let dirs = [0, 1].map(|index| {
            let dir = NodeDir::new()
                .with("log.initial.task.delay.ms", "0")
                .with("log.cleaner.backoff.ms", "50");
            configure(dir, index)
        });
        let [source, target] = dirs
            .each_ref()
            .map(NodeDir::spawn)
            .map(|node| node.wait_ready());
        Pair {
            source,
            target,
            dirs,
        }
    }

    fn wires(&self) -> (Wire, Wire) {
        (
            Wire::connect(&self.source.address),
            Wire::connect(&self.target.address),
        )
    }

    fn command(&self, flags: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
        command.args([
            "mirror",
            "--from",
            &self.source.address,
            "--to",
            &self.target.address,
        ]);
        command.args(flags.split_whitespace());
        command
    }

    fn mirror(&self, flags: &str) -> Process {
        Process::start(&mut self.command(&format!("--sync-interval-ms 200 {flags}")))
    }

    /// Checks the exit status, and returns both streams with single spaces between the words.
    fn run(&self, flags: &str, status: i32) -> String {
        let output = self.command(flags).output().expect("the command runs");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        assert_eq!(output.status.code(), Some(status), "{flags}: {text}");
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// Repeats `--status` until it has this exit status and text.
    fn wait_for_status(&self, status: i32, part: &str) {
        until(&format!("--status has {part:?}"), || {
            let output = self.command("--status").output().expect("the command runs");
            let text = String::from_utf8_lossy(&output.stdout);
            let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
            (output.status.code() == Some(status) && words.contains(part)).then_some(())
        });
    }

    fn wait_for_offset(&self, topic: &str, timestamp: i64, offset: i64) {
        let mut target = Wire::connect(&self.target.address);
        until("the target reaches the offset", || {
            (target.list_offset(topic, 0, timestamp).2 == offset).then_some(())
        });
    }
}

fn run(node: &Node, name: &str, flags: &str) -> String {
    let (status, out, errors) = tool(node, name, &flags.split(' ').collect::<Vec<_>>());
    assert_eq!(status, 0, "{errors}");
    out.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in: {text}");
}

/// A record for each word, which is its key and its value.
fn batch(words: &str) -> Bytes {
    let mut builder = BatchBuilder::new(Codec::of(Compression::Lz4));
    for word in words.split(' ') {
        let (key, timestamp) = (Some(word.as_bytes()), Timestamp(now_ms()));
        builder
            .append(NewRecord {
                key,
                value: key,
                timestamp,
                headers: &[],
            })
            .expect("it fits");
    }
    builder.build().to_bytes()
}

fn write(wire: &mut Wire, topic: &str, words: &str) {
    assert_eq!(wire.produce(topic, batch(words), -1).error_code, 0);
}

fn read(node: &Node, topic: &str, count: usize) -> String {
    let flags = format!(
        "--topic {topic} --partition 0 --offset earliest --max-messages {count} --timeout-ms 20000"
    );
    run(
        node,
        "kafka-console-consumer",
        &format!("{flags} --formatter-property print.offset=true"),
    )
}

fn delete_records(node: &Node, dir: &NodeDir, offset: i64) {
    let file = dir.path().join("delete.json");
    let offsets =
        json!({"version": 1, "partitions": [{"topic": "t", "partition": 0, "offset": offset}]});
    std::fs::write(&file, offsets.to_string()).expect("it is written");
    run(
        node,
        "kafka-delete-records",
        &format!("--offset-json-file {}", file.display()),
    );
}

fn assert_read_only(pair: &Pair) {
    let (_, mut target) = pair.wires();
    assert_eq!(
        target.produce("t", batch("x"), -1).error_code,
        ErrorCode::PolicyViolation.code()
    );
    // The abort completes, but its marker takes no offset.
    let mut rejected = Producer::start(&pair.target, "txn", TV2, 60_000);
    for _ in 0..2 {
        assert_eq!(
            rejected.send("t", "x").error_code,
            ErrorCode::PolicyViolation.code()
        );
        assert_eq!(rejected.end(false), 0);
    }
}

#[test]
fn committed_records_and_offsets_move_over_in_a_planned_promotion() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, mut target) = pair.wires();
    source.create_topic("t", 2, &[("retention.ms", "86400000")]);
    write(&mut source, "t", "a b");
    let mut producer = Producer::start(&pair.source, "txn", TV2, 60_000);
    for (value, is_committed) in [("aborted", false), ("c", true)] {
        producer.send_ok("t", value);
        assert_eq!(producer.end(is_committed), 0);
    }
    assert_contains(
        &pair.run("--dry-run", 0),
        "Would create t with 2 partitions",
    );
    let mut mirrors = [pair.mirror(""), pair.mirror("")];
    pair.wait_for_offset("t", LATEST, 5);
    assert_read_only(&pair);
    write(&mut source, "t", "d");
    pair.wait_for_offset("t", LATEST, 7);
    mirrors[0].kill();
    assert!(mirrors[1].stop(TIMEOUT).success());

    producer.send_ok("t", "open");
    assert_eq!(producer.commit_offset("t", 5), 0);
    pair.wait_for_status(1, "t 0 waiting 8 7 1");
    assert_contains(
        &pair.run("--promote", 1),
        "a transaction that began at offset 7 of t-0 is open",
    );
    assert_eq!(producer.end(true), 0);
    until("the marker is written", || {
        (source.log_end("t") == 9).then_some(())
    });
    let status: Value = serde_json::from_str(&pair.run("--status --json", 1)).expect("JSON");
    assert_eq!(status["partitions"][0]["lag_records"], 2);

    let mut running = pair.mirror("");
    assert_contains(&pair.run("--promote", 0), "t 0 9 9 0");
    assert_contains(
        &run(
            &pair.target,
            "kafka-consumer-groups",
            "--describe --group copiers",
        ),
        "copiers t 0 5 9 4",
    );
    assert_contains(
        &run(&pair.target, "kafka-configs", "--describe --topic t"),
        "retention.ms=86400000",
    );
    assert_contains(&pair.run("--verify", 0), "All 5 records");
    assert_contains(
        &pair.run("--promote", 0),
        "t 0 9 9 0 t 1 0 0 0 The selected topics are already promoted",
    );
    write(&mut source, "t", "late");
    assert_contains(&pair.run("--promote", 1), "t 0 9 10 1");
    running.wait_for("2 partitions", TIMEOUT);
    write(&mut target, "t", "e");
    assert_eq!(
        read(&pair.target, "t", 6),
        "Offset:0 a Offset:1 b Offset:4 c Offset:6 d Offset:7 open Offset:9 e"
    );
    assert_contains(&pair.run("--verify", 1), "differ at offset 9");
    assert_contains(
        &pair.run("--promote", 1),
        "the source has grown since, and so has the target",
    );
    assert!(running.stop(TIMEOUT).success());
}

#[test]
fn a_promotion_is_refused_while_the_source_is_in_use() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, mut target) = pair.wires();
    for topic in ["t", "used"] {
        source.create_topic(topic, 1, &[]);
    }
    target.create_topic("used", 1, &[]);
    write(&mut target, "used", "own");
    assert_contains(
        &pair.run("--promote", 1),
        "used is not copied: it already has records in the target",
    );
    write(&mut target, "used", "writable");

    let mut promotion = Process::start(&mut pair.command("--promote --topics t"));
    until("the promotion ends", || {
        write(&mut source, "t", "a");
        promotion.exit_status()
    });
    promotion.wait_for("t-0 is still growing", TIMEOUT);

    let reset = "--reset-offsets --group g --topic t --to-offset 1 --execute";
    run(&pair.source, "kafka-consumer-groups", reset);
    let join = JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    assert_eq!(source.call(&join, 3).error_code, 0);
    assert_contains(
        &pair.run("--promote --topics t", 1),
        "have members in the source: g.",
    );
    assert_read_only(&pair);
}

#[test]
fn a_standby_keeps_its_records_if_the_source_is_recreated_and_lost() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, mut target) = pair.wires();
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "a b c");
    let mut mirror = pair.mirror("--standby");
    pair.wait_for_offset("t", LATEST, 3);
    let mut swapped = Command::new(env!("CARGO_BIN_EXE_milena"));
    swapped.args([
        "mirror",
        "--from",
        &pair.target.address,
        "--to",
        &pair.source.address,
    ]);
    Process::start(&mut swapped).wait_for("--from and --to are swapped", TIMEOUT);
    assert_contains(
        &pair.run("--status --topics typo", 1),
        "no selected topic is mirrored",
    );
    delete_records(&pair.source, &pair.dirs[0], 2);
    for (key, value) in [("retention.ms", "3600000"), ("max.message.bytes", "5000")] {
        assert_eq!(
            source.alter_config(TOPIC_CONFIG, "t", key, Some(value)).0,
            0
        );
    }
    let configs = || run(&pair.target, "kafka-configs", "--describe --topic t");
    until("the config is copied", || {
        configs().contains("max.message.bytes=5000").then_some(())
    });
    run(&pair.source, "kafka-topics", "--delete --topic t");
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "v w x y z");
    mirror.wait_for(
        "t-0 has stopped: the topic was deleted and created again",
        TIMEOUT,
    );
    mirror.kill();
    assert_contains(&pair.run("--status", 1), "t 0 stopped - 3");
    assert_contains(&pair.run("--promote", 1), "t-0 has stopped");
    assert!(!configs().contains("retention.ms=3600000"));

    let mut command = pair.command("--promote --force --json");
    pair.source.kill();
    let output = command.output().expect("the command runs");
    let promoted: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(
        (
            output.status.code(),
            &promoted["promoted"][0]["copied_offset"]
        ),
        (Some(0), &json!(3))
    );
    write(&mut target, "t", "d");
    assert_eq!(
        read(&pair.target, "t", 4),
        "Offset:0 a Offset:1 b Offset:2 c Offset:3 d"
    );
}

fn create_compacted_table(pair: &Pair, source: &mut Wire) {
    let compaction = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    source.create_topic("table", 1, &compaction);
    until("the source is compacted", || {
        write(source, "table", "k k");
        (read(&pair.source, "table", 1) != "Offset:0 k").then_some(())
    });
}

#[test]
fn compaction_log_starts_partitions_acls_and_schemas_are_followed() {
    let ports: [u16; 3] = free_ports();
    let pair = Pair::start(|dir, index| {
        let dir = dir.with(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        );
        with_registry(dir.with("super.users", "User:ANONYMOUS"), ports[index])
    });
    let (mut source, _) = pair.wires();
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "a b c");
    delete_records(&pair.source, &pair.dirs[0], 1);
    create_compacted_table(&pair, &mut source);
    for (subject, field) in [("deleted", "a"), ("t-value", "b")] {
        register(ports[0], subject, "", field);
    }
    call(ports[0], "DELETE /subjects/deleted", "", "");
    let acl = "--allow-principal User:bob --operation Read --topic t --group g";
    run(&pair.source, "kafka-acls", &format!("--add {acl}"));

    let [from, to, metrics] = ports.map(|port| format!("127.0.0.1:{port}"));
    let _mirror = pair.mirror(&format!(
        "--acls --from-registry http://{from} --to-registry http://{to} --metrics {metrics}"
    ));
    pair.wait_for_offset("t", LATEST, 3);
    assert_eq!(
        call(ports[1], "GET /subjects/t-value/versions/1", "", "")["id"],
        2
    );
    assert_eq!(call(ports[1], "GET /subjects", "", ""), json!(["t-value"]));
    assert_eq!(register(ports[1], "t-value", "", "c")["id"], 3);
    pair.wait_for_offset("t", EARLIEST, 1);
    pair.wait_for_offset("table", LATEST, source.log_end("table"));
    assert_contains(
        &pair.run("--verify --topics t.*", 0),
        "t 0 equal 1 2 0 0 table 0 equal",
    );

    let acls = || {
        run(&pair.target, "kafka-acls", "--list")
            .matches("User:bob")
            .count()
    };
    until("the ACLs are copied", || (acls() == 2).then_some(()));
    run(
        &pair.source,
        "kafka-acls",
        &format!("--remove --force {acl}"),
    );
    until("the ACLs are revoked", || (acls() == 0).then_some(()));
    run(
        &pair.source,
        "kafka-topics",
        "--alter --topic t --partitions 2",
    );
    until("the new partition is copied", || {
        let (_, page) = crate::schema_registry::http(ports[2], "GET /metrics", "", "")?;
        page.contains("milena_mirror_lag_records{topic=\"t\",partition=\"1\"} 0")
            .then_some(())
    });
}

#[test]
fn a_tiered_source_is_copied_into_a_tiered_target() {
    let pair = Pair::start(|dir, _| {
        let store = dir.path().join("store");
        std::fs::create_dir(&store).expect("a directory");
        dir.with("remote.storage.url", &format!("file://{}", store.display()))
            .with("remote.log.manager.task.interval.ms", "100")
            .with("log.retention.check.interval.ms", "100")
            .with("rlmm.config.remote.log.metadata.topic.num.partitions", "1")
    });
    let (mut source, mut target) = pair.wires();
    let tiering = [
        ("internal.segment.bytes", "200"),
        ("remote.storage.enable", "true"),
        ("local.retention.bytes", "0"),
    ];
    source.create_topic("t", 1, &tiering);
    target.create_topic("t", 1, &tiering);
    let mut producer = Producer::start(&pair.source, "txn", TV2, 60_000);
    for (value, is_committed) in [
        ("x", false),
        ("a", true),
        ("x", false),
        ("b", true),
        ("c", true),
        ("x", false),
    ] {
        producer.send_ok("t", value);
        assert_eq!(producer.end(is_committed), 0);
    }
    until("the source's records are remote", || {
        (source.list_offset("t", 0, EARLIEST_LOCAL).2 >= 8).then_some(())
    });
    pair.run("--promote", 0);
    until("the copies are remote", || {
        (target.list_offset("t", 0, EARLIEST_LOCAL).2 >= 7).then_some(())
    });
    assert_contains(&pair.run("--verify", 0), "All 3 records");
    write(&mut target, "t", "d");
    assert_eq!(
        read(&pair.target, "t", 4),
        "Offset:2 a Offset:6 b Offset:8 c Offset:12 d"
    );
}

#[test]
fn a_promotion_is_refused_if_the_target_has_deleted_unread_records() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, _) = pair.wires();
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "a b c");
    run(
        &pair.source,
        "kafka-consumer-groups",
        "--reset-offsets --group g --topic t --to-offset 1 --execute",
    );
    let mut mirror = pair.mirror("");
    pair.wait_for_offset("t", LATEST, 3);
    mirror.kill();
    delete_records(&pair.target, &pair.dirs[1], 2);
    assert_contains(
        &pair.run("--verify", 1),
        "t-0: the target has lost 2 records below offset 2",
    );
    assert_contains(&pair.run("--promote", 1), "has lost the offsets 0 to 1");
    // With this setting, the target may have deleted them itself.
    run(
        &pair.target,
        "kafka-configs",
        "--alter --topic t --add-config retention.on.full=true",
    );
    assert_contains(
        &pair.run("--promote", 1),
        "group g has not read the records of t-0 below offset 2",
    );
}

/// Commits in `t` without a leader epoch, as librdkafka can.
fn commit(wire: &mut Wire, group: &'static str, committed_offset: i64) {
    let request = OffsetCommitRequest {
        group_id: group.into(),
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![OffsetCommitRequestPartition {
                committed_offset,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let lookup = FindCoordinatorRequest {
        key: group.into(),
        ..Default::default()
    };
    until("the offset is committed", || {
        wire.call(&lookup, 3);
        (wire.call(&request, 8).topics[0].partitions[0].error_code == 0).then_some(())
    });
}

#[test]
fn a_promotion_is_refused_while_the_target_has_more_partitions_or_a_group_that_is_ahead() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, mut target) = pair.wires();
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "a b c");
    let reset = "--reset-offsets --group g --topic t --to-offset 1 --execute";
    run(&pair.source, "kafka-consumer-groups", reset);
    let mut mirror = pair.mirror("");
    let offsets = || {
        tool(
            &pair.target,
            "kafka-consumer-groups",
            &["--describe", "--group", "g"],
        )
        .1
    };
    until("the group is copied", || {
        offsets().contains("LAG").then_some(())
    });

    run(
        &pair.target,
        "kafka-topics",
        "--alter --topic t --partitions 2",
    );
    mirror.wait_for("t-1 has stopped: it was added in the target", TIMEOUT);
    assert_contains(
        &pair.run("--promote", 1),
        "the source has only 1 partitions",
    );
    assert_eq!(
        source
            .alter_config(TOPIC_CONFIG, "t", "max.message.bytes", Some("5000"))
            .0,
        0
    );
    until("the config is copied", || {
        run(&pair.target, "kafka-configs", "--describe --topic t")
            .contains("max.message.bytes=5000")
            .then_some(())
    });
    run(
        &pair.source,
        "kafka-topics",
        "--alter --topic t --partitions 3",
    );
    until("the target has the source's partitions", || {
        run(&pair.target, "kafka-topics", "--describe --topic t")
            .contains("PartitionCount: 3")
            .then_some(())
    });
    mirror.kill();

    commit(&mut target, "g", 3);
    assert_contains(
        &pair.run("--promote", 1),
        "group g is further ahead in t-0 of the target",
    );
    run(&pair.target, "kafka-consumer-groups", "--delete --group g");
    pair.run("--promote", 0);
    assert_contains(
        &run(
            &pair.target,
            "kafka-consumer-groups",
            "--describe --group g",
        ),
        "g t 0 1 3 2",
    );
}

/// Imports version 1 of a subject, whose only field has the type of the referenced subject.
fn import_schema(port: u16, subject: &str, id: i32, referenced: Option<&str>) {
    let field = json!({"name": "f", "type": referenced.unwrap_or("int")});
    let schema = json!({"type": "record", "name": subject, "fields": [field]});
    let references = referenced.map(|name| json!({"name": name, "subject": name, "version": 1}));
    let body = json!({"id": id, "version": 1, "schema": schema.to_string(), "references": Vec::from_iter(references)});
    call(
        port,
        &format!("PUT /mode/{subject}"),
        "",
        r#"{"mode": "IMPORT"}"#,
    );
    let registered = call(
        port,
        &format!("POST /subjects/{subject}/versions"),
        "",
        &body.to_string(),
    );
    assert_eq!(registered["id"], id, "{registered}");
}

#[test]
fn records_wait_until_the_target_has_every_schema_id() {
    let [from, to] = free_ports();
    let pair = Pair::start(|dir, index| with_registry(dir, [from, to][index]));
    let (mut source, mut target) = pair.wires();
    let request = |port, line: &str| call(port, line, "", "");
    let delete_permanently = |port, subject: &str| {
        for query in ["", "?permanent=true"] {
            assert!(request(port, &format!("DELETE /subjects/{subject}{query}")).is_array());
        }
    };
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "a");
    // The ids of these references are in the opposite order.
    for (subject, id, referenced) in [
        ("Inner", 30, None),
        ("Middle", 20, Some("Inner")),
        ("Outer", 10, Some("Middle")),
    ] {
        import_schema(from, subject, id, referenced);
    }
    assert_eq!(register(from, "t-value", "", "a")["id"], 31);
    import_schema(to, "Own", 31, None);
    let flags =
        format!("--from-registry http://127.0.0.1:{from} --to-registry http://127.0.0.1:{to}");
    assert_contains(
        &pair.run(&format!("--dry-run {flags}"), 1),
        "t-value has the id 31",
    );
    let mirror = pair.mirror(&flags);
    mirror.wait_for(
        "version 1 of subject t-value has the id 31 in the source",
        TIMEOUT,
    );
    pair.wait_for_status(1, "records wait for their schemas");
    assert_eq!(target.log_end("t"), 0);
    delete_permanently(to, "Own");
    pair.wait_for_offset("t", LATEST, 1);
    for id in [10, 20, 30, 31] {
        let line = format!("GET /schemas/ids/{id}");
        assert_eq!(request(to, &line)["schema"], request(from, &line)["schema"]);
    }

    for subject in ["Outer", "Middle", "Inner"] {
        request(from, &format!("DELETE /subjects/{subject}"));
    }
    until("the deletions are followed", || {
        (request(to, "GET /subjects") == json!(["t-value"])).then_some(())
    });
    assert_eq!(
        request(to, "GET /subjects/Outer/versions/1?deleted=true")["id"],
        10
    );

    delete_permanently(from, "t-value");
    assert_eq!(register(from, "t-value", "", "b")["id"], 32);
    write(&mut source, "t", "b");
    mirror.wait_for(
        "has the id 32 in the source, but the target has another schema or id",
        TIMEOUT,
    );
    assert_eq!(target.log_end("t"), 1);
    delete_permanently(to, "t-value");
    pair.wait_for_offset("t", LATEST, 2);
    assert_eq!(request(to, "GET /subjects/t-value/versions/1")["id"], 32);
}

#[test]
fn a_withdrawn_schema_version_and_a_changed_level_reach_the_target() {
    let [from, to] = free_ports();
    let pair = Pair::start(|dir, index| with_registry(dir, [from, to][index]));
    let (mut source, _) = pair.wires();
    let request = |port, line: &str| call(port, line, "", "");
    let set_level = |level: &str| {
        let body = json!({"compatibility": level}).to_string();
        call(from, "PUT /config/t-value", "", &body);
    };
    set_level("NONE");
    for field in ["a", "b"] {
        register(from, "t-value", "", field);
    }
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "a");
    let flags =
        format!("--from-registry http://127.0.0.1:{from} --to-registry http://127.0.0.1:{to}");
    let _mirror = pair.mirror(&flags);
    pair.wait_for_offset("t", LATEST, 1);
    let versions = || request(to, "GET /subjects/t-value/versions");
    assert_eq!(versions(), json!([1, 2]));

    for query in ["", "?permanent=true"] {
        request(from, &format!("DELETE /subjects/t-value/versions/2{query}"));
    }
    until("the version is deleted", || {
        (versions() == json!([1])).then_some(())
    });
    assert!(request(to, "GET /schemas/ids/2")["schema"].is_string());

    set_level("FULL");
    assert_contains(&pair.run("--promote", 1), "Pass --from-registry");
    pair.run(&format!("--promote {flags}"), 0);
    let config = request(to, "GET /config/t-value");
    assert_eq!(config["compatibilityLevel"], "FULL");
}
