//! Recovery of a lost quorum on a simulated disk.

use std::path::Path;
use std::sync::Arc;

use milena_base::{BrokerId, Prng, Timestamp};
use milena_config::{NodeConfig, Properties};
use milena_disk::{Disk, SimDisk};
use milena_metadata::{ConfigResource, Image};
use milena_node_dirs::format::{InitialControllers, format};
use milena_node_dirs::metadata_log::{RECOVERY_STOP_FILE, bootstrap_records, check_recovery_stop};
use milena_node_dirs::recovery::{
    EPOCH_STEP, GENERATION, Generation, LogList, Origin, REMOTE_DELETION, REMOTE_READ_ONLY,
    Recovered, Recovery, RecoveryError, StoppedBroker,
};
use milena_protocol::{ConfigRecord, MetadataRecord, PartitionRecord, TopicRecord};

use crate::replica::{Replica, at, request};

const PARTITION: &str = "/data/one/__cluster_metadata-0";
const TOPIC: milena_base::Uuid = milena_base::Uuid([9; 16]);

fn config(extra: &str) -> NodeConfig {
    let text = format!(
        "process.roles=controller\nnode.id=1\nlisteners=CONTROLLER://restored:9093\nlog.dirs=/data/one\n\
         controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers=restored:9093\n{extra}"
    );
    let properties = Properties::parse(text.as_bytes()).unwrap();
    NodeConfig::from_properties(&properties).unwrap().0
}

fn shared(sim: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(sim.clone())
}

/// The disk of a stopped controller that knows one partition.
fn stopped_controller() -> SimDisk {
    stopped_controller_with(&[])
}

fn stopped_controller_with(extra: &[MetadataRecord]) -> SimDisk {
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
    let records = [&[topic, partition], extra].concat();
    let values: Vec<_> = records
        .iter()
        .map(|record| record.encode(0).unwrap())
        .collect();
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
fn the_recovery_stop_file_is_removed_only_when_the_log_is_recovered() {
    let (original, dir) = (stopped_controller(), Path::new(PARTITION));
    milena_disk::replace(&original, &dir.join(RECOVERY_STOP_FILE), b"").unwrap();
    for point in 1..200 {
        let sim = original.fork(point);
        sim.crash_at(point);
        let is_complete = recover(&sim, 5).is_ok();
        sim.power_cut();
        let is_stopped = check_recovery_stop(&sim, dir).is_err();
        let log = Recovery::inspect(shared(&sim), &config("")).unwrap();
        assert!(
            is_stopped || log.contents.end.epoch.0 > EPOCH_STEP,
            "{point}"
        );
        if is_complete {
            return assert!(!is_stopped);
        }
    }
    panic!("the recovery never completed");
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

/// Adds a batch that sets a cluster-wide key.
fn set_key(replica: &mut Replica, value: usize) {
    let record = broker_config("", "key", &value.to_string());
    replica.append(&[record.encode(0).unwrap()], at(9)).unwrap();
}

/// The checksum does not cover the offset and the leader epoch of a batch.
#[test]
fn a_sole_voter_recovers_from_any_damaged_byte_and_loses_nothing_if_a_snapshot_covers_it() {
    let (intact, name) = (stopped_controller(), "00000000000000000000.log");
    let len = || intact.files(Path::new(PARTITION))[name].len() as u64;
    let open = |sim: &SimDisk| Replica::open(&shared(sim), Path::new("/data"), 1 << 20, at(9));
    let (mut replica, start) = (open(&intact).unwrap(), len());
    let mut end_positions = Vec::new();
    for value in 0..5 {
        set_key(&mut replica, value);
        end_positions.push(len());
        if value == 1 {
            replica.snapshot(at(9)).unwrap();
        }
    }
    drop(replica);
    for position in start..len() {
        let (sim, segment) = (intact.fork(1), Path::new(PARTITION).join(name));
        sim.flip_bit(&segment, position, 6).unwrap();
        assert!(open(&sim).is_err(), "{position}");
        recover(&sim, 5).unwrap_or_else(|error| panic!("{position}: {error}"));
        let replica = open(&sim).unwrap_or_else(|error| panic!("{position}: {error}"));
        assert!(replica.active.unwrap().0 > EPOCH_STEP, "{position}");
        drop(replica);
        let batch = end_positions.partition_point(|end| *end <= position);
        let expected = if batch <= 1 { 4 } else { batch - 1 };
        let configs = image_of(&sim).configs;
        let value = configs.value(&ConfigResource::default_broker(), "key");
        assert_eq!(value.unwrap().as_str(), expected.to_string(), "{position}");
    }
}

#[test]
fn a_missing_segment_is_reported_as_damage() {
    let sim = stopped_controller();
    let mut replica = Replica::open(&shared(&sim), Path::new("/data"), 400, at(9)).unwrap();
    (0..20).for_each(|value| set_key(&mut replica, value));
    drop(replica);
    let names = sim.files(Path::new(PARTITION)).into_keys();
    let second = names.filter(|name| name.ends_with(".log")).nth(1).unwrap();
    sim.remove_file(&Path::new(PARTITION).join(second)).unwrap();
    let recovery = Recovery::inspect(shared(&sim), &config("")).unwrap();
    let damage = recovery.contents.damage.unwrap();
    assert!(damage.contains("lacks the offsets"), "{damage}");
    assert_eq!(recovery.contents.image.topics.len(), 1);
}

#[test]
fn other_static_voters_are_rejected() {
    let config = config("controller.quorum.voters=1@restored:9093,2@other:9093");
    let recovery = Recovery::inspect(shared(&stopped_controller()), &config).unwrap();
    let error = recovery.apply(&config, Timestamp(5)).unwrap_err();
    assert!(error.to_string().contains("names other nodes"));
}

fn image_of(sim: &SimDisk) -> Image {
    Recovery::inspect(shared(sim), &config(""))
        .unwrap()
        .contents
        .image
}

#[test]
fn a_later_recovery_from_the_same_backup_uses_later_epochs_and_producer_ids() {
    let backup = stopped_controller();
    let counters = [0, 1].map(|hours| {
        let sim = backup.fork(1);
        let recovered = recover(&sim, 1_800_000_000_000 + hours * 3_600_000).unwrap();
        let image = image_of(&sim);
        let partition = image.topics.partition(TOPIC, 0).unwrap();
        [
            recovered.snapshot.epoch.0.into(),
            partition.leader_epoch.into(),
            image.next_producer_id.unwrap(),
        ]
    });
    let [first, second]: [[i64; 3]; 2] = counters;
    assert!(
        first
            .iter()
            .zip(second)
            .all(|(first, second)| first + 900 <= second),
        "{counters:?}"
    );
}

fn broker_config(broker: &'static str, key: &'static str, value: &str) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: ConfigResource::BROKER,
        resource_name: broker.into(),
        name: key.into(),
        value: Some(value.to_owned().into()),
    })
}

