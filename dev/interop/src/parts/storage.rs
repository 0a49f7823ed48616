//! Exchanges a storage directory between both implementations. Milena formats it, and Apache Kafka bootstraps from
//! Milena's snapshot. Milena then opens it, wins the next epoch, appends and takes a snapshot. Apache Kafka starts on
//! the result, with and without the log before the snapshot. `kafka-dump-log` reads every file between the steps.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use milena_base::{BrokerId, Now, Prng, Timestamp};
use milena_disk::{Disk, OsDisk};
use milena_log::meta_properties::MetaProperties;
use milena_metadata::{Loader, Provenance};
use milena_node_dirs::format::{FormatRequest, InitialControllers, format};
use milena_node_dirs::metadata_log::{
    MetadataLog, MetadataLogOptions, SnapshotWriter, metadata_partition_dir, read_quorum_state,
    write_quorum_state,
};
use milena_protocol::{MetadataRecord, NoOpRecord};
use milena_raft::{
    ControlRecord, Effect, Endpoint, Event, MetadataBatch, Raft, RaftConfig, ReplicaKey, Retention,
    SnapshotId, Voter, VoterSet, walk,
};

use super::form::Form;
use super::java;
use super::server::{self, End, Server, Vendor};
use super::tool_host::ToolHost;

const START_TIMEOUT: Duration = Duration::from_mins(1);

pub fn run(form: Form) -> Result<(), String> {
    let quorums = [
        ("static voters", InitialControllers::Unspecified),
        ("a dynamic quorum of one", InitialControllers::Standalone),
    ];
    for (name, initial) in form.select(quorums, 1) {
        println!("  {name}");
        alternate(initial)?;
    }
    Ok(())
}

fn now() -> Now {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let millis = since.expect("the clock is past 1970").as_millis() as u64;
    Now::from_millis(millis, millis as i64)
}

struct NodeDir {
    /// Deleted on drop.
    root: tempfile::TempDir,
    port: u16,
    controller_port: u16,
    is_static: bool,
}

impl NodeDir {
    fn data(&self) -> PathBuf {
        self.root.path().join("data")
    }

    fn partition(&self) -> PathBuf {
        metadata_partition_dir(&self.data())
    }

    fn properties(&self) -> Result<PathBuf, String> {
        let (port, controller_port) = (self.port, self.controller_port);
        let quorum = if self.is_static {
            format!("controller.quorum.voters=1@127.0.0.1:{controller_port}")
        } else {
            format!("controller.quorum.bootstrap.servers=127.0.0.1:{controller_port}")
        };
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\n{quorum}\n\
             listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}\n\
             controller.listener.names=CONTROLLER\ninter.broker.listener.name=PLAINTEXT\n\
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
             log.dirs={},{}\noffsets.topic.replication.factor=1\n",
            self.data().display(),
            self.root.path().join("data2").display()
        );
        let path = self.root.path().join("server.properties");
        fs::write(&path, text).map_err(|e| e.to_string())?;
        Ok(path)
    }
}

fn alternate(initial: InitialControllers) -> Result<(), String> {
    let [port, controller_port] = milena_testkit::free_ports();
    let node_dir = NodeDir {
        root: milena_testkit::temp_dir(),
        port,
        controller_port,
        is_static: initial == InitialControllers::Unspecified,
    };
    format_dir(&node_dir, initial)?;
    run_kafka(&node_dir, 1)?;
    check_first_records(&node_dir)?;
    run_milena(&node_dir, 2, false)?;
    dump(&node_dir)?;
    run_kafka(&node_dir, 3)?;
    run_milena(&node_dir, 4, true)?;
    dump(&node_dir)?;
    run_kafka(&node_dir, 5)?;
    println!("    5 lives in turn, each in the next epoch");
    Ok(())
}

