//! `milena recover-quorum` with real nodes, and the start of a controller that has no metadata log.

use std::fs;
use std::path::Path;
use std::process::Command;

use milena_base::Uuid;
use milena_node_dirs::format::InitialControllers;
use milena_node_dirs::recovery::EPOCH_STEP;
use milena_protocol::metadata_response::MetadataResponsePartition;
use milena_protocol::{InitProducerIdRequest, MetadataRequest};
use milena_records::Codec;
use milena_testkit::free_ports;

use crate::balance;
use crate::cluster::{all_caught_up, create, describe, node_dir, static_voters, until};
use crate::lost_metadata::copy;
use crate::node::{Node, NodeDir};
use crate::restore::{wait_for_backup, with_backups};
use crate::tools::tool;
use crate::wire::{Wire, batch};

const LOG: &str = "__cluster_metadata-0";

fn cluster_id() -> String {
    Uuid([7; 16]).to_string()
}

/// Runs the binary, and returns whether it succeeded and everything that it printed.
pub fn milena(args: &[&str]) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    let output = command.args(args).output().expect("the command runs");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), printed)
}

/// Writes the node's current properties to a file, and returns its path.
pub fn properties_file(node_dir: &NodeDir) -> String {
    let lines = node_dir
        .properties
        .iter()
        .map(|(k, v)| format!("{k}={v}\n"));
    let path = node_dir.path().join("current.properties");
    fs::write(&path, lines.collect::<Vec<_>>().concat()).unwrap();
    path.display().to_string()
}

fn recover(node_dir: &NodeDir, args: &[&str]) -> (bool, String) {
    milena(&[&["recover-quorum", "-c", &properties_file(node_dir)], args].concat())
}

fn succeed(node_dir: &NodeDir, args: &[&str]) -> String {
    let (succeeded, printed) = recover(node_dir, args);
    assert!(succeeded, "{printed}");
    printed
}

fn recover_confirmed(node_dir: &NodeDir) -> String {
    succeed(node_dir, &["--confirm", &cluster_id()])
}

/// Replaces a node's metadata log by the snapshot that a recovery has printed.
fn install_snapshot(node_dir: &NodeDir, printed: &str) {
    let snapshot = printed
        .lines()
        .find_map(|line| line.strip_prefix("The new snapshot is "));
    let (snapshot, dir) = (Path::new(snapshot.unwrap()), node_dir.data().join(LOG));
    fs::remove_dir_all(&dir).unwrap();
    fs::create_dir(&dir).unwrap();
    fs::copy(snapshot, dir.join(snapshot.file_name().unwrap())).unwrap();
}

fn member(id: usize, roles: &str, ports: &[u16]) -> NodeDir {
    let node_dir = node_dir(id, roles, ports)
        .with("controller.quorum.voters", &static_voters(ports))
        .with("broker.session.timeout.ms", "3000")
        .with("broker.heartbeat.interval.ms", "500");
    node_dir.format_with(&cluster_id(), InitialControllers::Unspecified);
    node_dir
}

fn use_controller(node_dir: &mut NodeDir, port: u16) {
    node_dir.properties.set("controller.quorum.voters", "");
    let address = format!("127.0.0.1:{port}");
    node_dir
        .properties
        .set("controller.quorum.bootstrap.servers", address);
}

pub fn start_all(node_dirs: &[NodeDir]) -> Vec<Node> {
    let starting: Vec<_> = node_dirs.iter().map(NodeDir::spawn).collect();
    starting.into_iter().map(|n| n.wait_ready()).collect()
}

/// Waits until partition 0 of a topic has a leader and this many in-sync replicas.
fn partition(node: &Node, name: &str, in_sync: usize) -> MetadataResponsePartition {
    let request = MetadataRequest {
        topics: None,
        ..MetadataRequest::default()
    };
    until("the partition has a leader and its ISR", || {
        let mut topics = Wire::connect(&node.address).call(&request, 12).topics;
        topics.retain(|topic| topic.name.as_deref() == Some(name));
        let partition = topics.pop()?.partitions.pop()?;
        (partition.leader_id >= 0 && partition.isr_nodes.len() == in_sync).then_some(partition)
    })
}

