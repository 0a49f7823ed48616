//! Tests several nodes on loopback: a quorum of three, separate and combined roles, and controller failover.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use milena_base::Uuid;
use milena_node_dirs::format::InitialControllers;
use milena_protocol::create_topics_request::CreatableTopic;
use milena_protocol::describe_quorum_request::{PartitionData, TopicData};
use milena_protocol::describe_quorum_response::PartitionData as Described;
use milena_protocol::{CreateTopicsRequest, DescribeQuorumRequest};
use milena_testkit::free_ports;

use crate::node::{Node, NodeDir, TIMEOUT};
use crate::wire::Wire;

const NOT_CONTROLLER: i16 = 41;

/// An unformatted node with this id and these roles. Each controller uses its entry in the given ports.
pub fn node_dir(id: usize, roles: &str, controllers: &[u16]) -> NodeDir {
    let controller = controllers.get(id - 1).copied();
    let mut listeners = Vec::new();
    if roles.contains("broker") {
        listeners.push("PLAINTEXT://127.0.0.1:0".to_owned());
    }
    if let Some(port) = controller.filter(|_| roles.contains("controller")) {
        listeners.push(format!("CONTROLLER://127.0.0.1:{port}"));
    }
    NodeDir::unformatted()
        .with("process.roles", roles)
        .with("node.id", &id.to_string())
        .with("listeners", &listeners.join(","))
}

pub fn static_voters(ports: &[u16]) -> String {
    let voters = ports.iter().enumerate();
    let voters: Vec<String> = voters
        .map(|(at, port)| format!("{}@127.0.0.1:{port}", at + 1))
        .collect();
    voters.join(",")
}

/// Polls until `poll` returns a value, and fails with `description` on timeout.
pub fn until<T>(description: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < deadline, "waited in vain: {description}");
        thread::sleep(Duration::from_millis(50));
    }
}

pub fn describe(address: &str) -> Described {
    let request = DescribeQuorumRequest {
        topics: vec![TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![PartitionData::default()],
        }],
    };
    let mut response = Wire::connect(address).call(&request, 2);
    assert_eq!(response.error_code, 0);
    response.topics.remove(0).partitions.remove(0)
}

pub fn create(address: &str, topic: &str) -> i16 {
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: topic.to_owned().into(),
            num_partitions: 1,
            replication_factor: 1,
            ..CreatableTopic::default()
        }],
        timeout_ms: 20_000,
        ..CreateTopicsRequest::default()
    };
    Wire::connect(address).call(&request, 7).topics[0].error_code
}

/// Describes the quorum through the broker at `address`, if all replicas have the committed records.
pub fn all_caught_up(address: &str, replicas: usize) -> Option<Described> {
    let quorum = describe(address);
    let replica_states = quorum.current_voters.iter().chain(&quorum.observers);
    let caught_up = replica_states.filter(|r| r.log_end_offset >= quorum.high_watermark);
    (quorum.error_code == 0 && caught_up.count() == replicas).then_some(quorum)
}

/// Runs two controllers, a combined node and a broker.
// Sees: controller.quorum.voters, process.roles, node.id
#[test]
fn a_quorum_survives_the_loss_of_its_active_controller() {
    let ports = free_ports::<3>();
    let voters = static_voters(&ports);
    let roles = ["controller", "controller", "broker,controller", "broker"];
    let node_dirs = roles.iter().enumerate().map(|(at, roles)| {
        let node_dir = node_dir(at + 1, roles, &ports).with("controller.quorum.voters", &voters);
        node_dir.format_with(&Uuid([7; 16]).to_string(), InitialControllers::Unspecified);
        node_dir
    });
    let node_dirs: Vec<NodeDir> = node_dirs.collect();
    let started: Vec<_> = node_dirs.iter().map(NodeDir::spawn).collect();
    let started = started.into_iter().map(|node| Some(node.wait_ready()));
    let mut nodes: Vec<Option<Node>> = started.collect();
    let broker = nodes[3].as_ref().expect("it runs").address.clone();
    // The broker forwards controller requests to the active controller.
    assert_eq!(create(&broker, "before"), 0);
    let quorum = until("every replica caught up", || all_caught_up(&broker, 4));
    let leader = quorum.leader_id as usize;
    assert_eq!(quorum.current_voters.len(), 3);
    assert_eq!(quorum.observers[0].replica_id, 4);
    let other = format!("127.0.0.1:{}", ports[leader % 3]);
    assert_eq!(create(&other, "nowhere"), NOT_CONTROLLER);
    // Kill the active controller. The others elect a new one, and the broker discovers it.
    let dead = nodes[leader - 1].take().expect("it runs");
    dead.kill();
    assert_eq!(create(&broker, "between"), 0);
    let quorum = describe(&broker);
    assert_ne!(quorum.leader_id as usize, leader);
    // It returns as a follower, and the new leader transfers leadership when it stops.
    nodes[leader - 1] = Some(node_dirs[leader - 1].start());
    let quorum = until("the lost one caught up", || all_caught_up(&broker, 4));
    let second = quorum.leader_id as usize;
    let epoch = quorum.leader_epoch;
    nodes[second - 1].take().expect("it runs").stop();
    assert_eq!(create(&broker, "after"), 0);
    let quorum = describe(&broker);
    assert!(quorum.leader_epoch > epoch);
    assert_ne!(quorum.leader_id as usize, second);
    println!("leaders {leader}, {second}, {}", quorum.leader_id);
    // Stop the broker while a controller can still approve its shutdown.
    nodes[3].take().expect("it runs").stop();
}

