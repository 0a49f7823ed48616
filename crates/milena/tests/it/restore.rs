//! Backups to a directory, and `milena restore` from it after all disks are lost.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use milena_base::list_offsets::LATEST_TIERED;
use milena_base::{Timestamp, Uuid};
use milena_node_dirs::format::InitialControllers;
use milena_protocol::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_protocol::{FindCoordinatorRequest, OffsetCommitRequest, Records, Str};
use milena_records::{BatchBuilder, Codec, Limits, NewRecord, batches};
use milena_testkit::free_ports;

use crate::cluster::{node_dir, until};
use crate::node::{Node, NodeDir};
use crate::recover_quorum::{milena, properties_file, start_all};
use crate::replication::cluster::{Client, Cluster};
use crate::tools::tool;
use crate::transactional::{
    Producer, READ_COMMITTED, TV2, fetch_request, last_stable, now_ms, offset_of_group, values,
};
use crate::wire::Wire;

const TIERED: [(&str, &str); 3] = [
    ("internal.segment.bytes", "1024"),
    ("remote.storage.enable", "true"),
    ("local.retention.bytes", "1"),
];
const COMPACTED: [(&str, &str); 1] = [("cleanup.policy", "compact")];

pub fn with_backups(node_dir: NodeDir, bucket: &Path) -> NodeDir {
    let delay = "remote.storage.deletion.delay.ms";
    with_bucket(node_dir.with_default(delay, "0"), bucket)
        .with("remote.storage.backup.interval.ms", "250")
}

pub fn with_bucket(node_dir: NodeDir, bucket: &Path) -> NodeDir {
    node_dir
        .with(
            "remote.storage.url",
            &format!("file://{}", bucket.display()),
        )
        .with("remote.log.manager.task.interval.ms", "100")
        .with("rlmm.config.remote.log.metadata.topic.num.partitions", "2")
        .with("offsets.topic.num.partitions", "1")
        .with("log.retention.check.interval.ms", "100")
        .with("share.coordinator.state.topic.replication.factor", "1")
        .with("share.coordinator.state.topic.min.isr", "1")
        .with("share.coordinator.state.topic.num.partitions", "1")
}

/// The only voter of a restored cluster needs a fixed port.
pub fn empty_node(bucket: &Path) -> NodeDir {
    with_backups(node_dir(1, "broker,controller", &free_ports::<1>()), bucket)
}

pub fn restore(node_dir: &NodeDir, args: &[&str]) -> (bool, String) {
    milena(&[&["restore", "-c", &properties_file(node_dir)], args].concat())
}

pub fn restore_ok(node_dir: &NodeDir, args: &[&str]) -> String {
    let (succeeded, printed) = restore(node_dir, args);
    assert!(succeeded, "{printed}");
    printed
}

pub fn assert_restore_fails(node_dir: &NodeDir, args: &[&str], reason: &str) {
    let (succeeded, printed) = restore(node_dir, args);
    assert!(!succeeded && printed.contains(reason), "{printed}");
}

/// The source, the number of offsets and the number of lost ones in a topic's row.
pub fn row(printed: &str, topic: &str) -> Option<(String, i64, i64)> {
    let line = printed
        .lines()
        .find(|line| line.starts_with(&format!("{topic} ")))?;
    let cells: Vec<&str> = line
        .split("  ")
        .map(str::trim)
        .filter(|cell| !cell.is_empty())
        .collect();
    Some((
        cells[2].into(),
        cells[3].parse().ok()?,
        cells[4].parse().ok()?,
    ))
}

/// Waits until two more backups have begun, so one has begun and ended after this call.
pub fn wait_for_backup(bucket: &Path) {
    let newest = || {
        files(bucket)
            .into_keys()
            .filter(|path| path.parent().unwrap().ends_with("metadata"))
            .max_by_key(|path| path.file_name().map(ToOwned::to_owned))
    };
    for _ in 0..2 {
        let before = newest();
        until("another backup", || (newest() != before).then_some(()));
    }
}

