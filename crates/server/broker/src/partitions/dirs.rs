//! The node's log directories: partition placement, checkpoints and failure handling.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use milena_base::{
    BrokerId, ErrorCode, Now, Offset, Plant, TopicIdPartition, TopicPartition, Uuid, planted,
    reached,
};
use milena_config::keys;
use milena_disk::{Disk, DiskError, Op};
use milena_log::names::DirectoryKind;
use milena_log::{Fault, Log, LogDir, LogOptions};
use milena_metadata::{Image, MetadataVersion, Partition as Assigned};
use milena_protocol::AssignReplicasToDirsRequest;
use milena_protocol::assign_replicas_to_dirs_request as assign;
use milena_replica::AppendFailure;
use tracing::{error, info, warn};

use super::Partitions;
use crate::dir_index::DirIndex;
use crate::events::mailbox::Action;
use crate::events::maintenance::MovesEvent;
use crate::events::metadata::LifecycleEvent;
use crate::events::reply::Outbox;
use crate::partitions::io_health::IoHealth;
use crate::partitions::reclaim::ReclaimedSpace;
use crate::partitions::reserve::{DiskReserve, ReservingDisk};

/// Apache Kafka's controller rejects a request with more than 2,250 assignments.
const REQUEST_ASSIGNMENTS_MAX: usize = 2000;

/// A log gets its own log line only if recovery verified at least this many bytes of it.
const RECOVERY_LOG_BYTES_MIN: u64 = 64 << 20;

/// The maximum number of partitions for which a directory from AlterReplicaLogDirs is remembered in advance.
const PREFERRED_DIRS_MAX: usize = 10_000;

/// A partition's open log and its checkpointed values.
pub struct OpenLog {
    pub log: Log,
    pub high_watermark: Offset,
    pub cleaned_to: Option<Offset>,
}

/// One entry of `log.dirs`.
pub struct Dir {
    pub id: Uuid,
    pub log_dir: LogDir,
    offline: AtomicBool,
    /// Whether it is closed to new replicas (KIP-1066).
    cordoned: AtomicBool,
    /// Whether its device is responsive.
    pub health: IoHealth,
    /// Held by the thread that writes the directory's checkpoints.
    checkpoint_lock: Mutex<()>,
    pub(super) reserve: Arc<DiskReserve>,
    /// Held by the thread that makes room for `retention.on.full`.
    pub(super) reclaimed: Mutex<ReclaimedSpace>,
    /// The error of a sync that failed while a log was opened. Some callers only try again later, and then the
    /// operating system would report success for the pages that it has dropped.
    failed_sync: OnceLock<String>,
}

impl Dir {
    /// Locks the directory's checkpoints. The lock is taken before reading the logs, so that an older checkpoint never
    /// overwrites a newer one.
    pub(crate) fn lock_checkpoints(&self) -> MutexGuard<'_, ()> {
        self.checkpoint_lock.lock().expect("no panic while held")
    }

    /// Fails if a sync has failed while a log was opened.
    pub(super) fn check_no_failed_sync(&self) -> Result<(), Fault> {
        self.failed_sync.get().map_or(Ok(()), |reason| {
            let error = std::io::Error::other(format!("an earlier sync failed: {reason}"));
            Err(Fault::new(self.log_dir.path(), error))
        })
    }

    fn record_sync_failure(&self, fault: &Fault) {
        let op = DiskError::of(&fault.source).map(|error| error.op);
        if matches!(op, Some(Op::Sync | Op::SyncDir)) && !fault.is_transient() {
            self.failed_sync.get_or_init(|| fault.source.to_string());
        }
    }

    /// Whether records are rejected for lack of space.
    pub(crate) fn is_full(&self) -> bool {
        self.reserve.is_full()
    }

    /// How many more bytes of records fit. This is 0 if the space cannot be measured.
    pub(crate) fn free_bytes_for_records(&self) -> u64 {
        let usage = self.reserve.usage().ok().filter(|_| !self.is_full());
        usage.map_or(0, |usage| {
            usage.available.saturating_sub(self.reserve.bytes())
        })
    }

    pub fn is_offline(&self) -> bool {
        self.offline.load(Ordering::Acquire)
    }

    pub fn is_cordoned(&self) -> bool {
        self.cordoned.load(Ordering::Acquire)
    }
}

