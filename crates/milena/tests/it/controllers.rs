//! Tests a quorum under stress: its active controller is killed and paused during metadata changes, nodes with a
//! foreign cluster id or a copied directory are rejected, and invalid requests fail.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use milena_base::{ErrorCode, Uuid};
use milena_node_dirs::format::InitialControllers;
use milena_protocol::create_topics_request::CreatableTopic;
use milena_protocol::update_features_request::FeatureUpdateKey;
use milena_protocol::{
    CreateTopicsRequest, MetadataRequest, UnregisterBrokerRequest, UnregisterControllerRequest,
    UpdateFeaturesRequest,
};

use crate::cluster::{all_caught_up, describe, node_dir, static_voters, until};
use crate::node::{Node, NodeDir};
use crate::wire::Wire;

/// The number of alternating kills and pauses of the active controller.
const ROUNDS: usize = 6;

/// Three controllers, then brokers.
fn format_nodes(brokers: usize) -> Vec<NodeDir> {
    let ports = milena_testkit::free_ports::<3>();
    let voters = static_voters(&ports);
    let cluster = Uuid([7; 16]).to_string();
    let node_dirs = (1..=3 + brokers).map(|id| {
        let roles = if id <= 3 { "controller" } else { "broker" };
        let node_dir = node_dir(id, roles, &ports)
            .with("controller.quorum.voters", &voters)
            .with("controller.quorum.fetch.timeout.ms", "500")
            .with("controller.quorum.election.timeout.ms", "300");
        node_dir.format_with(&cluster, InitialControllers::Unspecified);
        node_dir
    });
    node_dirs.collect()
}

fn start(node_dirs: &[NodeDir]) -> Vec<Option<Node>> {
    let started: Vec<_> = node_dirs.iter().map(NodeDir::spawn).collect();
    let started = started.into_iter().map(|node| Some(node.wait_ready()));
    started.collect()
}

fn request(topic: &str, replication_factor: i16) -> CreateTopicsRequest {
    CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: topic.to_owned().into(),
            num_partitions: 1,
            replication_factor,
            ..CreatableTopic::default()
        }],
        timeout_ms: 20_000,
        ..CreateTopicsRequest::default()
    }
}

/// Creates topics until stopped. Returns the acknowledged ones and the highest latency.
fn create_until(address: &str, stop: &AtomicBool) -> (Vec<String>, Duration) {
    let (mut acked, mut longest) = (Vec::new(), Duration::ZERO);
    let mut wire = Wire::connect(address);
    for at in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let name = format!("t{at}");
        let started_at = Instant::now();
        let response = wire.call(&request(&name, 1), 7);
        longest = longest.max(started_at.elapsed());
        if response.topics[0].error_code == 0 {
            acked.push(name);
        }
        thread::sleep(Duration::from_millis(10));
    }
    (acked, longest)
}

fn topics(address: &str) -> BTreeSet<String> {
    let request = MetadataRequest {
        topics: None,
        ..MetadataRequest::default()
    };
    let response = Wire::connect(address).call(&request, 12);
    let names = response.topics.into_iter().filter_map(|topic| topic.name);
    names.map(|name| name.to_string()).collect()
}

#[test]
fn metadata_outlives_its_controllers() {
    let node_dirs = format_nodes(1);
    let mut nodes = start(&node_dirs);
    let broker = nodes[3].as_ref().expect("it runs").address.clone();
    let stop = Arc::new(AtomicBool::new(false));
    let creator = thread::spawn({
        let (broker, stop) = (broker.clone(), stop.clone());
        move || create_until(&broker, &stop)
    });
    let mut slowest = Duration::ZERO;
    for round in 0..ROUNDS {
        let quorum = until("every replica caught up", || all_caught_up(&broker, 4));
        let (leader, epoch) = (quorum.leader_id as usize, quorum.leader_epoch);
        let started_at = Instant::now();
        let node = nodes[leader - 1].take().expect("it runs");
        let paused = if round % 2 == 0 {
            node.kill();
            None
        } else {
            node.pause();
            Some(node)
        };
        until("another leads", || {
            let now = describe(&broker);
            (now.leader_epoch > epoch && now.leader_id as usize != leader).then_some(())
        });
        slowest = slowest.max(started_at.elapsed());
        nodes[leader - 1] = Some(match paused {
            None => node_dirs[leader - 1].start(),
            Some(node) => {
                node.resume();
                node
            }
        });
    }
    stop.store(true, Ordering::Relaxed);
    let (acked, longest) = creator.join().expect("the creating thread");
    let quorum = until("every replica caught up", || all_caught_up(&broker, 4));
    assert!(acked.len() > ROUNDS, "metadata went on: {}", acked.len());
    until("every acknowledged topic is there", || {
        let existing = topics(&broker);
        acked
            .iter()
            .all(|name| existing.contains(name))
            .then_some(())
    });
    println!(
        "{} topics acknowledged, none lost; {ROUNDS} faults, epoch {}; slowest succession {slowest:?}, longest wait of a client {longest:?}",
        acked.len(),
        quorum.leader_epoch
    );
}

fn code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).expect("a known code")
}