fn write(node: &Node, topic: &str) -> i64 {
    until("the record is acknowledged", || {
        let records = batch(&[b"value"], 1, Codec::NONE);
        let response = Wire::connect(&node.address).produce(topic, records, -1);
        (response.error_code == 0).then_some(response.base_offset)
    })
}

fn producer_id(node: &Node) -> i64 {
    let request = InitProducerIdRequest {
        transactional_id: None,
        ..InitProducerIdRequest::default()
    };
    until("a producer id is issued", || {
        let response = Wire::connect(&node.address).call(&request, 4);
        (response.error_code == 0).then_some(response.producer_id)
    })
}

#[test]
fn the_last_voter_recovers_and_a_former_voter_returns_as_an_observer() {
    let ports = free_ports::<3>();
    let roles = ["broker,controller", "controller", "controller"];
    let mut node_dirs = [1, 2, 3].map(|id| member(id, roles[id - 1], &ports));
    let nodes = start_all(&node_dirs);
    assert_eq!(create(&nodes[0].address, "t"), 0);
    assert_eq!(write(&nodes[0], "t"), 0);
    let (succeeded, printed) = recover(&node_dirs[0], &["--dry-run"]);
    assert!(!succeeded && printed.contains("stop the node"), "{printed}");
    nodes.into_iter().for_each(Node::kill);

    let (succeeded, printed) = recover(&node_dirs[0], &["--dry-run"]);
    assert!(succeeded && printed.contains("End offset:"), "{printed}");
    use_controller(&mut node_dirs[0], ports[0]);
    for args in [&[][..], &["--confirm", "another"]] {
        let (succeeded, printed) = recover(&node_dirs[0], args);
        assert!(!succeeded && printed.contains("Nothing was changed"));
    }
    recover_confirmed(&node_dirs[0]);
    let node = node_dirs[0].start();
    assert_eq!(write(&node, "t"), 1);

    // Node 2 returns unchanged, and node 3 as the command advises.
    fs::remove_dir_all(node_dirs[2].data().join(LOG)).unwrap();
    use_controller(&mut node_dirs[2], ports[0]);
    let _returned = start_all(&node_dirs[1..]);
    let quorum = until("all nodes follow", || all_caught_up(&node.address, 3));
    assert_eq!((quorum.leader_id, quorum.current_voters.len()), (1, 1));
    let file = properties_file(&node_dirs[2]);
    let add = ["--command-config", &file, "add-controller"];
    let (status, _, errors) = tool(&node, "kafka-metadata-quorum", &add);
    assert_eq!(status, 0, "{errors}");
}