/// All log directories, in the order of `log.dirs`.
pub struct Dirs {
    pub disk: Arc<dyn Disk>,
    reserves: Arc<ReservingDisk>,
    dirs: Vec<Dir>,
    /// A dedicated metadata log directory, kept for its lock.
    _metadata_dir: Option<LogDir>,
    /// The directories requested by AlterReplicaLogDirs for replicas that do not exist yet, with the topic id if the
    /// topic existed.
    preferred_dirs: Mutex<BTreeMap<TopicPartition, (Option<Uuid>, DirIndex)>>,
    /// The logs that belong to this broker have been opened.
    in_use: AtomicBool,
    /// The number of requests that failed for lack of file descriptors or memory.
    resource_exhaustions: AtomicU64,
}

impl Dirs {
    /// Takes the locked and loaded log directories, and the dedicated metadata directory if there is one.
    pub(crate) fn new(
        disk: Arc<ReservingDisk>,
        loaded: Vec<(Uuid, LogDir)>,
        metadata: Option<LogDir>,
    ) -> Dirs {
        let dirs = loaded.into_iter().map(|(id, log_dir)| Dir {
            id,
            offline: AtomicBool::new(log_dir.is_failed()),
            reserve: Arc::clone(
                disk.reserve_for(log_dir.path())
                    .expect("every log directory has a reserve"),
            ),
            reclaimed: Mutex::default(),
            failed_sync: OnceLock::new(),
            log_dir,
            cordoned: AtomicBool::new(false),
            health: IoHealth::default(),
            checkpoint_lock: Mutex::default(),
        });
        Dirs {
            dirs: dirs.collect(),
            reserves: disk.clone(),
            disk,
            _metadata_dir: metadata,
            preferred_dirs: Mutex::default(),
            in_use: AtomicBool::new(false),
            resource_exhaustions: AtomicU64::new(0),
        }
    }

    /// Whether the log directory or the metadata directory that holds this path is full.
    pub(crate) fn is_full_at(&self, path: &std::path::Path) -> bool {
        let reserve = self.reserves.reserve_for(path);
        reserve.is_some_and(|reserve| reserve.is_full())
    }

    /// Whether that directory has had no room even for the metadata log since it became full.
    pub(crate) fn is_reserve_used_up_at(&self, path: &std::path::Path) -> bool {
        let reserve = self.reserves.reserve_for(path);
        reserve.is_some_and(|reserve| reserve.is_used_up())
    }

    pub(crate) fn set_in_use(&self) {
        self.in_use.store(true, Ordering::Release);
    }

    pub(crate) fn is_in_use(&self) -> bool {
        self.in_use.load(Ordering::Acquire)
    }

    pub fn all(&self) -> &[Dir] {
        &self.dirs
    }

    /// The index of each directory, in ascending order.
    pub fn indexes(&self) -> impl Iterator<Item = DirIndex> + use<> {
        (0..self.dirs.len()).map(DirIndex)
    }

    /// Each directory with its index.
    pub fn indexed(&self) -> impl Iterator<Item = (DirIndex, &Dir)> {
        self.indexes().zip(&self.dirs)
    }

    /// The directory of a shard, in a mailbox whose shards are assigned to the directories in turn.
    pub(crate) fn dir_of_shard(&self, shard: usize) -> DirIndex {
        DirIndex(shard % self.dirs.len())
    }

    pub fn get(&self, index: DirIndex) -> &Dir {
        &self.dirs[index]
    }

    pub fn index_of(&self, id: Uuid) -> Option<DirIndex> {
        self.indexes().find(|index| self.dirs[*index].id == id)
    }

    /// Whether every log directory was shut down cleanly.
    pub(crate) fn had_clean_shutdown(&self) -> bool {
        self.dirs.iter().all(|dir| dir.log_dir.was_clean())
    }

