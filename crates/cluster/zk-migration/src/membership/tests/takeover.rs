//! Tests that a cluster is migrated at most once, and that its data is unchanged until the migration completes.

use std::collections::BTreeMap;

use milena_node_dirs::metadata_log::bootstrap_records;
use milena_protocol::MetadataRecord;

use super::*;

pub(super) const CLUSTER: &str = "264ArAIOSASfhPoEOzGEVA";
/// A partition with the epochs from its old leader, and a producer id block.
const NODES: &[(&str, &str)] = &[
    (nodes::CONTROLLER_EPOCH, "7"),
    (
        "/brokers/topics/orders",
        r#"{"version":2,"partitions":{"0":[1,2]},"adding_replicas":{},"removing_replicas":{}}"#,
    ),
    (
        "/brokers/topics/orders/partitions/0/state",
        r#"{"version":1,"controller_epoch":7,"leader":1,"leader_epoch":4,"isr":[1]}"#,
    ),
    (
        "/latest_producer_id_block",
        r#"{"version":1,"broker":1,"block_start":"0","block_end":"999"}"#,
    ),
];

type Files = BTreeMap<String, Vec<u8>>;

pub(super) fn old_zookeeper() -> Shared {
    let zookeeper = zookeeper();
    let mut old = SimClient::new(&zookeeper);
    let id = String::from_utf8(nodes::cluster_id(CLUSTER)).expect("it is text");
    for (path, data) in [(nodes::CLUSTER_ID, &*id)].iter().chain(NODES) {
        let (parent, _) = path.rsplit_once('/').expect("it is a path");
        if !parent.is_empty() {
            old.ensure_path(parent).expect("it is made");
        }
        let data = Some(data.as_bytes().to_vec());
        old.create(path, data, Mode::Persistent)
            .expect("it is made");
    }
    old.ensure_path(nodes::BROKER_IDS).expect("it is made");
    zookeeper
}

/// A machine with the directories of an old broker.
pub(super) fn old_machine(seed: u64) -> Machine {
    let machine = Machine::new(seed);
    let disk: &dyn Disk = &machine.disk;
    let meta = format!("version=0\nbroker.id={seed}\ncluster.id={CLUSTER}\n");
    for (path, text) in [
        ("/a/meta.properties", &*meta),
        ("/b/meta.properties", &*meta),
        ("/b/orders-0/00000000000000000000.log", "records"),
    ] {
        let path = std::path::Path::new(path);
        let dir = path.parent().expect("it has one");
        disk.create_dir_all(dir).expect("it is made");
        for ancestor in dir.ancestors().skip(1) {
            disk.sync_dir(ancestor).expect("it is durable");
        }
        milena_disk::replace(disk, path, text.as_bytes()).expect("it is written");
    }
    machine
}

/// An old broker's machine on which the metadata directory `/a` is new.
pub(super) fn old_machine_with_new_dir(seed: u64) -> Machine {
    let machine = old_machine(seed);
    let removed = machine.disk.remove_file("/a/meta.properties".as_ref());
    removed.expect("it exists");
    machine.disk.sync_dir("/a".as_ref()).expect("it is durable");
    machine
}

pub(super) fn files(machine: &Machine) -> Files {
    let mut files = machine.disk.files(std::path::Path::new("/"));
    files.retain(|path, _| !path.ends_with(".lock"));
    files
}

/// Checks that the old broker's files are intact, apart from one that may have been renamed.
fn check_preserved(machine: &Machine, before: &Files, context: &str) {
    let current = files(machine);
    for (path, content) in before {
        let is_preserved = current.get(path) == Some(content)
            || current.get(&format!("{path}.zookeeper")) == Some(content);
        assert!(is_preserved, "{context}: {path}");
    }
}

/// The bootstrap records on this machine, if any.
pub(super) fn bootstrap_of(machine: &Machine, dir: &str) -> Vec<MetadataRecord> {
    let records = bootstrap_records(&machine.disk, dir.as_ref());
    let records = records.expect("it can be read");
    let records = records.iter().map(MetadataRecord::decode);
    records
        .collect::<Result<_, _>>()
        .expect("they are metadata")
}

/// Checks that all nodes share one bootstrap, with higher epochs and unused producer ids.
fn check_migrated(machines: [&Machine; 2], context: &str) {
    let bootstraps = machines.map(|machine| bootstrap_of(machine, "/a"));
    let topics = bootstraps.iter().map(|records| {
        let topics = records.iter();
        topics
            .filter(|r| matches!(r, MetadataRecord::Topic(_)))
            .count()
    });
    assert_eq!(topics.sum::<usize>(), 1, "{context}");
    for record in bootstraps.iter().flatten() {
        match record {
            MetadataRecord::Partition(partition) => {
                assert!(
                    partition.leader == -1 && partition.leader_epoch > 4,
                    "{context}"
                );
                assert_eq!(partition.isr, [1], "{context}");
            }
            MetadataRecord::ProducerIds(ids) => assert!(ids.next_producer_id > 999, "{context}"),
            _ => {}
        }
    }
}

