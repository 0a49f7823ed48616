//! An operator's mistakes with backups and restores, and the commands that list and remove generations.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use milena_base::Uuid;
use milena_node_dirs::format::InitialControllers;
use milena_protocol::AlterConfigsRequest;
use milena_protocol::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use milena_testkit::free_ports;

use crate::cluster::{node_dir, until};
use crate::lost_metadata::copy;
use crate::node::{Node, NodeDir};
use crate::recover_quorum::{milena, properties_file, start_all};
use crate::restore::{
    assert_restore_fails, commit, empty_node, files, filled_node, read, restore, restore_ok, row,
    run, wait_for_backup, with_backups, write,
};
use crate::schema_registry::{register, with_registry};
use crate::transactional::offset_of_group;
use crate::wire::Wire;

/// The ids that `--list` shows, oldest first.
fn generations(node_dir: &NodeDir) -> Vec<String> {
    let listed = restore_ok(node_dir, &["--list"]);
    let ids = listed.lines().flat_map(|it| it.strip_prefix("Generation "));
    ids.map(str::to_owned).collect()
}

pub fn wait_for_generations(node_dir: &NodeDir, count: usize) -> Vec<String> {
    until("the generations are complete", || {
        // A generation can appear between the two listings, so the second one checks that all are complete.
        let ids = generations(node_dir);
        let is_complete = !restore_ok(node_dir, &["--list"]).contains("Complete as of:  -");
        (is_complete && ids.len() == count).then_some(ids)
    })
}

pub fn offsets_of_table(node_dir: &NodeDir, args: &[&str]) -> Option<i64> {
    let (_, printed) = restore(node_dir, &[&["--dry-run"], args].concat());
    row(&printed, "table").map(|(_, offsets, _)| offsets)
}

/// A node whose compacted topic has 10 records that are backed up.
pub fn with_table(bucket: &Path) -> (NodeDir, Node) {
    let node_dir = with_backups(NodeDir::new(), bucket);
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("table", 1, &[("cleanup.policy", "compact")]);
    write(&mut wire, "table", 0..10);
    wait_for_backup(bucket);
    (node_dir, node)
}

#[test]
fn a_cluster_that_is_formatted_again_keeps_the_old_backup() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, node) = filled_node(bucket.path());
    wait_for_backup(bucket.path());
    node.kill();
    let (target, before) = (empty_node(bucket.path()), files(bucket.path()));

    let formatted = with_backups(NodeDir::new(), bucket.path());
    let node = formatted.start();
    formatted.wait_for_log("also has a backup of another cluster with this id");
    let ids = wait_for_generations(&target, 2);
    assert_eq!(offsets_of_table(&target, &[]), Some(30));
    Wire::connect(&node.address).create_topic("app", 1, &[]);
    until("the restore asks", || {
        let (_, printed) = restore(&target, &["--dry-run"]);
        printed.contains("several histories").then_some(())
    });
    assert_eq!(
        offsets_of_table(&target, &["--generation", &ids[0]]),
        Some(30)
    );
    assert_restore_fails(&target, &["--remove-generation", &ids[1]], "still writing");
    node.kill();

    let copy = empty_node(bucket.path()).with("remote.storage.read.only", "true");
    assert_restore_fails(
        &copy,
        &["--remove-generation", &ids[0]],
        "the store is not changed",
    );
    restore_ok(&target, &["--remove-generation", &ids[1]]);
    let [before, after] = [before, files(bucket.path())].map(|mut all| {
        all.retain(|path, _| path.starts_with(bucket.path().join("milena-backup")));
        all
    });
    assert!(before == after, "the old generation has changed");
}

#[test]
fn a_running_copy_is_detected_and_both_histories_stay_restorable() {
    let bucket = tempfile::tempdir().unwrap();
    let node_dir = empty_node(bucket.path());
    let address = node_dir.properties.get("listeners").unwrap().to_owned();
    let port = address.rsplit(':').next().unwrap();
    let node_dir = node_dir.with("controller.quorum.voters", &format!("1@127.0.0.1:{port}"));
    let unspecified = InitialControllers::Unspecified;
    node_dir.format_with(&Uuid([7; 16]).to_string(), unspecified);
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("table", 1, &[("cleanup.policy", "compact")]);
    write(&mut wire, "table", 0..10);
    wait_for_backup(bucket.path());
    node.stop();
    let [port] = free_ports();
    let listeners = format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}");
    let other = with_backups(NodeDir::unformatted(), bucket.path())
        .with("listeners", &listeners)
        .with("controller.quorum.voters", &format!("1@127.0.0.1:{port}"));
    copy(&node_dir.data(), &other.data());

    let original = node_dir.start();
    write(&mut Wire::connect(&original.address), "table", 10..20);
    wait_for_backup(bucket.path());
    // The copy's metadata has the original's address, so a recovery refuses.
    let recover = ["recover-quorum", "-c", &properties_file(&other)];
    let (succeeded, printed) = milena(&recover);
    assert!(
        !succeeded && printed.contains("is still running"),
        "{printed}"
    );
    assert!(printed.contains("has a newer backup"), "{printed}");
    assert!(printed.contains("add --ignore-newer-backup"), "{printed}");
    let copied = other.start();
    write(&mut Wire::connect(&copied.address), "table", 10..15);
    let ids = wait_for_generations(&other, 2);
    for (id, offsets) in ids.iter().zip([20, 15]) {
        until("the history is backed up", || {
            (offsets_of_table(&other, &["--generation", id]) == Some(offsets)).then_some(())
        });
    }
    for node in [&original, &copied] {
        until("the doctor reports it", || {
            let (_, printed) = milena(&["doctor", "--bootstrap-server", &node.address]);
            printed.contains("has a second writer").then_some(())
        });
    }
}

