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
