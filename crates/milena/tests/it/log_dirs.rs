//! Tests replica moves between a broker's log directories (KIP-113), and cordoned directories (KIP-1066).

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use milena_base::{Prng, Uuid};
use milena_node_dirs::format::InitialControllers;
use milena_protocol::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use milena_protocol::delete_topics_request::DeleteTopicState;
use milena_protocol::describe_log_dirs_response::DescribeLogDirsPartition;
use milena_protocol::{
    AlterReplicaLogDirsRequest, DeleteTopicsRequest, DescribeLogDirsRequest, Str,
};
use milena_records::Codec;

use crate::cluster::{node_dir, static_voters, until};
use crate::node::{Node, NodeDir};
use crate::replication::cluster::Client;
use crate::replication::records::{Writer, numbers};
use crate::wire::{Wire, batch, produce};

const TOPIC: &str = "moved";
const BROKER: i8 = 4;
const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const INVALID_TOPIC: i16 = 17;
const INVALID_REPLICA_ASSIGNMENT: i16 = 39;
const LOG_DIR_NOT_FOUND: i16 = 57;

/// A node with two log directories; the metadata log is in the first.
pub fn two_dirs() -> NodeDir {
    let node_dir = NodeDir::unformatted();
    let (first, second) = (node_dir.data(), second_dir(&node_dir));
    fs::create_dir(&second).expect("a second directory");
    let log_dirs = format!("{},{}", first.display(), second.display());
    let node_dir = node_dir
        .with("log.dirs", &log_dirs)
        .with("metadata.log.dir", &first.display().to_string())
        .with("log.segment.bytes", "1048576")
        .with("replica.fetch.backoff.ms", "50")
        .with("log.segment.delete.delay.ms", "100")
        // A long quota window keeps a move throttled for the whole test.
        .with("alter.log.dirs.replication.quota.window.num", "60")
        .with("alter.log.dirs.replication.quota.window.size.seconds", "5");
    node_dir.format(&Uuid([7; 16]).to_string());
    node_dir
}

pub fn second_dir(node_dir: &NodeDir) -> PathBuf {
    node_dir.path().join("second")
}

/// Requests a partition's move to a directory, and returns the error code.
pub fn alter(address: &str, topic: &str, partition: i32, dir: &Path) -> i16 {
    let request = AlterReplicaLogDirsRequest {
        dirs: vec![AlterReplicaLogDir {
            path: dir.display().to_string().into(),
            topics: vec![AlterReplicaLogDirTopic {
                name: Str::copy(topic),
                partitions: vec![partition],
            }],
        }],
    };
    let response = Wire::connect(address).call(&request, 2);
    response.results[0].partitions[0].error_code
}

/// Describes the topic's partition 0 in a directory, according to the broker.
fn describe_replica(address: &str, topic: &str, dir: &Path) -> Option<DescribeLogDirsPartition> {
    let request = DescribeLogDirsRequest { topics: None };
    let mut response = Wire::connect(address).call(&request, 4);
    let path = dir.display().to_string();
    response.results.retain(|result| *result.log_dir == *path);
    let topics = response.results.remove(0).topics.into_iter();
    let mut partitions = topics
        .filter(|t| *t.name == *topic)
        .flat_map(|t| t.partitions);
    partitions.find(|partition| partition.partition_index == 0)
}

pub fn current_replica_in(address: &str, topic: &str, dir: &Path) -> Option<()> {
    let found = describe_replica(address, topic, dir)?;
    (!found.is_future_key).then_some(())
}

/// The names of a partition's directories, without their unique suffixes.
fn names(dir: &Path, partition: &str) -> Vec<String> {
    let entries = fs::read_dir(dir).expect("it is there");
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut found: Vec<String> = names
        .filter(|name| name.starts_with(partition))
        .map(|name| match name.split_once('.') {
            Some((plain, rest)) => format!("{plain}-{}", rest.rsplit('-').next().unwrap()),
            None => name,
        })
        .collect();
    found.sort();
    found
}

