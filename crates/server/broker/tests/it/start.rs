//! Tests the first steps of a startup, and startups that never complete.

use std::path::Path;
use std::sync::Arc;

use milena_auth::NoKerberos;
use milena_base::{ErrorCode, Prng, Timestamp};
use milena_broker::mailbox::{Mailbox, Outbox};
use milena_broker::settings::MemoryBudget;
use milena_broker::start::{HostInfo, start};
use milena_config::{NodeConfig, Properties};
use milena_disk::{Disk, SimDisk};
use milena_log::LogDir;
use milena_node_dirs::format::{FormatRequest, format};
use milena_protocol::{ControllerRegistrationRequest, DescribeClusterRequest};

use crate::replica::{CLUSTER, at};
use crate::test_node::{TestNode, node_config};

pub const NODE: &[u8] = b"process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://n1:9092,CONTROLLER://n1:9093
controller.listener.names=CONTROLLER
controller.quorum.voters=1@n1:9093
log.dirs=/data
log.dir.reserve.bytes=8388608
";

fn host_info() -> HostInfo {
    HostInfo {
        ports: vec![9092, 9093],
        host: "n1".to_owned(),
        cores: 1,
        memory_budget: MemoryBudget::UNLIMITED,
        loggers: None,
        random_seed: [1; 32],
        kerberos: Arc::new(NoKerberos),
        remote_storage: None,
    }
}

#[test]
fn a_node_restarts_repeatedly_on_a_full_disk() {
    let sim = SimDisk::new(1);
    let disk: Arc<dyn Disk> = Arc::new(sim.clone());
    let properties = Properties::parse(NODE).unwrap();
    let (config, _) = NodeConfig::from_properties(&properties).unwrap();
    let request = FormatRequest::new(&config, CLUSTER);
    format(&disk, &request, &mut Prng::new(1), Timestamp(1)).unwrap();
    for restart in 0..10 {
        let mut out = Outbox::default();
        let started = start(
            config.clone(),
            &host_info(),
            disk.clone(),
            restart,
            at(restart),
            &mut out,
        );
        let parts = started.unwrap_or_else(|reason| panic!("life {restart}: {reason}"));
        assert!(!parts.quorum.is_finished(), "life {restart}");
        drop((parts, out));
        // Other processes use all remaining space.
        let space = disk.space(Path::new("/data")).unwrap();
        sim.set_quota(Some(space.total - space.free));
    }
}

#[test]
fn a_stop_before_registration_keeps_the_previous_broker_epoch() {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
    let properties = Properties::parse(NODE).unwrap();
    let (config, _) = NodeConfig::from_properties(&properties).unwrap();
    let request = FormatRequest::new(&config, CLUSTER);
    format(&disk, &request, &mut Prng::new(1), Timestamp(1)).unwrap();
    let load = || {
        let mut dir = LogDir::lock(disk.clone(), Path::new("/data")).unwrap();
        dir.load().unwrap();
        dir
    };
    load().write_clean_shutdown(17).unwrap();

    let mut out = Outbox::default();
    let parts = start(config, &host_info(), disk.clone(), 1, at(0), &mut out).unwrap();
    parts.broker.partitions.close(at(1));
    drop((parts, out));

    assert_eq!(load().clean_broker_epoch(), Some(17));
}

fn formatted_disk(customize: impl FnOnce(&mut FormatRequest)) -> SimDisk {
    let sim = SimDisk::new(1);
    let disk: Arc<dyn Disk> = Arc::new(sim.clone());
    let mut request = FormatRequest::new(&node_config(Path::new("/data"), ""), CLUSTER);
    customize(&mut request);
    format(&disk, &request, &mut Prng::new(1), Timestamp(1)).unwrap();
    sim
}

#[test]
fn a_controller_reports_a_storage_error_while_its_bootstrap_records_do_not_fit() {
    let user = |letter: &str| format!("SCRAM-SHA-256=[name={},password=p]", letter.repeat(30_000));
    let disk = formatted_disk(|request| request.scram = ["a", "b", "c"].map(user).into());
    let space = disk.space(Path::new("/data")).unwrap();
    disk.set_quota(Some(space.total - space.free + 60_000));
    let mut node = TestNode::start_without_waiting(
        Arc::new(disk.clone()),
        Path::new("/data"),
        "log.dir.reserve.bytes=0",
    );
    node.listener = 1;
    for expected in [ErrorCode::KafkaStorageError, ErrorCode::None] {
        node.advance_ms(5000);
        let connection = node.connect();
        let response = node.request(connection, 0, &ControllerRegistrationRequest::default());
        assert_eq!(response.error_code, expected.code());
        disk.set_quota(None);
    }
}

#[test]
fn controllers_cannot_be_described_before_they_register() {
    for (release, expected) in [
        ("3.6", ErrorCode::UnsupportedVersion),
        ("3.7", ErrorCode::None),
    ] {
        let disk = formatted_disk(|request| request.release_version = Some(release.into()));
        let mut node = TestNode::start_on(Arc::new(disk), Path::new("/data"), "");
        node.listener = 1;
        let connection = node.connect();
        let request = DescribeClusterRequest {
            endpoint_type: 2,
            ..Default::default()
        };
        assert_eq!(
            node.request(connection, 1, &request).error_code,
            expected.code(),
            "{release}"
        );
    }
}

#[test]
fn the_cleaners_key_does_not_depend_on_the_seed_of_public_ids() {
    let secret = |random_seed, prng_seed| {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let config = node_config(Path::new("/data"), "");
        let request = FormatRequest::new(&config, CLUSTER);
        format(&disk, &request, &mut Prng::new(1), Timestamp(1)).unwrap();
        let host = HostInfo {
            random_seed,
            ..host_info()
        };
        let parts = start(
            config,
            &host,
            disk,
            prng_seed,
            at(0),
            &mut Outbox::default(),
        )
        .unwrap();
        parts.broker.view.settings.cleaner_key.secret(0)
    };
    assert_eq!(secret([1; 32], 1), secret([1; 32], 2));
    assert_ne!(secret([1; 32], 1), secret([2; 32], 1));
}
