//! Tests log directories that changed since the node last ran: missing, swapped, copied, or formatted by an old
//! version.

use std::path::Path;
use std::sync::Arc;

use milena_auth::NoKerberos;
use milena_base::{Prng, Timestamp, Uuid};
use milena_broker::mailbox::Outbox;
use milena_broker::settings::MemoryBudget;
use milena_broker::start::{HostInfo, start};
use milena_config::{NodeConfig, Properties};
use milena_disk::{Disk, SimDisk, read_all, replace};
use milena_node_dirs::format::{FormatRequest, format};
use milena_protocol::{MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord};

use crate::replica::{CLUSTER, Replica, at, directory_id};
use crate::start::NODE;

const FIRST_DIR: &str = "/data/one";
const SECOND_DIR: &str = "/data/two";
const SPARE_DIR: &str = "/data/aside";

fn config(log_dirs: &[&str]) -> NodeConfig {
    let dirs = format!("log.dirs={}", log_dirs.join(","));
    let text = String::from_utf8(NODE.to_vec()).unwrap();
    let properties = Properties::parse(text.replace("log.dirs=/data", &dirs).as_bytes()).unwrap();
    NodeConfig::from_properties(&properties).unwrap().0
}

fn format_dirs(disk: &Arc<dyn Disk>, seed: u64) {
    let mut request = FormatRequest::new(&config(&[FIRST_DIR, SECOND_DIR]), CLUSTER);
    request.ignore_formatted = true;
    format(disk, &request, &mut Prng::new(seed), Timestamp(1)).unwrap();
}

/// A node with two directories. The second one holds a partition, as the metadata log in the first one says.
fn disk_with_partition() -> Arc<dyn Disk> {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    format_dirs(&disk, 1);
    let ids = [FIRST_DIR, SECOND_DIR].map(|dir| directory_id(&*disk, Path::new(dir)));
    let id = Uuid::from_parts(7, 7);
    let broker = RegisterBrokerRecord {
        broker_id: 1,
        log_dirs: ids.to_vec(),
        ..RegisterBrokerRecord::default()
    };
    let topic = TopicRecord {
        name: "t".into(),
        topic_id: id,
    };
    let partition = PartitionRecord {
        partition_id: 0,
        topic_id: id,
        replicas: vec![1],
        isr: vec![1],
        leader: 1,
        directories: vec![ids[1]],
        ..PartitionRecord::default()
    };
    let records: [(MetadataRecord, i16); 3] =
        [(broker.into(), 3), (topic.into(), 0), (partition.into(), 1)];
    let values = records.map(|(record, version)| record.encode(version).unwrap());
    let mut replica = Replica::open(&disk, Path::new("/data"), 1 << 20, at(0)).unwrap();
    replica.append(&values, at(1)).unwrap();
    disk.create_dir_all(&Path::new(SECOND_DIR).join("t-0"))
        .unwrap();
    disk
}

/// Starts and stops the node. Returns the error if it refused to start.
fn start_on(disk: &Arc<dyn Disk>, log_dirs: &[&str]) -> Result<(), String> {
    let host = HostInfo {
        ports: vec![9092, 9093],
        host: "n1".to_owned(),
        cores: 1,
        memory_budget: MemoryBudget::UNLIMITED,
        loggers: None,
        random_seed: [1; 32],
        kerberos: Arc::new(NoKerberos),
        remote_storage: None,
    };
    let mut out = Outbox::default();
    let parts = start(config(log_dirs), &host, disk.clone(), 1, at(5), &mut out);
    parts.map(drop).map_err(|error| error.to_string())
}

fn rename(disk: &Arc<dyn Disk>, from: &str, to: &str) {
    disk.rename(Path::new(from), Path::new(to)).unwrap();
}

fn read_meta_properties(disk: &Arc<dyn Disk>, dir: &str) -> Option<String> {
    let path = Path::new(dir).join("meta.properties");
    let bytes = read_all(&**disk, &path, 10_000).unwrap()?;
    Some(String::from_utf8(bytes).unwrap())
}

fn write_meta_properties(disk: &Arc<dyn Disk>, dir: &str, text: &str) {
    let path = Path::new(dir).join("meta.properties");
    replace(&**disk, &path, text.as_bytes()).unwrap();
}

#[test]
fn an_empty_directory_is_rejected_if_it_held_partitions() {
    let disk = disk_with_partition();
    rename(&disk, SECOND_DIR, SPARE_DIR);
    disk.create_dir_all(Path::new(SECOND_DIR)).unwrap();
    let message = start_on(&disk, &[FIRST_DIR, SECOND_DIR]).unwrap_err();
    assert!(message.contains("is its disk mounted?"), "{message}");
    assert!(
        message.contains("format --ignore-formatted -t"),
        "{message}"
    );
    assert_eq!(
        read_meta_properties(&disk, SECOND_DIR),
        None,
        "the mount point is left empty"
    );
    // The disk is permanently lost, and its replacement is formatted as the error advises.
    format_dirs(&disk, 2);
    assert_eq!(start_on(&disk, &[FIRST_DIR, SECOND_DIR]), Ok(()));
}

/// The metadata names the target of a move before its copy is complete.
#[test]
fn an_empty_directory_is_rejected_if_it_may_be_the_source_of_a_move() {
    let disk = disk_with_partition();
    let copy = format!("{SECOND_DIR}/t-0.{:032x}-future", 7);
    rename(&disk, &format!("{SECOND_DIR}/t-0"), &copy);
    disk.create_dir_all(Path::new(SPARE_DIR)).unwrap();
    let message = start_on(&disk, &[FIRST_DIR, SECOND_DIR, SPARE_DIR]).unwrap_err();
    assert!(message.contains("is its disk mounted?"), "{message}");
}

