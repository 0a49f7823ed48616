//! Tests eligible leader replicas (KIP-966), which can lead without data loss after the ISR is gone. A dedicated
//! controller lets any broker fail.

use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};

use milena_base::Uuid;
use milena_node_dirs::format::InitialControllers;
use milena_protocol::describe_topic_partitions_request::TopicRequest;
use milena_protocol::list_offsets_request::ListOffsetsPartition;
use milena_protocol::update_features_request::FeatureUpdateKey;
use milena_protocol::{
    DescribeTopicPartitionsRequest, ListOffsetsRequest, Str, UpdateFeaturesRequest,
};

use super::cluster::Client;
use super::write;
use crate::cluster::{node_dir, static_voters, until};
use crate::node::{Node, NodeDir};
use crate::wire::Wire;

const TOPIC: &str = "eligible";
const TOPIC_RESOURCE: i8 = 2;
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;

/// Brokers 2, 3 and 4. The last one only serves the test's queries.
struct Brokers {
    node_dirs: Vec<NodeDir>,
    nodes: Vec<Option<Node>>,
    addresses: Arc<Mutex<Vec<Option<String>>>>,
}

impl Brokers {
    fn start() -> Brokers {
        Brokers::start_with(|_, node_dir| node_dir)
    }

    fn start_with(configure: impl Fn(usize, NodeDir) -> NodeDir) -> Brokers {
        let ports = milena_testkit::free_ports::<1>();
        let node_dirs = (1..=4).map(|id| {
            let roles = if id == 1 { "controller" } else { "broker" };
            let node_dir = node_dir(id, roles, &ports)
                .with("controller.quorum.voters", &static_voters(&ports))
                .with("broker.session.timeout.ms", "2000")
                .with("broker.heartbeat.interval.ms", "300");
            let node_dir = configure(id, node_dir);
            node_dir.format_with(&Uuid([7; 16]).to_string(), InitialControllers::Unspecified);
            node_dir
        });
        let node_dirs: Vec<NodeDir> = node_dirs.collect();
        let starting: Vec<_> = node_dirs.iter().map(NodeDir::spawn).collect();
        let nodes: Vec<Node> = starting.into_iter().map(|s| s.wait_ready()).collect();
        // The controller has no listener for clients.
        let address = |(at, node): (usize, &Node)| (at > 0).then(|| node.address.clone());
        let addresses = nodes.iter().enumerate().map(address).collect();
        Brokers {
            node_dirs,
            nodes: nodes.into_iter().map(Some).collect(),
            addresses: Arc::new(Mutex::new(addresses)),
        }
    }

    fn take(&mut self, id: i32) -> Node {
        let at = id as usize - 1;
        self.addresses.lock().unwrap()[at] = None;
        self.nodes[at].take().expect("it runs")
    }

    fn restart(&mut self, id: i32) {
        let at = id as usize - 1;
        let node = self.node_dirs[at].start();
        self.addresses.lock().unwrap()[at] = Some(node.address.clone());
        self.nodes[at] = Some(node);
    }
}

/// The leader, the ISR, the eligible leader replicas, and the last known eligible leader replicas.
type PartitionState = (i32, Vec<i32>, Vec<i32>, Vec<i32>);

fn partition_state(client: &Client) -> Option<PartitionState> {
    let request = DescribeTopicPartitionsRequest {
        topics: vec![TopicRequest { name: TOPIC.into() }],
        response_partition_limit: 10,
        cursor: None,
    };
    let mut response = client.call(&request, 0)?;
    let partition = response.topics.remove(0).partitions.into_iter().next()?;
    let mut isr = partition.isr_nodes;
    isr.sort_unstable();
    Some((
        partition.leader_id,
        isr,
        partition.eligible_leader_replicas.unwrap_or_default(),
        partition.last_known_elr.unwrap_or_default(),
    ))
}