fn log(dir: &Path) -> Vec<u8> {
    let files = fs::read_dir(dir).expect("it is there");
    let mut files: Vec<PathBuf> = files.map(|f| f.unwrap().path()).collect();
    files.retain(|f| f.extension().is_some_and(|e| e == "log"));
    files.sort();
    let bytes = files.iter().map(|f| fs::read(f).expect("it is there"));
    bytes.flatten().collect()
}

/// Moves back and forth during writes, with kills at random times. Nothing is lost or duplicated.
#[test]
fn a_replica_moves_while_it_is_written() {
    const MOVES: usize = 12;
    let node_dir = two_dirs();
    let mut node = node_dir.start();
    let addresses = Arc::new(Mutex::new(vec![Some(node.address.clone())]));
    let client = Client::new(addresses.clone());
    Wire::connect(&node.address).create_topic(TOPIC, 1, &[]);
    let (acked, is_stopped) = (
        Arc::new(AtomicI64::new(0)),
        Arc::new(AtomicBool::new(false)),
    );
    let writer = Writer {
        client,
        topic: TOPIC,
        partition: 0,
        acked: acked.clone(),
        is_stopped: is_stopped.clone(),
        pause: Duration::ZERO,
    };
    let writer = thread::spawn(|| writer.run());
    let mut prng = Prng::new(11);
    let mut kills = 0;
    let dirs = [node_dir.data(), second_dir(&node_dir)];
    for at in 0..MOVES {
        let before = acked.load(Ordering::Acquire);
        until("records between two moves", || {
            (acked.load(Ordering::Acquire) > before + 200).then_some(())
        });
        let is_first = current_replica_in(&node.address, TOPIC, &dirs[0]).is_some();
        let target = &dirs[usize::from(is_first)];
        assert_eq!(alter(&node.address, TOPIC, 0, target), 0);
        if at % 3 > 0 {
            // Kill at any step of the move, or after it.
            thread::sleep(Duration::from_millis(prng.below(200)));
            node.kill();
            kills += 1;
            node = node_dir.start();
            addresses.lock().unwrap()[0] = Some(node.address.clone());
        }
        until("the replica is in its new directory", || {
            current_replica_in(&node.address, TOPIC, target)
        });
    }
    is_stopped.store(true, Ordering::Release);
    writer.join().expect("it wrote on");
    let last = if current_replica_in(&node.address, TOPIC, &dirs[0]).is_some() {
        0
    } else {
        1
    };
    node.stop();
    let all: Vec<i64> = (0..acked.load(Ordering::Acquire)).collect();
    let partition = format!("{TOPIC}-0");
    assert!(
        numbers(log(&dirs[last].join(&partition))) == all,
        "records differ"
    );
    let remaining = names(&dirs[1 - last], &partition);
    assert!(!remaining.contains(&partition), "{remaining:?}");
    println!(
        "{MOVES} moves with {kills} kills under {} records, none lost",
        all.len()
    );
}

const RECORDS: i64 = 80;

/// Produces several segments of records.
fn fill(address: &str, topic: &str) {
    let mut wire = Wire::connect(address);
    let record = vec![b'x'; 100_000];
    for _ in 0..RECORDS {
        let records = batch(&[&record], 1_700_000_000_000, Codec::NONE);
        assert_eq!(wire.produce(topic, records, 1).error_code, 0);
    }
}

fn throttle(node: &Node, rate: Option<&str>) {
    let altered = Wire::connect(&node.address).alter_config(BROKER, "1", RATE, rate);
    assert_eq!(altered.0, 0, "{:?}", altered.1);
}