#[test]
fn a_restore_reports_losses_and_reuses_no_schema_id_or_group_offset() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, node) = filled_node(bucket.path());
    let mut wire = Wire::connect(&node.address);
    commit(&mut wire, "readers", "plain", 5);
    wait_for_backup(bucket.path());
    let metadata = |path: &Path| path.parent().unwrap().ends_with("metadata");
    let earlier = files(bucket.path());
    wire.create_topic("later", 1, &[]);
    commit(&mut wire, "readers", "later", 500);
    wait_for_backup(bucket.path());
    node.kill();

    // The metadata is older than the offsets, a manifest is missing, and the first copy of the table is damaged.
    let objects = files(bucket.path());
    let newer = objects.keys().filter(|path| metadata(path));
    newer.for_each(|path| fs::remove_file(path).unwrap());
    for (path, bytes) in earlier.iter().filter(|(path, _)| metadata(path)) {
        fs::write(path, bytes).unwrap();
    }
    let mut manifests = Vec::from_iter(objects.keys());
    manifests.retain(|path| path.to_string_lossy().ends_with(".rsm-manifest"));
    fs::remove_file(manifests[2]).unwrap();
    let [port] = free_ports();
    let node_dir = with_registry(empty_node(bucket.path()), port);
    assert_restore_fails(&node_dir, &["--dry-run"], "tiered-0 has a gap");
    assert_restore_fails(&node_dir, &[], "--accept-loss");
    let printed = restore_ok(&node_dir, &["--accept-loss"]);
    assert!(printed.contains("group readers are dropped"), "{printed}");
    let again = empty_node(bucket.path());
    assert_restore_fails(&again, &["--accept-loss"], "was already restored");

    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    let (_, records) = read(&mut wire, "tiered");
    assert!(records.contains_key(&27) && !records.contains_key(&0));
    run(&node, "kafka-topics", "--create --topic later");
    until("the group is loaded", || {
        (offset_of_group(&mut wire, "readers", "later", true) == (0, -1)).then_some(())
    });
    let [first, second] = ["a", "b"].map(|name| register(port, name, "", name)["id"].as_i64());
    assert!(first > Some(100_000) && second == first.map(|id| id + 1));
}

#[test]
fn a_backup_of_format_version_1_is_restored_and_then_replaced() {
    let bucket = tempfile::tempdir().unwrap();
    let (node_dir, node) = filled_node(bucket.path());
    wait_for_backup(bucket.path());
    let alter = "--alter --entity-type brokers --entity-default";
    let disable = "--add-config remote.storage.backup.interval.ms=-1";
    run(&node, "kafka-configs", &format!("{alter} {disable}"));
    let delete_generation = "--delete-config remote.storage.backup.generation";
    run(
        &node,
        "kafka-configs",
        &format!("{alter} {delete_generation}"),
    );
    node.stop();

    // The objects of both formats have the same contents.
    let (root, cluster) = (
        bucket.path().join("milena-backup"),
        Uuid([7; 16]).to_string(),
    );
    let old = root.join("v1").join(&cluster);
    let target = empty_node(bucket.path());
    copy(
        &root.join("v2").join(cluster).join(&generations(&target)[0]),
        &old,
    );
    fs::remove_dir_all(root.join("v2")).unwrap();
    fs::remove_dir_all(old.join("writers")).unwrap();
    for path in files(&old.join("positions")).keys() {
        fs::rename(path, old.join("positions/1")).unwrap();
    }
    assert_eq!(generations(&target), ["v1"]);
    let printed = restore_ok(&target, &["--read-only"]);
    assert_eq!(row(&printed, "table"), Some(("backup".into(), 30, 0)));
    assert_eq!(row(&printed, "plain"), Some(("empty".into(), 0, 30)));

    let node = node_dir.start();
    write(&mut Wire::connect(&node.address), "table", 30..35);
    let enable = "--delete-config remote.storage.backup.interval.ms";
    run(&node, "kafka-configs", &format!("{alter} {enable}"));
    until("the new generation is chosen", || {
        (offsets_of_table(&target, &[]) == Some(35)).then_some(())
    });
    assert_eq!(offsets_of_table(&target, &["--generation", "v1"]), Some(30));
}

