//! Tests transactions that span several brokers and outlive their coordinator.

use std::collections::BTreeMap;

use milena_base::Uuid;
use milena_node_dirs::format::InitialControllers;
use milena_protocol::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use milena_protocol::{CreateTopicsRequest, FindCoordinatorRequest, Str};

use crate::cluster::{node_dir, static_voters, until};
use crate::node::{Node, NodeDir};
use crate::transactional::{
    Producer, TV1, TV2, committed, last_stable, offset_of_group, read, wait_for_state,
};
use crate::wire::Wire;

const GROUP: i8 = 0;
pub const TRANSACTION: i8 = 1;

/// The broker that coordinates a key, according to FindCoordinator.
pub fn coordinator_of(wire: &mut Wire, key_type: i8, key: &str) -> Option<i32> {
    let find = FindCoordinatorRequest {
        key_type,
        coordinator_keys: vec![Str::copy(key)],
        ..Default::default()
    };
    let response = wire.call(&find, 4);
    let found = &response.coordinators[0];
    (found.error_code == 0).then_some(found.node_id)
}

/// Returns one of the keys that the given broker coordinates.
fn key_coordinated_by(
    wire: &mut Wire,
    key_type: i8,
    keys: &[&'static str],
    broker: i32,
) -> &'static str {
    let at = |wire: &mut Wire, key: &str| {
        until("a coordinator", || coordinator_of(wire, key_type, key)) == broker
    };
    let found = keys.iter().copied().find(|key| at(wire, key));
    found.unwrap_or_else(|| panic!("none of {keys:?} is at {broker}"))
}

/// A topic of one partition, on these brokers.
pub fn create(wire: &mut Wire, name: &str, brokers: &[i32]) {
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: Str::copy(name),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![CreatableReplicaAssignment {
                partition_index: 0,
                broker_ids: brokers.to_vec(),
            }],
            ..CreatableTopic::default()
        }],
        timeout_ms: 20_000,
        ..CreateTopicsRequest::default()
    };
    let response = wire.call(&request, 7);
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
}

/// One combined node and two brokers. Their group coordinators have one, two and three threads.
pub fn three_nodes() -> Vec<NodeDir> {
    let ports = milena_testkit::free_ports::<1>();
    let voters = static_voters(&ports);
    let roles = ["broker,controller", "broker", "broker"];
    let node_dirs = roles.iter().enumerate().map(|(at, roles)| {
        let node_dir = node_dir(at + 1, roles, &[ports[0], 0, 0])
            .with("controller.quorum.voters", &voters)
            .with("broker.session.timeout.ms", "3000")
            .with("broker.heartbeat.interval.ms", "200")
            .with("offsets.topic.replication.factor", "3")
            .with("offsets.topic.num.partitions", "6")
            .with("group.coordinator.threads", &(at + 1).to_string())
            .with("transaction.coordinator.threads", &(at + 1).to_string())
            .with("transaction.state.log.replication.factor", "3")
            .with("transaction.state.log.num.partitions", "6");
        node_dir.format_with(&Uuid([7; 16]).to_string(), InitialControllers::Unspecified);
        node_dir
    });
    node_dirs.collect()
}

