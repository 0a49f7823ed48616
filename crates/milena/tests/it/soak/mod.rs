//! A soak test that runs all workloads together with shortened expiry times. Under the load, resource usage and latency
//! must not drift. Afterwards, no acknowledged record may be missing, and memory, open files and disk usage must be back
//! at their baseline. `cargo xtask soak` runs it.

mod archive;
mod drift;
mod faults;
mod nodes;
mod stream;
mod table;
mod usage;
mod warm_up;
mod workloads;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use milena_base::Prng;
use milena_protocol::{ListGroupsRequest, ListTransactionsRequest};

use crate::replication::cluster::Client;
use crate::transactional::eventually;
use drift::Window;
use faults::{Faults, Restarts};
use nodes::Nodes;
use stream::Stream;
use usage::Sample;
use workloads::{FEED, WORKLOADS, Workload};

/// Makes all state expire and segments roll within minutes.
const SHORT_EXPIRY_KEYS: &[(&str, &str)] = &[
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.consumer.min.session.timeout.ms", "6000"),
    ("group.consumer.session.timeout.ms", "8000"),
    ("offsets.topic.num.partitions", "2"),
    ("offsets.topic.segment.bytes", "1048576"),
    ("offsets.retention.minutes", "1"),
    ("offsets.retention.check.interval.ms", "10000"),
    ("transaction.state.log.segment.bytes", "1048576"),
    ("transactional.id.expiration.ms", "60000"),
    (
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        "10000",
    ),
    (
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        "5000",
    ),
    ("producer.id.expiration.ms", "60000"),
    ("producer.id.expiration.check.interval.ms", "10000"),
    ("connections.max.idle.ms", "30000"),
    ("max.incremental.fetch.session.cache.slots", "200"),
    ("log.initial.task.delay.ms", "1000"),
    ("log.retention.check.interval.ms", "5000"),
    ("log.segment.delete.delay.ms", "5000"),
    ("log.cleaner.backoff.ms", "2000"),
    ("log.cleaner.delete.retention.ms", "10000"),
    ("log.cleaner.min.cleanable.ratio", "0.2"),
    ("metadata.log.max.snapshot.interval.ms", "30000"),
    ("metadata.log.max.record.bytes.between.snapshots", "100000"),
    ("metadata.max.retention.bytes", "500000"),
    ("metadata.max.retention.ms", "60000"),
    ("remote.log.manager.task.interval.ms", "1000"),
    ("rlmm.config.remote.log.metadata.topic.num.partitions", "2"),
];
/// The soak damages no file, so whatever this scan finds is a false alarm.
const FAST_SCAN_KEYS: &[(&str, &str)] = &[("log.scan.interval.ms", "1000")];
/// The time for all state to expire and for deleted files to be removed.
const EXPIRY: Duration = Duration::from_secs(150);
const REMOVAL: Duration = Duration::from_secs(30);
/// The interval between faults in a cluster.
const FAULT_EVERY: Duration = Duration::from_mins(1);

const WINDOW: Duration = Duration::from_secs(10);

#[test]
#[ignore = "long: cargo xtask soak"]
fn transient_clients_leak_no_resources() {
    let count = env_number("MILENA_SOAK_NODES", 1);
    let duration = Duration::from_secs(60 * env_number("MILENA_SOAK_MINUTES", 4));
    let bucket = milena_testkit::temp_dir();
    let url = format!("file://{}", bucket.path().display());
    let store = [("remote.storage.url", url.as_str())];
    let mut nodes = Nodes::start(count, &[SHORT_EXPIRY_KEYS, FAST_SCAN_KEYS, &store].concat());
    let client = nodes.client();
    stream::create(&client, count);
    workloads::prepare(&client, count);
    archive::create(&client, count);
    table::create(&client, count);
    let mut table = table::Table::default();
    let early = load(&mut nodes, duration, &mut table);
    println!("soak: the load has ended; waiting {EXPIRY:?} for all that expires");
    thread::sleep(EXPIRY);
    table.check(&client);
    archive::check(&client, bucket.path());
    assert_nothing_is_listed(&client);
    for topic in [stream::TOPIC, FEED, table::TOPIC, archive::TOPIC] {
        workloads::delete(&client, topic).expect("the topic is deleted");
    }
    thread::sleep(REMOVAL);
    nodes.assert_no_damage_is_reported();
    let late = Sample::of_all(&nodes);
    let grown = early.iter().filter_map(|(id, early)| {
        println!("node {id}\n  early   {early:?}\n  settled {:?}", late[id]);
        late[id]
            .grown_since(early)
            .map(|description| format!("node {id}: {description}"))
    });
    let grown: Vec<String> = grown.collect();
    assert!(grown.is_empty(), "it is not back: {grown:#?}");
    eventually("the deleted topic leaves the bucket", || {
        (archive::segments_in(bucket.path()) == 0).then_some(())
    });
}

fn env_number(key: &str, default: u64) -> u64 {
    std::env::var(key).map_or(default, |text| text.parse().expect("a number"))
}