fn wait_for_state(client: &Client, expected: (i32, &[i32], &[i32], &[i32])) {
    let expected: PartitionState = (
        expected.0,
        expected.1.into(),
        expected.2.into(),
        expected.3.into(),
    );
    let mut last = None;
    let found = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        until("the partition's replicas", || {
            last = partition_state(client);
            (last.as_ref() == Some(&expected)).then_some(())
        })
    }));
    assert!(found.is_ok(), "{expected:?} is wanted, there is {last:?}");
}

fn finalize(client: &Client, level: i16, upgrade_type: i8) {
    let request = UpdateFeaturesRequest {
        feature_updates: vec![FeatureUpdateKey {
            feature: "eligible.leader.replicas.version".into(),
            max_version_level: level,
            upgrade_type,
            ..FeatureUpdateKey::default()
        }],
        timeout_ms: 10_000,
        ..UpdateFeaturesRequest::default()
    };
    let response = client.call(&request, 1).expect("a node responds");
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
}

#[test]
fn a_replica_with_all_acknowledged_records_may_lead() {
    let mut brokers = Brokers::start();
    let client = Client::new(brokers.addresses.clone());
    // Without the feature, no replica is recorded as eligible.
    finalize(&client, 0, SAFE_DOWNGRADE);
    client.create_topic(TOPIC, &[&[2, 3]], 2);
    brokers.take(3).stop();
    wait_for_state(&client, (2, &[2], &[], &[]));
    brokers.restart(3);
    wait_for_state(&client, (2, &[2, 3], &[], &[]));
    finalize(&client, 1, UPGRADE);
    assert_eq!(write(&client, TOPIC, 0, 100, -1), 0);
    // Both shut down cleanly in turn, so either is eligible.
    brokers.take(3).stop();
    wait_for_state(&client, (2, &[2], &[3], &[]));
    brokers.take(2).stop();
    wait_for_state(&client, (-1, &[], &[2, 3], &[2]));
    brokers.restart(3);
    wait_for_state(&client, (3, &[3], &[2], &[]));
    brokers.restart(2);
    wait_for_state(&client, (3, &[2, 3], &[], &[]));
    assert_eq!(write(&client, TOPIC, 100, 100, -1), 0);
    // A killed broker may have lost records, so it stops being eligible once that is known. The last leader is elected
    // again when it is the only one left, although it was also killed.
    brokers.take(3).kill();
    wait_for_state(&client, (2, &[2], &[3], &[]));
    brokers.take(2).kill();
    wait_for_state(&client, (-1, &[], &[2, 3], &[2]));
    brokers.restart(3);
    wait_for_state(&client, (-1, &[], &[2], &[2, 3]));
    brokers.restart(2);
    wait_for_state(&client, (2, &[2, 3], &[], &[]));
    assert_eq!(write(&client, TOPIC, 200, 100, -1), 0);
    // With a lower `min.insync.replicas`, the leader commits without the eligible replica.
    brokers.take(3).stop();
    wait_for_state(&client, (2, &[2], &[3], &[]));
    let (_, leader) = until("a leader", || client.leader(TOPIC, 0));
    let mut wire = Wire::connect(&leader);
    let altered = wire.alter_config(TOPIC_RESOURCE, TOPIC, "min.insync.replicas", Some("1"));
    assert_eq!(altered.0, 0, "{:?}", altered.1);
    wait_for_state(&client, (2, &[2], &[], &[]));
    assert_eq!(wire.log_end(TOPIC), 300);
}

#[test]
fn logs_are_compared_although_the_controller_cannot_connect_to_the_brokers() {
    // The controller looks for the brokers under this listener, which they do not have.
    let mut brokers = Brokers::start_with(|id, node_dir| match id {
        1 => node_dir.with("inter.broker.listener.name", "OTHER").with(
            "listener.security.protocol.map",
            "CONTROLLER:PLAINTEXT,OTHER:PLAINTEXT",
        ),
        _ => node_dir,
    });
    let client = Client::new(brokers.addresses.clone());
    client.create_topic(TOPIC, &[&[2, 3]], 1);
    assert_eq!(write(&client, TOPIC, 0, 100, -1), 0);
    brokers.take(3).kill();
    wait_for_state(&client, (2, &[2], &[], &[]));
    brokers.take(2).kill();

    // The last leader loses its unflushed records.
    let segment = format!("{TOPIC}-0/00000000000000000000.log");
    fs::write(brokers.node_dirs[1].data().join(segment), b"").unwrap();
    brokers.restart(2);
    brokers.restart(3);
    wait_for_state(&client, (3, &[2, 3], &[], &[]));
    let (_, leader) = until("a leader", || client.serving_leader(TOPIC, 0));
    assert_eq!(Wire::connect(&leader).log_end(TOPIC), 100);
}

