//! Offsets that the target has deleted are a loss only if they had a committed record that it should have kept.

use super::*;

/// Writes a record that is older than the topic's retention.
fn write_expired(wire: &mut Wire) {
    let mut builder = BatchBuilder::new(Codec::NONE);
    let record = NewRecord {
        timestamp: Timestamp(now_ms() - 8 * 86_400_000),
        ..NewRecord::default()
    };
    builder.append(record).expect("it fits");
    assert_eq!(
        wire.produce("t", builder.build().to_bytes(), -1).error_code,
        0
    );
}

fn write_aborted(producer: &mut Producer) {
    let end = producer.wire.log_end("t") + 2;
    producer.send_ok("t", "aborted");
    assert_eq!(producer.end(false), 0);
    until("the marker is written", || {
        (producer.wire.log_end("t") == end).then_some(())
    });
}

/// The source has an expired record and an aborted transaction. The tests delete records in place of retention.
fn start() -> (Pair, Producer) {
    let pair = Pair::start(|dir, _| dir.with("log.initial.task.delay.ms", "3600000"));
    let mut producer = Producer::start(&pair.source, "txn", TV2, 60_000);
    producer
        .wire
        .create_topic("t", 1, &[("retention.ms", "86400000")]);
    write_expired(&mut producer.wire);
    write_aborted(&mut producer);
    (pair, producer)
}

#[test]
fn expired_and_aborted_records_are_no_loss() {
    let (pair, mut producer) = start();
    write(&mut producer.wire, "t", "kept");
    commit(&mut producer.wire, "g", 1);
    let _mirror = pair.mirror("--standby");
    pair.wait_for_offset("t", LATEST, 4);
    delete_records(&pair.target, &pair.dirs[1], 3);
    pair.wait_for_status(0, "The last cut");
    for command in ["--status", "--verify", "--promote"] {
        let output = pair.run(command, 0);
        assert!(!output.contains("deleted"), "{output}");
    }
    assert_contains(&describe_group(&pair, "g"), "g t 0 3 4 1");
}

fn describe_group(pair: &Pair, group: &str) -> String {
    tool(
        &pair.target,
        "kafka-consumer-groups",
        &["--describe", "--group", group],
    )
    .1
    .split_whitespace()
    .collect::<Vec<_>>()
    .join(" ")
}

#[test]
fn a_mirror_does_not_rewind_a_group_from_the_log_start() {
    let (pair, mut producer) = start();
    write(&mut producer.wire, "t", "kept");
    let _mirror = pair.mirror("--standby");
    let copy_commit = |wire: &mut Wire, group, offset| {
        commit(wire, group, offset);
        let row = format!("{group} t 0 {offset} 4");
        until("the offset is copied", || {
            describe_group(&pair, group).contains(&row).then_some(())
        });
    };
    copy_commit(&mut producer.wire, "g", 3);
    delete_records(&pair.target, &pair.dirs[1], 3);
    commit(&mut producer.wire, "g", 1);
    // After the third cut, one that was taken after the rewind is complete.
    for offset in [3, 4, 3] {
        copy_commit(&mut producer.wire, "other", offset);
    }
    assert_contains(&describe_group(&pair, "g"), "g t 0 3 4 1");
}

#[test]
fn with_both_policies_only_the_last_record_of_a_key_is_a_loss() {
    let pair = Pair::start(|dir, _| dir);
    let (mut source, _) = pair.wires();
    source.create_topic("t", 1, &[("cleanup.policy", "compact,delete")]);
    for word in ["a", "a", "b", "a"] {
        write(&mut source, "t", word);
    }
    let _mirror = pair.mirror("--standby");
    pair.wait_for_offset("t", LATEST, 4);
    delete_records(&pair.target, &pair.dirs[1], 2);
    pair.wait_for_status(0, "The last cut");
    assert_contains(&pair.run("--verify", 0), "All 2 records");

    delete_records(&pair.target, &pair.dirs[1], 3);
    pair.run("--verify", 1);
    for command in ["--status", "--promote"] {
        assert_contains(&pair.run(command, 1), "has lost the offsets 2 to 2");
    }
    let flags = "--alter --topic t --add-config min.compaction.lag.ms=3600000";
    run(&pair.target, "kafka-configs", flags);
    pair.wait_for_status(1, "has lost the offsets 0 to 2");
}

#[test]
fn a_size_that_cannot_be_read_explains_no_loss() {
    let pair = Pair::start(|dir, _| {
        dir.with(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        )
        .with("allow.everyone.if.no.acl.found", "true")
    });
    let (mut source, _) = pair.wires();
    source.create_topic("t", 1, &[("retention.bytes", "1000000000")]);
    write(&mut source, "t", "a b");
    let _mirror = pair.mirror("--standby");
    pair.wait_for_offset("t", LATEST, 2);
    delete_records(&pair.target, &pair.dirs[1], 1);
    pair.wait_for_status(1, "has lost the offsets 0 to 0");
    for acl in [
        "--allow-principal User:* --operation All",
        "--deny-principal User:* --operation Describe",
    ] {
        let flags = format!("--add --cluster {acl}");
        // The tool fails to list the ACLs once it has added the second one.
        tool(
            &pair.target,
            "kafka-acls",
            &Vec::from_iter(flags.split(' ')),
        );
    }
    pair.wait_for_status(0, "DescribeLogDirs has failed");
}

#[test]
fn an_emptied_partition_causes_no_warning() {
    let (pair, _) = start();
    let _mirror = pair.mirror("--standby");
    pair.wait_for_status(0, "The last cut");
    pair.wait_for_offset("t", LATEST, 1);
    for node in [&pair.target, &pair.source] {
        delete_records(node, &pair.dirs[0], 1);
        let output = pair.run("--status", 0);
        for warning in ["deleted", "no comparison"] {
            assert!(!output.contains(warning), "{output}");
        }
    }
}

#[test]
fn a_record_between_aborted_transactions_is_a_loss() {
    let (pair, mut producer) = start();
    write(&mut producer.wire, "t", "lost");
    write_aborted(&mut producer);
    write(&mut producer.wire, "t", "kept");
    let mirror = pair.mirror("--standby");
    pair.wait_for_offset("t", LATEST, 7);
    delete_records(&pair.target, &pair.dirs[1], 6);
    write(&mut producer.wire, "t", "next");
    let loss = "the target has lost the offsets 3 to 5";
    mirror.wait_for(loss, TIMEOUT);
    for command in ["--status", "--promote"] {
        assert_contains(&pair.run(command, 1), loss);
    }
    run(
        &pair.target,
        "kafka-configs",
        "--alter --topic t --add-config retention.ms=1",
    );
    pair.wait_for_status(0, "because its retention is shorter");
}
