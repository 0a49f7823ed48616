//! Tests transactions over a raw socket: visibility before and after completion, fencing, a crash between the decision
//! and the markers, and the related configs.

use std::fs::{self, OpenOptions};
use std::path::Path;

use bytes::Bytes;
use milena_base::ErrorCode;
use milena_protocol::describe_producers_request::TopicRequest;
use milena_protocol::{
    DescribeProducersRequest, EndTxnRequest, FetchRequest, InitProducerIdRequest,
    ListTransactionsRequest, Str,
};
use milena_records::batches;

use crate::node::NodeDir;
use crate::tools::tool;
use crate::transactional::*;
use crate::wire::Wire;

/// A node that rejoins quickly after a kill.
fn fast_rejoining_node() -> NodeDir {
    let node_dir = NodeDir::new().with("broker.session.timeout.ms", "1000");
    node_dir.with("broker.heartbeat.interval.ms", "200")
}

#[test]
fn a_transaction_cannot_skip_its_first_batch() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    Wire::connect(&node.address).create_topic("out", 1, &[]);
    let send = |producer: &mut Producer, sequence| {
        let records = batch(producer.id, producer.epoch, sequence, "v");
        ErrorCode::from_code(producer.produce("out", records).error_code).expect("a known code")
    };
    let mut producer = Producer::start(&node, "new", TV2, 60_000);
    assert_eq!(send(&mut producer, 1), ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(send(&mut producer, 0), ErrorCode::None);
    assert_eq!(send(&mut producer, 1), ErrorCode::None);
    // This is also what a producer sends whose state has expired. Its first batch fails the verification.
    let mut producer = Producer::start(&node, "old", TV1, 60_000);
    assert_eq!(send(&mut producer, 5), ErrorCode::InvalidTxnState);
    assert_eq!(producer.add("out"), 0);
    assert_eq!(send(&mut producer, 6), ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(send(&mut producer, 5), ErrorCode::None);
    assert_eq!(send(&mut producer, 6), ErrorCode::None);
}

#[test]
fn readers_of_committed_records_see_transactions_whole_or_not_at_all() {
    for versions in [TV1, TV2] {
        let node_dir = fast_rejoining_node();
        let node = node_dir.start();
        let mut wire = Wire::connect(&node.address);
        wire.create_topic("in", 1, &[]);
        wire.create_topic("out", 1, &[]);
        let mut producer = Producer::start(&node, "copier", versions, 60_000);
        producer.send_ok("out", "a");
        producer.send_ok("in", "a");
        assert_eq!(committed(&mut wire, "out"), [""; 0]);
        assert_eq!(read(&mut wire, "out", 0), ["a"]);
        assert_eq!((last_stable(&mut wire, "out"), wire.log_end("out")), (0, 1));
        // Completing the transaction wakes a waiting fetch.
        let mut waiting = fetch_request(&mut wire, "out", 0, READ_COMMITTED);
        waiting.max_wait_ms = 120_000;
        let mut reader = Wire::connect(&node.address);
        reader.send(&waiting, 17);
        assert_eq!(producer.commit_offset("in", 1), 0);
        assert_eq!(offset_of(&mut wire, "in", false), (0, -1));
        let unstable = ErrorCode::UnstableOffsetCommit.code();
        assert_eq!(offset_of(&mut wire, "in", true).0, unstable);
        assert_eq!(producer.end(true), 0);
        let found = reader.receive::<FetchRequest>(17);
        assert_eq!(values(&found.responses[0].partitions[0]), ["a"]);
        wait_for_state(&mut wire, "copier", "CompleteCommit");
        assert_eq!(offset_of(&mut wire, "in", true), (0, 1));
        assert_eq!(last_stable(&mut wire, "out"), 2);
        // The next transaction is aborted.
        producer.send_ok("out", "b");
        assert_eq!(producer.commit_offset("in", 2), 0);
        assert_eq!(producer.end(false), 0);
        wait_for_state(&mut wire, "copier", "CompleteAbort");
        producer.send_ok("out", "c");
        assert_eq!(producer.end(true), 0);
        wait_for_state(&mut wire, "copier", "CompleteCommit");
        assert_eq!(committed(&mut wire, "out"), ["a", "c"]);
        assert_eq!(read(&mut wire, "out", 0), ["a", "b", "c"]);
        assert_eq!(offset_of(&mut wire, "in", true), (0, 1));
        node.kill();
        let node = node_dir.start();
        let mut wire = Wire::connect(&node.address);
        wire.log_end("out");
        assert_eq!(committed(&mut wire, "out"), ["a", "c"]);
    }
    println!("transactions: 2 protocols, 6 transactions, 2 kills");
}

#[test]
fn a_marker_may_exceed_the_topics_size_limit() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    // A marker has 78 bytes.
    wire.create_topic("t", 1, &[("max.message.bytes", "77")]);
    let mut producer = Producer::start(&node, "small", TV1, 60_000);
    producer.send_ok("t", "v");

    assert_eq!(producer.end(true), 0);

    wait_for_state(&mut producer.coordinator, "small", "CompleteCommit");
    assert_eq!(committed(&mut wire, "t"), ["v"]);
}

