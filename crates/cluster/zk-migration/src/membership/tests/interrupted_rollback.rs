//! Tests a rollback after a failed migration, and one that is itself interrupted or abandoned.

use std::path::Path;

use milena_metadata::Image;
use milena_node_dirs::format::Ensemble;
use milena_protocol::RegisterBrokerRecord;

use super::interrupted_takeover::for_each_interruption;
use super::rollback::migrated_image;
use super::takeover::{
    CLUSTER, check_rejected, files, old_machine, old_machine_with_new_dir, old_zookeeper,
};
use super::*;
use crate::membership::rollback::has_rollback_begun;
use crate::membership::{DirState, record_rollback, save_topic_ids, write_final_metadata};
use crate::rollback::roll_back_dirs;

fn load_dirs(machine: &Machine) -> Result<Ensemble, milena_raft::Fault> {
    Ensemble::load(&machine.disk, &["/a".into(), "/b".into()])
}

fn restore_dirs(machine: &Machine) -> Result<(), milena_raft::Fault> {
    roll_back_dirs(&machine.disk, &load_dirs(machine)?, Path::new("/a"))
}

/// Stops all nodes, and takes the steps of the command. Returns the ids of the remaining nodes.
fn roll_back(zookeeper: &Shared, machine: &Machine, image: Option<&Image>) -> Vec<i32> {
    zookeeper.borrow_mut().end_all_sessions();
    let tree = &mut SimClient::new(zookeeper);
    let dirs = image.map_or(DirState::Unused, |_| DirState::Used);
    write_final_metadata(tree, CLUSTER, image, dirs).expect("it is permitted");
    let node = BrokerId(machine.seed as i32);
    if dirs == DirState::Used {
        let ensemble = load_dirs(machine).expect("the disk works");
        save_topic_ids(tree, &machine.disk, &ensemble, node).expect("they are saved");
    }
    restore_dirs(machine).expect("the disk works");
    let remaining = record_rollback(tree, node, false);
    BrokerId::to_wire(&remaining.expect("it is recorded"))
}

/// Both nodes have converted their directories, but only the first is registered in the metadata.
fn migrated_cluster() -> (Shared, [Machine; 2], Image) {
    let zookeeper = old_zookeeper();
    let mut image = migrated_image(&zookeeper);
    let registration = RegisterBrokerRecord {
        broker_id: 1,
        ..RegisterBrokerRecord::default()
    };
    image.replay(&registration.into()).expect("it is valid");
    let machines = [1, 2].map(old_machine);
    for machine in &machines {
        machine.run(&zookeeper);
    }
    (zookeeper, machines, image)
}

fn is_fenced(zookeeper: &Shared) -> bool {
    zookeeper.borrow().dump().contains_key(nodes::CONTROLLER)
}

fn forgetting(machine: Machine) -> Machine {
    Machine {
        extra_properties: format!("zookeeper.forget.cluster={CLUSTER}").leak(),
        ..machine
    }
}

#[test]
fn a_rollback_waits_for_a_node_that_has_never_registered() {
    let (zookeeper, [first, second], image) = migrated_cluster();
    assert_eq!(roll_back(&zookeeper, &first, Some(&image)), [2]);
    assert!(is_fenced(&zookeeper));
    assert!(roll_back(&zookeeper, &second, None).is_empty());
    assert!(!is_fenced(&zookeeper));
}

#[test]
fn an_interrupted_migration_is_rolled_back() {
    for_each_interruption(|zookeeper, first, context| {
        assert_eq!(
            roll_back(zookeeper, &old_machine(2), None),
            [1],
            "{context}"
        );
        assert!(roll_back(zookeeper, first, None).is_empty(), "{context}");
        assert!(!is_fenced(zookeeper), "{context}");
        let mut restored = files(first);
        // An added directory may keep a copy of the old file.
        restored.retain(|path, _| !path.ends_with("a/meta.properties"));
        assert_eq!(restored, files(&old_machine_with_new_dir(1)), "{context}");
    });
}

#[test]
fn a_node_that_joins_again_must_be_rolled_back_again() {
    let (zookeeper, [first, second], image) = migrated_cluster();
    assert_eq!(roll_back(&zookeeper, &second, Some(&image)), [1]);
    first.run(&zookeeper);
    second.run(&zookeeper);
    assert_eq!(roll_back(&zookeeper, &first, Some(&image)), [2]);
}

#[test]
fn logs_get_their_topic_ids_back_only_if_the_rollback_is_abandoned() {
    let (zookeeper, [first, second], image) = migrated_cluster();
    let path = Path::new("/b/orders-0/partition.metadata");
    let id = milena_log::partition_metadata::format(milena_base::Uuid([7; 16])).into_bytes();
    milena_disk::replace(&second.disk, path, &id).expect("it is written");
    let stored_id = || milena_disk::read_all(&second.disk, path, 100).expect("the disk works");

    roll_back(&zookeeper, &second, Some(&image));
    assert_eq!(stored_id(), None);
    first.run(&zookeeper);
    second.run(&zookeeper);
    assert_eq!(stored_id(), Some(id));

    roll_back(&zookeeper, &second, Some(&image));
    assert!(roll_back(&zookeeper, &first, Some(&image)).is_empty());
    first.run(&zookeeper);
    second.run(&zookeeper);
    assert_eq!(stored_id(), None);
}

#[test]
fn an_abandoned_rollback_is_not_reported_as_lost_disks() {
    let (zookeeper, [first, _], image) = migrated_cluster();
    roll_back(&zookeeper, &first, Some(&image));
    let tree = &mut SimClient::new(&zookeeper);
    let reason = first.boot(tree).expect_err("no voter is left").to_string();
    assert!(
        reason.contains("back-to-zookeeper") && !reason.contains("forget"),
        "{reason}"
    );

    forgetting(first).run(&zookeeper);
    assert_eq!(has_rollback_begun(tree), Ok(false));
}

#[test]
fn a_migration_is_not_repeated_over_a_metadata_log() {
    let (zookeeper, [first, _], _) = migrated_cluster();
    zookeeper.borrow_mut().end_all_sessions();
    let quorum_state = Path::new("/a/__cluster_metadata-0/quorum-state");
    milena_disk::replace(&first.disk, quorum_state, b"{}").expect("it is written");
    let saved = Path::new("/a/meta.properties.zookeeper");
    first
        .disk
        .rename(saved, "/a/meta.properties".as_ref())
        .expect("it exists");
    check_rejected(
        &zookeeper,
        &forgetting(first),
        "still has the cluster's metadata log",
    );
}

#[test]
fn a_node_does_not_start_from_partly_restored_directories() {
    let old = files(&old_machine(1));
    let mut refusals = 0;
    for nth in 1..1000 {
        let (zookeeper, [first, _], _) = migrated_cluster();
        let migrated = files(&first);
        first.disk.crash_at(nth);
        if restore_dirs(&first).is_ok() {
            break;
        }
        first.disk.power_cut();
        if ![&old, &migrated].contains(&&files(&first)) {
            check_rejected(&zookeeper, &first, "back-to-zookeeper` again");
            refusals += 1;
        }
        restore_dirs(&first).expect("it can be repeated");
        assert_eq!(files(&first), old, "{nth}");
    }
    assert!(refusals > 10, "{refusals}");
}
