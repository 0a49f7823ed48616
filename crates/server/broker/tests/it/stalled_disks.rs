//! Tests log directories with an unresponsive device.

use std::sync::Arc;

use milena_auth::NoKerberos;
use milena_base::{Prng, Timestamp};
use milena_broker::mailbox::Outbox;
use milena_broker::settings::MemoryBudget;
use milena_broker::start::{HostInfo, Parts, start};
use milena_broker::storage::{DirIndex, IoWatchdog};
use milena_config::{NodeConfig, Properties};
use milena_disk::{Disk, SimDisk};
use milena_node_dirs::format::{FormatRequest, format};

use crate::replica::{CLUSTER, at};

const NODE: &[u8] = b"process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://n1:9092,CONTROLLER://n1:9093
controller.listener.names=CONTROLLER
controller.quorum.voters=1@n1:9093
log.dirs=/one,/other
";

fn node() -> Parts {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    let properties = Properties::parse(NODE).unwrap();
    let (config, _) = NodeConfig::from_properties(&properties).unwrap();
    let request = FormatRequest::new(&config, CLUSTER);
    format(&disk, &request, &mut Prng::new(1), Timestamp(1)).unwrap();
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
    start(config, &host, disk, 1, at(0), &mut Outbox::default()).unwrap()
}

#[test]
fn an_unresponsive_directory_is_avoided_until_it_responds() {
    let broker = node().broker;
    let (first, other) = (
        broker.partitions.dirs.get(DirIndex(0)),
        broker.partitions.dirs.get(DirIndex(1)),
    );
    let mut watchdog = IoWatchdog::new(broker.partitions.clone());
    let mut check = |millis| watchdog.check(at(millis), &mut Outbox::default());
    check(0);
    let io_guard = first.health.begin_io();
    check(250);
    assert!(!first.health.is_slow(), "it may have begun just now");
    check(270);
    assert!(first.health.is_slow() && !first.health.is_stalled());
    for millis in (290..40_000).step_by(20) {
        drop(other.health.begin_io());
        check(millis);
    }
    assert!(first.health.is_stalled());
    assert!(!other.health.is_slow());
    assert!(!first.is_offline(), "no other broker could lead");
    drop(io_guard);
    check(40_000);
    assert!(!first.health.is_slow());
}

#[test]
fn a_hanging_sync_is_noticed_although_appends_complete() {
    let broker = node().broker;
    let health = &broker.partitions.dirs.get(DirIndex(0)).health;
    let mut watchdog = IoWatchdog::new(broker.partitions.clone());
    let mut append_and_check = |millis| {
        drop(health.begin_io());
        watchdog.check(at(millis), &mut Outbox::default())
    };
    let io_guard = health.begin_sync();
    assert!((0..2000).step_by(20).all(&mut append_and_check));
    assert!(!health.is_slow(), "a sync blocks no network thread");
    append_and_check(2000);
    assert!(health.is_stalled());
    drop(io_guard);
    assert!(!append_and_check(2020) && !health.is_slow());
}

#[test]
fn a_process_pause_is_not_attributed_to_a_device() {
    let broker = node().broker;
    let first = broker.partitions.dirs.get(DirIndex(0));
    let mut watchdog = IoWatchdog::new(broker.partitions.clone());
    let mut check = |millis| watchdog.check(at(millis), &mut Outbox::default());
    check(0);
    let _io_guard = first.health.begin_io();
    check(20);
    check(60_000);
    assert!(!first.health.is_slow());
}
