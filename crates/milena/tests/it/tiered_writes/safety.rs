//! Tests that nothing is lost to a wrong store, to missing metadata or to the failure of another partition.

use milena_base::ErrorCode;
use milena_protocol::CreatePartitionsRequest;
use milena_protocol::create_partitions_request::CreatePartitionsTopic;
use milena_records::OldCrc;

use super::*;
use crate::tools::tool;

impl Bucket {
    /// Replaces the directory with an empty one.
    fn unmount(&self) {
        fs::rename(self.root(), self.0.path().join("away")).unwrap();
        fs::create_dir(self.root()).unwrap();
    }

    /// Fails unless the mount point is still empty.
    fn mount(&self) {
        fs::remove_dir(self.root()).unwrap();
        fs::rename(self.0.path().join("away"), self.root()).unwrap();
    }
}

/// Whether `milena adopt-store` succeeds, and its output.
fn adopt_store(node_dir: &NodeDir, node: &Node, flags: &[&str]) -> (bool, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let lines = node_dir.properties.as_map().iter();
    let text: String = lines
        .map(|(key, value)| format!("{key}={value}\n"))
        .collect();
    fs::write(&file, text).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_milena"))
        .args(["adopt-store", "--bootstrap-server", &node.address, "-c"])
        .arg(file.path())
        .args(flags)
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.success(), text.unwrap())
}

fn wait_for_error(node: &Node, text: &str) {
    until(text, || {
        let report = log_dirs(&node.address);
        let error = report.remote_storage_error?;
        (report.remote_storage_outage_ms >= 0 && error.contains(text)).then_some(())
    });
}

// Sees: remote.storage.marker.id
#[test]
fn nothing_is_created_in_a_directory_that_is_not_mounted() {
    let (bucket, node_dir, node) = node_with_uploads(|node_dir| node_dir);
    node.stop();
    bucket.unmount();
    let node = node_dir.start();
    produce(&node.address, 2);
    wait_for_error(&node, "is missing, so this is not the cluster's store");
    wait_for_metric(&node_dir, "remotecopylagsegments", 2);
    assert_eq!(offset(&node.address, EARLIEST_LOCAL), 5);
    bucket.mount();
    wait_for_offset(&node_dir, &node.address, EARLIEST_LOCAL, 7);
    bucket.wait_for(&node_dir, 0..7);
}

#[test]
fn a_store_without_a_marker_is_adopted_once_it_has_a_recorded_segment() {
    let (bucket, node_dir, node) = node_with_uploads(|node_dir| node_dir);
    fs::remove_dir_all(bucket.root().join("milena-store")).unwrap();
    bucket.unmount();
    let key = "remote.storage.marker.id";
    let alter = |value| {
        Wire::connect(&node.address)
            .alter_config(BROKER_CONFIG, "", key, value)
            .0
    };
    assert_ne!(alter(Some("AAAAAAAAAAAAAAAAAAAAAQ")), 0);
    assert_eq!(alter(None), 0);
    produce(&node.address, 1);
    wait_for_error(&node, "the store lacks the segments");
    bucket.mount();
    bucket.wait_for(&node_dir, 0..6);
}

#[test]
fn an_empty_store_is_adopted_only_if_the_loss_is_accepted() {
    let (bucket, node_dir, node) = node_with_uploads(|node_dir| node_dir);
    alter(
        &node.address,
        TOPIC_CONFIG,
        "local.retention.bytes",
        "1000000",
    );
    produce(&node.address, 2);
    wait_for_offset(&node_dir, &node.address, LATEST_TIERED, 6);
    bucket.unmount();
    let (is_adopted, output) = adopt_store(&node_dir, &node, &[]);
    assert!(
        !is_adopted && output.contains("has 0 of 7 recorded segments"),
        "{output}"
    );
    assert_eq!(fs::read_dir(bucket.root()).unwrap().count(), 0);
    let (is_adopted, output) = adopt_store(&node_dir, &node, &["--accept-lost-segments"]);
    assert!(
        is_adopted && output.contains("deletes its offsets 0 to 4"),
        "{output}"
    );
    bucket.wait_for(&node_dir, 5..7);
    assert_eq!(offset(&node.address, EARLIEST), 5);
}

#[test]
fn a_missing_object_is_reported() {
    let (bucket, _home, node) = node_with_uploads(|node_dir| node_dir);
    let id = Wire::connect(&node.address).topic_id(TOPIC);
    fs::remove_dir_all(bucket.root().join(format!("{TOPIC}-{id}"))).unwrap();
    wait_for_error(&node, "are missing from the store");
    assert_eq!(offset(&node.address, EARLIEST), 0);
}

#[test]
fn a_refused_topic_is_reported_and_does_not_delay_the_others() {
    let (bucket, node_dir, node) = node_with_uploads(|node_dir| {
        node_dir
            .with("remote.log.manager.task.retry.backoff.ms", "600000")
            .with("remote.log.manager.task.retry.backoff.max.ms", "600000")
    });
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("refused", 1, &CONFIGS);
    wire.wait_for_leaders("refused", 1);
    fs::write(
        bucket
            .root()
            .join(format!("refused-{}", wire.topic_id("refused"))),
        "",
    )
    .unwrap();
    assert_eq!(
        wire.produce("refused", batch(&[b"x"], 1, Codec::NONE), -1)
            .error_code,
        0
    );
    wait_for_error(&node, "refused-0");
    produce(&node.address, 2);
    wait_for_offset(&node_dir, &node.address, EARLIEST_LOCAL, 7);
    wait_for_error(&node, "refused-0");
}