pub fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
    {
        if path.is_dir() {
            found.extend(files(&path));
        } else if let Ok(bytes) = fs::read(&path) {
            found.insert(path, bytes);
        }
    }
    found
}

pub fn value(number: i64) -> String {
    format!("{number:0200}")
}

pub fn record(number: i64) -> bytes::Bytes {
    let (mut builder, value) = (BatchBuilder::new(Codec::NONE), value(number));
    let record = NewRecord {
        timestamp: Timestamp(now_ms()),
        key: Some(value.as_bytes()),
        value: Some(value.as_bytes()),
        headers: &[],
    };
    builder.append(record).unwrap();
    builder.build().to_bytes()
}

pub fn write(wire: &mut Wire, topic: &str, numbers: std::ops::Range<i64>) {
    for number in numbers {
        let response = wire.produce(topic, record(number), -1);
        assert_eq!((response.error_code, response.base_offset), (0, number));
    }
}

/// The committed values, and all values by offset.
pub fn read(wire: &mut Wire, topic: &str) -> (Vec<String>, BTreeMap<i64, String>) {
    let end = wire.log_end(topic);
    let (mut offset, mut committed, mut all) = (
        wire.list_offset(topic, 0, -2).2,
        Vec::new(),
        BTreeMap::new(),
    );
    while offset < end {
        until("records", || {
            let request = fetch_request(wire, topic, offset, READ_COMMITTED);
            let data = wire
                .call(&request, 17)
                .responses
                .remove(0)
                .partitions
                .remove(0);
            let Some(Records::Bytes(bytes)) = data.records.clone().filter(|_| data.error_code == 0)
            else {
                return None;
            };
            let read: Vec<_> = batches(bytes).map(Result::unwrap).collect();
            offset = read.last()?.header().next_offset().0;
            committed.extend(values(&data));
            for record in read
                .iter()
                .flat_map(|batch| batch.records(Limits::default()))
                .map(Result::unwrap)
            {
                all.insert(
                    record.offset.0,
                    String::from_utf8_lossy(&record.value.unwrap()).into(),
                );
            }
            Some(())
        });
    }
    (committed, all)
}

