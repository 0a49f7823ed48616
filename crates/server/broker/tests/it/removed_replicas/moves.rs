//! A move between log directories whose replica is removed.

use std::path::Path;
use std::sync::Arc;

use milena_disk::{Disk, SimDisk};

use crate::hung_directories::{DIRS, move_replica};
use crate::kept_leader::request_reassignment;
use crate::keys::{
    LONG_SESSION_CONFIG, OTHER_BROKER, create_topic_on, register_other_broker, set_config,
};
use crate::memory::TOPIC;
use crate::power::{hosted, produce};
use crate::test_node::TestNode;

fn move_to_other_directory(node: &mut TestNode) {
    let other = 1 - hosted(node, TOPIC).dir().0;
    assert_eq!(move_replica(node, 0, other), 0);
}

#[test]
fn the_copy_of_a_removed_replica_is_deleted_although_the_next_one_moves_at_once() {
    let disk = Arc::new(SimDisk::new(1));
    let dirs = DIRS[..2].join(",");
    let mut node = TestNode::start_on(disk.clone(), Path::new(&dirs), LONG_SESSION_CONFIG);
    register_other_broker(&mut node, true);
    create_topic_on(&mut node, TOPIC, 1, &[1, OTHER_BROKER]);
    produce(&mut node, "key", Some(b"value"));
    let connection = node.connect();
    let throttle = "replica.alter.log.dirs.io.max.bytes.per.second";
    set_config(&mut node, connection, 4, "", throttle, "1".into());
    node.advance_ms(100);

    move_to_other_directory(&mut node);
    node.advance_ms(10);
    for replicas in [&[OTHER_BROKER][..], &[OTHER_BROKER, 1]] {
        request_reassignment(&mut node, replicas);
        node.advance_ms(10);
    }
    move_to_other_directory(&mut node);
    node.advance_ms(200_000);

    let entries = DIRS[..2]
        .iter()
        .flat_map(|dir| disk.list(Path::new(dir)).unwrap());
    let copies = entries.filter(|entry| entry.name.ends_with("-future"));
    assert_eq!(copies.count(), 0);
}