#[test]
fn the_metadata_topic_keeps_its_partitions_and_is_searched_in_all_of_them() {
    let (bucket, node_dir, node) = node_with_uploads(|node_dir| node_dir);
    let mut wire = Wire::connect(&node.address);
    let request = CreatePartitionsRequest {
        topics: vec![CreatePartitionsTopic {
            name: METADATA.into(),
            count: 4,
            assignments: None,
        }],
        timeout_ms: 10_000,
        validate_only: false,
    };
    assert_ne!(wire.call(&request, 3).results[0].error_code, 0);
    let on_full = wire.alter_config(TOPIC_CONFIG, METADATA, "retention.on.full", Some("true"));
    assert_ne!(on_full.0, 0);
    node.stop();
    // Moves the records to the next partition, as if the number of partitions had changed.
    let dir = |index: i32| node_dir.data().join(format!("{METADATA}-{index}"));
    for (from, to) in [(2, 3), (1, 2), (0, 1), (3, 0)] {
        fs::rename(dir(from), dir(to)).unwrap();
    }
    let node_dir = node_dir.with(METADATA_PARTITIONS, "60");
    let node = node_dir.start();
    produce(&node.address, 1);
    wait_for_offset(&node_dir, &node.address, EARLIEST_LOCAL, 6);
    // A search by timestamp reads the first remote segment.
    wait_for_offset(&node_dir, &node.address, 0, 0);
    delete_records(&node.address, 2);
    wait_for_metric(&node_dir, "remotelogmetadatacount", 4);
    delete_topic(&node.address, TOPIC);
    bucket.wait_for(&node_dir, 0..0);
}

#[test]
fn the_metadata_topic_is_protected_while_a_topic_is_tiered() {
    let (_bucket, _node_dir, node) = node_with_uploads(|node_dir| node_dir);
    let mut wire = Wire::connect(&node.address);
    let (code, _) = wire.alter_config(TOPIC_CONFIG, METADATA, "retention.ms", Some("1"));
    assert_eq!(code, ErrorCode::InvalidConfig.code());
    let (status, printed, errors) = tool(&node, "kafka-topics", &["--delete", "--topic", METADATA]);
    let printed = printed + &errors;
    assert!(
        status == 1 && printed.contains("such as tiered"),
        "{printed}"
    );
    delete_topic(&node.address, TOPIC);
    delete_topic(&node.address, METADATA);
}

#[test]
fn records_without_a_leader_epoch_stay_readable() {
    let bucket = Bucket::new();
    let node_dir = bucket.configure(NodeDir::new());
    let node = node_dir.start();
    Wire::connect(&node.address).create_topic(TOPIC, 1, &[("retention.ms", "-1")]);
    produce(&node.address, 1);
    node.stop();
    // Format 1: the magic byte, the attributes, the timestamp 7, a null key and a null value.
    let message = [&[1, 0][..], &7_i64.to_be_bytes(), &[0xff; 8]].concat();
    let mut crc = OldCrc::new();
    crc.update(&message);
    let prefix = [0, 0, 22, crc.sum()].map(u32::to_be_bytes).concat();
    let log = node_dir.partition_file(TOPIC, ".log");
    for entry in fs::read_dir(log.parent().unwrap()).unwrap().flatten() {
        if entry.file_name() != "partition.metadata" {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    fs::write(log, [prefix, message].concat()).unwrap();
    let mut node = node_dir.start();
    produce(&node.address, 1);
    alter(&node.address, TOPIC_CONFIG, "local.retention.ms", "1");
    alter(&node.address, TOPIC_CONFIG, "remote.storage.enable", "true");
    for _ in 0..2 {
        wait_for_offset(&node_dir, &node.address, EARLIEST_LOCAL, 2);
        wait_for_offset(&node_dir, &node.address, 7, 0);
        node.kill();
        node = node_dir.start();
    }
}

#[test]
fn retention_keeps_the_log_start_while_uploads_and_deletions_are_disabled() {
    let (bucket, node_dir, node) = without_local_retention(|node_dir| {
        node_dir.with("remote.storage.deletion.enable", "false")
    });
    produce(&node.address, 3);
    bucket.wait_for(&node_dir, 0..2);
    alter(
        &node.address,
        TOPIC_CONFIG,
        "remote.log.copy.disable",
        "true",
    );
    alter(&node.address, TOPIC_CONFIG, "retention.ms", "1");
    wait_for_offset(&node_dir, &node.address, EARLIEST_LOCAL, 2);
    assert_eq!(offset(&node.address, EARLIEST), 0);
    alter(
        &node.address,
        BROKER_CONFIG,
        "remote.storage.deletion.enable",
        "true",
    );
    wait_for_offset(&node_dir, &node.address, EARLIEST, 3);
}