#[test]
fn a_fenced_producer_can_do_nothing() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    for (name, versions) in [("old", TV1), ("new", TV2)] {
        let mut first = Producer::start(&node, name, versions, 60_000);
        first.send_ok("t", "lost");
        let mut second = Producer::start(&node, name, versions, 60_000);
        assert!(second.epoch > first.epoch);
        // The first producer's open transaction has ended.
        wait_for_state(&mut wire, name, "Empty");
        let epoch = ErrorCode::InvalidProducerEpoch.code();
        let fenced = ErrorCode::ProducerFenced.code();
        assert_eq!(first.send("t", "zombie").error_code, epoch);
        assert_eq!(first.end(true), fenced);
        assert_eq!(first.add("t"), fenced);
        second.send_ok("t", name);
        assert_eq!(second.end(true), 0);
        wait_for_state(&mut wire, name, "CompleteCommit");
    }
    assert_eq!(committed(&mut wire, "t"), ["old", "new"]);
    // A delayed EndTxn of the previous transaction does not affect the next.
    let mut producer = Producer::start(&node, "late", TV2, 60_000);
    producer.send_ok("t", "one");
    let late = EndTxnRequest {
        transactional_id: "late".into(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        committed: false,
    };
    assert_eq!(producer.end(true), 0);
    producer.send_ok("t", "two");
    let response = wire.call(&late, 5);
    assert_eq!(response.error_code, ErrorCode::ProducerFenced.code());
    assert_eq!(state(&mut wire, "late"), "Ongoing");
    assert_eq!(producer.end(true), 0);
    wait_for_state(&mut wire, "late", "CompleteCommit");
    assert_eq!(committed(&mut wire, "t"), ["old", "new", "one", "two"]);
    println!("transactions: 2 fenced, 1 late end");
}

// Sees: transaction.partition.verification.enable
#[test]
fn a_batch_outside_of_its_transaction_is_refused() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    let mut old = Producer::start(&node, "old", TV1, 60_000);
    let refused = old.send("t", "not added");
    assert_eq!(refused.error_code, ErrorCode::InvalidTxnState.code());
    assert_eq!(refused.base_offset, -1);
    old.versions.0 = 11;
    let refused = old.send("t", "not added");
    assert_eq!(refused.error_code, ErrorCode::TransactionAbortable.code());
    assert_eq!(wire.log_end("t"), 0);
    let unknown = EndTxnRequest {
        transactional_id: "nobody".into(),
        producer_id: old.id,
        ..Default::default()
    };
    let mapping = ErrorCode::InvalidProducerIdMapping.code();
    assert_eq!(wire.call(&unknown, 5).error_code, mapping);
    node.stop();
    // Without verification the batch is accepted, which leaves a hanging transaction.
    let node_dir = node_dir.with("transaction.partition.verification.enable", "false");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.log_end("t");
    let mut old = Producer::start(&node, "old", TV1, 60_000);
    assert_eq!(old.send("t", "hanging").error_code, 0);
    assert_eq!((last_stable(&mut wire, "t"), wire.log_end("t")), (0, 1));
    let hanging = DescribeProducersRequest {
        topics: vec![TopicRequest {
            name: "t".into(),
            partition_indexes: vec![0],
        }],
        ..Default::default()
    };
    let response = wire.call(&hanging, 0);
    let producers = &response.topics[0].partitions[0].active_producers;
    assert_eq!(producers[0].producer_id, old.id);
    assert_eq!(producers[0].current_txn_start_offset, 0);
    println!("transactions: 3 refused, 1 hanging");
}

