//! The state of a cluster at one moment.
//!
//! A part that could not be fetched holds the reason. It is never left empty, because "no reassignments" and
//! "reassignments unknown" must not look alike. The parts come from different nodes, so they can disagree briefly.

use std::collections::BTreeMap;

use milena_base::{BrokerId, TopicPartition};
use milena_client::{Address, Error};
pub use milena_protocol::describe_cluster_response::DemotedBroker;
use milena_protocol::describe_log_dirs_response::{
    ClientProblem, ExporterProblem, IgnoredConfig, MemoryUse, RefusingPool,
};
pub use milena_protocol::describe_quorum_response::{Node as QuorumNode, ReplicaState};

use crate::Replica;
use crate::configs::Configs;
use crate::damage::DamageReport;
use crate::reassignments::Reassignments;

/// A part of a snapshot, or why it could not be fetched.
pub type Fetched<T> = Result<T, Error>;

/// The topic configs that a snapshot contains. All of them would be too large for a cluster with many topics.
pub const TOPIC_KEYS: [&str; 15] = [
    "min.insync.replicas",
    "cleanup.policy",
    "retention.bytes",
    "retention.ms",
    milena_config::RETENTION_ON_FULL,
    "unclean.leader.election.enable",
    "segment.bytes",
    "remote.storage.enable",
    "remote.log.copy.disable",
    "remote.copy.lag.ms",
    milena_config::MIRROR_SOURCE,
    milena_config::MIRROR_STARTED,
    milena_config::MIRROR_PROMOTED,
    crate::throttles::LEADER_REPLICAS,
    crate::throttles::FOLLOWER_REPLICAS,
];

#[derive(Clone, Debug)]
pub struct Snapshot {
    pub cluster_id: String,
    /// When the quorum's description arrived, in milliseconds since 1970 on the local clock.
    pub taken_ms: i64,
    /// The registered brokers, according to the broker that responded. Without a quorum its view can be outdated.
    pub brokers: BTreeMap<BrokerId, Broker>,
    /// Whether `brokers` includes the fenced ones. Apache Kafka lists them since 4.0.
    pub lists_fenced_brokers: bool,
    /// The advertised addresses that the client bypasses and that accept no connection from here, with the reason. The
    /// console bypasses the address of its own node.
    pub unreachable_bypassed: BTreeMap<Address, String>,
    /// The topics that the client's principal may describe.
    pub topics: BTreeMap<String, Topic>,
    /// The cluster-wide dynamic broker configs.
    pub default_configs: Fetched<Configs>,
    pub reassignments: Fetched<Reassignments>,
    pub quorum: Fetched<Quorum>,
    /// The finalized feature levels, such as `metadata.version`, when the connection was opened.
    pub features: BTreeMap<String, i16>,
}

#[derive(Clone, Debug)]
pub struct Broker {
    pub id: BrokerId,
    pub address: Address,
    pub rack: Option<String>,
    /// A fenced broker is registered but does not serve. No request is sent to it.
    pub is_fenced: bool,
    /// Whether a connection to the advertised address could be opened.
    pub connectivity: Fetched<()>,
    pub configs: Fetched<Configs>,
    pub log_dirs: Fetched<Vec<LogDir>>,
    /// A failure of tiered storage or of backups that has not ended. Apache Kafka never reports one.
    pub remote_failure: Option<RemoteFailure>,
    pub backup: BackupHealth,
    pub damage: DamageReport,
    /// Describes the threads that make no progress. Apache Kafka never reports any.
    pub stuck_threads: Option<String>,
    /// Why the audit log cannot be written. Apache Kafka has none.
    pub audit_log_error: Option<String>,
    /// Why the broker is demoted or reported as sick. Apache Kafka never reports that.
    pub demotion: Option<DemotedBroker>,
    /// The longest recent wait of a request for memory. It is 0 for short waits, and for Apache Kafka.
    pub memory_wait_ms: i64,
    /// What fills the broker's memory. Apache Kafka never reports that.
    pub memory: MemoryUse,
    /// The memory pools that have recently refused clients. Apache Kafka has none.
    pub refusing_pools: Vec<RefusingPool>,
    /// Recently rejected writes and old request versions. Apache Kafka never reports them.
    pub client_problems: Vec<ClientProblem>,
    /// The remote segments whose metadata it keeps in memory. It is 0 for Apache Kafka.
    pub remote_segments: i64,
    /// Whether it has just started, and other brokers do not reach it yet. Apache Kafka never reports that.
    pub awaits_peers: bool,
    /// The brokers that keep closing its new connections. Apache Kafka never reports any.
    pub refusing_brokers: Vec<i32>,
    /// What the broker cannot apply of a JMX exporter's configuration. Apache Kafka never reports any.
    pub exporter_problems: Vec<ExporterProblem>,
    /// The dynamic configs that it cannot apply. Apache Kafka never reports any.
    pub ignored_configs: Vec<IgnoredConfig>,
}