    /// The directories whose devices are currently unresponsive.
    pub fn stalled_dirs(&self) -> BTreeSet<DirIndex> {
        let stalled = self.indexed().filter(|(_, dir)| dir.health.is_stalled());
        stalled.map(|(index, _)| index).collect()
    }

    pub fn any_online(&self) -> bool {
        self.dirs.iter().any(|dir| !dir.is_offline())
    }

    /// The ids of the cordoned directories, or `None` if the metadata version does not support cordoning.
    pub(crate) fn cordoned_dir_ids(&self, version: MetadataVersion) -> Option<Vec<Uuid>> {
        let cordoned = self.dirs.iter().filter(|dir| dir.is_cordoned());
        let supported = version.supports_cordoned_log_dirs();
        supported.then(|| cordoned.map(|dir| dir.id).collect())
    }

    /// The index of the directory with this path, as it is in `log.dirs` or as it is reported. A trailing slash
    /// makes no difference, because Kafka removes it from `log.dirs`.
    pub(crate) fn index_of_path(&self, path: &str) -> Option<DirIndex> {
        let path = std::path::Path::new(path);
        self.indexes().find(|index| {
            let configured = self.dirs[*index].log_dir.path();
            configured == path || absolute(configured) == path
        })
    }

    /// Remembers the directory in which to create a future replica. The number of entries is bounded because a client
    /// may name any partition.
    pub(crate) fn set_preferred_dir(
        &self,
        partition: TopicPartition,
        topic: Option<Uuid>,
        index: DirIndex,
    ) {
        let mut preferred = self.preferred_dirs.lock().expect("no panic while held");
        if preferred.len() < PREFERRED_DIRS_MAX || preferred.contains_key(&partition) {
            preferred.insert(partition, (topic, index));
        }
    }

    /// Removes and returns the preferred directory of a new replica.
    fn take_preferred_dir(&self, partition: &TopicPartition, topic: Uuid) -> Option<DirIndex> {
        let mut preferred = self.preferred_dirs.lock().expect("no panic while held");
        let (topic_id, index) = preferred.remove(partition)?;
        let is_same_topic = topic_id.is_none_or(|id| id == topic);
        (is_same_topic && !self.dirs[index].is_offline()).then_some(index)
    }

    /// A directory that cannot be searched does not count, so `false` is no proof.
    pub(crate) fn contains_partition(&self, index: DirIndex, partition: &TopicPartition) -> bool {
        self.search(index, partition).unwrap_or(false)
    }

    fn search(&self, index: DirIndex, partition: &TopicPartition) -> Result<bool, Fault> {
        let log_dir = &self.dirs[index].log_dir;
        if log_dir.has_name_conflict(partition) {
            return Ok(false);
        }
        let stat = self.disk.stat(&log_dir.partition_path(partition));
        let stat = stat.map_err(|error| Fault::new(log_dir.path(), error))?;
        Ok(stat.is_some_and(|stat| stat.is_dir))
    }

    /// The one of the `searched` directories that holds a partition's log. `assigned` comes from the metadata.
    ///
    /// Errors: a directory cannot be searched. A log that took the place of the one in there could lack records.
    pub(crate) fn find_partition(
        &self,
        partition: &TopicPartition,
        assigned: Uuid,
        searched: &[DirIndex],
    ) -> Result<Option<DirIndex>, Fault> {
        if self.dirs.len() == 1 {
            return Ok(None); // there is no choice
        }
        let holds_it = |dir: DirIndex| {
            let _io_guard = self.dirs[dir].health.begin_io();
            self.search(dir, partition)
        };
        if let Some(dir) = self.index_of(assigned).filter(|dir| searched.contains(dir))
            && holds_it(dir)?
        {
            return Ok(Some(dir));
        }

        let mut holders = Vec::new();
        for &dir in searched {
            holders.extend(holds_it(dir)?.then_some(dir));
        }
        // A creation that failed and was repeated elsewhere can leave a folder without a topic id.
        let lacks_id = |dir: &DirIndex| self.dirs[*dir].log_dir.topic_id_of(partition).is_none();
        Ok(holders.into_iter().min_by_key(lacks_id))
    }

