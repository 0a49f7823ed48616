//! Tests when a broker is ready: after its peers have reached it at its address, and while it is in sync.

use std::cell::Cell;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::{io, thread};

use milena_protocol::AlterPartitionReassignmentsRequest;
use milena_protocol::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};

use super::cluster::Cluster;
use super::{in_sync, write, write_at};
use crate::cluster::until;
use crate::metrics::{LOCAL, address, get};
use crate::node::NodeDir;
use crate::tools::tool;

const READY: &str = "/ready";
const IN_SYNC: &str = "/ready?in-sync=true";

/// Starts a cluster with a metrics listener on each node. `customize` receives the node's id.
fn start(customize: impl Fn(usize, NodeDir) -> NodeDir) -> Cluster {
    let id = Cell::new(0);
    Cluster::start_each(|node_dir| {
        id.set(id.get() + 1);
        customize(id.get(), node_dir.with("metrics.listener", "127.0.0.1:0"))
    })
}

fn succeeds(cluster: &Cluster, path: &str) -> [bool; 3] {
    [0, 1, 2].map(|index| get(&address(&cluster.node_dirs[index]), path, LOCAL).0 == 200)
}

fn wait_for(cluster: &Cluster, path: &str, expected: [bool; 3]) {
    until(&format!("{path} returns {expected:?}"), || {
        (succeeds(cluster, path) == expected).then_some(())
    });
}

/// Forwards each connection to the port that `target` has when it is opened, as a host name with a changing address
/// would. Returns its own port.
fn forward(target: Arc<AtomicU16>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let copy = |from: &TcpStream, to: &TcpStream| {
        let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
        thread::spawn(move || {
            let _ = io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Both);
        });
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            if let Ok(server) = TcpStream::connect(("127.0.0.1", target.load(Ordering::Acquire))) {
                copy(&client, &server);
                copy(&server, &client);
            }
        }
    });
    port
}

#[test]
fn a_broker_whose_address_leads_to_another_one_is_not_ready_and_leads_only_if_it_must() {
    let ports = milena_testkit::free_ports::<3>();
    let target = Arc::new(AtomicU16::new(ports[1]));
    // The resolver accepts this short form of the loopback address, and the broker takes it for a host name.
    let advertised = format!("PLAINTEXT://127.1:{}", forward(target.clone()));
    let mut cluster = start(|id, node_dir| {
        let listeners = node_dir.property("listeners");
        let listeners = listeners.replacen(":0,", &format!(":{},", ports[id - 1]), 1);
        let node_dir = node_dir.with("listeners", &listeners);
        match id {
            3 => node_dir.with("advertised.listeners", &advertised),
            _ => node_dir,
        }
    });
    // The first broker of a cluster has no peers to wait for.
    cluster.stop(3);
    let client = cluster.client();
    cluster.restart(3);
    let metrics = |cluster: &Cluster| last_address(&cluster.node_dirs[2]);
    cluster.node_dirs[0].wait_for_log("it is not node 3 of cluster");
    client.create_topic("shared", &[&[3, 1, 2]], 2);
    client.create_topic("own", &[&[3]], 1);
    let leader = |topic| client.leader(topic, 0).map(|(leader, _)| leader);
    assert_eq!([leader("shared"), leader("own")], [Some(1), Some(3)]);
    let elect = ["--election-type", "preferred", "--all-topic-partitions"];
    let (status, out, err) = tool(cluster.node(1), "kafka-leader-election", &elect);
    let output = out + &err;
    assert!(status == 1 && output.contains("shared-0"), "{output}");
    assert_eq!(leader("shared"), Some(1));
    assert_eq!(get(&metrics(&cluster), READY, LOCAL).0, 503);

    target.store(ports[2], Ordering::Release);
    cluster.node_dirs[2].wait_for_log("all other nodes reach this broker");
    until("it is the preferred leader", || {
        tool(cluster.node(1), "kafka-leader-election", &elect);
        leader("shared").filter(|leader| *leader == 3)
    });
    assert_eq!(get(&metrics(&cluster), READY, LOCAL).0, 200);
    let own_address = format!("127.0.0.1:{}", ports[2]);
    until("its followers fetch from it", || {
        (write_at(&own_address, "shared", 0, 10, -1) == 0).then_some(())
    });
}

/// The metrics address of a node's latest process.
fn last_address(node_dir: &NodeDir) -> String {
    let log = node_dir.log();
    let (_, rest) = log.rsplit_once("metrics are served on ").unwrap();
    rest.lines().next().unwrap().trim().to_owned()
}

#[test]
fn followers_with_full_disks_leave_the_isr_once_and_are_not_in_sync() {
    let cluster = start(|id, node_dir| {
        let limit = if id == 1 { "-1" } else { "1000" };
        let node_dir = node_dir.with("replica.lag.time.max.ms", "2000");
        node_dir.with("log.dir.max.bytes", limit)
    });
    let client = cluster.client();
    client.create_topic("moved", &[&[1]], 1);
    assert_eq!(write(&client, "moved", 0, 1000, -1), 0);
    let reassignment = AlterPartitionReassignmentsRequest {
        topics: vec![ReassignableTopic {
            name: "moved".into(),
            partitions: vec![ReassignablePartition {
                partition_index: 0,
                replicas: Some(vec![1, 2]),
            }],
        }],
        ..AlterPartitionReassignmentsRequest::default()
    };
    assert_eq!(client.call(&reassignment, 0).unwrap().error_code, 0);
    cluster.node_dirs[1].wait_for_log("log.dir.max.bytes");
    assert_eq!(succeeds(&cluster, IN_SYNC), [true; 3], "a move is no lag");

    client.create_topic("t", &[&[1, 2, 3]], 3);
    assert_eq!(write(&client, "t", 0, 1000, 1), 0);
    wait_for(&cluster, IN_SYNC, [true, false, false]);
    assert_eq!(succeeds(&cluster, READY), [true; 3]);
    // The followers are at the high watermark. They keep fetching while a second topic loses them too.
    client.create_topic("u", &[&[1, 2, 3]], 3);
    assert_eq!(write(&client, "u", 0, 1000, 1), 0);
    until("they have left", || {
        (in_sync(&client, "u") == 1).then_some(())
    });
    let log = cluster.node_dirs[0].log();
    let changes = log.matches("in-sync replicas partition=t-0").count();
    assert!((1..=2).contains(&changes), "{changes} changes");
}

#[test]
fn a_broker_that_is_cut_off_is_not_in_sync() {
    let cluster = start(|_, node_dir| node_dir);
    cluster.client().create_topic("t", &[&[1, 2, 3]], 2);
    wait_for(&cluster, IN_SYNC, [true; 3]);
    let metrics = address(&cluster.node_dirs[0]);
    [2, 3].into_iter().for_each(|id| cluster.node(id).pause());
    until("it notices", || {
        (get(&metrics, IN_SYNC, LOCAL).0 == 503).then_some(())
    });
    assert_eq!(get(&metrics, READY, LOCAL).0, 200);
    [2, 3].into_iter().for_each(|id| cluster.node(id).resume());
    wait_for(&cluster, IN_SYNC, [true; 3]);
}