#[test]
fn no_recovered_config_allows_a_deletion_or_a_write_of_a_copy() {
    for is_read_only in [false, true] {
        let sim = stopped_controller_with(&[
            broker_config("1", REMOTE_DELETION, "true"),
            broker_config("1", REMOTE_READ_ONLY, "false"),
        ]);
        let config = config(&format!("{REMOTE_READ_ONLY}={is_read_only}"));
        let recovery = Recovery::inspect(shared(&sim), &config).unwrap();
        recovery.apply(&config, Timestamp(5)).unwrap();
        let configs = image_of(&sim).configs;
        assert!(configs.get(&ConfigResource::broker(BrokerId(1))).is_empty());
        let cluster = ConfigResource::default_broker();
        let value = |key| configs.value(&cluster, key).map(|value| value.as_str());
        assert_eq!(value(REMOTE_DELETION), Some("false"));
        assert_eq!(value(REMOTE_READ_ONLY), is_read_only.then_some("true"));
    }
}

#[test]
fn each_recovery_begins_its_own_generation() {
    let parent = Generation::new(1, Origin::Founded, None, Timestamp(1));
    let backup = stopped_controller_with(&[broker_config("", GENERATION, &parent.to_string())]);
    let [first, second] = [5, 6].map(|now| {
        let sim = backup.fork(1);
        recover(&sim, now).unwrap();
        Generation::from_image(&image_of(&sim)).unwrap()
    });
    assert!(first.is_child_of(&parent.id) && second.is_child_of(&parent.id));
    assert!(first.id != second.id && first.origin == Origin::Recovered);
}

/// Recovers with the lists of these brokers. `T` stands for the id of topic `t`, and `U` for another id.
fn adopt(lists: &[(i32, &str)]) -> Result<Image, RecoveryError> {
    let sim = stopped_controller();
    let mut recovery = Recovery::inspect(shared(&sim), &config(""))?;
    let list = |(broker, logs): &(i32, &str)| {
        let logs = logs
            .replace(" T ", &format!(" {TOPIC} "))
            .replace(" U ", &format!(" {} ", milena_base::Uuid([8; 16])));
        format!(
            "milena-logs 1 {} {broker}\n{logs}end\n",
            recovery.cluster_id
        )
        .parse()
        .unwrap()
    };
    let lists: Vec<LogList> = lists.iter().map(list).collect();
    recovery.adopt(&lists)?;
    recovery.apply(&config(""), Timestamp(5))?;
    Ok(image_of(&sim))
}

fn replicas(image: &Image, topic: &str) -> Vec<Vec<i32>> {
    let partitions = image.topics.named(topic).unwrap().partitions.values();
    partitions
        .map(|partition| BrokerId::to_wire(&partition.replicas))
        .collect()
}

#[test]
fn listed_logs_add_topics_partitions_replicas_and_brokers() {
    let image = adopt(&[(1, "t 1 T 0\n"), (3, "t 0 T 5000000\nnew 1 U 2\n")]).unwrap();
    // Broker 1 no longer has t-0, and nothing is known of broker 2.
    assert_eq!(replicas(&image, "t"), [vec![2, 3], vec![1]]);
    assert_eq!(replicas(&image, "new"), [[3], [3]]);
    assert_eq!(
        image.topics.partition(TOPIC, 0).unwrap().leader_epoch,
        5_000_000 + EPOCH_STEP
    );
    assert!(image.cluster.broker(BrokerId(3)).unwrap().fenced);
    let retention = image
        .configs
        .value(&ConfigResource::topic("new"), "retention.ms");
    assert_eq!(retention.unwrap().as_str(), "-1");
    // A broker that has lost its disk stays a replica.
    assert_eq!(
        replicas(&adopt(&[(1, ""), (2, "t 0 T 7\n")]).unwrap(), "t"),
        [[1, 2]]
    );
}