#[test]
fn an_old_copy_from_a_broker_restored_at_another_address_loses_no_records() {
    let ports = free_ports::<2>();
    let controller = member(1, "controller", &ports[..1]);
    let mut brokers = [2, 3].map(|id| member(id, "broker", &ports[..1]));
    let original = controller.start();
    let mut nodes = start_all(&brokers);
    let topic = ["--create", "--topic", "t", "--replica-assignment", "2:3"];
    assert_eq!(tool(&nodes[0], "kafka-topics", &topic).0, 0);
    assert_eq!(write(&nodes[0], "t"), 0);
    let mut restored = node_dir(1, "controller", &ports[1..]);
    use_controller(&mut restored, ports[1]);
    restored.format_with(&cluster_id(), InitialControllers::None);
    copy(&brokers[0].data().join(LOG), &restored.data().join(LOG));

    // The copy says that broker 2 leads, but only broker 3 gets the next record.
    nodes.remove(0).stop();
    let lost_epoch = partition(&nodes[0], "t", 1).leader_epoch;
    assert_eq!(write(&nodes[0], "t"), 1);
    assert_eq!(create(&nodes[0].address, "late"), 0);
    assert_eq!(write(&nodes[0], "late"), 0);
    let late = fs::read(brokers[1].partition_file("late", ".log")).unwrap();
    let lost_id = producer_id(&nodes[0]);
    nodes.remove(0).stop();

    let (succeeded, printed) = recover(&restored, &["--confirm", &cluster_id()]);
    assert!(
        !succeeded && printed.contains("controller 1 at"),
        "{printed}"
    );
    original.kill();
    recover_confirmed(&restored);
    fs::remove_dir_all(brokers[0].data().join(LOG)).unwrap();
    for broker in &mut brokers {
        use_controller(broker, ports[1]);
    }
    // Broker 3 keeps its newer metadata log, which is safe only once the original controller is gone.
    let _controller = restored.start();
    let nodes = start_all(&brokers);
    let recovered = partition(&nodes[1], "t", 2);
    assert!(recovered.leader_epoch > lost_epoch.max(EPOCH_STEP));
    assert_eq!(write(&nodes[recovered.leader_id as usize - 2], "t"), 2);
    assert!(producer_id(&nodes[0]) > lost_id + 1_000_000);
    let dirs = fs::read_dir(brokers[1].data()).unwrap().flatten();
    let mut dirs = dirs.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let stray = dirs.find(|name| name.starts_with("late-0") && name.ends_with("-stray"));
    let stray = brokers[1].data().join(stray.expect("the log was kept"));
    let retained = fs::read(stray.join("00000000000000000000.log")).unwrap();
    assert_eq!(retained, late);
    let (_, printed) = milena(&["doctor", "--bootstrap-server", &nodes[0].address]);
    assert!(printed.contains("No topic claims 1 directory"), "{printed}");
}

#[test]
fn a_broker_that_kept_running_stops_instead_of_following_older_metadata() {
    let ports = free_ports::<1>();
    let [mut controller, broker] =
        [(1, "controller"), (2, "broker")].map(|(id, roles)| member(id, roles, &ports));
    let original = controller.start();
    let mut node = broker.start();
    let backup = controller.path().join("backup");
    copy(&controller.data().join(LOG), &backup);
    assert_eq!(create(&node.address, "late"), 0);
    assert_eq!(write(&node, "late"), 0);
    original.kill();
    fs::remove_dir_all(controller.data().join(LOG)).unwrap();
    copy(&backup, &controller.data().join(LOG));
    use_controller(&mut controller, ports[0]);

    let (succeeded, printed) = recover(&controller, &["--confirm", &cluster_id()]);
    assert!(!succeeded && printed.contains("broker 2 at"), "{printed}");
    succeed(&controller, &["--confirm", &cluster_id(), "--skip-probe"]);
    let recovered = controller.start();
    assert!(!node.exited_cleanly());
    broker.wait_for_log("recovered while this broker was running");
    for _ in 0..2 {
        let printed = broker.start_expecting_failure();
        assert!(printed.contains("Brokers that kept running"), "{printed}");
    }
    assert!(broker.data().join("late-0").exists());

    // The broker's log is recovered instead, as the manual describes.
    recovered.kill();
    fs::remove_dir_all(controller.data().join(LOG)).unwrap();
    copy(&broker.data().join(LOG), &controller.data().join(LOG));
    install_snapshot(&broker, &recover_confirmed(&controller));
    let _controller = controller.start();
    assert_eq!(write(&broker.start(), "late"), 1);
}