// Sees: transaction.state.log.num.partitions
#[test]
fn a_decided_transaction_is_completed_after_a_crash() {
    let node_dir = fast_rejoining_node().with("transaction.state.log.num.partitions", "1");
    let node_dir = node_dir.with("transaction.state.log.load.buffer.size", "200");
    let mut crashes = 0;
    for (committed_before, name) in [(true, "kept"), (false, "dropped")] {
        let node = node_dir.start();
        let mut wire = Wire::connect(&node.address);
        if committed_before {
            wire.create_topic("t", 1, &[]);
        }
        wire.log_end("t");
        let mut producer = Producer::start(&node, name, TV2, 60_000);
        producer.send_ok("t", name);
        assert_eq!(producer.end(committed_before), 0);
        let state = if committed_before {
            "CompleteCommit"
        } else {
            "CompleteAbort"
        };
        wait_for_state(&mut wire, name, state);
        let (epoch, sequence) = (producer.epoch, 0);
        drop((wire, producer));
        node.kill();
        // Simulate a crash before the markers by removing them and the completion record.
        cut_last_batch(&node_dir.partition_file("t", ".log"));
        cut_last_batch(&node_dir.partition_file("__transaction_state", ".log"));
        let node = node_dir.start();
        let mut wire = Wire::connect(&node.address);
        wire.log_end("t");
        wait_for_state(&mut wire, name, state);
        crashes += 1;
        let all = committed(&mut wire, "t");
        assert_eq!(all, ["kept"], "{epoch} {sequence}");
        assert_eq!(last_stable(&mut wire, "t"), 2 * crashes);
        node.stop();
    }
    println!("transactions: {crashes} crashes between decision and markers");
}

/// Removes the last batch from a segment.
fn cut_last_batch(path: &Path) {
    let bytes = Bytes::from(fs::read(path).expect("a segment"));
    let last = batches(bytes.clone())
        .map_while(Result::ok)
        .last()
        .expect("a batch");
    let length = bytes.len() as u64 - last.bytes().len() as u64;
    let file = OpenOptions::new()
        .write(true)
        .open(path)
        .expect("the segment");
    file.set_len(length).expect("it is cut");
}

// Sees: transaction.max.timeout.ms
#[test]
fn an_open_transaction_ends_after_its_timeout() {
    let node_dir = NodeDir::new()
        .with("transaction.max.timeout.ms", "30000")
        .with(
            "transaction.abort.timed.out.transaction.cleanup.interval.ms",
            "50",
        )
        .with("transaction.state.log.num.partitions", "1")
        .with("transaction.state.log.segment.bytes", "1048576");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    let mut producer = Producer::start(&node, "slow", TV2, 300);
    let too_long = wire.call(&init_request("slow", 30_001), 5);
    assert_eq!(
        too_long.error_code,
        ErrorCode::InvalidTransactionTimeout.code()
    );
    producer.send_ok("t", "late");
    wait_for_state(&mut wire, "slow", "CompleteAbort");
    assert_eq!(last_stable(&mut wire, "t"), 2);
    assert_eq!(committed(&mut wire, "t"), [""; 0]);
    let fenced = producer.send("t", "zombie");
    assert_eq!(fenced.error_code, ErrorCode::InvalidProducerEpoch.code());
    assert_ne!(producer.end(true), 0);
    println!("transactions: 1 timeout");
}

// Sees: transactional.id.expiration.ms, transaction.remove.expired.transaction.cleanup.interval.ms
#[test]
fn an_unused_transactional_id_expires() {
    let node_dir = NodeDir::new()
        .with("transactional.id.expiration.ms", "300")
        .with(
            "transaction.remove.expired.transaction.cleanup.interval.ms",
            "50",
        );
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    let producer = Producer::start(&node, "once", TV2, 60_000);
    wait_for_state(&mut wire, "once", "Some(TransactionalIdNotFound)");
    let all = ListTransactionsRequest {
        duration_filter: -1,
        ..Default::default()
    };
    assert_eq!(wire.call(&all, 1).transaction_states, []);
    let again = Producer::start(&node, "once", TV2, 60_000);
    assert!((again.id, again.epoch) != (producer.id, producer.epoch));
    println!("transactions: 1 id forgotten");
}

