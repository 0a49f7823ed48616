//! Recovers a quorum that has lost its majority, by making one stopped node the only voter.
//!
//! The recovery is one new snapshot in Kafka's format. It has the node's metadata and a new voter set, and lies far
//! beyond the end of the log. At its next start, the node replaces its log by that snapshot, as it does with a snapshot
//! from a leader. The snapshot appears by a rename, so a crash leaves either the old state or the recovered one.

mod adopt;
mod advance;
mod logs;
mod read;
mod restore;
mod schemas;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_base::{Digest, Timestamp, Uuid};
use milena_config::{NodeConfig, keys};
use milena_disk::{DirLock, Disk, OpenMode, open_empty};
use milena_metadata::{Image, MetadataVersion, VersionedRecord};
use milena_raft::{
    Endpoint, Fault, KRAFT_VERSIONS, ReplicaKey, SnapshotBuilder, SnapshotId, Voter, VoterSet,
};

use crate::format::{Ensemble, verify};
use crate::metadata_log::{
    SnapshotWriter, clear_lost_records, clear_recovery_stop, io_fault, metadata_partition_dir,
    read_quorum_state, snapshot_file_name,
};

pub use advance::{EPOCH_STEP, REMOTE_DELETION, REMOTE_READ_ONLY, StoreAccess};
pub use logs::{ListedLog, LogList, StoppedBroker};
pub use milena_metadata::{GENERATION, Generation, Origin};
pub use read::{LogContents, read as read_log_contents};
pub use restore::RestoredQuorum;

const COPY_BYTES: u64 = 1 << 20;

/// Why a recovery was not done. The node's metadata is unchanged, unless a step after the rename failed.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// The operator has to change something first.
    #[error("{0}")]
    Rejected(String),
    /// The disk failed, or the files are damaged.
    #[error("{0}")]
    Fault(Fault),
}

impl From<Fault> for RecoveryError {
    fn from(fault: Fault) -> RecoveryError {
        RecoveryError::Fault(fault)
    }
}

fn reject<T>(reason: impl Into<String>) -> Result<T, RecoveryError> {
    Err(RecoveryError::Rejected(reason.into()))
}

fn lock(disk: &dyn Disk, log_dir: &Path) -> Result<Box<dyn DirLock>, RecoveryError> {
    match disk.lock(&log_dir.join(".lock")) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => reject(format!(
            "{} is in use: stop the node first",
            log_dir.display()
        )),
        locked => Ok(locked.map_err(|error| io_fault(log_dir, error))?),
    }
}

/// The metadata log of a stopped node. The node cannot start while this exists.
pub struct Recovery {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    directory_id: Uuid,
    _lock: Box<dyn DirLock>,
    pub cluster_id: String,
    pub contents: LogContents,
    /// Whether the recovered cluster is a copy that changes nothing in remote storage.
    pub is_read_only: bool,
}

/// The result of a recovery.
#[derive(Debug)]
pub struct Recovered {
    pub snapshot: SnapshotId,
    /// The directory that has a copy of the previous files.
    pub copy: PathBuf,
    /// The file of the snapshot. A node that starts with a copy of it follows only the recovered quorum.
    pub file: PathBuf,
}

impl Recovery {
    /// Locks the node's metadata directory and reads its log, without changing the log.
    pub fn inspect(disk: Arc<dyn Disk>, config: &NodeConfig) -> Result<Recovery, RecoveryError> {
        let log_dir = config.metadata_log_dir();
        let path = log_dir.display();
        let ensemble = Ensemble::load(&*disk, &[log_dir.to_path_buf()])?;
        verify(&ensemble, None, Some(config.node_id())).map_err(RecoveryError::Rejected)?;
        let directory_id = ensemble.formatted.first().and_then(|(_, m)| m.directory_id);
        let (Some(cluster_id), Some(directory_id)) = (ensemble.cluster_id(), directory_id) else {
            return reject(format!(
                "{path} has no meta.properties with a cluster.id and a directory.id"
            ));
        };
        let lock = lock(&*disk, log_dir)?;
        let dir = metadata_partition_dir(log_dir);
        let contents = match disk.stat(&dir).map_err(|error| io_fault(&dir, error))? {
            Some(_) => read::read(&*disk, &dir)?,
            None => LogContents::default(),
        };
        if contents.image.features.metadata_version().is_none() {
            return reject(format!(
                "the metadata log in {} is missing or empty: copy that directory from another node or from a backup",
                dir.display()
            ));
        }
        Ok(Recovery {
            cluster_id: cluster_id.to_owned(),
            disk,
            dir,
            directory_id,
            _lock: lock,
            contents,
            is_read_only: config.get(keys::REMOTE_STORAGE_READ_ONLY),
        })
    }

    /// Adds the topics, partitions and replicas that these brokers have to the metadata that will be recovered. Returns
    /// a sentence about each change.
    pub fn adopt(&mut self, lists: &[LogList]) -> Result<Vec<String>, RecoveryError> {
        if let Some(foreign) = lists.iter().find(|list| list.cluster_id != self.cluster_id) {
            return reject(format!(
                "the list of broker {} belongs to cluster {}",
                foreign.broker, foreign.cluster_id
            ));
        }
        let mut image = self.contents.image.clone();
        let notes = adopt::adopt(&mut image, lists)?;
        self.contents.image = image;
        Ok(notes)
    }

    /// Checks that the node can be the only voter with this configuration. Returns the new voter set, or `None` if the
    /// quorum stays static.
    pub fn new_voters(&self, config: &NodeConfig) -> Result<Option<VoterSet>, RecoveryError> {
        let contents = &self.contents;
        sole_voter(
            config,
            &contents.image,
            self.directory_id,
            contents.voters.is_some(),
        )
    }