/// What a broker that writes backups reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupHealth {
    /// The age of the cluster's last complete backup.
    pub age_ms: Option<u64>,
    /// The offsets that the broker has yet to copy for its last backup.
    pub backlog: i64,
    /// Describes another cluster that writes to the same store.
    pub second_writer: Option<String>,
    /// The partitions whose logs were found empty or shorter, with the offsets that are known to be lost.
    pub lost_logs: Vec<(TopicPartition, std::ops::Range<i64>)>,
    /// Whether one of them was found within the last 15 minutes.
    pub has_recent_loss: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteFailure {
    pub duration_ms: u64,
    pub last_error: String,
}

#[derive(Clone, Debug, Default)]
pub struct LogDir {
    pub path: String,
    /// Set if the directory is offline.
    pub error: Option<Error>,
    /// The size of the volume, if the broker reports it.
    pub total_bytes: Option<u64>,
    pub usable_bytes: Option<u64>,
    /// A cordoned directory gets no new replicas (KIP-1066).
    pub is_cordoned: bool,
    /// The number of logs that were set aside. Apache Kafka does not report them.
    pub strays: usize,
    pub replicas: Vec<StoredReplica>,
}

/// A replica in a log directory.
#[derive(Clone, Debug, Default)]
pub struct StoredReplica {
    pub partition: TopicPartition,
    /// The size on the local disk, without remote segments.
    pub bytes: u64,
    /// The bytes of closed segments that are not uploaded yet. Only a Milena leader of a tiered partition reports them.
    pub pending_upload_bytes: Option<u64>,
    /// Expired tombstones and markers that compaction keeps for another replica. Apache Kafka keeps none.
    pub held_tombstones: u64,
    /// Whether compaction has stopped for this replica. Apache Kafka does not report this.
    pub is_uncleanable: bool,
    /// Whether this is the copy that a move between log directories is writing.
    pub is_future: bool,
    pub load_failure: Option<LoadFailure>,
}

/// Why a coordinator cannot load a replica of its internal topic. Apache Kafka does not report this.
#[derive(Clone, Debug)]
pub struct LoadFailure {
    pub cause: String,
    pub remedy: String,
}

#[derive(Clone, Debug)]
pub struct Topic {
    pub is_internal: bool,
    /// The topic's error in the Metadata response. If it is set, `partitions` can be incomplete.
    pub error: Option<Error>,
    pub partitions: BTreeMap<i32, Partition>,
    /// The values of [`TOPIC_KEYS`].
    pub configs: Fetched<Configs>,
}

#[derive(Clone, Debug, Default)]
pub struct Partition {
    pub leader: Option<BrokerId>,
    /// During a reassignment this includes the replicas that are being added and removed.
    pub replicas: Vec<BrokerId>,
    pub isr: Vec<BrokerId>,
    pub offline_replicas: Vec<BrokerId>,
}

/// The metadata quorum, as its leader describes it.
#[derive(Clone, Debug, Default)]
pub struct Quorum {
    pub leader: BrokerId,
    pub leader_epoch: i32,
    pub high_watermark: i64,
    pub voters: Vec<ReplicaState>,
    pub observers: Vec<ReplicaState>,
    /// The voters' endpoints.
    pub nodes: Vec<QuorumNode>,
}

impl Snapshot {
    /// All partitions with their topic's name and their index.
    pub fn partitions(&self) -> impl Iterator<Item = (&str, i32, &Partition)> {
        self.topics.iter().flat_map(|(name, topic)| {
            let partitions = topic.partitions.iter();
            partitions.map(move |(index, partition)| (name.as_str(), *index, partition))
        })
    }

    pub fn partition(&self, key: &TopicPartition) -> Option<&Partition> {
        self.topics.get(&key.topic)?.partitions.get(&key.partition)
    }

    /// The brokers that are registered and not fenced.
    pub fn live_brokers(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.values().filter(|broker| !broker.is_fenced)
    }