/// Stops the clients even if a check fails, because their scope waits for them.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs all clients, and returns the usage at the halfway point.
fn load(nodes: &mut Nodes, duration: Duration, table: &mut table::Table) -> BTreeMap<i32, Sample> {
    let client = &nodes.client();
    let is_stopped = &AtomicBool::new(false);
    let stream = &Stream::default();
    let rate = env_number("MILENA_SOAK_RATE", 500) as u32;
    thread::scope(|scope| {
        let stop = StopOnDrop(is_stopped);
        scope.spawn(move || table.write(client, is_stopped));
        scope.spawn(move || stream.run(client, stream::TOPIC, rate, is_stopped));
        scope.spawn(move || {
            Stream::default().run(
                client,
                archive::TOPIC,
                archive::RECORDS_PER_SECOND,
                is_stopped,
            )
        });
        let threads = WORKLOADS
            .iter()
            .map(|workload| scope.spawn(move || repeat(client, workload, is_stopped)));
        let threads: Vec<_> = threads.collect();
        // A fault changes the latency and the nodes' shares of the load, so a run has either faults or that check.
        let early = match nodes {
            Nodes::One { .. } => check_drift(nodes, duration, stream),
            Nodes::Three(_) => inject_faults(nodes, duration, stream),
        };
        drop(stop);
        for (workload, count) in WORKLOADS.iter().zip(threads) {
            let (completed, failed) = count.join().expect("they come and go");
            println!(
                "soak: {completed} times, and {failed} in vain: {}",
                workload.description
            );
            assert!(completed > 3, "{}: {completed} times", workload.description);
        }
        println!(
            "soak: the stream has delivered {} records",
            stream.delivered()
        );
        early
    })
}

fn check_drift(nodes: &Nodes, duration: Duration, stream: &Stream) -> BTreeMap<i32, Sample> {
    let windows_in = |time: Duration| (time.as_secs() / WINDOW.as_secs()) as usize;
    let mut windows = Vec::new();
    for _ in 0..windows_in(duration) {
        thread::sleep(WINDOW);
        let window = Window {
            usage: Sample::of_all(nodes)[&1],
            p999: stream.take_p999(),
        };
        println!("  {window:?}");
        windows.push(window);
    }
    // The state grows until its oldest entries expire.
    let warm_up = windows_in(EXPIRY.max(duration / 4));
    let steady = windows.get(warm_up..).unwrap_or_default();
    if steady.len() < drift::WINDOWS_MIN {
        println!("soak: drift is NOT CHECKED in a run of under 4 minutes");
    } else {
        let drifted = drift::find(steady);
        assert!(drifted.is_empty(), "drift: {drifted:#?}");
    }
    BTreeMap::from([(1, windows[windows.len() / 2].usage)])
}

/// Only the first half restarts nodes. A new process has not yet reached its usual size, and has lost what its
/// predecessor had leaked, so both samples must come from the same warm processes.
fn inject_faults(nodes: &mut Nodes, duration: Duration, stream: &Stream) -> BTreeMap<i32, Sample> {
    let mut prng = Prng::new(env_number("MILENA_SOAK_SEED", 1));
    let mut faults = Faults::default();
    let mut run_half = |nodes: &mut Nodes, restarts: Restarts| {
        let end = Instant::now() + duration / 2;
        while let Nodes::Three(cluster) = nodes
            && Instant::now() < end
        {
            thread::sleep(FAULT_EVERY.min(end - Instant::now()));
            faults.inject(restarts, &mut prng, cluster, stream);
        }
    };

    run_half(nodes, Restarts::Allowed);
    // The state grows until its oldest entries expire.
    warm_up::rotate_leaders(&nodes.client(), EXPIRY);
    let early = Sample::of_all(nodes);
    run_half(nodes, Restarts::Forbidden);
    println!("soak: {}", faults.summary());
    early
}

/// Repeats a visit, and returns how often it completed and how often a node was unavailable.
fn repeat(client: &Client, workload: &Workload, is_stopped: &AtomicBool) -> (u64, u64) {
    let (mut completed, mut failed) = (0, 0);
    while !is_stopped.load(Ordering::Relaxed) {
        match (workload.run)(client, completed + failed) {
            Some(()) => completed += 1,
            None => failed += 1,
        }
        thread::sleep(workload.pause);
    }
    (completed, failed)
}

/// Checks that all groups and transactional ids have expired.
fn assert_nothing_is_listed(client: &Client) {
    let mut remaining = Vec::new();
    for mut wire in client.all() {
        let groups = eventually("the groups", || {
            let response = wire.call(&ListGroupsRequest::default(), 5);
            (response.error_code == 0).then_some(response.groups)
        });
        let transactions = eventually("the transactions", || {
            let request = ListTransactionsRequest {
                duration_filter: -1,
                ..Default::default()
            };
            let response = wire.call(&request, 1);
            (response.error_code == 0).then_some(response.transaction_states)
        });
        remaining.extend(groups.into_iter().map(|group| group.group_id));
        remaining.extend(
            transactions
                .into_iter()
                .map(|transaction| transaction.transactional_id),
        );
    }
    assert!(
        remaining.is_empty(),
        "{} are left: {:?}",
        remaining.len(),
        remaining[0]
    );
}