    /// Whether a partition can be nowhere but in this directory.
    pub(crate) fn is_only_possible_dir(&self, index: DirIndex, partition: &TopicPartition) -> bool {
        let is_online = !self.dirs[index].is_offline();
        is_online && (self.dirs.len() == 1 || self.contains_partition(index, partition))
    }

    /// Opens or creates a partition's log.
    pub fn open(
        &self,
        index: DirIndex,
        partition: &TopicPartition,
        options: LogOptions,
        now: Now,
    ) -> Result<OpenLog, Fault> {
        let dir = &self.dirs[index];
        dir.check_no_failed_sync()?;
        let opened = self.open_log(index, partition, options, now);
        opened.inspect_err(|fault| dir.record_sync_failure(fault))
    }

    fn open_log(
        &self,
        index: DirIndex,
        partition: &TopicPartition,
        options: LogOptions,
        now: Now,
    ) -> Result<OpenLog, Fault> {
        let dir = &self.dirs[index].log_dir;
        dir.remove_stale_lines(partition)?;
        let (mut log, opened) = Log::open(
            self.disk.clone(),
            &dir.partition_path(partition),
            partition.clone(),
            options,
            dir.hints(partition),
            now,
        )?;
        if planted(Plant::Kafka16814) && !opened.created && log.topic_id().is_none() {
            return Err(Fault::new(&log.dir(), std::io::ErrorKind::NotFound.into()));
        }
        if let Some(recorded) = dir.recorded_start(partition) {
            log.check_start(recorded);
        }
        let has_lost_data = opened.truncated_bytes > 0 || opened.dropped_segments > 0;
        if has_lost_data || opened.recovered_bytes >= RECOVERY_LOG_BYTES_MIN {
            info!(
                %partition,
                segments = opened.recovered_segments,
                bytes = opened.recovered_bytes,
                cut = opened.truncated_bytes,
                "recovered"
            );
        }
        dir.limit_checkpoints(&mut log);
        Ok(OpenLog {
            cleaned_to: dir.cleaned_to(partition),
            log,
            high_watermark: dir.high_watermark(partition).unwrap_or(Offset::ZERO),
        })
    }

    /// Takes a partition's directory out of service; its log must have been dropped.
    pub fn retire_partition_dir(
        &self,
        index: DirIndex,
        partition: &TopicPartition,
        kind: DirectoryKind,
        unique_id: Uuid,
    ) -> Result<std::path::PathBuf, Fault> {
        self.dirs[index].log_dir.rename(partition, kind, unique_id)
    }

    /// Logs a shortage of file descriptors or memory, on the 1st, 2nd, 4th, 8th… failure.
    fn log_resource_exhaustion(&self, fault: &Fault) {
        let times = self.resource_exhaustions.fetch_add(1, Ordering::AcqRel) + 1;
        if times.is_power_of_two() {
            warn!(
                times,
                "{fault}; the request is rejected and can be retried. Raise the process's limits on open files and \
                 memory"
            );
        }
    }

    fn dir_of_fault(&self, fault: &Fault) -> Option<(DirIndex, &Dir)> {
        self.indexed()
            .find(|(_, dir)| fault.dir.starts_with(dir.log_dir.path()))
    }
}

