//! Tests startups that never complete.

use std::path::Path;
use std::sync::Arc;

use milena_auth::NoKerberos;
use milena_base::{Prng, Timestamp};
use milena_broker::mailbox::{Mailbox, Outbox};
use milena_broker::settings::MemoryBudget;
use milena_broker::start::{HostInfo, start};
use milena_config::{NodeConfig, Properties};
use milena_disk::{Disk, SimDisk};
use milena_log::LogDir;
use milena_node_dirs::format::{FormatRequest, format};

use crate::replica::{CLUSTER, at};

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