/// Runs `kafka-metadata-quorum`, which must succeed.
fn quorum_tool(args: &[&str]) {
    let output = Command::new(env!("CARGO_BIN_EXE_milena"))
        .arg("kafka-metadata-quorum")
        .args(args)
        .output()
        .expect("the tool runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?}: {stderr}");
}

fn directory_id(node_dir: &NodeDir) -> String {
    let text =
        std::fs::read_to_string(node_dir.data().join("meta.properties")).expect("it is there");
    let line = text.lines().find_map(|l| l.strip_prefix("directory.id="));
    line.expect("it has an id").to_owned()
}

/// Waits until exactly these nodes are voters and every replica has caught up.
fn wait_voters(address: &str, ids: &[i32], replicas: usize) -> Described {
    until(&format!("{ids:?} vote"), || {
        let quorum = all_caught_up(address, replicas)?;
        let voters = quorum.current_voters.iter().map(|voter| voter.replica_id);
        let mut voters: Vec<i32> = voters.collect();
        voters.sort_unstable();
        (voters == ids).then_some(quorum)
    })
}

/// KIP-853: a second controller is added by the tool, a third joins by itself, the first is removed while it leads.
// Sees: controller.quorum.bootstrap.servers, controller.quorum.auto.join.enable
#[test]
fn a_quorum_grows_and_loses_its_first_leader() {
    let ports = free_ports::<3>();
    let servers: Vec<String> = ports.iter().map(|p| format!("127.0.0.1:{p}")).collect();
    let servers = servers.join(",");
    let roles = ["broker,controller", "controller", "controller"];
    let cluster_id = Uuid([7; 16]).to_string();
    let node_dirs = roles.iter().enumerate().map(|(at, roles)| {
        let node_dir =
            node_dir(at + 1, roles, &ports).with("controller.quorum.bootstrap.servers", &servers);
        let node_dir = match at {
            2 => node_dir.with("controller.quorum.auto.join.enable", "true"),
            _ => node_dir,
        };
        let controllers = match at {
            0 => InitialControllers::Standalone,
            _ => InitialControllers::None,
        };
        node_dir.format_with(&cluster_id, controllers);
        node_dir
    });
    let node_dirs: Vec<NodeDir> = node_dirs.collect();
    let first = node_dirs[0].start();
    let broker = first.address.clone();
    wait_voters(&broker, &[1], 1);
    let second = node_dirs[1].start();
    wait_voters(&broker, &[1], 2);
    let properties = node_dirs[1].path().join("server.properties");
    let properties = properties.display().to_string();
    let broker_args = [
        "--bootstrap-server",
        &broker,
        "--command-config",
        &properties,
    ];
    quorum_tool(&[&broker_args[..], &["add-controller"]].concat());
    wait_voters(&broker, &[1, 2], 2);
    let third = node_dirs[2].start();
    let quorum = wait_voters(&broker, &[1, 2, 3], 3);
    assert_eq!(quorum.leader_id, 1);
    let directory = directory_id(&node_dirs[0]);
    let remove = [
        "remove-controller",
        "--controller-id",
        "1",
        "--controller-directory-id",
        &directory,
    ];
    quorum_tool(&[&["--bootstrap-controller", &servers][..], &remove].concat());
    let quorum = wait_voters(&broker, &[2, 3], 3);
    assert_ne!(quorum.leader_id, 1);
    assert_eq!(quorum.observers[0].replica_id, 1);
    assert_eq!(create(&broker, "later"), 0);
    println!("leaders 1, {}", quorum.leader_id);
    first.stop();
    third.stop();
    second.kill();
}