fn set_feature(wire: &mut Wire, name: &'static str, level: i16, kind: i8) -> ErrorCode {
    let request = UpdateFeaturesRequest {
        feature_updates: vec![FeatureUpdateKey {
            feature: name.into(),
            max_version_level: level,
            upgrade_type: kind,
            ..FeatureUpdateKey::default()
        }],
        timeout_ms: 20_000,
        ..UpdateFeaturesRequest::default()
    };
    code(wire.call(&request, 2).error_code)
}

fn unregister_broker(wire: &mut Wire, broker_id: i32) -> ErrorCode {
    code(
        wire.call(&UnregisterBrokerRequest { broker_id }, 0)
            .error_code,
    )
}

fn unregister_controller(wire: &mut Wire, controller_id: i32) -> ErrorCode {
    let request = UnregisterControllerRequest { controller_id };
    code(wire.call(&request, 0).error_code)
}

#[test]
fn a_cluster_rejects_invalid_admin_requests() {
    let node_dirs = format_nodes(2);
    let mut nodes = start(&node_dirs);
    let broker = nodes[3].as_ref().expect("it runs").address.clone();
    let mut wire = Wire::connect(&broker);
    let response = wire.call(&request("wide", 3), 7);
    let refused = &response.topics[0];
    assert_eq!(
        code(refused.error_code),
        ErrorCode::InvalidReplicationFactor
    );
    let expected = "Unable to replicate the partition 3 time(s): The target replication factor of 3 cannot be reached because only 2 broker(s) are registered or some brokers have all their log directories cordoned.";
    assert_eq!(refused.error_message.as_deref(), Some(expected));
    // An unknown level, a downgrade without permission, and then a downgrade and an upgrade.
    let invalid = ErrorCode::InvalidUpdateVersion;
    assert_eq!(set_feature(&mut wire, "group.version", 9, 1), invalid);
    assert_eq!(set_feature(&mut wire, "group.version", 0, 1), invalid);
    // This succeeds only after every controller has registered.
    until("group.version goes down", || {
        let result = set_feature(&mut wire, "group.version", 0, 2);
        (result == ErrorCode::None).then_some(())
    });
    assert_eq!(
        set_feature(&mut wire, "group.version", 1, 1),
        ErrorCode::None
    );
    // The static quorum becomes dynamic, which cannot be undone.
    until("kraft.version goes up", || {
        let result = set_feature(&mut wire, "kraft.version", 1, 1);
        (result == ErrorCode::None).then_some(())
    });
    let quorum = until("every replica caught up", || all_caught_up(&broker, 5));
    let voters = quorum.current_voters.iter();
    assert!(
        voters
            .clone()
            .all(|voter| !voter.replica_directory_id.is_zero())
    );
    assert_eq!(set_feature(&mut wire, "kraft.version", 0, 3), invalid);
    // A dead broker can be unregistered.
    let unknown = ErrorCode::BrokerIdNotRegistered;
    assert_eq!(unregister_broker(&mut wire, 9), unknown);
    nodes[4].take().expect("it runs").stop();
    assert_eq!(unregister_broker(&mut wire, 5), ErrorCode::None);
    assert_eq!(unregister_broker(&mut wire, 5), unknown);
    // A voter cannot be unregistered, even if it is dead.
    let leader = describe(&broker).leader_id;
    let other = leader % 3 + 1;
    nodes[other as usize - 1].take().expect("it runs").kill();
    let refused = unregister_controller(&mut wire, leader);
    assert_eq!(refused, ErrorCode::InvalidRequest);
    let refused = unregister_controller(&mut wire, other);
    assert_eq!(refused, ErrorCode::InvalidRequest);
    let refused = unregister_controller(&mut wire, 9);
    assert_eq!(refused, ErrorCode::ControllerIdNotRegistered);
    println!("refusals: 7");
}

// Sees: initial.broker.registration.timeout.ms
#[test]
fn nodes_with_a_foreign_cluster_or_directory_id_are_rejected() {
    let ports = milena_testkit::free_ports::<3>();
    let servers = format!("127.0.0.1:{}", ports[0]);
    let member = |id: usize, roles: &str| {
        node_dir(id, roles, &ports)
            .with("controller.quorum.bootstrap.servers", &servers)
            .with("initial.broker.registration.timeout.ms", "2000")
    };
    let cluster = Uuid([7; 16]).to_string();
    let first = member(1, "broker,controller");
    first.format_with(&cluster, InitialControllers::Standalone);
    let _node = first.start();
    let foreign = member(4, "broker");
    let other = Uuid([8; 16]).to_string();
    foreign.format_with(&other, InitialControllers::Unspecified);
    let output = foreign.start_expecting_failure();
    let expected =
        format!("{servers} belongs to another cluster: the cluster.id of this node is {other}");
    assert!(output.contains(&expected), "{output}");
    let key = "initial.broker.registration.timeout.ms";
    assert!(output.contains(key), "{output}");
    // A copy of another broker's directory, made to look like this node's.
    let copy = member(5, "broker");
    copy.format_with(&cluster, InitialControllers::Unspecified);
    let original = fs::read_to_string(first.data().join("meta.properties")).expect("it is there");
    let edited = original.replace("node.id=1", "node.id=5");
    assert_ne!(edited, original);
    fs::write(copy.data().join("meta.properties"), edited).expect("it is written");
    let output = copy.start_expecting_failure();
    assert!(output.contains("INVALID_REGISTRATION"), "{output}");
    assert!(output.contains("directory.id"), "{output}");
    println!("strangers: 2");
}
