//! A mirror refuses a copy that would be wrong or weaker than its source.

use milena_base::Timestamp;
use milena_base::list_offsets::LATEST;
use milena_records::{BatchBuilder, Codec, Compression, NewRecord};

use super::{Pair, assert_contains, read, run, write};
use crate::cluster::until;
use crate::node::{NodeDir, TIMEOUT};
use crate::replication::cluster::Cluster;
use crate::tools::tool;
use crate::transactional::now_ms;
use crate::wire::Wire;

fn delete_key(wire: &mut Wire, topic: &str, key: &str) {
    let mut builder = BatchBuilder::new(Codec::of(Compression::None));
    let tombstone = NewRecord {
        key: Some(key.as_bytes()),
        value: None,
        timestamp: Timestamp(now_ms()),
        headers: &[],
    };
    builder.append(tombstone).expect("it fits");
    assert_eq!(
        wire.produce(topic, builder.build().to_bytes(), -1)
            .error_code,
        0
    );
}

#[test]
fn a_late_copy_of_a_compacted_topic_is_promoted_only_after_it_has_passed_a_verification() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, _) = pair.wires();
    let compaction = [
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "0"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    for topic in ["sound", "stale"] {
        source.create_topic(topic, 1, &compaction);
        write(&mut source, topic, "gone");
    }
    let mut mirror = pair.mirror("");
    pair.wait_for_offset("sound", LATEST, 1);
    pair.wait_for_offset("stale", LATEST, 1);
    assert!(mirror.stop(TIMEOUT).success());

    write(&mut source, "sound", "k");
    delete_key(&mut source, "stale", "gone");
    until("the tombstone is removed", || {
        write(&mut source, "stale", "k");
        read(&pair.source, "stale", 1).ends_with(" k").then_some(())
    });
    assert_contains(
        &pair.run("--promote", 1),
        "delete.retention.ms: sound, stale. Run --verify",
    );
    assert_contains(&pair.run("--verify", 1), "stale 0 failed");
    assert_contains(
        &pair.run("--promote", 1),
        "delete.retention.ms: stale. Run --verify",
    );
    pair.run("--promote --topics sound", 0);
    assert_contains(
        &pair.run("--promote --force --topics stale", 1),
        "the source still serves stale",
    );

    write(&mut source, "stale", "last");
    assert_contains(
        &pair.run("--promote --accept-deleted-keys --topics stale", 0),
        "delete.retention.ms: stale",
    );
    assert_eq!(pair.wires().1.log_end("stale"), source.log_end("stale"));
    assert_contains(
        &pair.run("--promote --force --topics stale", 0),
        "delete.retention.ms: stale.",
    );
}

#[test]
fn a_compacted_topic_is_not_late_just_after_its_first_copy() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, _) = pair.wires();
    source.create_topic("table", 1, &[("cleanup.policy", "compact")]);
    write(&mut source, "table", "k");
    let mut mirror = pair.mirror("");
    pair.wait_for_offset("table", LATEST, 1);
    mirror.kill();
    pair.run("--promote", 0);
}

#[test]
fn a_topic_of_a_share_group_is_promoted_only_with_a_flag() {
    let pair = Pair::start(|dir, _| {
        dir.with("share.coordinator.state.topic.replication.factor", "1")
            .with("share.coordinator.state.topic.min.isr", "1")
            .with("share.coordinator.state.topic.num.partitions", "1")
    });
    let (mut source, _) = pair.wires();
    for topic in ["t", "other"] {
        source.create_topic(topic, 1, &[]);
        write(&mut source, topic, "a");
    }
    let reset = "--reset-offsets --group workers --topic t --to-earliest --execute";
    run(&pair.source, "kafka-share-groups", reset);

    assert_contains(
        &pair.run("--promote", 1),
        "skip or repeat records: workers.",
    );
    super::assert_read_only(&pair);
    pair.run("--promote --topics other", 0);
    pair.run("--promote --without-share-groups", 0);
    run(&pair.target, "kafka-share-groups", reset);
}

#[test]
fn groups_that_acls_may_hide_prevent_a_promotion_until_groups_are_named() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let pair = Pair::start(|dir, _| {
        dir.with("authorizer.class.name", authorizer)
            .with("allow.everyone.if.no.acl.found", "true")
    });
    let (mut source, _) = pair.wires();
    source.create_topic("t", 1, &[]);
    write(&mut source, "t", "a");
    super::commit(&mut source, "g", 1);
    for (user, group) in [("ANONYMOUS", "g"), ("admin", "*")] {
        run(
            &pair.source,
            "kafka-acls",
            &format!("--add --allow-principal User:{user} --operation Read --group {group}"),
        );
    }
    let _mirror = pair.mirror("");
    pair.wait_for_status(0, "The last cut");

    assert_contains(
        &pair.run("--promote", 1),
        "name those that move with --groups",
    );
    pair.run("--promote --groups g", 0);
}

#[test]
fn an_acl_that_is_revoked_while_no_mirror_runs_is_deleted_and_the_target_keeps_its_own() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let pair = Pair::start(|dir, _| {
        dir.with("authorizer.class.name", authorizer)
            .with("super.users", "User:ANONYMOUS")
    });
    pair.wires().0.create_topic("t", 1, &[]);
    let acl = |user| format!("--allow-principal User:{user} --operation Read --topic t");
    run(&pair.source, "kafka-acls", &format!("--add {}", acl("bob")));
    run(&pair.target, "kafka-acls", &format!("--add {}", acl("eve")));
    let has = |user| run(&pair.target, "kafka-acls", "--list").contains(user);
    let mut mirror = pair.mirror("--acls");
    until("the ACL is copied", || has("User:bob").then_some(()));
    mirror.kill();

    run(
        &pair.source,
        "kafka-acls",
        &format!("--remove --force {}", acl("bob")),
    );
    assert_contains(
        &pair.run("--dry-run", 0),
        "Would create 0 ACLs, and delete 1.",
    );
    pair.run("--promote", 0);
    until("the ACL is revoked", || (!has("User:bob")).then_some(()));
    assert!(has("User:eve"));
}

#[test]
fn a_copy_has_the_replicas_of_its_source_unless_a_flag_accepts_fewer() {
    let [source, large] = [(); 2].map(|()| Cluster::start());
    let dir = NodeDir::new();
    let small = dir.start();
    source.client().create_topic("t", &[&[1, 2, 3]], 2);
    let promote = |target: &str, flags: &str| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_milena"));
        command.args([
            "mirror",
            "--promote",
            "--from",
            &source.node(1).address,
            "--to",
            target,
        ]);
        let output = command
            .args(flags.split_whitespace())
            .output()
            .expect("it runs");
        (
            output.status.success(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    };

    assert_contains(&promote(&small.address, "").1, "too few running brokers");
    assert_eq!(tool(&small, "kafka-topics", &["--list"]).1.trim(), "");
    Wire::connect(&small.address).create_topic("t", 1, &[]);
    assert_contains(
        &promote(&small.address, "").1,
        "accept that with --replication-factor 1",
    );
    assert!(promote(&small.address, "--replication-factor 1").0);
    assert!(!run(&small, "kafka-topics", "--describe --topic t").contains("min.insync.replicas=2"));

    assert!(promote(&large.node(1).address, "").0);
    let described = run(large.node(1), "kafka-topics", "--describe --topic t");
    assert_contains(&described, "ReplicationFactor: 3");
    assert_contains(&described, "min.insync.replicas=2");
}