/// Both replicas stop cleanly, and only broker 2 stays eligible. Its directory is damaged, and it returns first.
fn assert_records_survive(damage: impl Fn(&Path), reason: &str) {
    let mut brokers = Brokers::start();
    let client = Client::new(brokers.addresses.clone());
    client.create_topic(TOPIC, &[&[2, 3]], 1);
    assert_eq!(write(&client, TOPIC, 0, 100, -1), 0);
    brokers.take(3).stop();
    brokers.take(2).stop();
    wait_for_state(&client, (-1, &[], &[2], &[2]));

    let dir = brokers.node_dirs[1].data().join(format!("{TOPIC}-0"));
    damage(&dir);
    brokers.restart(2);
    wait_for_state(&client, (-1, &[], &[], &[2]));
    brokers.node_dirs[1].wait_for_log(&format!("have lost records: {TOPIC}-0. Reason: {reason}"));

    // The next process finds an ordinary empty log, and still reports the loss.
    brokers.take(2).stop();
    brokers.restart(2);
    assert!(reports_lost_records(&brokers));

    brokers.restart(3);
    wait_for_state(&client, (3, &[2, 3], &[], &[]));
    let (_, leader) = until("a leader", || client.serving_leader(TOPIC, 0));
    assert_eq!(Wire::connect(&leader).log_end(TOPIC), 100);
    until("the mark is removed", || {
        (!dir.join("records-lost").exists()).then_some(())
    });
    assert!(!reports_lost_records(&brokers));
}

/// Queries broker 2 as the controller does.
fn reports_lost_records(brokers: &Brokers) -> bool {
    const DEBUGGING_REPLICA: i32 = -2;
    let partition = ListOffsetsPartition {
        timestamp: milena_base::list_offsets::LATEST,
        ..ListOffsetsPartition::default()
    };
    let topics = vec![(Str::from_static(TOPIC), vec![partition])];
    let request = ListOffsetsRequest::for_replica(DEBUGGING_REPLICA, topics);

    let node = brokers.nodes[1].as_ref().expect("it runs");
    let response = Wire::connect(&node.address).try_call(&request, 9).unwrap();
    let partition = &response.topics[0].partitions[0];
    assert_eq!(partition.error_code, 0);
    partition.has_lost_records
}

#[test]
fn a_replica_without_its_directory_waits_for_the_other_one() {
    assert_records_survive(
        |dir| fs::remove_dir_all(dir).unwrap(),
        "their directories are missing",
    );
}

#[test]
fn a_replica_with_a_damaged_topic_id_waits_for_the_other_one() {
    let text = format!("version: 0\ntopic_id: {}", Uuid([9; 16]));
    let damage = |dir: &Path| fs::write(dir.join("partition.metadata"), &text).unwrap();
    assert_records_survive(damage, "partition.metadata names another topic id");
}

#[test]
fn a_replica_that_never_had_records_has_lost_none() {
    let mut brokers = Brokers::start();
    let client = Client::new(brokers.addresses.clone());
    client.create_topic(TOPIC, &[&[2, 3]], 1);
    brokers.take(3).stop();
    brokers.take(2).stop();

    fs::remove_dir_all(brokers.node_dirs[1].data().join(format!("{TOPIC}-0"))).unwrap();
    brokers.restart(2);
    wait_for_state(&client, (2, &[2], &[], &[]));
    assert!(!brokers.node_dirs[1].log().contains("have lost records"));
}