#[test]
fn a_copy_stays_read_only_if_a_client_replaces_the_cluster_wide_configs() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, node) = with_table(bucket.path());
    node.kill();
    let node_dir = empty_node(bucket.path());
    restore_ok(&node_dir, &["--read-only"]);
    let copy = node_dir.start();
    let config = |(name, value): (&'static str, &'static str)| AlterableConfig {
        name: name.into(),
        value: Some(value.into()),
    };
    let configs = [("log.retention.ms", "77777"), ("min.insync.replicas", "1")];
    let request = AlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: 4,
            configs: configs.map(config).into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = Wire::connect(&copy.address).call(&request, 2);
    assert_eq!(response.responses[0].error_code, 0);
    let describe = "--describe --entity-type brokers --entity-default";
    let printed = until("the change is applied", || {
        Some(run(&copy, "kafka-configs", describe)).filter(|it| it.contains("=77777"))
    });
    for key in [
        "read.only=true",
        "deletion.enable=false",
        "marker.id=",
        "backup.generation=",
    ] {
        assert!(printed.contains(key), "{printed}");
    }
}

#[test]
fn an_unchanged_log_is_backed_up_to_a_store_that_is_adopted() {
    let root = tempfile::tempdir().unwrap();
    let bucket = root.path().join("bucket");
    fs::create_dir(&bucket).unwrap();
    let (node_dir, node) = with_table(&bucket);
    fs::rename(&bucket, root.path().join("lost")).unwrap();
    fs::create_dir_all(&bucket).unwrap();
    let file = properties_file(&node_dir);
    let (succeeded, printed) = milena(&[
        "adopt-store",
        "-c",
        &file,
        "--bootstrap-server",
        &node.address,
    ]);
    assert!(succeeded, "{printed}");
    let target = empty_node(&bucket);
    until("the table is backed up again", || {
        (offsets_of_table(&target, &[]) == Some(10)).then_some(())
    });
}

#[test]
fn a_partial_backup_does_not_hide_the_offsets_of_the_complete_one() {
    let bucket = tempfile::tempdir().unwrap();
    let node_dir = with_backups(NodeDir::new(), bucket.path());
    let node = node_dir.start();
    let positions = || {
        let mut all = files(bucket.path()).into_iter();
        all.rfind(|(path, _)| path.parent().unwrap().ends_with("positions"))
    };
    let (path, without_partitions) = until("a backup", positions);
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("plain", 1, &[]);
    write(&mut wire, "plain", 0..10);
    wait_for_backup(bucket.path());
    node.kill();
    let partial = path.with_file_name("1-00000009000000000000-partial");
    fs::write(partial, without_partitions).unwrap();
    fs::remove_dir_all(bucket.path().join("milena-streams")).unwrap();
    let printed = restore_ok(&empty_node(bucket.path()), &["--dry-run", "--accept-loss"]);
    assert_eq!(row(&printed, "plain"), Some(("empty".into(), 0, 10)));
}

#[test]
fn a_missing_last_object_of_a_log_is_a_loss() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, node) = with_table(bucket.path());
    let table = Wire::connect(&node.address).topic_id("table").to_string();
    node.kill();
    let mut pieces = Vec::from_iter(files(bucket.path()).into_keys());
    pieces.retain(|path| path.to_string_lossy().contains(&table));
    pieces.iter().for_each(|it| fs::remove_file(it).unwrap());
    let node_dir = empty_node(bucket.path());
    assert_restore_fails(
        &node_dir,
        &["--dry-run"],
        "table-0 lacks the object with the offsets 0 to 9",
    );
    restore_ok(&node_dir, &["--dry-run", "--accept-loss"]);
}

#[test]
fn a_time_before_the_first_copy_of_a_log_is_not_taken_for_a_missing_object() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, node) = with_table(bucket.path());
    let table = Wire::connect(&node.address).topic_id("table").to_string();
    node.kill();
    let mut pieces = Vec::from_iter(files(bucket.path()).into_keys());
    pieces.retain(|path| path.to_string_lossy().contains(&table));
    // The key of a piece ends with its time.
    for path in pieces {
        let (start, _) = path.to_str().unwrap().rsplit_once('-').unwrap();
        fs::rename(&path, format!("{start}-9000000000000")).unwrap();
    }
    let node_dir = empty_node(bucket.path());
    let listed = restore_ok(&node_dir, &["--list"]);
    let (_, rest) = listed.rsplit_once("Last backup:").unwrap();
    let time = rest.lines().next().unwrap().trim();
    assert_restore_fails(
        &node_dir,
        &["--dry-run", "--as-of", time],
        "table-0 has the offsets 0 to 9 only in a copy that began after that time",
    );
}

