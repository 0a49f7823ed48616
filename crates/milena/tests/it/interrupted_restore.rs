//! Interruptions of `milena restore`, and of the first start after it.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use crate::cluster::until;
use crate::node::NodeDir;
use crate::recover_quorum::{milena, properties_file};
use crate::restore::{
    assert_restore_fails, empty_node, files, filled_node, read, restore_ok, value, wait_for_backup,
};
use crate::wire::Wire;

fn bucket_of_lost_node() -> TempDir {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, node) = filled_node(bucket.path());
    wait_for_backup(bucket.path());
    node.kill();
    bucket
}

fn assert_serves_table(node_dir: &NodeDir) {
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    until("the partition has a leader", || {
        (wire.list_offset("table", 0, -1).2 == 30).then_some(())
    });
    assert_eq!(
        read(&mut wire, "table").0,
        Vec::from_iter((0..30).map(value))
    );
}

#[test]
fn only_the_same_command_continues_on_a_half_restored_directory() {
    let bucket = bucket_of_lost_node();
    let node_dir = empty_node(bucket.path());
    let file = properties_file(&node_dir);
    // The log of the table exceeds this file size.
    let script = r#"ulimit -c 0; ulimit -f 4; exec "$0" restore -c "$1""#;
    let mut limited = Command::new("sh");
    limited.args(["-c", script, env!("CARGO_BIN_EXE_milena"), &file]);
    assert!(!limited.output().unwrap().status.success());

    let id = "264ArAIOSASfhPoEOzGEVA";
    let (is_formatted, printed) = milena(&["kafka-storage", "format", "-s", "-t", id, "-c", &file]);
    let advice = "run `milena restore` again";
    assert!(!is_formatted && printed.contains(advice), "{printed}");
    let (is_healthy, printed) = milena(&["doctor", &file]);
    assert!(!is_healthy && printed.contains(advice), "{printed}");
    let marker = node_dir.data().join("restore-unfinished");
    let options = fs::read(&marker).unwrap();
    restore_ok(&node_dir, &[]);

    // This is the state before the last step.
    let complete = files(&node_dir.data());
    fs::write(&marker, options).unwrap();
    assert!(node_dir.start_expecting_failure().contains(advice));
    assert_restore_fails(&node_dir, &["--read-only"], "with other options");
    restore_ok(&node_dir, &[]);
    assert!(files(&node_dir.data()) == complete);
    assert_serves_table(&node_dir);
}

#[test]
fn partitions_get_a_leader_if_the_first_start_was_killed() {
    let bucket = bucket_of_lost_node();
    let node_dir = empty_node(bucket.path());
    restore_ok(&node_dir, &[]);
    // A start removes this file before the broker registers.
    fs::remove_file(node_dir.data().join(".kafka_cleanshutdown")).unwrap();
    assert_serves_table(&node_dir);
}
