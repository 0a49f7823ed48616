//! A soak test that runs all workloads together with shortened expiry times. Afterwards, no acknowledged record may be
//! missing, and memory, open files and disk usage must be back at their baseline. `cargo xtask soak` runs it.

mod left;
mod table;
mod visits;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use milena_base::Prng;
use milena_protocol::{ListGroupsRequest, ListTransactionsRequest};

use crate::history::faults::Faults;
use crate::history::nodes::Nodes;
use crate::history::{self, Plan, World, number};
use crate::replication::cluster::Client;
use crate::transactional::{TV2, eventually};
use left::Sample;
use visits::{FEED, WORKLOADS, Workload};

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
];
/// The time for all state to expire and for deleted files to be removed.
const EXPIRY: Duration = Duration::from_secs(150);
const REMOVAL: Duration = Duration::from_secs(30);
/// The interval between faults in a cluster.
const FAULT_EVERY: Duration = Duration::from_secs(60);

#[test]
#[ignore = "long: cargo xtask soak"]
fn what_comes_and_goes_leaves_nothing_behind() {
    let count = number("MILENA_SOAK_NODES", 1);
    let span = Duration::from_secs(60 * number("MILENA_SOAK_MINUTES", 4));
    let mut nodes = Nodes::start(count, SHORT_EXPIRY_KEYS);
    let client = nodes.client();
    nodes.create_topic(&client);
    visits::prepare(&client, count);
    table::create(&client, count);
    let plan = Plan {
        seed: number("MILENA_SOAK_SEED", 1),
        versions: TV2,
        pause: Duration::from_millis(20),
    };
    let (mut early, mut kept) = (BTreeMap::new(), table::Table::default());
    let ops = history::run(&plan, &mut nodes, |world, nodes, prng| {
        early = load(world, nodes, span, prng, &mut kept);
    });
    history::judge(&ops, "soak");
    drop(ops);
    println!("soak: the load has ended; waiting {EXPIRY:?} for all that expires");
    thread::sleep(EXPIRY);
    kept.check(&client);
    nothing_is_listed(&client);
    for topic in [history::TOPIC, FEED, table::TOPIC] {
        visits::delete(&client, topic).expect("the topic is deleted");
    }
    thread::sleep(REMOVAL);
    let late = Sample::of_all(&nodes);
    let grown = early.iter().filter_map(|(id, early)| {
        println!("node {id}\n  early   {early:?}\n  settled {:?}", late[id]);
        late[id]
            .grown_since(early)
            .map(|what| format!("node {id}: {what}"))
    });
    let grown: Vec<String> = grown.collect();
    assert!(grown.is_empty(), "it is not back: {grown:#?}");
}

/// Runs all clients while a cluster's nodes are killed, stopped and paused. Returns the usage at the halfway point.
fn load(
    world: &World,
    nodes: &mut Nodes,
    span: Duration,
    mut prng: Prng,
    kept: &mut table::Table,
) -> BTreeMap<i32, Sample> {
    let client = &world.client;
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        let over = &over;
        scope.spawn(move || kept.write(client, over));
        let visiting = WORKLOADS
            .iter()
            .map(|visit| scope.spawn(move || come_and_go(client, visit, over)));
        let visiting: Vec<_> = visiting.collect();
        let mut met = Faults::default();
        let mut half = |nodes: &mut Nodes| {
            let end = Instant::now() + span / 2;
            while Instant::now() < end {
                thread::sleep(FAULT_EVERY.min(end - Instant::now()));
                if nodes.node_dirs().len() > 1 {
                    met.one(&mut prng, nodes, world);
                }
            }
        };
        half(nodes);
        let early = Sample::of_all(nodes);
        half(nodes);
        over.store(true, Ordering::Relaxed);
        for (visit, count) in WORKLOADS.iter().zip(visiting) {
            let (done, in_vain) = count.join().expect("they come and go");
            println!("soak: {done} times, and {in_vain} in vain: {}", visit.what);
            assert!(done > 3, "{}: {done} times", visit.what);
        }
        println!("soak: {}", met.summary());
        early
    })
}

/// Repeats a visit, and returns how often it completed and how often a node was unavailable.
fn come_and_go(client: &Client, visit: &Workload, over: &AtomicBool) -> (u64, u64) {
    let (mut done, mut in_vain) = (0, 0);
    while !over.load(Ordering::Relaxed) {
        match (visit.come)(client, done + in_vain) {
            Some(()) => done += 1,
            None => in_vain += 1,
        }
        thread::sleep(visit.pause);
    }
    (done, in_vain)
}

/// Checks that all groups and transactional ids have expired.
fn nothing_is_listed(client: &Client) {
    let mut left = Vec::new();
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
        left.extend(groups.into_iter().map(|group| group.group_id));
        left.extend(transactions.into_iter().map(|one| one.transactional_id));
    }
    assert!(left.is_empty(), "{} are left: {:?}", left.len(), left[0]);
}
