//! The partition logs of a stopped broker. They show topics and replicas that the recovered metadata lacks.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use milena_base::{BrokerId, Offset, TopicPartition, Uuid};
use milena_config::NodeConfig;
use milena_disk::{DirLock, Disk, read_all};
use milena_log::names::{
    self, DirectoryKind, FileKind, LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA,
};
use milena_log::{PartitionDir, checkpoint, clean_shutdown, partition_metadata};
use milena_raft::METADATA_TOPIC;

use super::{RecoveryError, lock, reject};
use crate::format::{Ensemble, verify};
use crate::metadata_log::io_fault;

/// The first words of a list: the name of the format and its version.
const HEADER: &str = "milena-logs 1";
const TIERED: &str = " tiered";
const FILE_BYTES_MAX: u64 = 64 << 20;
/// Limits the empty partitions that a recovery creates below a listed one.
const PARTITIONS_MAX: i32 = 1_000_000;

/// The logs of one broker. As text, it is a line `milena-logs 1 CLUSTER_ID NODE_ID`, a line
/// `TOPIC PARTITION TOPIC_ID LEADER_EPOCH` for each log, and a line `end`. The line of a tiered log ends with `tiered`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogList {
    pub cluster_id: String,
    pub broker: BrokerId,
    pub logs: Vec<ListedLog>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedLog {
    pub partition: TopicPartition,
    pub topic_id: Uuid,
    /// The latest leader epoch in the log's checkpoint, or 0.
    pub leader_epoch: i32,
    /// Whether the log starts before its first local segment, so that some records are only in remote storage.
    pub is_tiered: bool,
}

impl fmt::Display for LogList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{HEADER} {} {}", self.cluster_id, self.broker)?;
        for log in &self.logs {
            let topic = &log.partition.topic;
            let index = log.partition.partition;
            let id = log.topic_id;
            let epoch = log.leader_epoch;
            let suffix = if log.is_tiered { TIERED } else { "" };
            writeln!(f, "{topic} {index} {id} {epoch}{suffix}")?;
        }
        writeln!(f, "end")
    }
}

impl FromStr for LogList {
    type Err = String;

    fn from_str(text: &str) -> Result<LogList, String> {
        let mut lines = text.trim().lines();
        let header = lines.next().and_then(|line| {
            let (cluster_id, broker) = line
                .strip_prefix(HEADER)?
                .strip_prefix(' ')?
                .split_once(' ')?;
            let broker: BrokerId = broker.trim().parse().ok()?;
            (broker.0 >= 0).then(|| (cluster_id.to_owned(), broker))
        });
        let (cluster_id, broker) = header
            .ok_or_else(|| format!("it does not begin with \"{HEADER} CLUSTER_ID NODE_ID\""))?;
        // A truncated list would remove the broker from the partitions that are cut off.
        if lines.next_back() != Some("end") {
            return Err("it is incomplete: its last line is not \"end\"".into());
        }
        let logs = lines
            .map(|line| parse_log(line).ok_or_else(|| format!("the line {line:?} is invalid")));
        Ok(LogList {
            cluster_id,
            broker,
            logs: logs.collect::<Result<_, _>>()?,
        })
    }
}

fn parse_log(line: &str) -> Option<ListedLog> {
    let stripped = line.trim_end().strip_suffix(TIERED);
    let line = stripped.unwrap_or(line);
    let [topic, index, topic_id, epoch] = line.split_whitespace().collect::<Vec<_>>()[..] else {
        return None;
    };
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let index = index
        .parse()
        .ok()
        .filter(|index| (0..PARTITIONS_MAX).contains(index))?;
    let log = ListedLog {
        partition: TopicPartition::new(topic, index),
        topic_id: topic_id.parse().ok().filter(|id: &Uuid| !id.is_zero())?,
        leader_epoch: epoch.parse().ok().filter(|epoch| *epoch >= 0)?,
        is_tiered: stripped.is_some(),
    };
    (topic.bytes().all(is_legal) && topic != METADATA_TOPIC).then_some(log)
}

/// The log directories of a stopped broker. The broker cannot start while this exists.
pub struct StoppedBroker<'a> {
    disk: &'a dyn Disk,
    ensemble: Ensemble,
    id: BrokerId,
    _locks: Vec<Box<dyn DirLock>>,
}

