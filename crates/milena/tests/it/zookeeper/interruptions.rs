//! Migrations in which a disk fails, a node does not start, or the finalization is interrupted.

use std::fs;
use std::net::TcpListener;

use super::restarts::{CLUSTER, put, put_cluster_id};
use super::{Server, Tree, metadata, node_dir};
use crate::cluster::until;
use crate::node::{Node, NodeDir};
use crate::recover_quorum::{milena, properties_file};
use crate::restore::{record, run};
use crate::wire::Wire;

fn old_zookeeper() -> (Server, Tree) {
    let tree = Tree::default();
    put_cluster_id(&tree);
    put(
        &tree,
        "/kafka/brokers/topics/t",
        r#"{"version":1,"partitions":{"0":[1,2]}}"#,
    );
    (Server::start(&tree, 0), tree)
}

fn old_meta(id: i32) -> String {
    format!("version=0\nbroker.id={id}\ncluster.id={CLUSTER}\n")
}

fn old_broker(zookeeper: &Server, id: i32) -> NodeDir {
    let node_dir = node_dir(zookeeper.port);
    fs::write(node_dir.data().join("meta.properties"), old_meta(id)).unwrap();
    node_dir
}

fn roll_back(node_dir: &NodeDir, flags: &[&str]) -> String {
    let file = properties_file(node_dir);
    milena(&[&["kafka-storage", "back-to-zookeeper", "-c", &file], flags].concat()).1
}

#[test]
fn a_replica_in_a_failed_directory_neither_leads_nor_is_created_again() {
    let (zookeeper, _) = old_zookeeper();
    let node_dirs = [1, 2].map(|id| {
        let node_dir = old_broker(&zookeeper, id);
        let second = node_dir.path().join("second");
        fs::create_dir_all(second.join("t-0")).unwrap();
        fs::write(second.join("meta.properties"), old_meta(id)).unwrap();
        fs::write(second.join("t-0/00000000000000000000.log"), record(0)).unwrap();
        let dirs = format!("{},{}", node_dir.data().display(), second.display());
        node_dir.with("log.dirs", &dirs)
    });
    let unreadable = node_dirs[0]
        .path()
        .join("second/recovery-point-offset-checkpoint");
    std::os::unix::fs::symlink(&unreadable, &unreadable).unwrap();

    let [first, second] = node_dirs.each_ref().map(NodeDir::start);
    node_dirs[0].wait_for_log("second is offline");
    assert!(!node_dirs[0].data().join("t-0").exists());
    let partition = || {
        metadata(&second.address)
            .topics
            .remove(0)
            .partitions
            .remove(0)
    };
    // The election waits for as long as `until`, so that must begin later.
    node_dirs[0].wait_for_log("it waits for node 1");
    until("the other replica leads", || {
        (partition().leader_id == 2).then_some(())
    });
    assert_eq!(partition().offline_replicas, [1]);

    first.kill();
    fs::remove_file(unreadable).unwrap();
    let _first = node_dirs[0].start();
    until("both are in sync", || {
        (partition().isr_nodes.len() == 2).then_some(())
    });
    assert_eq!(Wire::connect(&second.address).log_end("t"), 1);
}

#[test]
fn after_a_completed_rollback_only_a_node_that_never_served_is_restored() {
    let (zookeeper, tree) = old_zookeeper();
    let [first, served, failed] = [1, 2, 3].map(|id| old_broker(&zookeeper, id));
    let occupied = TcpListener::bind("127.0.0.1:0").unwrap();
    let failed = failed.with(
        "listeners",
        &format!("PLAINTEXT://{}", occupied.local_addr().unwrap()),
    );
    let nodes = [first.start(), served.start()];
    failed.start_expecting_failure();
    nodes.into_iter().rev().for_each(Node::stop);
    tree.lock().unwrap().end_all_sessions();

    for (node_dir, flags, expected) in [
        (&first, &[][..], "on nodes 2, 3 before"),
        (&first, &["--last"], "is complete"),
        (&first, &[], "is complete"),
        (&served, &[], "no record of this cluster's migration"),
        (&failed, &[], "is complete"),
    ] {
        let printed = roll_back(node_dir, flags);
        assert!(printed.contains(expected), "{expected}: {printed}");
    }
    let has_log = |node_dir: &NodeDir| node_dir.data().join("__cluster_metadata-0").exists();
    assert_eq!(
        [&first, &served, &failed].map(has_log),
        [false, true, false]
    );
}

#[test]
fn a_rollback_waits_for_an_unmounted_disk() {
    let (zookeeper, tree) = old_zookeeper();
    let node_dir = old_broker(&zookeeper, 1);
    let [second, unmounted] = ["second", "unmounted"].map(|name| node_dir.path().join(name));
    fs::create_dir_all(second.join("t-0")).unwrap();
    fs::write(second.join("meta.properties"), old_meta(1)).unwrap();
    let dirs = format!("{},{}", node_dir.data().display(), second.display());
    let node_dir = node_dir.with("log.dirs", &dirs);
    node_dir.start().stop();
    tree.lock().unwrap().end_all_sessions();

    fs::rename(&second, &unmounted).unwrap();
    fs::create_dir(&second).unwrap();
    let printed = roll_back(&node_dir, &[]);
    assert!(printed.contains("mount its disk"), "{printed}");

    fs::remove_dir_all(&second).unwrap();
    fs::rename(&unmounted, &second).unwrap();
    let printed = roll_back(&node_dir, &[]);
    assert!(printed.contains("is complete"), "{printed}");
    assert_eq!(
        fs::read_to_string(second.join("meta.properties")).unwrap(),
        old_meta(1)
    );
}

#[test]
fn a_finalization_raises_features_until_it_has_succeeded() {
    let (zookeeper, _) = old_zookeeper();
    let node_dir = old_broker(&zookeeper, 1)
        .with(
            "authorizer.class.name",
            "kafka.security.authorizer.AclAuthorizer",
        )
        .with("allow.everyone.if.no.acl.found", "true");
    let node = node_dir.start();
    let finalize =
        |node: &Node| milena(&["kafka-cluster", "finalize-migration", "-b", &node.address]).1;
    // Without ALTER, the command gets as far as if it were killed before the first upgrade.
    let operations = ["ClusterAction", "AlterConfigs", "Describe"].join(" --operation ");
    let acl = format!("--add --cluster --allow-principal User:ANONYMOUS --operation {operations}");
    run(&node, "kafka-acls", &acl);
    let printed = finalize(&node);
    assert!(
        printed.contains("group.version was not upgraded"),
        "{printed}"
    );
    node.stop();

    let node_dir = node_dir.with("super.users", "User:ANONYMOUS");
    let node = node_dir.start();
    let printed = finalize(&node);
    assert_eq!(printed.matches(" was upgraded").count(), 5, "{printed}");
    assert!(finalize(&node).starts_with("There is nothing to finalize"));
}
