//! Tests that an operator's actions after an interrupted migration do not lose the old cluster's metadata.

use std::path::Path;

use milena_config::NodeConfig;
use milena_node_dirs::format::{FormatRequest, InitialControllers};
use milena_protocol::MetadataRecord;

use super::takeover::{
    CLUSTER, bootstrap_of, check_after_crash, check_rejected, old_machine,
    old_machine_with_new_dir, old_zookeeper,
};
use super::*;
use crate::convert::Options;
use crate::membership::entry::set;
use crate::membership::format_manually;
use crate::membership::takeover::remove_fence;
use crate::properties::NodeSettings;

const SAVED_META: &str = "/b/meta.properties.zookeeper";

/// Calls `check` with each state that a founder can leave between its fence and the end of its migration.
pub(super) fn for_each_interruption(check: impl Fn(&Shared, &Machine, &str)) {
    let mut client = SimClient::new(&old_zookeeper());
    let booted = old_machine_with_new_dir(1).boot(&mut client);
    booted.expect("nothing is in its way");
    let mut count = 0;
    for nth in 0..client.request_count() {
        let zookeeper = old_zookeeper();
        let first = old_machine_with_new_dir(1);
        first.crash_at_request(&zookeeper, nth, false);
        let cluster = zookeeper.borrow().dump().remove(nodes::CLUSTER);
        if cluster.is_some_and(|cluster| !cluster.contains("running")) {
            check(&zookeeper, &first, &format!("request {nth}"));
            count += 1;
        }
    }
    assert!(count > 5);
}