#[test]
fn one_node_migrates_the_cluster_and_the_others_join() {
    let zookeeper = old_zookeeper();
    let machines = [old_machine(1), old_machine(2)];
    let before = machines.each_ref().map(files);
    let members = machines.each_ref().map(|machine| machine.run(&zookeeper));
    assert_eq!(clusters(&members), BTreeSet::from([CLUSTER]));
    assert_eq!(members.map(|member| member.node.0), [1, 2]);
    check_migrated([&machines[0], &machines[1]], "nothing happened");
    let listed = zookeeper.borrow().dump();
    assert_eq!(listed[nodes::CONTROLLER_EPOCH], "8");
    for (machine, before) in machines.iter().zip(&before) {
        check_preserved(machine, before, "nothing happened");
    }
}

/// The first node restarts before or after another node, which may have replaced it.
pub(super) fn check_after_crash(
    zookeeper: &Shared,
    first: &Machine,
    restarts_first: bool,
    context: &str,
) {
    let second = old_machine(2);
    let before = files(&second);
    let order = if restarts_first {
        [first, &second]
    } else {
        [&second, first]
    };
    let mut members = Vec::new();
    for _ in 0..4 {
        let boot = |machine: &Machine| machine.boot(&mut SimClient::new(zookeeper));
        members = order.map(boot).into_iter().collect();
        if members.iter().all(Result::is_ok) {
            break;
        }
    }
    let members = members.into_iter().collect::<Result<Vec<_>, _>>();
    let members = members.unwrap_or_else(|reason| panic!("{context}: {reason}"));
    assert_eq!(clusters(&members), BTreeSet::from([CLUSTER]), "{context}");
    check_migrated([first, &second], context);
    check_preserved(&second, &before, context);
}

#[test]
fn a_takeover_survives_a_crash_at_each_request() {
    let mut client = SimClient::new(&old_zookeeper());
    old_machine(1)
        .boot(&mut client)
        .expect("nothing is in its way");
    for nth in 0..client.request_count() {
        for (is_applied, restarts_first) in
            [(false, false), (false, true), (true, false), (true, true)]
        {
            let context =
                format!("question {nth}, carried out: {is_applied}, back first: {restarts_first}");
            let zookeeper = old_zookeeper();
            let first = old_machine(1);
            let before = files(&first);
            first.crash_at_request(&zookeeper, nth, is_applied);
            check_preserved(&first, &before, &context);
            check_after_crash(&zookeeper, &first, restarts_first, &context);
            check_preserved(&first, &before, &context);
        }
    }
}

#[test]
fn a_takeover_survives_a_power_cut_at_each_write() {
    check_power_cuts(old_machine);
}

#[test]
fn a_takeover_with_a_new_metadata_directory_survives_a_power_cut_at_each_write() {
    check_power_cuts(old_machine_with_new_dir);
}

fn check_power_cuts(new_machine: fn(u64) -> Machine) {
    let machine = new_machine(1);
    let mutations_before = machine.disk.mutations();
    machine.run(&old_zookeeper());
    let writes = machine.disk.mutations() - mutations_before;
    assert!(writes > 10);
    for nth in 1..=writes {
        for restarts_first in [false, true] {
            let context = format!("change {nth} of {writes}, back first: {restarts_first}");
            let zookeeper = old_zookeeper();
            let first = new_machine(1);
            let before = files(&first);
            first.disk.crash_at(nth);
            let mut client = SimClient::new(&zookeeper);
            let booted = first.boot(&mut client);
            assert!(booted.is_err(), "{context}");
            first.disk.power_cut();
            zookeeper.borrow_mut().end_session(client.session());
            check_preserved(&first, &before, &context);
            check_after_crash(&zookeeper, &first, restarts_first, &context);
            check_preserved(&first, &before, &context);
        }
    }
}

