//! Recovery of a lost quorum on a simulated disk.

use std::path::Path;
use std::sync::Arc;

use milena_base::{Prng, Timestamp};
use milena_config::{NodeConfig, Properties};
use milena_disk::{Disk, SimDisk};
use milena_node_dirs::format::{InitialControllers, format};
use milena_node_dirs::metadata_log::bootstrap_records;
use milena_node_dirs::recovery::{EPOCH_STEP, Recovered, Recovery, RecoveryError};
use milena_protocol::{MetadataRecord, PartitionRecord, TopicRecord};

use crate::replica::{Replica, at, request};

const PARTITION: &str = "/data/one/__cluster_metadata-0";
const TOPIC: milena_base::Uuid = milena_base::Uuid([9; 16]);

fn config(more: &str) -> NodeConfig {
    let text = format!(
        "process.roles=controller\nnode.id=1\nlisteners=CONTROLLER://restored:9093\nlog.dirs=/data/one\n\
         controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=restored:9093\n{more}"
    );
    let properties = Properties::parse(text.as_bytes()).unwrap();
    NodeConfig::from_properties(&properties).unwrap().0
}

fn shared(sim: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(sim.clone())
}

/// The disk of a stopped controller that knows one partition.
fn stopped_controller() -> SimDisk {
    let sim = SimDisk::new(1);
    let (disk, dir) = (shared(&sim), Path::new("/data"));
    let request = request(dir, InitialControllers::Standalone);
    format(&disk, &request, &mut Prng::new(1), Timestamp(1)).unwrap();
    let topic = MetadataRecord::Topic(TopicRecord {
        name: "t".into(),
        topic_id: TOPIC,
    });
    let partition = MetadataRecord::Partition(PartitionRecord {
        topic_id: TOPIC,
        partition_id: 0,
        replicas: vec![1, 2],
        isr: vec![1],
        leader: 1,
        leader_epoch: 7,
        ..PartitionRecord::default()
    });
    let mut replica = Replica::open(&disk, dir, 1 << 20, at(0)).unwrap();
    let bootstrap = bootstrap_records(&*disk, &dir.join("one")).unwrap();
    replica.append(&bootstrap, at(1)).unwrap();
    let values = [topic.encode(0).unwrap(), partition.encode(0).unwrap()];
    replica.append(&values, at(2)).unwrap();
    drop(replica);
    sim.power_cut();
    sim
}

fn recover(sim: &SimDisk, now: i64) -> Result<Recovered, RecoveryError> {
    Recovery::inspect(shared(sim), &config(""))?.apply(&config(""), Timestamp(now))
}

#[test]
fn recovery_advances_counters_moves_the_voter_and_keeps_a_copy() {
    let sim = stopped_controller();
    let before = sim.files(Path::new(PARTITION));
    let recovered = recover(&sim, 5).unwrap();
    sim.power_cut_losing_all();
    assert_eq!(sim.files(&recovered.copy), before);
    let after = Recovery::inspect(shared(&sim), &config("")).unwrap();
    let partition = after.contents.image.topics.partition(TOPIC, 0).unwrap();
    assert_eq!(partition.leader_epoch, 7 + EPOCH_STEP);
    assert!(!partition.has_leader() && partition.isr.is_empty());
    assert!(after.contents.image.next_producer_id > Some(1 << 32));
    let voters = after.contents.voters.unwrap();
    assert_eq!(voters.iter().next().unwrap().endpoints[0].host, "restored");
    let replica = Replica::open(&shared(&sim), Path::new("/data"), 1 << 20, at(9)).unwrap();
    assert!(replica.active.unwrap().0 > EPOCH_STEP);
    assert_eq!(sim.files(&recovered.copy), before);
}

#[test]
fn a_power_cut_at_any_point_keeps_the_old_files_and_allows_another_attempt() {
    let original = stopped_controller();
    let before = original.files(Path::new(PARTITION));
    let mut crashes = 0;
    for point in 1..200 {
        let sim = original.fork(point);
        sim.crash_at(point);
        if recover(&sim, 5).is_ok() {
            break;
        }
        crashes += 1;
        sim.power_cut();
        let after = sim.files(Path::new(PARTITION));
        let is_kept = |(name, bytes)| after.get(name) == Some(bytes);
        assert!(before.iter().all(is_kept), "{point}");
        recover(&sim, 6).unwrap_or_else(|error| panic!("{point}: {error}"));
        let replica = Replica::open(&shared(&sim), Path::new("/data"), 1 << 20, at(9)).unwrap();
        assert!(replica.active.unwrap().0 > EPOCH_STEP, "{point}");
    }
    assert!((10..199).contains(&crashes), "{crashes}");
}

#[test]
fn a_damaged_log_is_reported_and_not_truncated() {
    let sim = stopped_controller();
    let name = "00000000000000000000.log";
    let len = sim.files(Path::new(PARTITION))[name].len() as u64;
    let segment = Path::new(PARTITION).join(name);
    sim.flip_bit(&segment, len - 2, 0).unwrap();
    let before = sim.files(Path::new(PARTITION));
    let recovery = Recovery::inspect(shared(&sim), &config("")).unwrap();
    assert!(recovery.contents.damage.as_ref().unwrap().contains(name));
    assert!(recovery.contents.image.topics.is_empty());
    assert_eq!(sim.files(Path::new(PARTITION)), before);
}

#[test]
fn other_static_voters_are_refused() {
    let config = config("controller.quorum.voters=1@restored:9093,2@other:9093");
    let recovery = Recovery::inspect(shared(&stopped_controller()), &config).unwrap();
    let refused = recovery.apply(&config, Timestamp(5)).unwrap_err();
    assert!(refused.to_string().contains("names other nodes"));
}