#[test]
fn a_missing_first_or_last_manifest_is_a_loss_unless_the_segment_was_not_needed() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, node) = filled_node(bucket.path());
    wait_for_backup(bucket.path());
    node.kill();
    let mut manifests = Vec::from_iter(files(bucket.path()));
    manifests.retain(|(path, _)| path.to_string_lossy().ends_with(".rsm-manifest"));
    let (first, last) = (&manifests[0], manifests.last().unwrap());
    let node_dir = empty_node(bucket.path());
    for ((path, bytes), offsets) in [(first, "offsets 0 to "), (last, " to 27, although")] {
        fs::remove_file(path).unwrap();
        assert_restore_fails(&node_dir, &["--dry-run"], "Loss: tiered-0 has a gap");
        assert_restore_fails(&node_dir, &[], offsets);
        restore_ok(&node_dir, &["--dry-run", "--accept-loss"]);
        fs::write(path, bytes).unwrap();
    }

    // This upload was abandoned.
    let abandoned = format!("{:020}-{}.log", 28, Uuid([9; 16]));
    fs::write(last.0.with_file_name(abandoned), "records").unwrap();
    assert!(!restore_ok(&node_dir, &["--dry-run"]).contains("tiered-0"));

    // Retention was interrupted after the last backup.
    fs::remove_file(&first.0).unwrap();
    let expiring = empty_node(bucket.path()).with("log.retention.ms", "1");
    assert!(!restore_ok(&expiring, &["--dry-run"]).contains("tiered-0"));

    // DeleteRecords has removed the whole segment after the last backup.
    for extension in ["log", "indexes"] {
        fs::remove_file(first.0.with_extension(extension)).unwrap();
    }
    let printed = restore_ok(&node_dir, &["--dry-run"]);
    assert!(printed.contains("may have been deleted"), "{printed}");
}

#[test]
fn a_read_only_copy_that_is_made_writable_is_detected_and_deletes_nothing() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, original) = filled_node(bucket.path());
    wait_for_backup(bucket.path());
    let node_dir = empty_node(bucket.path());
    restore_ok(&node_dir, &["--read-only"]);
    let copy = node_dir.start();
    let mut wire = Wire::connect(&copy.address);
    write(&mut wire, "table", 30..35);
    write(&mut Wire::connect(&original.address), "table", 30..40);
    assert_eq!(
        wire.alter_config(2, "tiered", "retention.ms", Some("1")).0,
        0
    );
    let writable = "--alter --entity-type brokers --entity-default \
                    --add-config remote.storage.read.only=false,remote.storage.deletion.enable=true";
    run(&copy, "kafka-configs", writable);
    for node in [&original, &copy] {
        until("the doctor reports it", || {
            let (_, printed) = milena(&["doctor", "--bootstrap-server", &node.address]);
            printed.contains("copy was made writable").then_some(())
        });
    }
    let target = empty_node(bucket.path());
    let ids = wait_for_generations(&target, 2);
    until("both histories are backed up", || {
        let offsets = ids
            .iter()
            .map(|id| offsets_of_table(&target, &["--generation", id]));
        (BTreeSet::from_iter(offsets) == [Some(35), Some(40)].into()).then_some(())
    });
    let id = Uuid([7; 16]).to_string();
    let printed = restore_ok(&target, &["--dry-run", "--cluster-id", &id]);
    assert_eq!(
        row(&printed, "tiered"),
        Some(("remote segments".into(), 28, 2))
    );
    original.kill();
    assert_restore_fails(&target, &["--cluster-id", &id], "is still writing");
}

#[test]
fn a_restore_that_missed_the_broker_does_not_replace_the_backup() {
    let bucket = tempfile::tempdir().unwrap();
    let (_node_dir, node) = with_table(bucket.path());
    node.kill();
    let ports = free_ports::<1>();
    let node_dirs = [(1, "controller"), (2, "broker")].map(|(id, roles)| {
        with_backups(node_dir(id, roles, &ports), bucket.path()).with(
            "controller.quorum.bootstrap.servers",
            &format!("127.0.0.1:{}", ports[0]),
        )
    });
    restore_ok(&node_dirs[0], &["--brokers", "2"]);
    node_dirs[1].format_with(&Uuid([7; 16]).to_string(), InitialControllers::None);
    let _nodes = start_all(&node_dirs);
    let target = empty_node(bucket.path());
    wait_for_generations(&target, 2);
    assert_restore_fails(&target, &["--dry-run"], "several histories");
}
