//! Nodes that restart with ACLs, are replaced, or have to wait, and the tools that find them through ZooKeeper.

use std::net::TcpListener;
use std::process::{Command, Output};

use milena_base::ErrorCode;
use milena_protocol::{DescribeQuorumRequest, FindCoordinatorRequest, VoteRequest};
use milena_zookeeper::{Mode, Request};

use super::{Server, Tree, has_leader, metadata, node_dir, znode};
use crate::cluster::{all_caught_up, create, describe, until};
use crate::node::NodeDir;
use crate::wire::Wire;

pub const CLUSTER: &str = "264ArAIOSASfhPoEOzGEVA";
const AUTHORIZER: &str = "kafka.security.authorizer.AclAuthorizer";

/// Creates a znode and its parents.
pub fn put(tree: &Tree, path: &str, data: &str) {
    let mut tree = tree.lock().expect("no panic while held");
    let session = tree.begin_session();
    let slashes = path.match_indices('/').skip(1).map(|(at, _)| at);
    for end in slashes.chain([path.len()]) {
        let request = Request::Create {
            path: path[..end].into(),
            data: (end == path.len()).then(|| data.into()),
            mode: Mode::Persistent,
        };
        // A parent may exist.
        assert!(tree.call(session, &request).is_ok() || end < path.len());
    }
}