/// An old broker starts between any two requests. It either keeps the cluster or is fenced; both sides never lead.
#[test]
fn an_old_broker_may_start_at_any_time() {
    let mut client = SimClient::new(&old_zookeeper());
    old_machine(1)
        .boot(&mut client)
        .expect("nothing is in its way");
    for nth in 0..client.request_count() {
        let zookeeper = old_zookeeper();
        let broker = Rc::new(RefCell::new(None));
        let slot = broker.clone();
        let hook = move |sent: u32, zookeeper: &Shared| {
            if sent == nth && slot.borrow().is_none() {
                let mut old = SimClient::new(zookeeper);
                let registration = br#"{"version":4,"host":"kafka3","port":9092}"#.to_vec();
                old.create("/brokers/ids/3", Some(registration), Mode::Ephemeral)
                    .expect("it is made");
                let is_controller = br#"{"version":1,"brokerid":3}"#.to_vec();
                let is_controller =
                    old.create(nodes::CONTROLLER, Some(is_controller), Mode::Ephemeral);
                *slot.borrow_mut() = Some((old.session(), is_controller.is_ok()));
            }
            Ok(())
        };
        let machine = old_machine(1);
        let booted = machine.boot(&mut SimClient::with_hook(&zookeeper, Box::new(hook)));
        let (session, is_controller) = broker.borrow().expect("it came");
        match booted {
            Ok(_) => assert!(!is_controller, "{nth}: both lead"),
            Err(reason) => {
                let reason = reason.to_string();
                let is_reported =
                    reason.contains("broker 3 at kafka3:9092") || reason.contains("controller");
                assert!(is_reported, "{nth}: {reason}");
                zookeeper.borrow_mut().end_session(session);
                machine.run(&zookeeper);
            }
        }
    }
}

#[test]
fn obstacles_are_reported_and_nothing_is_modified() {
    let node = |path: &'static str, data: &'static str| (path, data.as_bytes().to_vec());
    for (set, word) in [
        (
            Some(node(nodes::CLUSTER_ID, r#"{"id":"another"}"#)),
            "cluster another",
        ),
        (None, "knows of no cluster"),
        (
            Some(node("/migration", r#"{"version":0}"#)),
            "own migration",
        ),
        (
            Some(node(
                nodes::CONTROLLER,
                r#"{"version":2,"kraftControllerEpoch":3}"#,
            )),
            "own migration",
        ),
        (
            Some(node("/brokers/topics/orders", "{")),
            "/brokers/topics/orders",
        ),
        (
            Some(node("/brokers/ids/2", r#"{"host":"kafka2","port":9092}"#)),
            "broker 2 at kafka2:9092",
        ),
    ] {
        let zookeeper = old_zookeeper();
        let machine = old_machine(1);
        match set {
            None => zookeeper.borrow_mut().wipe(),
            Some((path, data)) => {
                let mut old = SimClient::new(&zookeeper);
                let _ = old.call(Request::Delete {
                    path: path.to_owned(),
                    version: milena_zookeeper::ANY_VERSION,
                });
                let set = Request::Set {
                    path: path.to_owned(),
                    data: Some(data.clone()),
                    version: milena_zookeeper::ANY_VERSION,
                };
                if old.call(set).is_err() {
                    old.create(path, Some(data), Mode::Persistent)
                        .expect("it is made");
                }
            }
        }
        check_rejected(&zookeeper, &machine, word);
    }
    // An unreadable znode is not treated as empty.
    let mut client = SimClient::new(&old_zookeeper());
    old_machine(1)
        .boot(&mut client)
        .expect("nothing is in its way");
    let forbidden = move |sent: u32, _: &Shared| {
        if sent >= 7 { Err(Code::NoAuth) } else { Ok(()) }
    };
    let word = "not authorized to read";
    check_rejected_with_hook(&old_zookeeper(), &old_machine(1), Box::new(forbidden), word);
}

#[test]
fn old_directories_cannot_join_another_cluster() {
    let other = zookeeper();
    Machine::new(9).run(&other);
    let machine = old_machine(1);
    check_rejected(&other, &machine, "it belongs to cluster");
    // Before Kafka 2.4, only the topics identify the cluster of a directory.
    for path in ["/a/meta.properties", "/b/meta.properties"] {
        let meta = b"version=0\nbroker.id=1\n";
        milena_disk::replace(&machine.disk, path.as_ref(), meta).expect("it is written");
    }
    check_rejected(&other, &machine, "for example orders");
    assert_eq!(machine.run(&old_zookeeper()).cluster_id, CLUSTER);
}

pub(super) fn check_rejected(zookeeper: &Shared, machine: &Machine, word: &str) {
    check_rejected_with_hook(zookeeper, machine, Box::new(|_, _| Ok(())), word);
}

fn check_rejected_with_hook(
    zookeeper: &Shared,
    machine: &Machine,
    hook: milena_zookeeper::simulated::BeforeRequest,
    word: &str,
) {
    let known = (zookeeper.borrow().dump(), files(machine));
    let result = machine.boot(&mut SimClient::with_hook(zookeeper, hook));
    let reason = result.expect_err(word).to_string();
    assert!(reason.contains(word), "{reason}");
    let current = files(machine);
    assert_eq!((zookeeper.borrow().dump(), current), known, "{word}");
}
