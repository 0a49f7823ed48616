//! Tests crash recovery: a torn segment is truncated to its last complete batch, and lost indexes are rebuilt.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use milena_protocol::MetadataRequest;
use milena_records::Codec;
use milena_testkit::layout;

use crate::node::{NodeDir, TIMEOUT};
use crate::wire::{Wire, batch};

const NOW: i64 = 1_700_000_000_000;

/// Twenty batches of two records, a second apart.
fn fill(wire: &mut Wire) {
    wire.create_topic("kept", 1, &[]);
    for index in 0..20 {
        let values: [&[u8]; 2] = [&[b'v'; 5000], b"two"];
        let records = batch(&values, NOW + index * 1000, Codec::NONE);
        let response = wire.produce("kept", records, -1);
        assert_eq!((response.error_code, response.base_offset), (0, 2 * index));
    }
}

fn assert_intact(wire: &mut Wire) {
    assert_eq!(wire.log_end("kept"), 40);
    for index in [0, 7, 19] {
        let found = wire.list_offset("kept", 0, NOW + index * 1000);
        assert_eq!(found, (0, NOW + index * 1000, 2 * index));
    }
    let next = batch(&[b"next"], NOW, Codec::NONE);
    let response = wire.produce("kept", next, -1);
    assert_eq!((response.error_code, response.base_offset), (0, 40));
}

#[test]
fn a_torn_segment_is_cut_back_to_what_was_acknowledged() {
    let torn = batch(&[&[b't'; 3000]], NOW, Codec::NONE);
    let mut flipped = torn.to_vec();
    let inside_value = layout::RECORDS + 39;
    flipped[inside_value] ^= 1;
    // A batch's first bytes, a batch without its last byte, one with a flipped bit, a page of zeros.
    let tails = [
        torn[..30].to_vec(),
        torn[..torn.len() - 1].to_vec(),
        flipped,
        vec![0; 4096],
    ];
    for tail in &tails {
        let node_dir = NodeDir::new();
        let node = node_dir.start();
        fill(&mut Wire::connect(&node.address));
        node.kill();
        let segment = node_dir.partition_file("kept", ".log");
        let before = fs::metadata(&segment).unwrap().len();
        let mut file = OpenOptions::new().append(true).open(&segment).unwrap();
        file.write_all(tail).unwrap();
        let node = node_dir.start();
        let mut wire = Wire::connect(&node.address);
        assert_eq!(wire.log_end("kept"), 40);
        assert_eq!(fs::metadata(&segment).unwrap().len(), before);
        assert_intact(&mut wire);
        node.stop();
    }
    println!("recovery: {} torn tails", tails.len());
}

#[test]
fn lost_indexes_are_rebuilt() {
    let mut cases = 0;
    for clean in [true, false] {
        for suffix in [".index", ".timeindex"] {
            let node_dir = NodeDir::new();
            let node = node_dir.start();
            fill(&mut Wire::connect(&node.address));
            if clean {
                node.stop();
            } else {
                node.kill();
            }
            let index = node_dir.partition_file("kept", suffix);
            fs::remove_file(&index).unwrap();
            let node = node_dir.start();
            assert_intact(&mut Wire::connect(&node.address));
            node.stop();
            assert!(
                fs::metadata(&index).unwrap().len() > 0,
                "{suffix} is there again"
            );
            cases += 1;
        }
    }
    println!("recovery: {cases} lost indexes");
}

/// After startup, logs are opened on first access, and the rest shortly afterwards. A stop or kill at any point loses
/// nothing.
#[test]
fn logs_that_are_not_yet_opened_survive_later_events() {
    let node_dir = NodeDir::new();
    let topics = ["first", "second", "third"];
    let mut end_offsets = [0; 3];
    let mut starts = 0;
    for (clean, waits) in [(true, false), (false, false), (true, true), (false, true)] {
        for index in 0..topics.len() {
            let logged = node_dir.log().len();
            let node = node_dir.start();
            let mut wire = Wire::connect(&node.address);
            if starts == 0 {
                for topic in topics {
                    wire.create_topic(topic, 1, &[]);
                }
            }
            let response = wire.produce(topics[index], batch(&[b"x"], NOW, Codec::NONE), -1);
            assert_eq!(
                (response.error_code, response.base_offset),
                (0, end_offsets[index])
            );
            end_offsets[index] += 1;
            if waits {
                let is_open = || node_dir.log()[logged..].contains("all logs are open");
                node_dir.wait_until(TIMEOUT, "the rest is opened", is_open);
            }
            if clean {
                node.stop();
            } else {
                node.kill();
            }
            starts += 1;
        }
    }
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    assert_eq!(topics.map(|topic| wire.log_end(topic)), end_offsets);
    println!("recovery: {starts} lives of a node with logs that were not asked for");
    node.stop();
}

/// The log of an earlier topic with the same name is set aside even if it is opened lazily.
#[test]
fn a_log_with_another_topic_id_becomes_a_stray() {
    let node_dir = NodeDir::new();
    let node = node_dir.start();
    fill(&mut Wire::connect(&node.address));
    node.stop();
    let identity = node_dir.partition_file("kept", "partition.metadata");
    fs::write(&identity, "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAKg").unwrap();
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    node_dir.wait_until(TIMEOUT, "the partition has a log of its own", || {
        wire.list_offset("kept", 0, -1) == (0, -1, 0)
    });
    let mut dirs = fs::read_dir(node_dir.data()).unwrap();
    let is_stray = |name: &str| name.starts_with("kept-0.") && name.ends_with("-stray");
    assert!(dirs.any(|dir| is_stray(&dir.unwrap().file_name().to_string_lossy())));
    node.stop();
}

#[test]
fn topics_and_configs_outlive_a_kill() {
    let node_dir = NodeDir::new();
    for round in 0..3 {
        let node = node_dir.start();
        let mut wire = Wire::connect(&node.address);
        for earlier in 0..round {
            assert_eq!(wire.log_end(&format!("round-{earlier}")), 1);
        }
        let topic = format!("round-{round}");
        wire.create_topic(&topic, 1, &[]);
        let response = wire.produce(&topic, batch(&[b"x"], NOW, Codec::NONE), -1);
        assert_eq!(response.error_code, 0);
        node.kill();
    }
    println!("recovery: 3 kills");
}

#[test]
fn early_clients_wait_until_the_broker_is_registered() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    drop(listener);
    let listeners = format!("PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:0");
    let node_dir = NodeDir::new()
        .with("listeners", &listeners)
        .with("broker.session.timeout.ms", "1000")
        .with("broker.heartbeat.interval.ms", "200");
    node_dir.start().kill();
    // The controller fences the killed broker before it accepts the new registration.
    let starting = node_dir.spawn();
    let address = format!("127.0.0.1:{port}");
    let deadline = Instant::now() + TIMEOUT;
    while TcpStream::connect(&address).is_err() {
        assert!(Instant::now() < deadline, "the port is closed");
        thread::sleep(Duration::from_millis(5));
    }
    let mut wire = Wire::connect(&address);
    let request = MetadataRequest::default();
    let mut responses = 0;
    let node = thread::scope(|scope| {
        let ready = scope.spawn(|| starting.wait_ready());
        while !ready.is_finished() || responses == 0 {
            let response = wire.call(&request, 12);
            assert_eq!(response.brokers.len(), 1, "answer {responses}");
            responses += 1;
        }
        ready.join().unwrap()
    });
    println!("{responses} answers name the broker");
    node.stop();
}