/// Formatting it automatically would lose the controller's votes and committed records.
#[test]
fn an_empty_metadata_log_directory_is_rejected_with_the_same_hint() {
    let disk = disk_with_partition();
    rename(&disk, FIRST_DIR, SPARE_DIR);
    disk.create_dir_all(Path::new(FIRST_DIR)).unwrap();
    let message = start_on(&disk, &[FIRST_DIR, SECOND_DIR]).unwrap_err();
    assert!(message.contains("is its disk mounted?"), "{message}");
}

#[test]
fn a_newly_added_empty_directory_is_accepted() {
    let disk = disk_with_partition();
    assert_eq!(
        start_on(&disk, &[FIRST_DIR, SECOND_DIR, "/data/three"]),
        Ok(())
    );
    assert!(read_meta_properties(&disk, "/data/three").is_some());
}

/// Without a metadata log that describes the node, the directory's former contents are unknown.
#[test]
fn an_empty_directory_next_to_partitions_is_rejected_if_the_metadata_is_lost() {
    let disk = disk_with_partition();
    let metadata = Path::new(FIRST_DIR).join("__cluster_metadata-0");
    disk.remove_dir_all(&metadata).unwrap();
    let message = start_on(&disk, &[FIRST_DIR, SECOND_DIR, "/data/three"]).unwrap_err();
    assert!(
        message.contains("does not show which partitions"),
        "{message}"
    );
    disk.remove_dir_all(&Path::new(SECOND_DIR).join("t-0"))
        .unwrap();
    let message = start_on(&disk, &[FIRST_DIR, SECOND_DIR, "/data/three"]).unwrap_err();
    assert!(message.contains("is missing or empty"), "{message}");
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(2));
    format_dirs(&disk, 2);
    let result = start_on(&disk, &[FIRST_DIR, SECOND_DIR, "/data/three"]);
    assert_eq!(result, Ok(()), "a new node has nothing to miss");
}

#[test]
fn swapped_disks_are_rejected() {
    let disk = disk_with_partition();
    let swap = || {
        rename(&disk, FIRST_DIR, SPARE_DIR);
        rename(&disk, SECOND_DIR, FIRST_DIR);
        rename(&disk, SPARE_DIR, SECOND_DIR);
    };
    swap();
    let message = start_on(&disk, &[FIRST_DIR, SECOND_DIR]).unwrap_err();
    assert!(
        message.contains("have two disks changed places?"),
        "{message}"
    );
    swap();
    assert_eq!(start_on(&disk, &[FIRST_DIR, SECOND_DIR]), Ok(()));
}

#[test]
fn a_copy_of_another_directory_is_rejected() {
    let disk = disk_with_partition();
    write_meta_properties(
        &disk,
        SECOND_DIR,
        &read_meta_properties(&disk, FIRST_DIR).unwrap(),
    );
    let message = start_on(&disk, &[FIRST_DIR, SECOND_DIR]).unwrap_err();
    assert!(message.contains("one is a copy of the other"), "{message}");
}

/// A refused directory may belong to another node. The other directories keep their clean shutdown markers.
#[test]
fn a_failed_startup_changes_no_directory() {
    let disk = disk_with_partition();
    let marker = Path::new(FIRST_DIR).join(".kafka_cleanshutdown");
    replace(&*disk, &marker, b"{\"version\":0,\"brokerEpoch\":9}").unwrap();
    let original = read_meta_properties(&disk, SECOND_DIR).unwrap();
    write_meta_properties(
        &disk,
        SECOND_DIR,
        &original.replace("node.id=1", "node.id=2"),
    );
    let message = start_on(&disk, &[FIRST_DIR, SECOND_DIR]).unwrap_err();
    assert!(message.contains("belongs to node 2"), "{message}");
    assert!(disk.stat(&marker).unwrap().is_some());
}

/// Kafka before 3.7 formatted directories without ids. Kafka 4.4 adds them at its next startup.
#[test]
fn a_directory_without_an_id_gets_a_permanent_one() {
    let disk = disk_with_partition();
    let without_id = read_meta_properties(&disk, SECOND_DIR).unwrap();
    let without_id = without_id
        .lines()
        .filter(|line| !line.starts_with("directory.id"));
    let without_id: String = without_id.map(|line| format!("{line}\n")).collect();
    write_meta_properties(&disk, SECOND_DIR, &without_id);
    assert_eq!(start_on(&disk, &[FIRST_DIR, SECOND_DIR]), Ok(()));
    let id = directory_id(&*disk, Path::new(SECOND_DIR));
    assert_eq!(start_on(&disk, &[FIRST_DIR, SECOND_DIR]), Ok(()));
    assert_eq!(directory_id(&*disk, Path::new(SECOND_DIR)), id);

    // Version 0 of the file comes from ZooKeeper-based clusters, and survives their migration.
    let version_0 = format!("version=0\nbroker.id=1\ncluster.id={CLUSTER}\n");
    write_meta_properties(&disk, SECOND_DIR, &version_0);
    assert_eq!(start_on(&disk, &[FIRST_DIR, SECOND_DIR]), Ok(()));
    assert!(
        read_meta_properties(&disk, SECOND_DIR)
            .unwrap()
            .contains("node.id=1")
    );
    write_meta_properties(&disk, FIRST_DIR, &version_0);
    let metadata = Path::new(FIRST_DIR).join("__cluster_metadata-0");
    disk.remove_dir_all(&metadata).unwrap();
    let message = start_on(&disk, &[FIRST_DIR, SECOND_DIR]).unwrap_err();
    assert!(message.contains("ZooKeeper"), "{message}");
}