fn format_dir(node_dir: &NodeDir, initial: InitialControllers) -> Result<(), String> {
    let request = FormatRequest {
        node: BrokerId(1),
        cluster_id: "AAAAAAAAAAAAAAAAAAABzg".to_owned(),
        log_dirs: vec![node_dir.data(), node_dir.root.path().join("data2")],
        metadata_dir: node_dir.data(),
        is_controller: true,
        has_static_voters: node_dir.is_static,
        controller_listener: "CONTROLLER".to_owned(),
        controller_endpoint: Some(("127.0.0.1".to_owned(), node_dir.controller_port)),
        initial_controllers: initial,
        release_version: None,
        features: Vec::new(),
        ignore_formatted: false,
        scram: vec!["SCRAM-SHA-256=[name=alice,password=x]".to_owned()],
        old: None,
    };
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let seed = now().mono.0;
    format(&disk, &request, &mut Prng::new(seed), now().wall).map_err(|e| e.to_string())?;
    Ok(())
}

// ---- Apache Kafka's runs

/// Starts Apache Kafka, waits until its broker is unfenced in this epoch, and stops it.
fn run_kafka(node_dir: &NodeDir, epoch: i32) -> Result<(), String> {
    let log = node_dir.root.path().join(format!("node{epoch}.log"));
    let command = server::command(Vendor::Kafka, &node_dir.properties()?)?;
    let mut node = Server::launch(Vendor::Kafka, command, &log)?;
    let end = Instant::now() + START_TIMEOUT;
    loop {
        let is_leader = batches(node_dir)?
            .iter()
            .any(|batch| batch.epoch.0 == epoch && unfences(batch));
        if is_leader {
            return node.end(End::Clean);
        }
        if node.has_exited() || Instant::now() > end {
            let output = fs::read_to_string(&log).unwrap_or_default();
            return Err(format!(
                "Apache Kafka did not come up in epoch {epoch} on what we wrote:\n{output}"
            ));
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn unfences(batch: &MetadataBatch) -> bool {
    batch.values.iter().any(|value| {
        matches!(
            MetadataRecord::decode(value),
            Ok(MetadataRecord::BrokerRegistrationChange(change)) if change.fenced == -1 && change.broker_epoch >= 0
                && change.in_controlled_shutdown == 0
        )
    })
}

/// Returns every batch of the log in order, except one that is still being written.
fn batches(node_dir: &NodeDir) -> Result<Vec<MetadataBatch>, String> {
    let mut segments: Vec<PathBuf> = fs::read_dir(node_dir.partition())
        .map_err(|e| e.to_string())?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|e| e == "log"))
        .collect();
    segments.sort();
    let mut all = Vec::new();
    for segment in segments {
        let bytes = fs::read(&segment).unwrap_or_default();
        all.extend(walk(Bytes::from(bytes)).map_while(Result::ok));
    }
    Ok(all)
}

/// Checks that Apache Kafka's log starts with the records of Milena's bootstrap snapshot, in order.
fn check_first_records(node_dir: &NodeDir) -> Result<(), String> {
    let batches = batches(node_dir)?;
    let first = batches.first().ok_or("Apache Kafka wrote nothing")?;
    let expected = if node_dir.is_static { 1 } else { 3 };
    if first.control.len() != expected
        || !matches!(first.control[0], ControlRecord::LeaderChange(_))
    {
        return Err(format!("Apache Kafka's first batch: {:?}", first.control));
    }
    let values: Vec<&Bytes> = batches.iter().flat_map(|batch| &batch.values).collect();
    let disk = OsDisk;
    let expected_records =
        milena_node_dirs::metadata_log::bootstrap_records(&disk, &node_dir.data());
    let expected_records = expected_records.map_err(|e| e.to_string())?;
    // The first record only begins the transaction.
    let actual = values.get(1..=expected_records.len()).unwrap_or_default();
    if actual.iter().copied().ne(&expected_records) {
        return Err("Apache Kafka's first records are not those of our bootstrap snapshot".into());
    }
    Ok(())
}

/// `kafka-dump-log` on segments, snapshots and indexes.
fn dump(node_dir: &NodeDir) -> Result<(), String> {
    let entries = fs::read_dir(node_dir.partition()).map_err(|e| e.to_string())?;
    let paths: Vec<PathBuf> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .collect();
    let readable = |path: &&PathBuf| {
        let extension = path
            .extension()
            .and_then(|e| e.to_str())
            .unwrap_or_default();
        ["log", "index", "timeindex", "checkpoint", "snapshot"].contains(&extension)
    };
    let files: Vec<String> = paths
        .iter()
        .filter(readable)
        .map(|p| p.display().to_string())
        .collect();
    let arguments = ["--cluster-metadata-decoder", "--files", &files.join(",")];
    let output = ToolHost::start(java::KAFKA)?.ok("kafka-dump-log", &arguments, "")?;
    // The tool reports the mismatches of indexes on standard error, and still exits with 0.
    let output = output.out + &output.err;
    let error_markers = [
        "isvalid: false",
        "rror",
        "Mismatch",
        "Found timestamp mismatch",
        "xception",
    ];
    if let Some(line) = output
        .lines()
        .find(|line| error_markers.iter().any(|t| line.contains(t)))
    {
        return Err(format!("kafka-dump-log: {line}"));
    }
    let batches = output
        .lines()
        .filter(|line| line.starts_with("baseOffset: "))
        .count();
    println!(
        "    kafka-dump-log read {} files, {batches} batches",
        files.len()
    );
    Ok(())
}

// ---- Milena's runs

struct Replica {
    raft: Raft,
    disk: Arc<dyn Disk>,
    partition: PathBuf,
    next: milena_base::Offset,
    active: Option<milena_base::Epoch>,
    loader: Loader,
}

/// Opens Apache Kafka's log, wins `epoch` and appends. With `trim`, it deletes the log before the snapshot.
fn run_milena(node_dir: &NodeDir, epoch: i32, trim: bool) -> Result<(), String> {
    let mut replica = Replica::open(node_dir)?;
    let active = replica.active.ok_or("we did not win an epoch")?;
    if active.0 != epoch {
        return Err(format!("we lead epoch {active}, not {epoch}"));
    }
    let value = MetadataRecord::from(NoOpRecord::default())
        .encode(0)
        .expect("version 0");
    let mut effects = Vec::new();
    for _ in 0..20 {
        let appended =
            replica
                .raft
                .append(active, std::slice::from_ref(&value), now(), &mut effects);
        appended.map_err(|e| format!("{e:?}"))?;
    }
    replica.execute(effects)?;
    replica.snapshot()?;
    if trim {
        let all = Retention {
            bytes_max: 0,
            age_ms_max: -1,
        };
        let cleaned = all.clean(replica.raft.log_mut(), now());
        if !cleaned.map_err(|e| e.to_string())? {
            return Err("nothing was cleaned".into());
        }
    }
    Ok(())
}

impl Replica {
    fn open(node_dir: &NodeDir) -> Result<Replica, String> {
        let disk: Arc<dyn Disk> = Arc::new(OsDisk);
        let (data, partition) = (node_dir.data(), node_dir.partition());
        let options = MetadataLogOptions::default();
        let (log, _) = MetadataLog::open(Arc::clone(&disk), &data, options, now())
            .map_err(|e| e.to_string())?;
        let stored = read_quorum_state(&*disk, &partition).map_err(|e| e.to_string())?;
        let meta = fs::read_to_string(data.join("meta.properties")).map_err(|e| e.to_string())?;
        let meta = MetaProperties::parse(&meta).map_err(|e| e.to_string())?;
        let directory = meta.directory_id.ok_or("no directory id")?;
        let mut config = RaftConfig::new(BrokerId(1), directory, "AAAAAAAAAAAAAAAAAAABzg");
        config.endpoints = vec![Endpoint {
            name: "CONTROLLER".into(),
            host: "127.0.0.1".into(),
            port: node_dir.controller_port,
        }];
        if node_dir.is_static {
            config.static_voters = VoterSet::new([Voter {
                key: ReplicaKey {
                    id: BrokerId(1),
                    directory: None,
                },
                endpoints: config.endpoints.clone(),
                kraft_versions: (0, 1),
            }]);
        }
        let mut effects = Vec::new();
        let raft = Raft::open(
            config,
            Box::new(log),
            stored,
            Prng::new(1),
            now(),
            &mut effects,
        );
        let mut replica = Replica {
            raft: raft.map_err(|e| e.to_string())?,
            disk,
            partition,
            next: milena_base::Offset::ZERO,
            active: None,
            loader: Loader::default(),
        };
        replica.execute(effects)?;
        Ok(replica)
    }

    fn execute(&mut self, effects: Vec<Effect>) -> Result<(), String> {
        let mut flush = false;
        for effect in effects {
            match effect {
                Effect::Persist(bytes) => {
                    let written = write_quorum_state(&*self.disk, &self.partition, &bytes);
                    written.map_err(|e| e.to_string())?;
                }
                Effect::Flush => flush = true,
                Effect::Committed { high_watermark } => self.load(high_watermark)?,
                Effect::Active { epoch, .. } => self.active = Some(epoch),
                _ => {}
            }
        }
        if flush {
            let mut effects = Vec::new();
            self.raft
                .flush(now(), &mut effects)
                .map_err(|e| e.to_string())?;
            self.execute(effects)?;
        }
        Ok(())
    }

    fn load(&mut self, high_watermark: milena_base::Offset) -> Result<(), String> {
        let log = self.raft.log();
        let latest = log.latest_snapshot().filter(|id| id.offset > self.next);
        if let Some(id) = latest {
            let size = log
                .snapshot_size(id)
                .map_err(|e| e.to_string())?
                .unwrap_or(0);
            let bytes = log
                .read_snapshot(id, 0, size as usize)
                .map_err(|e| e.to_string())?;
            let mut records = Vec::new();
            for batch in walk(bytes) {
                records.extend(decoded(&batch.map_err(|e| e.to_string())?)?);
            }
            let last = provenance(id, now().wall);
            self.loader
                .load_snapshot(records, last)
                .map_err(|e| e.to_string())?;
            self.next = id.offset;
        }
        while self.next < high_watermark {
            let bytes = log.read(self.next, 1 << 20).map_err(|e| e.to_string())?;
            for batch in walk(bytes) {
                let batch = batch.map_err(|e| e.to_string())?;
                if batch.last_offset < self.next {
                    continue;
                }
                let last = Provenance {
                    offset: batch.last_offset,
                    epoch: batch.epoch,
                    timestamp: batch.append_timestamp,
                };
                let loaded = self.loader.load_batch(&decoded(&batch)?, last);
                loaded.map_err(|e| e.to_string())?;
                self.next = batch.last_offset + 1;
            }
        }
        Ok(())
    }

    fn snapshot(&mut self) -> Result<(), String> {
        let id = SnapshotId {
            offset: self.next,
            epoch: self.raft.log().last_epoch(),
        };
        let time = now().wall;
        let builder = self.raft.begin_snapshot(id, time, time);
        let mut builder = builder.map_err(|e| format!("{e:?}"))?;
        let image = self.loader.image();
        let records = image
            .to_records(image.metadata_version())
            .map_err(|e| format!("{e:?}"))?;
        for (record, version) in &records {
            let value = record.encode(*version).map_err(|e| e.to_string())?;
            builder.append(value, time);
        }
        let writer = SnapshotWriter::create(Arc::clone(&self.disk), &self.partition, id);
        let mut writer = writer.map_err(|e| e.to_string())?;
        writer
            .append(&builder.finish(time))
            .map_err(|e| e.to_string())?;
        writer.freeze().map_err(|e| e.to_string())?;
        let mut effects = Vec::new();
        let stepped = self
            .raft
            .step(Event::SnapshotFrozen(id), now(), &mut effects);
        stepped.map_err(|e| e.to_string())
    }
}

fn provenance(id: SnapshotId, timestamp: Timestamp) -> Provenance {
    Provenance {
        offset: id.offset - 1,
        epoch: id.epoch,
        timestamp,
    }
}

fn decoded(batch: &MetadataBatch) -> Result<Vec<MetadataRecord>, String> {
    let values = batch.values.iter();
    values
        .map(|value| MetadataRecord::decode(value).map_err(|e| e.to_string()))
        .collect()
}
