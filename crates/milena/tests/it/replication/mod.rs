//! Tests a fully replicated cluster of three: acknowledged records survive leader failures, others are truncated, and
//! the replicas end up byte-identical.

pub mod cluster;
mod disks;
mod elections;
mod eligible;
mod follower_fetching;
mod moves;
pub mod network;
mod readiness;
pub mod records;
mod shards;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;
use std::time::Duration;

use cluster::{Client, Cluster};
use records::{Writer, batch, numbers, produce};

use crate::cluster::until;
use crate::wire::Wire;

const PARTITIONS: i32 = 3;
/// One writer per partition, and their progress.
struct Workload {
    acked: Vec<Arc<AtomicI64>>,
    is_stopped: Arc<AtomicBool>,
    threads: Vec<thread::JoinHandle<u32>>,
}

impl Workload {
    fn start(client: &Client, topic: &'static str, pause: Duration) -> Workload {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let count = |_| Arc::new(AtomicI64::new(0));
        let acked: Vec<_> = (0..PARTITIONS).map(count).collect();
        let writers = (0..PARTITIONS).zip(&acked).map(|(partition, acked)| {
            let writer = Writer {
                client: client.clone(),
                topic,
                partition,
                acked: acked.clone(),
                is_stopped: is_stopped.clone(),
                pause,
            };
            thread::spawn(|| writer.run())
        });
        let threads = writers.collect();
        Workload {
            acked,
            is_stopped,
            threads,
        }
    }

    fn counts(&self) -> Vec<i64> {
        let counts = self.acked.iter().map(|a| a.load(Ordering::Acquire));
        counts.collect()
    }

    /// Stops the writers and returns the number of retried batches. `counts` keeps the acknowledged totals.
    fn stop(&mut self) -> u32 {
        self.is_stopped.store(true, Ordering::Release);
        let ended = self.threads.drain(..).map(|thread| thread.join());
        ended.map(|resent| resent.expect("it wrote on")).sum()
    }
}

/// Checks that all replicas are identical and hold each acknowledged record once, in order. Returns the record count.
fn assert_kept_once(cluster: &Cluster, topic: &str, acked: &[i64]) -> i64 {
    for (partition, acked) in (0..).zip(acked) {
        let first = cluster.log(1, topic, partition);
        for other in [2, 3] {
            let same = cluster.log(other, topic, partition) == first;
            assert!(same, "partition {partition} differs at node {other}");
        }
        let found = numbers(first);
        let all: Vec<i64> = (0..*acked).collect();
        let differs = || {
            found
                .iter()
                .zip(&all)
                .find(|(found, expected)| found != expected)
        };
        assert!(
            found == all,
            "partition {partition}: {} of {acked}, {:?}",
            found.len(),
            differs()
        );
    }
    acked.iter().sum()
}

const NO_PRODUCER: (i64, i16) = (-1, -1);
const NOT_ENOUGH_REPLICAS: i16 = 19;

/// Produces to the current leader of the topic's partition 0 and returns the error code.
fn write(client: &Client, topic: &str, first: i64, count: i64, acks: i16) -> i16 {
    const NOT_LEADER_OR_FOLLOWER: i16 = 6;
    // Another node may name the new leader before that one has applied its election.
    until("a leader that accepts its role", || {
        let (_, leader) = client.leader(topic, 0)?;
        let code = write_at(&leader, topic, first, count, acks);
        (code != NOT_LEADER_OR_FOLLOWER).then_some(code)
    })
}

fn write_at(leader: &str, topic: &str, first: i64, count: i64, acks: i16) -> i16 {
    let request = produce(topic, 0, &batch(NO_PRODUCER, first, count), acks);
    let response = Wire::connect(leader).call(&request, 9);
    response.responses[0].partition_responses[0].error_code
}

fn in_sync(client: &Client, topic: &str) -> usize {
    let (partitions, _) = until("the topic", || client.topic(topic));
    partitions[0].isr_nodes.len()
}

/// Records reach only the leader, which then dies. They are never readable, and are truncated when it returns.
/// Meanwhile its follower rejects writes that need two replicas.
// Sees: topic:min.insync.replicas
#[test]
fn records_that_only_the_failed_leader_had_are_truncated() {
    let (diverged, replicated) = ("parted", "both");
    // The paused follower stays in sync even on a slow machine. The killed leader's session ends when its port refuses
    // connections.
    let mut cluster = Cluster::start_with(&[
        ("broker.session.timeout.ms", "15000"),
        ("replica.lag.time.max.ms", "30000"),
    ]);
    let client = cluster.client();
    client.create_topic(diverged, &[&[1, 2]], 1);
    client.create_topic(replicated, &[&[1, 2]], 2);
    assert_eq!(write(&client, replicated, 0, 10, -1), 0);
    let committed = 100;
    assert_eq!(write(&client, diverged, 0, committed, -1), 0);
    let leader = cluster.node(1).address.clone();
    cluster.node(2).pause();
    // The pending fetch may still replicate the first batch. The paused follower sends no further fetch.
    assert_eq!(write_at(&leader, diverged, 400, 1, 1), 0);
    assert_eq!(write_at(&leader, diverged, 500, 50, 1), 0);
    let end = Wire::connect(&leader).list_offset(diverged, 0, -1);
    assert_eq!(
        (end.0, end.2),
        (0, committed),
        "no consumer may read further"
    );
    cluster.kill(1);
    cluster.node(2).resume();
    for topic in [diverged, replicated] {
        until("the follower leads", || {
            let (error, ..) = Wire::connect(&cluster.node(2).address).list_offset(topic, 0, -2);
            (error == 0).then_some(())
        });
    }
    assert_eq!(write(&client, replicated, 10, 10, -1), NOT_ENOUGH_REPLICAS);
    assert_eq!(write(&client, diverged, 1000, 70, -1), 0);
    cluster.restart(1);
    until("in sync again", || client.all_in_sync(diverged));
    until("in sync again", || client.all_in_sync(replicated));
    assert_eq!(write(&client, replicated, 10, 10, -1), 0);
    cluster.kill_all();
    assert!(
        cluster.node_dirs[0]
            .log()
            .contains("truncated to the offset where")
    );
    for topic in [diverged, replicated] {
        assert!(
            cluster.log(1, topic, 0) == cluster.log(2, topic, 0),
            "{topic} differs"
        );
    }
    let mut retained = numbers(cluster.log(2, diverged, 0));
    retained.retain(|number| *number != 400);
    let acknowledged: Vec<i64> = (0..100).chain(1000..1070).collect();
    assert_eq!(retained, acknowledged);
    let all: Vec<i64> = (0..20).collect();
    assert_eq!(numbers(cluster.log(2, replicated, 0)), all);
    println!(
        "50 records of a lone leader truncated, 170 + 20 acknowledged ones kept by both replicas"
    );
}