#[test]
fn a_transaction_spans_brokers_and_survives_its_coordinator() {
    let node_dirs = three_nodes();
    let started: Vec<_> = node_dirs.iter().map(NodeDir::spawn).collect();
    let nodes = started.into_iter().map(|node| node.wait_ready());
    let mut nodes: BTreeMap<i32, Node> = (1..).zip(nodes).collect();
    let mut wires: BTreeMap<i32, Wire> = nodes
        .iter()
        .map(|(id, node)| (*id, Wire::connect(&node.address)))
        .collect();
    let first = wires.get_mut(&1).expect("it runs");
    // Broker 2 coordinates the transaction. Broker 3 has its partition and the group's offsets.
    let keys = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
    let group = key_coordinated_by(first, GROUP, &keys, 3);
    let old = key_coordinated_by(first, TRANSACTION, &keys, 2);
    let other = keys.iter().copied().filter(|key| *key != old);
    let new = key_coordinated_by(first, TRANSACTION, &other.collect::<Vec<_>>(), 2);
    create(first, "t", &[3]);
    let mut third = wires.remove(&3).expect("it runs");
    third.log_end("t");
    let address = |nodes: &BTreeMap<i32, Node>, id: i32| Wire::connect(&nodes[&id].address);
    let mut offset = 0;
    for (name, versions) in [(old, TV1), (new, TV2)] {
        let wires = [address(&nodes, 3), address(&nodes, 2)];
        let mut producer = Producer::from_wires(wires, name, group, versions, 60_000);
        for commits in [true, false, true] {
            let before = last_stable(&mut third, "t");
            producer.send_ok("t", &format!("{name} {commits}"));
            assert_eq!(last_stable(&mut third, "t"), before);
            assert_eq!(producer.commit_offset("t", offset + 1), 0);
            assert_eq!(producer.end(commits), 0);
            offset += i64::from(commits);
            let state = if commits {
                "CompleteCommit"
            } else {
                "CompleteAbort"
            };
            wait_for_state(&mut producer.coordinator, name, state);
            assert_eq!(last_stable(&mut third, "t"), before + 2);
            assert_eq!(offset_of_group(&mut third, group, "t", true), (0, offset));
        }
    }
    let committed_value = |name: &str| format!("{name} true");
    let mut all = vec![
        committed_value(old),
        committed_value(old),
        committed_value(new),
        committed_value(new),
    ];
    assert_eq!(committed(&mut third, "t"), all);
    assert_eq!(read(&mut third, "t", 0).len(), 6);
    // The coordinator is killed during a transaction, which its successor completes.
    let wires = [address(&nodes, 3), address(&nodes, 2)];
    let mut producer = Producer::from_wires(wires, new, group, TV2, 60_000);
    producer.send_ok("t", "outlived");
    nodes.remove(&2).expect("it runs").kill();
    let mut first = address(&nodes, 1);
    let next = until("another coordinator", || {
        let found = coordinator_of(&mut first, TRANSACTION, new);
        found.filter(|id| *id != 2)
    });
    producer.coordinator = address(&nodes, next);
    assert_eq!(producer.end(true), 0);
    wait_for_state(&mut producer.coordinator, new, "CompleteCommit");
    all.push("outlived".into());
    assert_eq!(committed(&mut third, "t"), all);
    println!("transactions over brokers: 7, one of them with two coordinators");
}

#[test]
fn markers_and_verifications_follow_the_successor_of_a_silent_broker() {
    let without_timeout = |dir: NodeDir| dir.with("request.timeout.ms", "3600000");
    let node_dirs: Vec<_> = three_nodes().into_iter().map(without_timeout).collect();
    let started: Vec<_> = node_dirs.iter().map(NodeDir::spawn).collect();
    let nodes: Vec<_> = started.into_iter().map(|node| node.wait_ready()).collect();
    let connect = |id: usize| Wire::connect(&nodes[id - 1].address);
    let mut first = connect(1);
    let keys = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
    let routes = [("moves", 3, 1), ("stays", 1, 3)];
    let [mut committing, mut beginning] = routes.map(|(topic, leader, coordinator)| {
        let name = key_coordinated_by(&mut first, TRANSACTION, &keys, coordinator as i32);
        create(&mut first, topic, &[leader as i32, 2]);
        connect(leader).log_end(topic);
        let wires = [leader, coordinator].map(connect);
        let mut producer = Producer::from_wires(wires, name, "g", TV1, 600_000);
        // This opens the connections between the brokers, and shows that the leader checks attempts.
        producer.send_ok(topic, "before");
        assert_eq!(producer.end(true), 0);
        assert_eq!(producer.add(topic), 0);
        producer
    });
    committing.send_ok("moves", "during");

    nodes[2].pause();
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(beginning.send("stays", "during").error_code, 0));
        assert_eq!(committing.end(true), 0);
        wait_for_state(
            &mut committing.coordinator,
            committing.name,
            "CompleteCommit",
        );
    });
    assert_eq!(committed(&mut connect(2), "moves"), ["before", "during"]);
}