impl<'a> StoppedBroker<'a> {
    pub fn open(
        disk: &'a dyn Disk,
        config: &NodeConfig,
    ) -> Result<StoppedBroker<'a>, RecoveryError> {
        if !config.is_broker() {
            return reject("this node is not a broker, so it has no partition logs");
        }
        let ensemble = Ensemble::load(disk, config.log_dirs())?;
        verify(&ensemble, None, Some(config.node_id())).map_err(RecoveryError::Rejected)?;
        if let Some(dir) = ensemble.empty.first() {
            return reject(format!(
                "{} has no meta.properties: mount it, or remove it from log.dirs",
                dir.display()
            ));
        }
        let locks = config.log_dirs().iter().map(|dir| lock(disk, dir));
        Ok(StoppedBroker {
            disk,
            ensemble,
            id: config.node_id(),
            _locks: locks.collect::<Result<_, _>>()?,
        })
    }

    /// Lists the logs that are neither stray nor deleted.
    pub fn list(&self) -> Result<LogList, RecoveryError> {
        let mut logs = Vec::new();
        let log_starts = self.log_starts()?;
        for dir in self
            .ensemble
            .partitions(self.disk, DirectoryKind::Current)?
        {
            if dir.partition.topic == METADATA_TOPIC {
                continue;
            }
            let id = self.read(&dir.path.join(PARTITION_METADATA))?;
            let Ok(topic_id) = partition_metadata::parse(&id) else {
                // A crash can leave a new log without its topic id.
                if self.has_records(&dir.path)? {
                    return reject(format!(
                        "{} has records but no valid {PARTITION_METADATA}: copy that file from another partition of the topic",
                        dir.path.display()
                    ));
                }
                continue;
            };
            let epochs = self.read(&dir.path.join(LEADER_EPOCH_CHECKPOINT))?;
            let epochs = checkpoint::parse_epochs(&String::from_utf8_lossy(&epochs)).ok();
            let latest = epochs.and_then(|epochs| epochs.latest());
            let is_tiered = match log_starts.get(&dir.partition) {
                Some(start) => self.local_start(&dir.path)? > Some(*start),
                None => false,
            };
            logs.push(ListedLog {
                partition: dir.partition,
                topic_id,
                leader_epoch: latest.map_or(0, |entry| entry.epoch.0.max(0)),
                is_tiered,
            });
        }
        Ok(LogList {
            cluster_id: self.ensemble.cluster_id().unwrap_or_default().to_owned(),
            broker: self.id,
            logs,
        })
    }

    /// Gives the stray logs of a topic their regular names again, and returns the new paths. An empty log that has
    /// taken the place of one is deleted. If a log is refused, none is renamed.
    pub fn restore_strays(&self, topic: &str) -> Result<Vec<PathBuf>, RecoveryError> {
        let mut strays = self.ensemble.partitions(self.disk, DirectoryKind::Stray)?;
        strays.retain(|stray| is_stray_of(stray, topic));
        strays.sort_by_key(|stray| stray.partition.partition);
        if let Some([first, second]) = strays
            .windows(2)
            .find(|pair| pair[0].partition == pair[1].partition)
        {
            return reject(format!(
                "{} and {} are logs of the same partition: move one of them out of the log directories",
                first.path.display(),
                second.path.display()
            ));
        }
        let name = |stray: &PartitionDir| TopicPartition::new(topic, stray.partition.partition);
        let mut replaced = self
            .ensemble
            .partitions(self.disk, DirectoryKind::Current)?;
        replaced.retain(|current| strays.iter().any(|stray| name(stray) == current.partition));
        for current in &replaced {
            if self.has_records(&current.path)? {
                return reject(format!(
                    "{} has newer records: to serve the stray log instead, move that directory out of the log directories",
                    current.path.display()
                ));
            }
        }
        for current in &replaced {
            let removed = self.disk.remove_dir_all(&current.path);
            let synced = removed.and_then(|()| self.disk.sync_dir(log_dir_of(&current.path)));
            synced.map_err(|error| io_fault(&current.path, error))?;
        }
        let restore = |stray: &PartitionDir| {
            let renamed = self.rename(&stray.path, &names::directory(&name(stray)));
            Ok(renamed.map_err(|error| io_fault(&stray.path, error))?)
        };
        strays.iter().map(restore).collect()
    }

    fn rename(&self, stray: &Path, name: &str) -> io::Result<PathBuf> {
        let log_dir = log_dir_of(stray);
        // The log may have been set aside after a crash, so the next start has to check it.
        let marker = log_dir.join(clean_shutdown::FILE);
        if self.disk.stat(&marker)?.is_some() {
            self.disk.remove_file(&marker)?;
            self.disk.sync_dir(log_dir)?;
        }
        let path = log_dir.join(name);
        self.disk.rename(stray, &path)?;
        self.disk.sync_dir(log_dir)?;
        Ok(path)
    }

    /// The bytes of a file; none if it is missing.
    fn read(&self, path: &Path) -> Result<Vec<u8>, RecoveryError> {
        let bytes =
            read_all(self.disk, path, FILE_BYTES_MAX).map_err(|error| io_fault(path, error))?;
        Ok(bytes.unwrap_or_default())
    }

    /// The checkpointed log start offsets of all log directories.
    fn log_starts(&self) -> Result<BTreeMap<TopicPartition, Offset>, RecoveryError> {
        let mut starts = BTreeMap::new();
        for (log_dir, _) in &self.ensemble.formatted {
            let bytes = self.read(&log_dir.join(checkpoint::LOG_START_CHECKPOINT))?;
            let parsed = checkpoint::parse_offsets(&String::from_utf8_lossy(&bytes));
            starts.extend(parsed.unwrap_or_default());
        }
        Ok(starts)
    }

    /// The base offset of a log's first segment.
    fn local_start(&self, dir: &Path) -> Result<Option<Offset>, RecoveryError> {
        let entries = self.disk.list(dir).map_err(|error| io_fault(dir, error))?;
        let bases = entries
            .iter()
            .filter_map(|entry| match FileKind::parse(&entry.name) {
                Some((FileKind::Log, base)) => Some(base),
                _ => None,
            });
        Ok(bases.min())
    }

    /// Whether records were ever written to a log.
    fn has_records(&self, dir: &Path) -> Result<bool, RecoveryError> {
        let entries = self.disk.list(dir).map_err(|error| io_fault(dir, error))?;
        Ok(entries.iter().any(|entry| {
            matches!(FileKind::parse(&entry.name), Some((FileKind::Log, base)) if entry.len > 0 || base.0 > 0)
        }))
    }
}

fn log_dir_of(partition_dir: &Path) -> &Path {
    partition_dir.parent().unwrap_or(partition_dir)
}

/// The name of a stray directory has only the beginning of a long topic name.
fn is_stray_of(stray: &PartitionDir, topic: &str) -> bool {
    let partition = TopicPartition::new(topic, stray.partition.partition);
    let expected = topic
        .is_ascii()
        .then(|| names::directory_as(&partition, DirectoryKind::Stray, Uuid::ZERO));
    let parsed = expected.and_then(|name| names::parse_directory(&name));
    parsed.is_some_and(|(shortened, _)| shortened == stray.partition)
}
