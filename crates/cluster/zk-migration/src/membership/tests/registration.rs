//! Tests that a node draws no conclusion from metadata that it has not loaded yet.

use std::assert_matches;

use milena_metadata::Image;

use super::takeover::{old_machine, old_zookeeper};
use super::*;
use crate::membership::{Addresses, NodeListener, Registration, RunningNode};

/// Node 1, which leads the quorum and has not published any metadata.
struct LoadingNode;

impl RunningNode for LoadingNode {
    fn image(&self) -> Arc<Image> {
        Arc::default()
    }

    fn broker_epoch(&self) -> i64 {
        -1
    }

    fn active_controller(&self) -> BrokerId {
        BrokerId(1)
    }

    fn listeners(&self) -> Vec<NodeListener> {
        Vec::new()
    }

    fn inter_broker_listener(&self) -> &str {
        "PLAINTEXT"
    }

    fn set_controllers(&self, _: Addresses) {}
}

fn register(client: &mut SimClient) -> Registration {
    let member = old_machine(1).boot(client).expect("it migrates");
    let mut registration = Registration::new(Box::new(LoadingNode), member, None);
    let synced = registration.sync(client, Now::default());
    synced.expect("ZooKeeper responds");
    registration
}

#[test]
fn a_loading_controller_removes_no_topic() {
    let zookeeper = old_zookeeper();
    register(&mut SimClient::new(&zookeeper));
    let znodes = zookeeper.borrow().dump();
    assert!(znodes.contains_key("/brokers/topics/orders"));
}

#[test]
fn a_node_that_stops_while_loading_does_not_release_the_tree() {
    let zookeeper = old_zookeeper();
    let mut client = SimClient::new(&zookeeper);
    let registration = register(&mut client);
    registration.leave(&mut client).expect("ZooKeeper responds");
    zookeeper.borrow_mut().end_all_sessions();
    let result = Machine::new(2).boot_after(&mut SimClient::new(&zookeeper), true);
    assert_matches!(result, Err(MembershipError::Retriable(_)));
}