/// Release 0.5.0 has no separate state for a migration.
fn store_state_of_earlier_release(zookeeper: &Shared) {
    let stored = zookeeper.borrow().dump()[nodes::CLUSTER].clone();
    assert!(stored.contains(r#""state":"migrating""#), "{stored}");
    let earlier = stored.replace("migrating", "founding").into_bytes();
    let request = set(nodes::CLUSTER, earlier, milena_zookeeper::ANY_VERSION);
    SimClient::new(zookeeper).call(request).expect("it exists");
}

fn check_not_replaced(zookeeper: &Shared, first: &Machine, context: &str) {
    // The founder itself has no old data if that disk is not mounted.
    first.disk.remove_dir_all("/b".as_ref()).expect("it exists");
    let before = zookeeper.borrow().dump();
    for machine in [&Machine::new(3), first] {
        let result = machine.boot_after(&mut SimClient::new(zookeeper), true);
        let reason = result.expect_err(context).to_string();
        assert!(reason.contains("not finished migrating"), "{reason}");
        assert_eq!(zookeeper.borrow().dump(), before, "{context}");
    }
}

#[test]
fn a_node_without_old_data_does_not_replace_an_interrupted_takeover() {
    for_each_interruption(check_not_replaced);
}

#[test]
fn a_takeover_that_an_earlier_release_began_is_replaced_only_if_declared_lost() {
    for_each_interruption(|zookeeper, first, context| {
        store_state_of_earlier_release(zookeeper);
        check_not_replaced(zookeeper, first, context);
        let replacement = Machine {
            disk: first.disk.clone(),
            extra_properties: format!("zookeeper.forget.cluster={CLUSTER}").leak(),
            ..Machine::new(4)
        };
        assert_ne!(replacement.run(zookeeper).cluster_id, CLUSTER, "{context}");
    });
}

#[test]
fn a_replaced_founder_does_not_start_without_its_old_directories() {
    for_each_interruption(|zookeeper, first, context| {
        old_machine(2).run(zookeeper);
        first.disk.remove_dir_all("/b".as_ref()).expect("it exists");
        check_rejected(zookeeper, first, "empty /a");
        first.disk.remove_dir_all("/a".as_ref()).expect("it exists");
        assert_eq!(first.run(zookeeper).cluster_id, CLUSTER, "{context}");
    });
}

#[test]
fn a_replaced_founder_does_not_start_after_a_failed_attempt_to_forget_the_cluster() {
    for_each_interruption(|zookeeper, first, _| {
        first.disk.remove_dir_all("/b".as_ref()).expect("it exists");
        let forgetting = Machine {
            disk: first.disk.clone(),
            extra_properties: format!("zookeeper.forget.cluster={CLUSTER}").leak(),
            ..Machine::new(4)
        };
        forgetting.crash_at_request(zookeeper, 2, false);
        old_machine(2).run(zookeeper);
        check_rejected(zookeeper, first, "empty /a");
    });
}

#[test]
fn a_takeover_begins_again_after_its_fence_was_removed() {
    for_each_interruption(|zookeeper, first, context| {
        remove_fence(&mut SimClient::new(zookeeper)).expect("it exists");
        check_after_crash(zookeeper, first, true, context);
    });
}

#[test]
fn a_takeover_that_an_earlier_release_began_is_completed() {
    for restarts_first in [false, true] {
        for_each_interruption(|zookeeper, first, context| {
            store_state_of_earlier_release(zookeeper);
            check_after_crash(zookeeper, first, restarts_first, context);
        });
    }
}

fn has_migrated_topic(machine: &Machine, dir: &str) -> bool {
    let mut records = bootstrap_of(machine, dir).into_iter();
    records.any(|record| matches!(record, MetadataRecord::Topic(_)))
}

/// Follows the advice of [`StorageError::MetadataDirChanged`].
fn restore_saved_meta(machine: &Machine) {
    let renamed = machine
        .disk
        .rename(SAVED_META.as_ref(), "/b/meta.properties".as_ref());
    renamed.expect("it exists");
}

#[test]
fn a_founder_whose_metadata_directory_was_emptied_says_how_to_begin_again() {
    for_each_interruption(|zookeeper, first, context| {
        first.disk.remove_dir_all("/a".as_ref()).expect("it exists");
        // Another seed gives the node a new identity.
        let first = &Machine {
            disk: first.disk.clone(),
            ..Machine::new(5)
        };
        if first
            .disk
            .stat(SAVED_META.as_ref())
            .expect("it is readable")
            .is_some()
        {
            check_rejected(zookeeper, first, "changed or emptied");
            restore_saved_meta(first);
        }
        check_after_crash(zookeeper, first, true, context);
    });
}

#[test]
fn a_log_directory_that_becomes_the_metadata_directory_receives_the_metadata() {
    for_each_interruption(|zookeeper, first, context| {
        let state = first.storage().expect("it is readable").local_state;
        state
            .write(&first.disk, "/b".as_ref())
            .expect("it is written");
        let moved = Machine {
            disk: first.disk.clone(),
            extra_properties: "log.dirs=/b",
            ..Machine::new(1)
        };
        assert_eq!(moved.run(zookeeper).cluster_id, CLUSTER, "{context}");
        assert!(has_migrated_topic(&moved, "/b"), "{context}");
    });
}

/// Makes this a directory of an old broker that has not been converted.
fn write_old_meta(machine: &Machine, dir: &Path) {
    let meta = format!(
        "version=0\nbroker.id={}\ncluster.id={CLUSTER}\n",
        machine.seed
    );
    machine.disk.create_dir_all(dir).expect("it is created");
    let written =
        milena_disk::replace(&machine.disk, &dir.join("meta.properties"), meta.as_bytes());
    written.expect("it is written");
}

#[test]
fn a_partly_converted_node_migrates_into_another_metadata_directory() {
    for_each_interruption(|zookeeper, first, context| {
        write_old_meta(first, "/c".as_ref());
        let moved = Machine {
            disk: first.disk.clone(),
            extra_properties: "log.dirs=/b,/c",
            ..Machine::new(5)
        };
        assert_eq!(moved.run(zookeeper).cluster_id, CLUSTER, "{context}");
        assert!(has_migrated_topic(&moved, "/b"), "{context}");
    });
}

#[test]
fn an_abandoned_metadata_directory_does_not_undo_a_completed_migration() {
    for_each_interruption(|zookeeper, first, _| {
        write_old_meta(first, "/b".as_ref());
        let moved = Machine {
            disk: first.disk.clone(),
            extra_properties: "log.dirs=/b",
            ..Machine::new(5)
        };
        moved.run(zookeeper);
        zookeeper.borrow_mut().end_all_sessions();
        check_rejected(zookeeper, first, "another metadata directory");
    });
}

#[test]
fn a_broker_with_an_unmounted_disk_neither_migrates_nor_joins() {
    let zookeeper = old_zookeeper();
    let mut machine = old_machine(1);
    machine
        .disk
        .remove_dir_all("/b".as_ref())
        .expect("it exists");
    check_rejected(&zookeeper, &machine, "orders-0");
    old_machine(2).run(&zookeeper);
    check_rejected(&zookeeper, &machine, "/b is not formatted");
    machine.extra_properties = "log.dirs=/a";
    assert_eq!(machine.run(&zookeeper).cluster_id, CLUSTER);
}

#[test]
fn a_migration_is_repeated_only_if_zookeeper_has_the_topics() {
    let zookeeper = old_zookeeper();
    old_machine(2).run(&zookeeper);
    zookeeper.borrow_mut().end_all_sessions();
    let machine = Machine {
        extra_properties: format!("zookeeper.forget.cluster={CLUSTER}").leak(),
        ..old_machine(1)
    };
    machine
        .disk
        .create_dir_all("/b/payments-0".as_ref())
        .expect("it is created");
    check_rejected(&zookeeper, &machine, "lacks 1 of the 2 topics");
    machine
        .disk
        .remove_dir_all("/b/payments-0".as_ref())
        .expect("it exists");
    let member = machine.run(&zookeeper);
    assert!(has_migrated_topic(&machine, "/a"));
    let storage = machine.storage().expect("it is readable");
    let (_, warnings) = storage
        .config(&member, &Default::default())
        .expect("it is valid");
    assert!(
        warnings
            .iter()
            .any(|warning| warning.0.contains("own cluster"))
    );
}

#[test]
fn a_member_that_adds_an_old_directory_keeps_its_metadata_log() {
    let zookeeper = old_zookeeper();
    old_machine(1).run(&zookeeper);
    let mut member = old_machine(2);
    member.run(&zookeeper);
    let quorum_state = Path::new("/a/__cluster_metadata-0/quorum-state");
    milena_disk::replace(&member.disk, quorum_state, b"{}").expect("it is written");
    write_old_meta(&member, "/c".as_ref());
    member.extra_properties = "log.dirs=/a,/b,/c";
    member.reaches_controllers = false;
    assert!(member.boot(&mut SimClient::new(&zookeeper)).is_err());
    member.reaches_controllers = true;
    member.run(&zookeeper);
    assert!(
        member
            .disk
            .stat(quorum_state)
            .expect("it is readable")
            .is_some()
    );
}

#[test]
fn an_interrupted_replacement_is_not_mistaken_for_a_migration() {
    let lost_cluster = || {
        let zookeeper = old_zookeeper();
        old_machine(1).run(&zookeeper);
        zookeeper.borrow_mut().end_all_sessions();
        zookeeper
    };
    let replacement = || Machine {
        extra_properties: format!("zookeeper.forget.cluster={CLUSTER}").leak(),
        ..Machine::new(2)
    };
    let mut client = SimClient::new(&lost_cluster());
    replacement()
        .boot(&mut client)
        .expect("it founds a cluster");
    for nth in 0..client.request_count() {
        let zookeeper = lost_cluster();
        let machine = replacement();
        machine.crash_at_request(&zookeeper, nth, true);
        assert_ne!(machine.run(&zookeeper).cluster_id, CLUSTER, "{nth}");
    }
}

#[test]
fn a_manual_format_does_not_skip_a_metadata_directory_without_metadata() {
    let zookeeper = old_zookeeper();
    let machine = old_machine_with_new_dir(1);
    let storage = machine.storage().expect("it is readable");
    let properties = storage.start.node_properties(&NodeSettings::default());
    let (config, _) = NodeConfig::from_properties(&properties).expect("they are valid");
    let now = Now::default();
    let options = Options::new(&config, storage.start.password_secrets.clone(), now.wall);
    let mut prng = Prng::new(1);
    let mut format = |metadata_dir: &str| {
        let request = FormatRequest {
            node: BrokerId(1),
            metadata_dir: metadata_dir.into(),
            initial_controllers: InitialControllers::Standalone,
            ignore_formatted: true,
            ..FormatRequest::new(&config, CLUSTER)
        };
        let tree = &mut SimClient::new(&zookeeper);
        format_manually(tree, &storage.disk, request, &options, &mut prng, now).map(drop)
    };
    format("/a").expect("it is the first attempt");
    format("/a").expect("it can be repeated");
    let reason = format("/b").expect_err("it has no metadata").to_string();
    assert!(reason.contains("changed or emptied"), "{reason}");
    restore_saved_meta(&machine);
    format("/b").expect("it is an old directory again");
    assert!(has_migrated_topic(&machine, "/b"));
}