#[test]
fn a_majority_of_former_voters_stops_leading_when_a_recovered_broker_contacts_it() {
    let [first, second, third, moved] = free_ports();
    let ports = [first, second, third];
    let mut node_dirs =
        [1, 2, 3, 4].map(|id| member(id, if id < 4 { "controller" } else { "broker" }, &ports));
    let nodes = start_all(&node_dirs);
    assert_eq!(create(&nodes[3].address, "t"), 0);
    assert_eq!(write(&nodes[3], "t"), 0);
    nodes.into_iter().for_each(Node::kill);

    node_dirs[0]
        .properties
        .set("listeners", format!("CONTROLLER://127.0.0.1:{moved}"));
    use_controller(&mut node_dirs[0], moved);
    install_snapshot(&node_dirs[3], &recover_confirmed(&node_dirs[0]));
    use_controller(&mut node_dirs[3], moved);
    let all = [second, third, moved].map(|port| format!("127.0.0.1:{port}"));
    node_dirs[3]
        .properties
        .set("controller.quorum.bootstrap.servers", all.join(","));

    // The former voters cannot reach the recovered controller, so they elect a leader.
    let former = start_all(&node_dirs[1..3]);
    let is_leader = |address: &String| describe(address).error_code == 0;
    until("a former voter leads", || {
        all[..2].iter().any(is_leader).then_some(())
    });
    let broker = node_dirs[3].spawn();
    for node_dir in &node_dirs[1..3] {
        node_dir.wait_for_log("the quorum was recovered with recover-quorum");
    }
    assert!(!all[..2].iter().any(is_leader));
    let _controller = node_dirs[0].start();
    let broker = broker.wait_ready();
    assert_eq!(write(&broker, "t"), 1);
    assert!(!all[..2].iter().any(is_leader));
    former.into_iter().for_each(Node::stop);
}

#[test]
fn topics_and_replicas_that_the_metadata_lacks_are_served_again() {
    let ports = free_ports::<1>();
    let mut node_dirs =
        [1, 2, 3].map(|id| member(id, if id == 1 { "controller" } else { "broker" }, &ports));
    let mut nodes = start_all(&node_dirs[..2]);
    assert_eq!(create(&nodes[1].address, "moved"), 0);
    assert_eq!(write(&nodes[1], "moved"), 0);
    let backup = node_dirs[0].path().join("backup");
    copy(&node_dirs[0].data().join(LOG), &backup);

    // The backup knows neither broker 3, nor the move to it, nor the second topic.
    nodes.push(node_dirs[2].start());
    balance::run(&nodes[1], "decommission --broker 2 --execute --no-wait");
    balance::run(
        &nodes[2],
        "kafka-topics --create --topic late --replica-assignment 3",
    );
    assert_eq!(
        (write(&nodes[2], "moved"), write(&nodes[2], "late")),
        (1, 0)
    );
    nodes.into_iter().rev().for_each(Node::stop);
    fs::remove_dir_all(node_dirs[0].data().join(LOG)).unwrap();
    copy(&backup, &node_dirs[0].data().join(LOG));
    node_dirs
        .iter_mut()
        .for_each(|node_dir| use_controller(node_dir, ports[0]));

    // Without the lists, broker 3 sets both logs aside.
    recover_confirmed(&node_dirs[0]);
    let nodes = start_all(&node_dirs);
    let (succeeded, printed) = recover(&node_dirs[2], &["--list-logs"]);
    assert!(!succeeded && printed.contains("stop the node"), "{printed}");
    nodes.into_iter().rev().for_each(Node::stop);
    assert!(!node_dirs[2].data().join("late-0").exists());

    for topic in ["moved", "late"] {
        assert!(succeed(&node_dirs[2], &["--restore-strays", topic]).contains("Restored"));
    }
    let lists = [&node_dirs[1], &node_dirs[2]].map(|node_dir| {
        let path = node_dir.path().join("logs.txt");
        fs::write(&path, succeed(node_dir, &["--list-logs"])).unwrap();
        path.display().to_string()
    });
    let printed = succeed(
        &node_dirs[0],
        &["--logs", &lists.join(","), "--confirm", &cluster_id()],
    );
    assert!(printed.contains("Topic late is added"), "{printed}");
    let nodes = start_all(&node_dirs);
    assert_eq!(partition(&nodes[2], "moved", 2).leader_id, 3);
    assert_eq!(
        (write(&nodes[2], "moved"), write(&nodes[2], "late")),
        (2, 1)
    );
}