    pub fn is_live(&self, broker: BrokerId) -> bool {
        self.brokers
            .get(&broker)
            .is_some_and(|broker| !broker.is_fenced)
    }

    pub fn is_demoted(&self, broker: BrokerId) -> bool {
        self.brokers.get(&broker).is_some_and(Broker::is_demoted)
    }

    /// The replicas in all log directories that could be fetched.
    pub fn stored_replicas(&self) -> impl Iterator<Item = (BrokerId, &LogDir, &StoredReplica)> {
        self.brokers.values().flat_map(|broker| {
            let dirs = broker.log_dirs.iter().flatten();
            dirs.flat_map(move |dir| {
                dir.replicas
                    .iter()
                    .map(move |replica| (broker.id, dir, replica))
            })
        })
    }

    /// The log directory of each current replica or, with `is_future`, of each copy that is being moved to one.
    pub(crate) fn replica_dirs(&self, is_future: bool) -> impl Iterator<Item = (Replica, String)> {
        let stored = self.stored_replicas();
        stored
            .filter(move |(.., stored)| stored.is_future == is_future)
            .map(|(broker, dir, stored)| (stored.replica_on(broker), dir.path.clone()))
    }

    /// The size of each partition's largest replica. A partition that no broker reported is missing.
    pub fn partition_bytes(&self) -> BTreeMap<&TopicPartition, u64> {
        let mut sizes = BTreeMap::new();
        for (_, _, replica) in self.stored_replicas() {
            let size = sizes.entry(&replica.partition).or_default();
            *size = replica.bytes.max(*size);
        }
        sizes
    }

    /// A feature's finalized level; 0 if it is disabled.
    pub fn feature(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }
}

impl Broker {
    /// Whether it leads a partition only if no other replica can.
    pub fn is_demoted(&self) -> bool {
        self.demotion.as_ref().is_some_and(|it| it.is_enforced)
    }

    /// Whether all log directories that are online are cordoned. False if they could not be fetched.
    pub fn is_cordoned(&self) -> bool {
        let mut online = self
            .log_dirs
            .iter()
            .flatten()
            .filter(|dir| dir.error.is_none())
            .peekable();
        online.peek().is_some() && online.all(|dir| dir.is_cordoned)
    }
}

impl Quorum {
    /// The observer with this id. After a disk replacement there are two, and this is the one that fetched last.
    pub(crate) fn observer(&self, id: BrokerId) -> Option<&ReplicaState> {
        let entries = self.observers.iter().filter(|it| it.replica_id == id.0);
        entries.max_by_key(|it| it.last_fetch_timestamp)
    }

    /// Whether a broker is serving and should be an observer. One that still uses ZooKeeper has no `process.roles`.
    pub(crate) fn expects_observer(&self, broker: &Broker) -> bool {
        let roles = broker
            .configs
            .as_ref()
            .ok()
            .and_then(|it| it.value("process.roles"));
        let is_voter = self.voters.iter().any(|it| it.replica_id == broker.id.0);
        !broker.is_fenced && !is_voter && roles.is_some_and(|roles| roles.contains("broker"))
    }

    /// Whether a broker should be an observer, but the leader has no record that it has caught up.
    pub(crate) fn lacks_observer(&self, broker: &Broker) -> bool {
        let has_caught_up = |it: &ReplicaState| {
            it.last_caught_up_timestamp >= 0 || it.log_end_offset >= self.high_watermark
        };
        self.expects_observer(broker) && !self.observer(broker.id).is_some_and(has_caught_up)
    }
}

impl LogDir {
    pub fn stored_bytes(&self) -> u64 {
        self.replicas.iter().map(|replica| replica.bytes).sum()
    }
}

impl StoredReplica {
    pub(crate) fn replica_on(&self, broker: BrokerId) -> Replica {
        let key = &self.partition;
        (broker, key.topic.clone(), key.partition)
    }
}

impl Topic {
    /// The configured `min.insync.replicas`. Brokers cap it at a partition's replication factor.
    pub fn min_insync_replicas(&self) -> Fetched<usize> {
        let configs = self.configs.as_ref().map_err(Error::clone)?;
        let value = configs
            .number("min.insync.replicas")
            .and_then(|value| value.try_into().ok());
        value.ok_or_else(|| Error::NotKnown("the broker did not return min.insync.replicas".into()))
    }
}