/// A throttled move reports its progress, survives a kill and a clean shutdown, and is cancelled by a move back or by
/// topic deletion.
// Sees: replica.alter.log.dirs.io.max.bytes.per.second
#[test]
fn a_move_can_be_watched_and_cancelled() {
    let node_dir = two_dirs();
    let mut node = node_dir.start();
    let (first, second) = (node_dir.data(), second_dir(&node_dir));
    Wire::connect(&node.address).create_topic(TOPIC, 1, &[]);
    fill(&node.address, TOPIC);
    throttle(&node, Some("1"));
    let (from, to) = match current_replica_in(&node.address, TOPIC, &first) {
        Some(()) => (&first, &second),
        None => (&second, &first),
    };
    let assert_moving = |node: &Node| {
        until("a copy that is behind", || {
            let copy = describe_replica(&node.address, TOPIC, to)?;
            (copy.is_future_key && copy.partition_size > 0 && copy.offset_lag > 0).then_some(())
        });
        assert!(current_replica_in(&node.address, TOPIC, from).is_some());
    };
    assert_eq!(alter(&node.address, TOPIC, 0, to), 0);
    assert_moving(&node);
    let name = format!("{TOPIC}-0");
    assert_eq!(names(to, &name), [format!("{name}-future")]);
    node.kill();
    node = node_dir.start();
    assert_moving(&node);
    node.stop();
    node = node_dir.start();
    assert_moving(&node);
    // Moving back to the current directory deletes the future replica.
    assert_eq!(alter(&node.address, TOPIC, 0, from), 0);
    assert!(describe_replica(&node.address, TOPIC, to).is_none());
    until("the files are gone", || {
        names(to, &name).is_empty().then_some(())
    });
    assert_eq!(alter(&node.address, TOPIC, 0, to), 0);
    throttle(&node, None);
    until("the move ends without the throttle", || {
        current_replica_in(&node.address, TOPIC, to)
    });
    assert_eq!(Wire::connect(&node.address).log_end(TOPIC), RECORDS);
    // Deleting the topic deletes its future replica.
    throttle(&node, Some("1"));
    assert_eq!(alter(&node.address, TOPIC, 0, from), 0);
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            name: Some(TOPIC.into()),
            ..DeleteTopicState::default()
        }],
        timeout_ms: 10_000,
        ..DeleteTopicsRequest::default()
    };
    let response = Wire::connect(&node.address).call(&request, 6);
    assert_eq!(response.responses[0].error_code, 0);
    until("no directory is left", || {
        let remaining = [names(from, &name), names(to, &name)];
        remaining.concat().is_empty().then_some(())
    });
    node.stop();
}

/// If two replicas are moved concurrently, the second waits for the first.
// Sees: num.replica.alter.log.dirs.threads
#[test]
fn concurrent_moves_are_limited_by_the_thread_count() {
    let node_dir = two_dirs()
        .with("num.replica.alter.log.dirs.threads", "1")
        .with("alter.log.dirs.replication.quota.window.num", "2")
        .with("alter.log.dirs.replication.quota.window.size.seconds", "1");
    let node = node_dir.start();
    let (first, second) = (node_dir.data(), second_dir(&node_dir));
    let address = &node.address;
    let topics = ["before", "after"];
    for topic in topics {
        alter(address, topic, 0, &first);
        Wire::connect(address).create_topic(topic, 1, &[]);
        fill(address, topic);
    }
    throttle(&node, Some("8000000"));
    for topic in topics {
        assert_eq!(alter(address, topic, 0, &second), 0);
    }
    until("both are moved", || {
        let after = describe_replica(address, topics[1], &second)?;
        let before = describe_replica(address, topics[0], &second)?;
        let is_complete = !before.is_future_key || before.offset_lag == 0;
        assert!(
            after.partition_size == 0 || is_complete,
            "{before:?}, {after:?}"
        );
        (!after.is_future_key).then_some(())
    });
    node.stop();
}