/// Checks that a recovery is refused until it has this flag.
fn assert_needs_flag(node_dir: &NodeDir, flag: &str) {
    let files = || fs::read_dir(node_dir.data().join(LOG)).unwrap().count();
    let before = files();
    let (succeeded, printed) = recover(node_dir, &["--confirm", &cluster_id()]);
    assert!(
        !succeeded && printed.contains(&format!("add {flag}.")),
        "{printed}"
    );
    assert_eq!(files(), before);
    succeed(node_dir, &["--confirm", &cluster_id(), flag]);
}

#[test]
fn a_damaged_log_needs_a_flag_but_a_torn_tail_does_not() {
    let ports = free_ports::<1>();
    let mut node_dir = member(1, "broker,controller", &ports);
    let node = node_dir.start();
    assert_eq!(create(&node.address, "t"), 0);
    node.stop();
    use_controller(&mut node_dir, ports[0]);
    let segment = node_dir.data().join(LOG).join("00000000000000000000.log");
    let mut bytes = fs::read(&segment).unwrap();

    fs::write(&segment, [&bytes[..], b"torn"].concat()).unwrap();
    let printed = succeed(&node_dir, &["--dry-run"]);
    assert!(
        printed.contains("never flushed") && !printed.contains("Refused"),
        "{printed}"
    );

    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&segment, bytes).unwrap();
    assert_needs_flag(&node_dir, "--accept-damaged-log");
}

#[test]
fn a_newer_backup_and_an_unchecked_bucket_each_need_a_flag() {
    let bucket = tempfile::tempdir().unwrap();
    let ports = free_ports::<1>();
    let mut node_dir = with_backups(member(1, "broker,controller", &ports), bucket.path());
    let log = node_dir.data().join(LOG);
    let old_log = node_dir.path().join("old-log");
    for topic in ["early", "late"] {
        let node = node_dir.start();
        assert_eq!(create(&node.address, topic), 0);
        wait_for_backup(bucket.path());
        node.stop();
        if topic == "early" {
            copy(&log, &old_log);
        }
    }
    use_controller(&mut node_dir, ports[0]);
    let printed = succeed(&node_dir, &["--dry-run"]);
    assert!(!printed.contains("Refused"), "{printed}");

    let restore_old_log = || {
        fs::remove_dir_all(&log).unwrap();
        copy(&old_log, &log);
    };
    restore_old_log();
    let printed = succeed(&node_dir, &["--dry-run", "--read-only"]);
    assert!(
        printed.contains("lacks: late") && !printed.contains("Refused"),
        "{printed}"
    );
    assert_needs_flag(&node_dir, "--ignore-newer-backup");

    restore_old_log();
    node_dir.properties.set("remote.storage.url", "");
    assert_needs_flag(&node_dir, "--ignore-bucket-errors");
}

#[test]
fn the_only_controller_reports_a_missing_metadata_log() {
    let ports = free_ports::<1>();
    let mut node_dir = member(1, "broker,controller", &ports);
    let address = format!("127.0.0.1:{}", ports[0]);
    node_dir
        .properties
        .set("controller.quorum.bootstrap.servers", address);
    node_dir.start().stop();
    fs::remove_dir_all(node_dir.data().join(LOG)).unwrap();
    let with_static_quorum = node_dir.start_expecting_failure();
    use_controller(&mut node_dir, ports[0]);
    for printed in [
        with_static_quorum,
        node_dir.start_expecting_failure(),
        recover(&node_dir, &[]).1,
    ] {
        assert!(printed.contains("is missing or empty"), "{printed}");
    }
}