impl Partitions {
    /// The directory that holds or will hold a replica's log. `assigned` comes from the metadata, and `found` from
    /// [`Dirs::find_partition`]. Returns `None` if its directory has failed, or all have.
    pub(crate) fn choose_dir(
        &self,
        partition: &TopicPartition,
        topic: Uuid,
        (assigned, found): (Uuid, Option<DirIndex>),
        searched: &[DirIndex],
        partition_counts: &mut Vec<usize>,
    ) -> Option<DirIndex> {
        let dirs = &self.dirs;
        let preferred = dirs.take_preferred_dir(partition, topic);
        let is_in_failed_dir =
            !assigned.is_reserved_directory() && dirs.index_of(assigned).is_none();
        let assigned = dirs.index_of(assigned);
        let is_online = |index: &DirIndex| !dirs.get(*index).is_offline();
        if dirs.dirs.len() == 1 {
            return Some(DirIndex::FIRST).filter(is_online);
        }
        if assigned.is_some_and(|dir| is_online(&dir) && !searched.contains(&dir)) {
            return assigned; // the log may be there
        }
        if found.is_some() || assigned.is_some_and(|dir| !is_online(&dir)) {
            return found;
        }
        if is_in_failed_dir && dirs.dirs.iter().any(Dir::is_offline) && !planted(Plant::Kafka16234)
        {
            reached("a replica lies in a directory that has failed");
            return None; // a new log would duplicate the one in a directory that may come back
        }
        preferred
            .or(assigned)
            .or_else(|| self.least_loaded_dir(searched, partition_counts))
    }

    /// The online directory with the fewest partitions. A cordoned one, or one that is not `usable` now, is chosen only
    /// if there is no other.
    /// `partition_counts` holds the number of partitions in each directory. If it is empty, they are counted first.
    fn least_loaded_dir(
        &self,
        usable: &[DirIndex],
        partition_counts: &mut Vec<usize>,
    ) -> Option<DirIndex> {
        let dirs = &self.dirs.dirs;
        if partition_counts.is_empty() {
            partition_counts.resize(dirs.len(), 0);
            let open = self.all_open().into_iter().map(|(_, hosted)| hosted.dir());
            let mut unopened = self.unopened.all();
            unopened.retain(|id| self.hosted_if_open(*id).is_none());
            open.chain(unopened.into_iter().filter_map(|id| self.unopened.dir(id)))
                .for_each(|dir| partition_counts[dir] += 1);
        }
        let online = self.dirs.indexes().filter(|i| !dirs[*i].is_offline());
        online.min_by_key(|i| {
            (
                dirs[*i].is_cordoned(),
                !usable.contains(i),
                partition_counts[*i],
            )
        })
    }

    /// Takes the directory of a failed file and all its partitions offline until the next restart.
    pub(crate) fn take_offline(&self, fault: &Fault, out: &mut Outbox) {
        let Some((index, dir)) = self.dirs.dir_of_fault(fault) else {
            error!("a disk failed outside of the log directories: {fault}");
            return;
        };
        if dir.offline.swap(true, Ordering::AcqRel) {
            return;
        }
        error!(
            "log directory {} is offline: {fault}",
            dir.log_dir.path().display()
        );
        for (id, hosted) in self.open_partitions_where(|hosted| hosted.dir() == index) {
            hosted.partition.go_offline();
            // The metadata may already name the target of its move, whose current step may hang forever.
            if hosted.future_replica().is_some() {
                out.post(MovesEvent::ReportDirectory(id));
            }
        }
        out.post(MovesEvent::RecheckMoves);
        out.post(LifecycleEvent::DirectoryFailed(dir.id));
        if !self.dirs.any_online() {
            let reason = "every log directory has failed".to_owned();
            out.post(Action::Halt(reason));
        }
    }

    /// Adapts a directory's reserve to the number of partitions, and restores it if space was freed.
    pub(crate) fn maintain_reserve(&self, dir: &Dir) {
        let hosted = self.hosted.read().expect("no panic while held").len();
        let _io_guard = dir.health.begin_sync();
        dir.reserve.resize_for(hosted + self.unopened.len());
    }

    /// Applies `cordoned.log.dirs`.
    pub(crate) fn set_cordoned_dirs(&self) {
        let layers = self.view.layers();
        let cordoned = layers.current().get(keys::CORDONED_LOG_DIRS);
        for dir in self.dirs.all() {
            let path = dir.log_dir.path();
            let is_cordoned = cordoned
                .iter()
                .any(|name| name == "*" || milena_config::names_log_dir(name, path));
            dir.cordoned.store(is_cordoned, Ordering::Release);
        }
    }