// Sees: cordoned.log.dirs
#[test]
fn directories_are_chosen_and_refused() {
    let node_dir = two_dirs();
    let node = node_dir.start();
    let (first, second) = (node_dir.data(), second_dir(&node_dir));
    let address = &node.address;
    // A partition that does not exist yet is created in the requested directory.
    for (topic, dir) in [
        ("a", &second),
        ("b", &second),
        ("c", &second),
        ("d", &first),
    ] {
        assert_eq!(alter(address, topic, 0, dir), UNKNOWN_TOPIC_OR_PARTITION);
        Wire::connect(address).create_topic(topic, 1, &[]);
        assert!(current_replica_in(address, topic, dir).is_some(), "{topic}");
        assert_eq!(alter(address, topic, 0, dir), 0);
    }
    let long = "t".repeat(249);
    assert_eq!(alter(address, &long, 0, &second), INVALID_TOPIC);
    let unknown_dir = node_dir.path().join("nowhere");
    assert_eq!(alter(address, "a", 0, &unknown_dir), LOG_DIR_NOT_FOUND);
    // A cordoned directory receives no new replicas.
    let cordon = |value: &str| {
        let key = "cordoned.log.dirs";
        let altered = Wire::connect(address).alter_config(BROKER, "1", key, Some(value));
        assert_eq!(altered.0, 0, "{:?}", altered.1);
    };
    cordon(&first.display().to_string());
    let is_cordoned = || {
        let request = DescribeLogDirsRequest { topics: None };
        let response = Wire::connect(address).call(&request, 5);
        let cordoned = response.results.iter().filter(|dir| dir.is_cordoned);
        cordoned.count()
    };
    until("one is cordoned", || (is_cordoned() == 1).then_some(()));
    assert_eq!(alter(address, "a", 0, &first), INVALID_REPLICA_ASSIGNMENT);
    for topic in ["e", "f", "g"] {
        Wire::connect(address).create_topic(topic, 1, &[]);
        assert!(
            current_replica_in(address, topic, &second).is_some(),
            "{topic}"
        );
    }
    cordon("*");
    until("both are cordoned", || (is_cordoned() == 2).then_some(()));
    node.stop();
}

/// A broker exits if it cannot report a failed directory, because it would remain the leader of lost partitions. It
/// also exits if it cannot start serving in time.
// Sees: log.dir.failure.timeout.ms, server.max.startup.time.ms
#[test]
fn a_broker_exits_if_it_cannot_reach_a_controller_in_time() {
    let ports = milena_testkit::free_ports::<1>();
    let voters = static_voters(&ports);
    let member = |id: usize, roles: &str| {
        let node_dir = node_dir(id, roles, &ports).with("controller.quorum.voters", &voters);
        let second = second_dir(&node_dir);
        fs::create_dir(&second).expect("a second directory");
        let first = node_dir.data().display().to_string();
        let log_dirs = format!("{first},{}", second.display());
        let node_dir = node_dir
            .with("metadata.log.dir", &first)
            .with("log.dirs", &log_dirs)
            .with("log.segment.bytes", "1048576");
        node_dir.format_with(&Uuid([7; 16]).to_string(), InitialControllers::Unspecified);
        node_dir
    };
    let (controller_dir, broker_dir) = (member(1, "controller"), member(2, "broker"));
    let broker_dir = broker_dir.with("log.dir.failure.timeout.ms", "500");
    let (controller, broker) = (controller_dir.spawn(), broker_dir.spawn());
    let controller = controller.wait_ready();
    let mut broker = broker.wait_ready();
    let lost = second_dir(&broker_dir);
    alter(&broker.address, TOPIC, 0, &lost);
    Wire::connect(&broker.address).create_topic(TOPIC, 1, &[]);
    assert!(current_replica_in(&broker.address, TOPIC, &lost).is_some());
    controller.kill();
    fs::remove_dir_all(&lost).expect("it is removed");
    let record = vec![b'x'; 600_000];
    let request = produce(TOPIC, batch(&[&record], 1_700_000_000_000, Codec::NONE), 1);
    until("the node is told to stop", || {
        let wire = Wire::try_connect(&broker.address);
        drop(wire.and_then(|mut wire| wire.try_call(&request, 9)));
        let key = "log.dir.failure.timeout.ms";
        broker_dir.log().contains(key).then_some(())
    });
    assert!(!broker.exited_cleanly());
    let late = member(3, "broker").with("server.max.startup.time.ms", "300");
    let output = late.start_expecting_failure();
    assert!(output.contains("server.max.startup.time.ms"), "{output}");
}