pub fn put_cluster_id(tree: &Tree) {
    let id = format!(r#"{{"version":"1","id":"{CLUSTER}"}}"#);
    put(tree, "/kafka/cluster/id", &id);
}

fn allow(tree: &Tree, resource: &str, operations: &[&str]) {
    let acl = |operation| {
        format!(
            r#"{{"principal":"User:ANONYMOUS","permissionType":"Allow","operation":"{operation}","host":"*"}}"#
        )
    };
    let acls: Vec<String> = operations.iter().map(acl).collect();
    let acls = format!(r#"{{"version":1,"acls":[{}]}}"#, acls.join(","));
    put(tree, &format!("/kafka/kafka-acl/{resource}"), &acls);
}

/// Whether the controller at this port authorizes a Vote and a DescribeQuorum request. A node that has no ACLs yet
/// denies with UNKNOWN_SERVER_ERROR, as Apache Kafka does.
fn authorizes(port: u16) -> [bool; 2] {
    let mut wire = Wire::connect(&format!("127.0.0.1:{port}"));
    let vote = wire.call(&VoteRequest::default(), 0).error_code;
    let describe = wire.call(&DescribeQuorumRequest::default(), 0).error_code;
    let denials = [
        ErrorCode::ClusterAuthorizationFailed,
        ErrorCode::UnknownServerError,
    ];
    [vote, describe].map(|code| denials.iter().all(|denial| code != denial.code()))
}

fn topics(zookeeper: &Server, line: &str) -> Output {
    let mut tool = Command::new(env!("CARGO_BIN_EXE_milena"));
    let connect = format!("--zookeeper=127.0.0.1:{}/kafka", zookeeper.port);
    let tool = tool.args(["kafka-topics", &connect]).args(line.split(' '));
    tool.output().expect("it runs")
}

/// The brokers are not super users. Votes need the ACLs, which are not known to be committed before an election.
#[test]
fn a_migrated_cluster_whose_brokers_rely_on_a_cluster_action_acl_restarts() {
    let tree = Tree::default();
    put_cluster_id(&tree);
    // DESCRIBE is for the test's own requests.
    allow(
        &tree,
        "Cluster/kafka-cluster",
        &["ClusterAction", "Describe"],
    );
    allow(&tree, "Group/g", &["Describe"]);
    let zookeeper = Server::start(&tree, 0);
    let ports = milena_testkit::free_ports::<3>();
    let node_dirs = [0, 1, 2].map(|id| {
        let node_dir = node_dir(zookeeper.port)
            .with("authorizer.class.name", AUTHORIZER)
            .with("offsets.topic.num.partitions", "1")
            .with("zookeeper.controller.port", &ports[id].to_string());
        let meta = format!("version=0\nbroker.id={id}\ncluster.id={CLUSTER}\n");
        std::fs::write(node_dir.data().join("meta.properties"), meta).expect("it is written");
        node_dir
    });
    let nodes = node_dirs.each_ref().map(NodeDir::spawn);
    let nodes = nodes.map(|node| node.wait_ready());
    for log in node_dirs.iter().map(NodeDir::log) {
        assert!(log.contains("ACLs are now enforced acls=3"), "{log}");
    }
    let quorum = until("there are three voters", || {
        all_caught_up(&nodes[0].address, 3).filter(|quorum| quorum.current_voters.len() == 3)
    });
    let follower = &nodes[(quorum.leader_id as usize + 1) % 3];
    until("a follower has created the offsets topic", || {
        let request = FindCoordinatorRequest {
            key: "g".into(),
            ..FindCoordinatorRequest::default()
        };
        let response = Wire::connect(&follower.address).call(&request, 3);
        (response.error_code == 0).then_some(())
    });
    nodes.into_iter().for_each(|node| node.kill());

    // A slow first start has logged the same text.
    let earlier = node_dirs[0].log().len();
    let first = node_dirs[0].spawn();
    until("the node waits for the others", || {
        node_dirs[0].log()[earlier..].find("a majority of the voters")
    });
    assert_eq!(authorizes(ports[0]), [true, false]);
    let nodes = [first, node_dirs[1].spawn(), node_dirs[2].spawn()].map(|node| node.wait_ready());
    assert_eq!(describe(&nodes[0].address).current_voters.len(), 3);
    let denied = ErrorCode::TopicAuthorizationFailed;
    assert_eq!(create(&nodes[0].address, "t"), denied.code());
}

#[test]
fn a_node_without_metadata_denies_votes() {
    let zookeeper = Server::start(&Tree::default(), 0);
    let secured = || node_dir(zookeeper.port).with("authorizer.class.name", AUTHORIZER);
    // The second node's own address is the first in alphabetical order.
    let mut ports = milena_testkit::free_ports::<2>();
    ports.sort_by_key(u16::to_string);
    let [port, founder_port] = ports;
    let founder = secured().with("zookeeper.controller.port", &founder_port.to_string());
    let _founder = founder.start();
    // The founder has no ACL for it, so it never receives the metadata.
    let second = secured()
        .with("allow.everyone.if.no.acl.found", "true")
        .with("zookeeper.controller.port", &port.to_string());
    let _second = second.spawn();
    second.wait_for_log(&format!(":{founder_port} did not authorize this node"));
    assert_eq!(authorizes(port), [false, false]);
    second.wait_for_log("based on rule AuthorizerNotReady");
    let log = second.log();
    let blames_itself = log.contains(&format!(":{port} did not authorize"));
    assert!(!blames_itself && !log.contains("request = Fetch"), "{log}");
}

#[test]
fn a_killed_only_node_is_replaced_and_old_tools_find_its_successor() {
    let tree = Tree::default();
    let zookeeper = Server::start(&tree, 0);
    let [port] = milena_testkit::free_ports();
    let [old, new] = [(); 2].map(|()| {
        node_dir(zookeeper.port)
            .with("zookeeper.session.timeout.ms", "5000")
            .with("listeners", &format!("PLAINTEXT://127.0.0.1:{port}"))
    });
    let killed = old.start();
    assert!(znode(&tree, "/kafka/milena").is_some_and(|cluster| cluster.contains("onlynode")));
    until("the node is registered", || {
        znode(&tree, "/kafka/brokers/ids/1001")
    });
    killed.kill();
    let refused = topics(&zookeeper, "--create --topic lost");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("Nothing was changed"));
    assert!(!refused.status.success() && znode(&tree, "/kafka/brokers/topics/lost").is_none());
    let starting = new.spawn();
    new.wait_for_log("none of its controllers responds");
    assert!(!new.data().join("meta.properties").exists());
    tree.lock().expect("no panic while held").end_all_sessions();
    let node = starting.wait_ready();
    until("the new node is registered", || {
        znode(&tree, "/kafka/brokers/ids/1002")
    });
    assert!(topics(&zookeeper, "--create --topic new").status.success());
    until("the topic has a leader", || {
        has_leader(&node.address, "new").then_some(())
    });
}

#[test]
fn the_zookeeper_flag_does_not_act_on_another_cluster_at_a_brokers_address() {
    let (tree, stranger) = (Tree::default(), NodeDir::new());
    let stranger = stranger.start();
    put_cluster_id(&tree);
    let broker = format!(r#"{{"endpoints":["PLAINTEXT://{}"]}}"#, stranger.address);
    put(&tree, "/kafka/brokers/ids/1", &broker);
    let refused = topics(&Server::start(&tree, 0), "--create --topic t");
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(stderr.contains(&format!("not {CLUSTER}")), "{stderr}");
    assert!(!refused.status.success() && metadata(&stranger.address).topics.is_empty());
}

#[test]
fn a_waiting_node_repeats_its_reason_with_the_variables_of_its_image() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let node_dir = node_dir(silent.local_addr().expect("it is bound").port())
        .with_variable("MILENA_CONTAINER_PREPARED", "1")
        .with_variable("MILENA_IMAGE", "bitnami/kafka");
    let _node = node_dir.spawn();
    until("the reason is repeated", || {
        let log = node_dir.log();
        let lines = log.matches("or correct KAFKA_CFG_ZOOKEEPER_CONNECT");
        (lines.count() >= 2 && log.contains("WARN waiting")).then_some(())
    });
}