    /// Reports the directories of replicas to the controller (KIP-858). It commits one request before it reads the next,
    /// so they are sent together. An unfinished copy is left out.
    pub(crate) fn report_directories(
        &self,
        replicas: &[(TopicIdPartition, DirIndex)],
        out: &mut Outbox,
    ) {
        let replicas = replicas
            .iter()
            .map(|(id, dir)| (*id, self.dirs.get(*dir).id));
        self.report_directory_ids(replicas.collect(), out);
    }

    pub(crate) fn report_directory_ids(
        &self,
        mut replicas: Vec<(TopicIdPartition, Uuid)>,
        out: &mut Outbox,
    ) {
        if !self
            .view
            .image()
            .metadata_version()
            .supports_directory_assignment()
        {
            return;
        }
        replicas.retain(|(id, _)| !self.is_unfinished_copy(*id));
        for replicas in replicas.chunks(REQUEST_ASSIGNMENTS_MAX) {
            let dir_ids = BTreeSet::from_iter(replicas.iter().map(|(_, dir)| *dir));
            let directories = dir_ids.into_iter().map(|dir_id| {
                let in_dir = replicas.iter().filter(|(_, dir)| *dir == dir_id);
                assign::DirectoryData {
                    id: dir_id,
                    topics: assigned_topics(in_dir.map(|(id, _)| *id)),
                }
            });
            let request = AssignReplicasToDirsRequest {
                broker_id: self.view.node().0,
                broker_epoch: self.view.broker_epoch(),
                directories: directories.collect(),
            };
            self.view.call_controller(request, None, out);
        }
    }

    /// The error code and message for a rejected append.
    pub(crate) fn append_error(
        &self,
        error: AppendFailure,
        out: &mut Outbox,
    ) -> (ErrorCode, String) {
        match error {
            AppendFailure::Rejected(code, reason) => (code, reason),
            AppendFailure::Fault(fault) => {
                self.on_fault(fault, out);
                (ErrorCode::KafkaStorageError, String::new())
            }
        }
    }

    /// A disk failed under a partition: its directory goes offline, unless it was only full, or this process has too few files
    /// or too little memory. A failed sync of a segment or a directory takes it offline, even for a lack of space.
    pub(crate) fn on_fault(&self, fault: Fault, out: &mut Outbox) {
        if fault.is_log_discarded {
            return;
        }
        if fault.is_full() {
            return; // already logged in `reserve`
        }
        if fault.is_exhausted() {
            self.dirs.log_resource_exhaustion(&fault);
            return;
        }
        reached("a log directory failed while it was used");
        if !planted(Plant::Kafka10778) {
            self.take_offline(&fault, out);
        }
    }
}

/// Whether the metadata places a broker's replica in a directory that has failed or is lost.
pub(crate) fn is_in_offline_dir(image: &Image, assigned: &Assigned, replica: BrokerId) -> bool {
    let location = image
        .cluster
        .broker(replica)
        .zip(assigned.directory(replica));
    location.is_some_and(|(broker, directory)| !broker.has_online_dir(directory))
}

/// A directory's path as Kafka reports it to clients, which do not know the broker's working directory.
pub(crate) fn absolute(path: &std::path::Path) -> std::path::PathBuf {
    let resolved = std::path::absolute(path)
        .ok()
        .filter(|_| path.is_relative());
    resolved.unwrap_or_else(|| path.to_owned())
}

pub(super) fn assigned_topics(
    replicas: impl Iterator<Item = TopicIdPartition>,
) -> Vec<assign::TopicData> {
    let mut topics: Vec<assign::TopicData> = Vec::new();
    for id in replicas {
        let partition = assign::PartitionData {
            partition_index: id.partition,
        };
        match topics
            .last_mut()
            .filter(|topic| topic.topic_id == id.topic_id)
        {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(assign::TopicData {
                topic_id: id.topic_id,
                partitions: vec![partition],
            }),
        }
    }
    topics
}