pub fn commit(wire: &mut Wire, group: &str, topic: &str, offset: i64) {
    let find = FindCoordinatorRequest {
        coordinator_keys: vec![Str::copy(group)],
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: Str::copy(group),
        topics: vec![OffsetCommitRequestTopic {
            name: Str::copy(topic),
            partitions: vec![OffsetCommitRequestPartition {
                committed_offset: offset,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    until("the offset is committed", || {
        wire.call(&find, 4);
        (wire.call(&request, 8).topics[0].partitions[0].error_code == 0).then_some(())
    });
}

pub fn committed_offset(wire: &mut Wire, group: &str, topic: &str) -> i64 {
    until("the group is loaded", || {
        let (error, offset) = offset_of_group(wire, group, topic, true);
        (error == 0).then_some(offset)
    })
}

pub fn run(node: &Node, name: &str, args: &str) -> String {
    let (status, printed, errors) = tool(node, name, &args.split(' ').collect::<Vec<_>>());
    assert_eq!(status, 0, "{printed}{errors}");
    printed
}

/// A node with 30 records in a tiered, a compacted and a plain topic. Some of the tiered ones are only local.
pub fn filled_node(bucket: &Path) -> (NodeDir, Node) {
    filled_node_in(NodeDir::new(), bucket)
}

pub fn filled_node_in(node_dir: NodeDir, bucket: &Path) -> (NodeDir, Node) {
    let node_dir = with_backups(node_dir, bucket);
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    for (topic, configs) in [
        ("tiered", &TIERED[..]),
        ("table", &COMPACTED),
        ("plain", &[]),
    ] {
        wire.create_topic(topic, 1, configs);
        write(&mut wire, topic, 0..20);
        wait_for_backup(bucket);
        write(&mut wire, topic, 20..30);
    }
    until("uploads", || {
        (wire.list_offset("tiered", 0, LATEST_TIERED).2 >= 27).then_some(())
    });
    (node_dir, node)
}

fn add_user_and_share_group(node: &Node) {
    for (kind, name, config) in [
        ("users", "ann", "SCRAM-SHA-256=[password=x]"),
        ("users", "ann", "producer_byte_rate=77"),
        ("groups", "jobs", "share.auto.offset.reset=earliest"),
    ] {
        let args =
            format!("--alter --entity-type {kind} --entity-name {name} --add-config {config}");
        run(node, "kafka-configs", &args);
    }
    let args = "--topic tiered --group jobs --max-messages 30 --timeout-ms 30000";
    run(node, "kafka-console-share-consumer", args);
}

fn check_restored_settings_and_share_group(node: &Node) {
    let args = "--topic tiered --group jobs --max-messages 1 --timeout-ms 30000";
    assert_eq!(
        run(node, "kafka-console-share-consumer", args).trim(),
        value(30)
    );
    let user = run(
        node,
        "kafka-configs",
        "--describe --entity-type users --entity-name ann",
    );
    assert!(
        user.contains("SCRAM-SHA-256") && user.contains("producer_byte_rate=77"),
        "{user}"
    );
    let defaults = run(
        node,
        "kafka-configs",
        "--describe --entity-type brokers --entity-default",
    );
    assert!(
        defaults.contains("remote.storage.deletion.enable=false"),
        "{defaults}"
    );
}

#[test]
fn records_offsets_and_metadata_return_after_the_disk_is_lost() {
    let bucket = tempfile::tempdir().unwrap();
    let (_home, node) = filled_node(bucket.path());
    let mut wire = Wire::connect(&node.address);
    let commits = [
        ("early", "tiered", 7),
        ("late", "tiered", 30),
        ("early", "table", 30),
        ("early", "plain", 3),
    ];
    for (group, topic, offset) in commits {
        commit(&mut wire, group, topic, offset);
    }
    add_user_and_share_group(&node);
    let topic_id = wire.topic_id("tiered");
    wait_for_backup(bucket.path());
    node.kill();

    let node_dir = empty_node(bucket.path());
    let printed = restore_ok(&node_dir, &["--dry-run"]);
    assert_eq!(
        row(&printed, "tiered"),
        Some(("remote segments".into(), 28, 2)),
        "{printed}"
    );
    assert_eq!(row(&printed, "table"), Some(("backup".into(), 30, 0)));
    assert_eq!(row(&printed, "plain"), Some(("backup".into(), 30, 0)));
    assert!(files(&node_dir.data()).is_empty());
    restore_ok(&node_dir, &[]);
    assert_restore_fails(&node_dir, &[], "needs empty, unformatted directories");

    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    for (topic, numbers) in [("tiered", 0..28), ("table", 0..30), ("plain", 0..30)] {
        assert_eq!(read(&mut wire, topic).0, Vec::from_iter(numbers.map(value)));
        write(&mut wire, topic, 30..40);
    }
    assert_eq!(wire.topic_id("tiered"), topic_id);
    let offsets = commits.map(|(group, topic, _)| committed_offset(&mut wire, group, topic));
    assert_eq!(offsets, [7, 30, 30, 3]);
    check_restored_settings_and_share_group(&node);

    // The restored cluster continues the same bucket, and can be restored in turn.
    until("uploads", || {
        (wire.list_offset("tiered", 0, LATEST_TIERED).2 >= 37).then_some(())
    });
    wait_for_backup(bucket.path());
    node.kill();
    let node_dir = empty_node(bucket.path());
    restore_ok(&node_dir, &[]);
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    let tiered = read(&mut wire, "tiered").0;
    let written = Vec::from_iter((0..28).chain(30..40).map(value));
    assert!(tiered.len() >= 36 && written.starts_with(&tiered));
    assert_eq!(
        read(&mut wire, "table").0,
        Vec::from_iter((0..40).map(value))
    );
}

#[test]
fn a_separate_controller_and_a_broker_with_two_directories_are_restored() {
    let bucket = tempfile::tempdir().unwrap();
    let (_home, node) = filled_node(bucket.path());
    wait_for_backup(bucket.path());
    node.kill();
    let heartbeat = files(bucket.path())
        .into_keys()
        .rfind(|path| path.parent().unwrap().ends_with("heartbeats"));
    fs::write(heartbeat.unwrap(), "0 1000").unwrap();

    let ports = free_ports::<1>();
    let [controller, broker] = [(1, "controller"), (2, "broker")].map(|(id, roles)| {
        with_backups(node_dir(id, roles, &ports), bucket.path()).with(
            "controller.quorum.bootstrap.servers",
            &format!("127.0.0.1:{}", ports[0]),
        )
    });
    let dirs = ["first", "second"].map(|name| broker.path().join(name).display().to_string());
    let node_dirs = [controller, broker.with("log.dirs", &dirs.join(","))];
    assert_restore_fails(&node_dirs[0], &[], "with separate controllers");
    for node_dir in &node_dirs {
        assert_restore_fails(node_dir, &["--brokers", "2"], "pass --original-stopped");
        restore_ok(node_dir, &["--brokers", "2", "--original-stopped"]);
    }
    let nodes = start_all(&node_dirs);
    let address = &nodes[1].address;
    let mut wire = Wire::connect(address);
    for (topic, end) in [("tiered", 28), ("table", 30)] {
        until("a leader", || {
            (wire.list_offset(topic, 0, -1).2 == 30).then_some(())
        });
        assert_eq!(
            read(&mut wire, topic).0,
            Vec::from_iter((0..end).map(value))
        );
        write(&mut wire, topic, 30..40);
    }
    let printed = until("the doctor checks the uploads", || {
        let (_, printed) = milena(&["doctor", "--bootstrap-server", address]);
        (!printed.contains("did not report its uploads")).then_some(printed)
    });
    assert!(
        printed.contains("remote.storage.deletion.enable is false on broker 2"),
        "{printed}"
    );
}

#[test]
fn a_transaction_whose_marker_was_not_uploaded_is_aborted() {
    let bucket = tempfile::tempdir().unwrap();
    let node_dir = with_backups(NodeDir::new(), bucket.path());
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    wire.create_topic("tiered", 1, &TIERED);
    let mut first = Producer::start(&node, "first", TV2, 60_000);
    first.send_ok("tiered", "committed");
    assert_eq!(first.end(true), 0);
    (0..10).for_each(|number| first.send_ok("tiered", &value(number)));
    // This transaction holds the last stable offset below the first one's marker.
    let mut second = Producer::start(&node, "second", TV2, 60_000);
    second.send_ok("tiered", "open");
    assert_eq!(first.end(true), 0);
    until("uploads", || {
        (wire.list_offset("tiered", 0, LATEST_TIERED).2 >= 5).then_some(())
    });
    wait_for_backup(bucket.path());
    node.kill();

    let node_dir = empty_node(bucket.path());
    restore_ok(&node_dir, &[]);
    let node = node_dir.start();
    let mut wire = Wire::connect(&node.address);
    let (committed, all) = read(&mut wire, "tiered");
    assert_eq!(committed, ["committed"]);
    assert_eq!(all[&2], value(0));
    assert_eq!(last_stable(&mut wire, "tiered"), wire.log_end("tiered"));
    assert!(Producer::start(&node, "first", TV2, 60_000).id > second.id);
}

#[test]
fn a_running_cluster_is_restored_only_as_a_copy_that_changes_nothing() {
    let bucket = tempfile::tempdir().unwrap();
    let node_dir = empty_node(bucket.path());
    assert_restore_fails(&node_dir, &[], "has no backup");
    let (_original, node) = filled_node(bucket.path());
    let table = Wire::connect(&node.address).topic_id("table");
    wait_for_backup(bucket.path());
    assert_restore_fails(&node_dir, &[], "is still writing to this bucket");
    assert_restore_fails(
        &node_dir,
        &["--from", "file:///elsewhere"],
        "the broker reads its records there",
    );
    assert_restore_fails(
        &node_dir,
        &["--cluster-id", "other"],
        "choose one of these clusters",
    );
    node.kill();

    // A damaged metadata backup is replaced by the one before it. A damaged piece of a log needs a flag.
    let last = |dir: &str| {
        files(bucket.path())
            .into_iter()
            .rfind(|(path, _)| path.to_string_lossy().contains(dir))
            .unwrap()
    };
    let (metadata, bytes) = last("/metadata/");
    fs::write(metadata, &bytes[..bytes.len() - 1]).unwrap();
    let (piece, bytes) = last(&format!("/logs/{table}/"));
    fs::write(&piece, &bytes[..bytes.len() - 1]).unwrap();
    let interrupted = empty_node(bucket.path());
    assert_restore_fails(&interrupted, &["--read-only"], "is corrupt");
    assert_restore_fails(&interrupted, &["--dry-run"], "is corrupt");
    let rest = restore_ok(&interrupted, &["--read-only", "--accept-loss"]);
    let (_, offsets, lost) = row(&rest, "table").unwrap();
    assert!(offsets >= 20 && lost > 0 && offsets + lost == 30, "{rest}");
    fs::write(piece, bytes).unwrap();

    let before = files(bucket.path());
    assert!(restore_ok(&node_dir, &["--read-only"]).contains("Skipped a metadata backup"));
    let copy = node_dir.start();
    let mut wire = Wire::connect(&copy.address);
    write(&mut wire, "tiered", 30..60);
    assert_eq!(read(&mut wire, "tiered").0.len(), 58);
    run(&copy, "kafka-topics", "--delete --topic tiered");
    write(&mut wire, "table", 30..60);
    copy.stop();
    assert!(
        before == files(bucket.path()),
        "the copy changed the bucket"
    );
}

// Sees: remote.storage.backup.interval.ms
#[test]
fn outdated_backups_and_those_of_deleted_topics_are_removed() {
    let bucket = tempfile::tempdir().unwrap();
    let (_home, node) = filled_node(bucket.path());
    let mut wire = Wire::connect(&node.address);
    let topic_id = wire.topic_id("table").to_string();
    let count = |part: &str| {
        files(bucket.path())
            .keys()
            .filter(|path| path.to_string_lossy().contains(part))
            .count()
    };
    until("an incremental piece", || {
        (count(&topic_id) > 1).then_some(())
    });
    // Without time to see each tombstone, a backup must copy the whole log again.
    assert_eq!(
        wire.alter_config(2, "table", "delete.retention.ms", Some("0"))
            .0,
        0
    );
    wait_for_backup(bucket.path());
    write(&mut wire, "table", 30..31);
    until("one piece", || (count(&topic_id) == 1).then_some(()));
    run(&node, "kafka-topics", "--delete --topic table");
    until("no piece", || (count(&topic_id) == 0).then_some(()));
    until("the oldest metadata is deleted", || {
        (10..=11).contains(&count("/metadata/")).then_some(())
    });
}

/// Writes to both topics until `is_stopped`, and returns the acknowledged values by topic and offset.
fn load(client: &Client, is_stopped: &AtomicBool) -> BTreeMap<(&'static str, i64), String> {
    let mut acknowledged = BTreeMap::new();
    for number in (0..100_000).take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
        let topic = ["tiered", "table"][number as usize % 2];
        let wire = client
            .leader(topic, 0)
            .and_then(|(_, address)| Wire::try_connect(&address));
        let response = wire.and_then(|mut wire| {
            wire.try_call(&crate::wire::produce(topic, record(number), -1), 9)
        });
        if let Some(result) =
            response.map(|mut all| all.responses.remove(0).partition_responses.remove(0))
            && result.error_code == 0
        {
            acknowledged.insert((topic, result.base_offset), value(number));
        }
    }
    acknowledged
}

#[test]
fn three_nodes_under_load_are_restored_up_to_the_reported_offsets() {
    let bucket = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_each(|node_dir| with_backups(node_dir, bucket.path()));
    let client = cluster.client();
    // Node 1 receives the restored logs, although it is no replica of the tiered topic.
    client.create_topic("tiered", &[&[2, 3]], 1);
    client.create_topic("table", &[&[3, 1, 2]], 2);
    let mut wire = Wire::connect(&cluster.node(2).address);
    for (topic, (key, value)) in TIERED
        .map(|config| ("tiered", config))
        .into_iter()
        .chain([("table", COMPACTED[0])])
    {
        assert_eq!(wire.alter_config(2, topic, key, Some(value)).0, 0);
    }
    let is_stopped = AtomicBool::new(false);
    let acknowledged = thread::scope(|scope| {
        let load = scope.spawn(|| load(&client, &is_stopped));
        // A timeout on another thread cannot keep this one from stopping the load.
        let backed_up = scope.spawn(|| {
            until("uploads", || {
                (wire.list_offset("tiered", 0, LATEST_TIERED).2 >= 20).then_some(())
            });
            wait_for_backup(bucket.path());
        });
        let backed_up = backed_up.join();
        cluster.kill_all();
        is_stopped.store(true, Ordering::Relaxed);
        backed_up.unwrap();
        load.join().unwrap()
    });

    let (node_dirs, printed) = restore_three_nodes(bucket.path());
    let nodes = start_all(&node_dirs);
    let addresses = nodes
        .iter()
        .map(|node| Some(node.address.clone()))
        .collect();
    let client = Client::new(std::sync::Arc::new(std::sync::Mutex::new(addresses)));
    for (topic, replicas) in [("tiered", vec![2, 3]), ("table", vec![3, 1, 2])] {
        until("the original replicas are in sync", || {
            client.all_in_sync(topic)?;
            (client.topic(topic)?.0[0].replica_nodes == replicas).then_some(())
        });
        let (_, address) = until("a leader", || client.serving_leader(topic, 0));
        let (values, records) = read(&mut Wire::connect(&address), topic);
        let reported = row(&printed, topic).unwrap().1;
        assert!(reported > 0 && values.len() as i64 == reported, "{printed}");
        for ((_, offset), value) in acknowledged.range((topic, 0)..(topic, reported)) {
            assert_eq!(&records[offset], value);
        }
    }
}

/// Restores node 1 and formats two more nodes for its cluster. Also returns the output of the restore.
fn restore_three_nodes(bucket: &Path) -> ([NodeDir; 3], String) {
    let ports = free_ports::<3>();
    let node_dirs = [1, 2, 3].map(|id| {
        with_backups(node_dir(id, "broker,controller", &ports), bucket)
            .with("controller.quorum.voters", "")
            .with(
                "controller.quorum.bootstrap.servers",
                &format!("127.0.0.1:{}", ports[0]),
            )
    });
    let printed = restore_ok(&node_dirs[0], &[]);
    let cluster_id: Uuid = printed.split_whitespace().nth(2).unwrap().parse().unwrap();
    for node_dir in &node_dirs[1..] {
        node_dir.format_with(&cluster_id.to_string(), InitialControllers::None);
    }
    (node_dirs, printed)
}

#[test]
fn a_cluster_before_3_9_gets_a_dynamic_quorum_while_only_the_restored_node_runs() {
    let bucket = tempfile::tempdir().unwrap();
    let static_node = || {
        let ports = free_ports::<1>();
        let node_dir = with_backups(node_dir(1, "broker,controller", &ports), bucket.path());
        node_dir.with(
            "controller.quorum.voters",
            &format!("1@127.0.0.1:{}", ports[0]),
        )
    };
    let original = static_node();
    let cluster_id = Uuid([7; 16]).to_string();
    let file = properties_file(&original);
    let (succeeded, printed) = milena(&[
        "kafka-storage",
        "format",
        "-t",
        &cluster_id,
        "-c",
        &file,
        "--release-version",
        "3.7",
    ]);
    assert!(succeeded, "{printed}");
    let node = original.start();
    wait_for_backup(bucket.path());
    node.stop();

    let restored = static_node();
    let printed = restore_ok(&restored, &["--brokers", "1,2"]);
    assert!(printed.contains("The quorum is static"), "{printed}");
    let node = restored.start();
    for feature in ["metadata.version=21", "kraft.version=1"] {
        let (status, output, errors) =
            tool(&node, "kafka-features", &["upgrade", "--feature", feature]);
        assert_eq!(status, 0, "{output}{errors}");
    }
}