#[test]
fn a_listed_tiered_log_keeps_its_remote_records() {
    let enabled = |image: &Image| {
        let topic = ConfigResource::topic("t");
        let value = image.configs.value(&topic, "remote.storage.enable");
        value.is_some_and(|value| value.as_str() == "true")
    };
    for (logs, expected) in [
        ("t 0 T 0 tiered\n__remote_log_metadata 0 U 0\n", true),
        ("t 0 T 0\n__remote_log_metadata 0 U 0\n", false),
        ("t 0 T 0 tiered\n", false),
    ] {
        let image = adopt(&[(1, logs)]).unwrap();
        assert_eq!(enabled(&image), expected, "{logs}");
    }
}

#[test]
fn a_log_that_starts_before_its_first_segment_is_listed_as_tiered() {
    let sim = stopped_controller();
    let config = config(
        "process.roles=broker,controller\nlisteners=PLAINTEXT://restored:9092,CONTROLLER://restored:9093",
    );
    let write = |name: &str, text: &str| {
        let path = Path::new("/data/one").join(name);
        sim.create_dir_all(path.parent().unwrap()).unwrap();
        milena_disk::replace(&sim, &path, text.as_bytes()).unwrap();
    };
    for index in 0..3 {
        let id = format!("version: 0\ntopic_id: {TOPIC}");
        write(&format!("t-{index}/partition.metadata"), &id);
        write(&format!("t-{index}/00000000000000000100.log"), "");
    }
    write("log-start-offset-checkpoint", "0\n2\nt 0 5\nt 1 100\n");
    let list = StoppedBroker::open(&sim, &config).unwrap().list().unwrap();
    let tiered = list.logs.iter().filter(|log| log.is_tiered);
    let tiered: Vec<i32> = tiered.map(|log| log.partition.partition).collect();
    assert_eq!((list.logs.len(), tiered), (3, vec![0]));
    assert_eq!(list.to_string().parse::<LogList>().unwrap(), list);
}

#[test]
fn a_recreated_topic_is_replaced_only_if_the_lists_prove_it() {
    let rejection = |lists| adopt(lists).unwrap_err().to_string();
    assert!(rejection(&[(1, "t 0 U 0\n"), (2, "t 0 T 0\n")]).contains("different topic ids"));
    assert!(rejection(&[(1, "t 0 U 0\n")]).contains("broker 2 has no list"));
    assert!(rejection(&[(1, ""), (1, "")]).contains("two lists"));
    let image = adopt(&[(1, "t 0 U 0\n"), (2, "")]).unwrap();
    assert_ne!(image.topics.id("t"), Some(TOPIC));
}

#[test]
fn a_damaged_list_is_rejected() {
    let text = format!("milena-logs 1 c 2\nt 0 {TOPIC} 3\nend\n");
    assert_eq!(
        text.replace('\n', "\r\n")
            .parse::<LogList>()
            .unwrap()
            .to_string(),
        text
    );
    for cut in 0..text.len() - 1 {
        assert!(text[..cut].parse::<LogList>().is_err(), "{cut}");
    }
    for (old, new) in [
        ("logs 1", "logs 2"),
        ("t 0", "t 2000000000"),
        ("t 0", "../t 0"),
        (" 3\n", " -3\n"),
    ] {
        assert!(text.replace(old, new).parse::<LogList>().is_err(), "{new}");
    }
}

#[test]
fn a_stray_log_replaces_only_an_empty_log() {
    let sim = stopped_controller();
    let config = config(
        "process.roles=broker,controller\nlisteners=PLAINTEXT://restored:9092,CONTROLLER://restored:9093",
    );
    let write = |dir: &str, bytes: &[u8]| {
        let dir = Path::new("/data/one").join(dir);
        sim.create_dir_all(&dir).unwrap();
        milena_disk::replace(&sim, &dir.join("00000000000000000000.log"), bytes).unwrap();
    };
    let restore = || StoppedBroker::open(&sim, &config)?.restore_strays("t");
    write("t-0.aa-stray", b"old");
    write("t-0.bb-stray", b"older");
    assert!(
        restore()
            .unwrap_err()
            .to_string()
            .contains("same partition")
    );
    sim.remove_dir_all(Path::new("/data/one/t-0.bb-stray"))
        .unwrap();
    write("t-0", b"new");
    assert!(
        restore()
            .unwrap_err()
            .to_string()
            .contains("has newer records")
    );
    write("t-0", b"");
    let restored = restore().unwrap();
    assert_eq!(sim.files(&restored[0])["00000000000000000000.log"], b"old");
    assert!(restore().unwrap().is_empty());
}