#[test]
fn a_hanging_transaction_is_found_and_aborted_by_the_tool() {
    let node_dir = NodeDir::new().with("transaction.partition.verification.enable", "false");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    let mut hanging = Producer::start(&node, "hangs", TV1, 60_000);
    assert_eq!(hanging.send("t", "nobody ends this").error_code, 0);
    let mut open = Producer::start(&node, "open", TV2, 60_000);
    open.send_ok("t", "somebody ends this");
    let run = |line: &str| {
        let args: Vec<&str> = line.split(' ').collect();
        let (status, out, err) = tool(&node, "kafka-transactions", &args);
        let cells = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let rows: Vec<String> = out.lines().skip(1).map(cells).collect();
        (status, rows, err)
    };
    let (status, rows, _) = run("list");
    let listed = [
        format!("hangs 1 {} Empty", hanging.id),
        format!("open 1 {} Ongoing", open.id),
    ];
    assert_eq!(status, 0);
    assert!(
        rows.len() == 2 && listed.iter().all(|row| rows.contains(row)),
        "{rows:?}"
    );
    let (_, rows, _) = run("list --transactional-id-pattern o.*");
    assert_eq!(rows, [listed[1].clone()]);
    // As in Kafka, a transaction that never started is treated as very old.
    assert_eq!(run("list --duration-filter 3600000").1, [listed[0].clone()]);
    let (_, rows, _) = run("describe --transactional-id open");
    let prefix = format!("1 open {} {} Ongoing 60000 ", open.id, open.epoch);
    assert!(
        rows[0].starts_with(&prefix) && rows[0].ends_with(" t-0"),
        "{rows:?}"
    );
    let (status, _, err) = run("describe --transactional-id nobody");
    assert!(
        status == 1 && err.contains("failed because the ID could not be found"),
        "{err}"
    );
    // Only a transaction that no coordinator will complete is hanging.
    let search = "find-hanging --topic t --max-transaction-timeout 0";
    let rows = eventually("a hanging transaction", || {
        let (_, rows, _) = run(search);
        (!rows.is_empty()).then_some(rows)
    });
    let row = format!("t 0 {} 0 -1 0 ", hanging.id);
    assert!(rows.len() == 1 && rows[0].starts_with(&row), "{rows:?}");
    let (_, rows, _) = run("describe-producers --topic t --partition 0");
    assert_eq!(rows.len(), 2);
    let (status, _, err) = run("abort --topic t --partition 0 --start-offset 7");
    assert!(
        status == 1 && err.contains("Could not find any open transactions"),
        "{err}"
    );
    let (status, _, err) = run("abort --topic t --partition 0 --start-offset 0");
    assert_eq!((status, err.as_str()), (0, ""));
    assert_eq!(run(search).1, [""; 0]);
    assert_eq!(last_stable(&mut wire, "t"), 1);
    let (status, _, err) = run("forceTerminateTransaction --transactionalId open");
    assert_eq!(status, 0, "{err}");
    eventually("an end", || {
        (last_stable(&mut wire, "t") == 4).then_some(())
    });
    assert_ne!(open.end(true), 0);
    assert_eq!(committed(&mut wire, "t"), [""; 0]);
    println!("transactions: 1 hanging found and aborted, 1 terminated, by the tool");
}

/// Returns the producer ids in the state of partition 0.
fn active_producers(wire: &mut Wire, topic: &str) -> Vec<i64> {
    let request = DescribeProducersRequest {
        topics: vec![TopicRequest {
            name: Str::copy(topic),
            partition_indexes: vec![0],
        }],
        ..Default::default()
    };
    let response = wire.call(&request, 0);
    let producers = &response.topics[0].partitions[0].active_producers;
    producers
        .iter()
        .map(|producer| producer.producer_id)
        .collect()
}

// Sees: producer.id.expiration.ms, producer.id.expiration.check.interval.ms
#[test]
fn an_idle_producer_expires_unless_it_has_an_open_transaction() {
    let node_dir = NodeDir::new()
        .with("producer.id.expiration.ms", "300")
        .with("producer.id.expiration.check.interval.ms", "50");
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("t", 1, &[]);
    let mut silent = Producer::start(&node, "silent", TV2, 60_000);
    silent.send_ok("t", "ended");
    assert_eq!(silent.end(true), 0);
    let mut open = Producer::start(&node, "open", TV2, 60_000);
    open.send_ok("t", "open");
    eventually("one is forgotten", || {
        (active_producers(&mut wire, "t") == [open.id]).then_some(())
    });
    // The expired producer continues like a new one, and the other completes its open transaction.
    silent.send_ok("t", "again");
    assert_eq!((silent.end(true), open.end(true)), (0, 0));
    wait_for_state(&mut wire, "silent", "CompleteCommit");
    wait_for_state(&mut wire, "open", "CompleteCommit");
    eventually("all are forgotten", || {
        active_producers(&mut wire, "t").is_empty().then_some(())
    });
    assert_eq!(committed(&mut wire, "t"), ["ended", "open", "again"]);
    println!("transactions: 2 silent producers forgotten");
}

// Sees: transaction.two.phase.commit.enable, unstable.api.versions.enable
#[test]
fn a_two_phase_transaction_has_no_timeout() {
    let node_dir = NodeDir::new()
        .with("unstable.api.versions.enable", "true")
        .with("transaction.two.phase.commit.enable", "true");
    let node = node_dir.start();
    let mut producer = Producer::start(&node, "two-phases", TV2, 60_000);
    let mut init = |enable2_pc| {
        let request = InitProducerIdRequest {
            transactional_id: Some("two-phases".into()),
            transaction_timeout_ms: 0,
            enable2_pc,
            ..Default::default()
        };
        producer.coordinator.call(&request, 6).error_code
    };
    assert_eq!(init(false), ErrorCode::InvalidTransactionTimeout.code());
    assert_eq!(init(true), 0);
}