    /// Copies the current files, and then makes the node the only voter. It can be repeated after a crash.
    pub fn apply(self, config: &NodeConfig, now: Timestamp) -> Result<Recovered, RecoveryError> {
        let voters = self.new_voters(config)?;
        let state = read_quorum_state(&*self.disk, &self.dir)?;
        let epochs = advance::Epochs::at(now, self.contents.last_append);
        let id = advance::snapshot_id(self.contents.end, state.map_or(0, |s| s.epoch.0), epochs)?;
        let access = StoreAccess {
            generation: self.next_generation(now),
            is_read_only: self.is_read_only,
        };
        let mut image = self.contents.image;
        access.apply(&mut image)?;
        if let Some(topic) = schemas::SchemaTopic::from_config(config) {
            topic.add(&mut image, None, now)?;
        }
        let records = advance::records(image, now, epochs)?;
        // A log directory may only contain partitions, so the copy lies inside the metadata partition.
        let copy = self.dir.join(format!("before-recovery-{}", now.0));
        copy_files(&*self.disk, &self.dir, &copy).map_err(|error| io_fault(&copy, error))?;
        let disk = self.disk.clone();
        let snapshot = write_snapshot(disk, &self.dir, id, voters.as_ref(), records, now)?;
        clear_recovery_stop(&*self.disk, &self.dir)?;
        clear_lost_records(&*self.disk, &self.dir)?;
        Ok(Recovered {
            snapshot,
            copy,
            file: self.dir.join(snapshot_file_name(snapshot)),
        })
    }

    /// The directory id and the time separate two recoveries of one log.
    fn next_generation(&self, now: Timestamp) -> Option<Generation> {
        let parent = Generation::from_image(&self.contents.image)?.id;
        let mut digest = Digest::default();
        digest.bytes(&self.directory_id.0);
        digest.bytes(parent.as_bytes());
        digest.word(now.0 as u64);
        let origin = Origin::Recovered;
        Some(Generation::new(digest.value(), origin, Some(&parent), now))
    }
}

fn sole_voter(
    config: &NodeConfig,
    image: &Image,
    directory_id: Uuid,
    was_dynamic: bool,
) -> Result<Option<VoterSet>, RecoveryError> {
    if !config.is_controller() {
        return reject(
            "this node is not a controller: add controller to process.roles, and a controller listener to listeners",
        );
    }
    if config.voters().iter().any(|v| v.id != config.node_id()) {
        return reject(
            "controller.quorum.voters names other nodes: replace it by controller.quorum.bootstrap.servers with this node's address",
        );
    }
    if !config.voters().is_empty() && !was_dynamic {
        return Ok(None);
    }
    if image.metadata_version() < MetadataVersion::V3_9_IV0 {
        return reject(
            "a metadata.version before 3.9 has no dynamic quorum: set controller.quorum.voters to this node alone",
        );
    }
    let endpoints = config.advertised_controller_listeners().into_iter();
    let endpoints = endpoints.map(|endpoint| Endpoint {
        name: endpoint.listener,
        host: endpoint.host,
        port: endpoint.port,
    });
    let endpoints: Vec<Endpoint> = endpoints.collect();
    if let Some(unbound) = endpoints.iter().find(|e| e.host.is_empty() || e.port == 0) {
        return reject(format!(
            "the listener {} has no fixed host and port: add it to advertised.listeners",
            unbound.name
        ));
    }
    Ok(Some(VoterSet::new([Voter {
        key: ReplicaKey::new(config.node_id(), directory_id),
        endpoints,
        kraft_versions: KRAFT_VERSIONS,
    }])))
}

fn write_snapshot(
    disk: Arc<dyn Disk>,
    dir: &Path,
    id: SnapshotId,
    voters: Option<&VoterSet>,
    records: Vec<VersionedRecord>,
    now: Timestamp,
) -> Result<SnapshotId, Fault> {
    let dynamic = (i16::from(voters.is_some()), voters);
    let mut builder = SnapshotBuilder::new(id, now, dynamic, now);
    let mut writer = SnapshotWriter::create(disk, dir, id)?;
    for (record, version) in records {
        builder.append(record.encode(version).map_err(read::corrupt)?, now);
        let batches = builder.take();
        if !batches.is_empty() {
            writer.append(&batches)?;
        }
    }
    writer.append(&builder.finish(now))?;
    writer.freeze()
}

/// Copies the files of a directory durably. The copy gets its final name only when it is complete.
fn copy_files(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let partial = from.join("before-recovery-incomplete");
    if disk.stat(&partial)?.is_some() {
        disk.remove_dir_all(&partial)?;
    }
    disk.create_dir_all(&partial)?;
    // The metadata log can contain passwords.
    disk.make_private(&partial)?;
    for entry in disk.list(from)?.iter().filter(|entry| !entry.is_dir) {
        let source = disk.open(&from.join(&entry.name), OpenMode::Read)?;
        let target = open_empty(disk, &partial.join(&entry.name))?;
        for position in (0..entry.len).step_by(COPY_BYTES as usize) {
            let mut bytes = vec![0; COPY_BYTES.min(entry.len - position) as usize];
            source.read_exact_at(&mut bytes, position)?;
            target.write_all_at(&[&bytes], position)?;
        }
        target.sync_all()?;
    }
    disk.sync_dir(&partial)?;
    disk.rename(&partial, to)?;
    disk.sync_dir(from)
}
