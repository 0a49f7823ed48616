//! A log directory, one entry of `log.dirs`: its lock, its owner, its checkpoints and its partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use milena_base::{Offset, Plant, Timestamp, TopicPartition, Uuid, planted, reached};
use milena_disk::{DirLock, Disk, FileSystem, read_all, retryable_if_full};

use crate::checkpoint::parse_offsets;
use crate::checkpoint_files::CheckpointFiles;
use crate::checkpoint_offsets::{Checkpoint, CheckpointOffsets};
use crate::clean_shutdown;
use crate::error::{Fault, Malformed, unless_full};
use crate::failed_sync::{self, FAILED_SYNC_FILE};
use crate::folded_names::FoldedNames;
use crate::log::{Log, OpenHints};
use crate::meta_properties::{self, MetaProperties};
use crate::names::{self, DirectoryKind};
use crate::recorded_starts::{self, RecordedStart, RecordedStarts};
use crate::text_files::{CHECKPOINT_BYTES_MAX, read_text, write_text};

const LOCK: &str = ".lock";
/// Kafka keeps the indexes of remote segments in this directory.
const REMOTE_INDEX_CACHE: &str = "remote-log-index-cache";
/// The root of an ext4 volume has this directory.
const LOST_AND_FOUND: &str = "lost+found";

/// The directory of a partition within a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDir {
    pub partition: TopicPartition,
    pub kind: DirectoryKind,
    pub path: PathBuf,
}

/// A log directory that this process has locked.
#[derive(Debug)]
pub struct LogDir {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// `None` if the directory failed before it was locked.
    lock: Option<Box<dyn DirLock>>,
    /// The file system. It was opened before the first write, so its sync reports every write that failed since then.
    system: Option<Arc<dyn FileSystem>>,
    /// A sync of the file system has failed. It reports each failed write only once, so a later one proves nothing.
    has_sync_failed: AtomicBool,
    /// Whether a partition's directory may have been renamed since the last removal, also by an earlier process.
    has_new_renames: AtomicBool,
    meta: Option<MetaProperties>,
    clean: bool,
    broker_epoch: Option<i64>,
    checkpoints: Arc<CheckpointFiles>,
    /// The log start offsets of the logs that are closed, from a clean shutdown.
    starts: Mutex<RecordedStarts>,
    /// Copies of partitions that were in progress when the directory was loaded.
    futures: BTreeMap<TopicPartition, PathBuf>,
    /// Set only if the file system ignores case.
    folded_names: Option<FoldedNames>,
    /// The number of partitions when the directory was loaded.
    partitions_loaded: usize,
    warnings: Vec<String>,
    /// Whether the recovery point checkpoint is damaged.
    recovery_points_lost: bool,
}

impl LogDir {
    /// Creates the directory if needed, locks it, and reads its owner. Nothing else changes before [`LogDir::load`], so
    /// a directory of another cluster or node stays as it is.
    ///
    /// Errors: `WouldBlock` if another process, ours or a JVM, holds the lock. `InvalidData` if `meta.properties`
    /// cannot be read.
    pub fn lock(disk: Arc<dyn Disk>, path: &Path) -> Result<LogDir, Fault> {
        let locked = LogDir::try_lock(disk, path);
        locked.map_err(|source| Fault::new(path, source))
    }

    fn try_lock(disk: Arc<dyn Disk>, path: &Path) -> io::Result<LogDir> {
        if disk.stat(path)?.is_none() {
            disk.create_dir_all(path)?;
        }
        let lock = disk.lock(&path.join(LOCK))?;
        let meta_path = path.join(meta_properties::FILE);
        let meta = match read_text(&*disk, &meta_path)? {
            Some(text) => Some(MetaProperties::parse(&text).map_err(|error| {
                let text = format!("{}: {error}", meta_path.display());
                io::Error::new(io::ErrorKind::InvalidData, text)
            })?),
            None => None,
        };
        Ok(LogDir {
            system: disk.file_system(path)?,
            lock: Some(lock),
            meta,
            ..LogDir::failed(disk, path)
        })
    }

    /// A directory that has failed, and about which nothing is known.
    pub fn failed(disk: Arc<dyn Disk>, path: &Path) -> LogDir {
        LogDir {
            system: None,
            has_sync_failed: AtomicBool::new(false),
            has_new_renames: AtomicBool::new(true),
            checkpoints: Arc::new(CheckpointFiles::new(disk.clone(), path.to_path_buf())),
            disk,
            path: path.to_path_buf(),
            lock: None,
            meta: None,
            clean: false,
            broker_epoch: None,
            starts: Mutex::default(),
            futures: BTreeMap::new(),
            folded_names: None,
            partitions_loaded: 0,
            warnings: Vec::new(),
            recovery_points_lost: false,
        }
    }

    pub fn is_failed(&self) -> bool {
        self.lock.is_none()
    }

    /// Reads the checkpoints, and removes the file of the clean stop, durably: after a crash from now on, logs need
    /// recovery. The logs are opened after this.
    pub fn load(&mut self) -> Result<(), Fault> {
        let loaded = self.try_load();
        loaded.map_err(|source| Fault::new(&self.path, source))
    }

    fn try_load(&mut self) -> io::Result<()> {
        let mut lines = CheckpointOffsets::default();
        for checkpoint in Checkpoint::ALL {
            lines.read(checkpoint, self.read_checkpoint(checkpoint)?);
            if checkpoint == Checkpoint::RecoveryPoint {
                self.recovery_points_lost = !self.warnings.is_empty();
                if self.recovery_points_lost {
                    reached("the checkpoint of the recovery points is damaged");
                }
            }
        }
        if self.ignores_case()? {
            self.folded_names = Some(FoldedNames::new(&self.disk.list(&self.path)?));
        }
        let mut existing = BTreeSet::new();
        for entry in self.disk.list(&self.path)? {
            match names::parse_directory(&entry.name) {
                Some((partition, DirectoryKind::Future)) => {
                    existing.insert(partition.clone());
                    self.futures.insert(partition, self.path.join(&entry.name));
                }
                Some((partition, DirectoryKind::Current)) => _ = existing.insert(partition),
                _ => {}
            }
        }
        lines.mark_missing(&existing);
        self.partitions_loaded = existing.len();
        *self.lines() = lines;
        let marker = self.path.join(clean_shutdown::FILE);
        if let Some(bytes) = read_all(&*self.disk, &marker, CHECKPOINT_BYTES_MAX)? {
            let text = String::from_utf8_lossy(&bytes);
            self.load_starts(&text, &existing);
            self.clean = true;
            self.broker_epoch = clean_shutdown::parse(&text).ok();
            self.disk.remove_file(&marker)?;
            self.disk.sync_dir(&self.path)?;
        }
        Ok(())
    }

    /// Reads the log start offsets in the clean shutdown file. They have a checksum, so they override a higher offset in
    /// the checkpoint, which would delete records.
    fn load_starts(&mut self, text: &str, existing: &BTreeSet<TopicPartition>) {
        let mut starts = recorded_starts::parse(text).unwrap_or_else(|malformed| {
            let path = self.path.join(clean_shutdown::FILE);
            self.warnings.push(format!(
                "ignoring the log start offsets in {}: {malformed}",
                path.display()
            ));
            RecordedStarts::new()
        });

        for partition in starts.keys().filter(|name| !existing.contains(*name)) {
            self.lines().mark_missing_since_shutdown(partition);
        }
        starts.retain(|partition, _| existing.contains(partition));

        for (partition, start) in &starts {
            let replaced = self.lines().limit_log_start(partition, start.log_start);
            if let Some(wrong) = replaced {
                self.warnings.push(format!(
                    "ignoring the offset {wrong} of {partition} in {}: the log started at {} at the last shutdown",
                    self.path.join(Checkpoint::LogStart.file()).display(),
                    start.log_start
                ));
            }
        }
        self.starts = Mutex::new(starts);
    }

    fn starts(&self) -> MutexGuard<'_, RecordedStarts> {
        self.starts.lock().expect("no panic while held")
    }

    /// Where a log that was not opened yet began at the last shutdown, for [`Log::check_start`](crate::Log::check_start).
    pub fn recorded_start(&self, partition: &TopicPartition) -> Option<RecordedStart> {
        self.starts().get(partition).copied()
    }

    /// Adds the start of a closed log to what [`LogDir::write_clean_shutdown`] writes.
    pub fn record_start(&self, partition: &TopicPartition, start: RecordedStart) {
        self.starts().insert(partition.clone(), start);
    }

    /// Writes all data that may not be on the disk again, if a sync of an earlier process has failed. Call it after
    /// [`LogDir::load`], and before a log is opened. The writes take no space, so `disk` must not apply a quota.
    pub fn repair_after_failed_sync(&mut self, disk: &dyn Disk) -> Result<(), Fault> {
        let repaired = self.try_repair(disk);
        repaired.map_err(|source| Fault::new(&self.path, source))
    }

    fn try_repair(&mut self, disk: &dyn Disk) -> io::Result<()> {
        let marker = self.path.join(FAILED_SYNC_FILE);
        if self.disk.stat(&marker)?.is_none() || planted(Plant::TrustedCache) {
            return Ok(());
        }
        tracing::warn!(
            "a sync in {} failed before this start, so the records above each recovery point are written again",
            self.path.display()
        );
        if let Some(system) = &self.system {
            // The file system reports the old failure once more, to every handle that was opened before this call.
            let _ = system.sync();
            self.system = self.disk.file_system(&self.path)?;
        }
        for entry in self.disk.list(&self.path)? {
            let Some((partition, kind)) = names::parse_directory(&entry.name) else {
                continue;
            };
            if entry.is_dir && matches!(kind, DirectoryKind::Current | DirectoryKind::Future) {
                let point = self.hints(&partition).recovery_point;
                failed_sync::rewrite_from(disk, &self.path.join(&entry.name), point)?;
            }
        }
        self.disk.remove_file(&marker)
    }

    /// Reads a checkpoint. A damaged one counts as empty. Then more segments are checked than necessary, or a log
    /// starts at its first segment again.
    fn read_checkpoint(
        &mut self,
        checkpoint: Checkpoint,
    ) -> io::Result<BTreeMap<TopicPartition, Offset>> {
        let path = self.path.join(checkpoint.file());
        let parsed = match read_text(&*self.disk, &path) {
            Ok(text) => parse_offsets(&text.unwrap_or_default()),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                Err(Malformed(error.to_string()))
            }
            Err(error) => return Err(error),
        };
        Ok(parsed.unwrap_or_else(|malformed| {
            let text = format!("treating {} as empty: {malformed}", path.display());
            self.warnings.push(text);
            BTreeMap::new()
        }))
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The owner of the directory; `None` if it was never formatted.
    pub fn meta(&self) -> Option<&MetaProperties> {
        self.meta.as_ref()
    }

    /// Whether the last node that used the directory stopped cleanly.
    pub fn was_clean(&self) -> bool {
        self.clean
    }

    /// Treats the last stop as a crash, because files of active segments were removed since.
    pub fn require_recovery(&mut self) {
        self.clean = false;
        self.broker_epoch = None;
    }

    /// The broker epoch from the last clean stop; `None` after a crash.
    pub fn clean_broker_epoch(&self) -> Option<i64> {
        self.broker_epoch
    }

    /// The number of partitions that [`LogDir::load`] found.
    pub fn partitions_loaded(&self) -> usize {
        self.partitions_loaded
    }

    /// Messages about damaged files, for the server's log.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    fn lines(&self) -> MutexGuard<'_, CheckpointOffsets> {
        self.checkpoints.lines()
    }

    /// The offsets in the checkpoints, for opening a partition's log.
    pub fn hints(&self, partition: &TopicPartition) -> OpenHints {
        let lines = self.lines();
        let offset_in = |checkpoint| {
            let offsets = lines.offset_of(checkpoint, partition);
            offsets.unwrap_or(Offset::ZERO).max(Offset::ZERO)
        };
        let recovery_point = if self.recovery_points_lost {
            Offset::NONE
        } else {
            offset_in(Checkpoint::RecoveryPoint)
        };
        OpenHints {
            clean: self.clean,
            recovery_point,
            log_start: lines
                .offset_of(Checkpoint::LogStart, partition)
                .unwrap_or(Offset::NONE),
        }
    }

    /// The high watermark in the checkpoint.
    pub fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset> {
        self.lines().offset_of(Checkpoint::HighWatermark, partition)
    }

    /// Whether [`LogDir::load`] found no directory for a partition that had records according to the checkpoints. They
    /// have no topic ids, so the records may have belonged to an earlier topic of this name.
    pub fn was_partition_lost(&self, partition: &TopicPartition) -> bool {
        self.lines().was_lost(partition)
    }

    /// The first dirty offset of a compacted log in the checkpoint. Call [`LogDir::limit_checkpoints`] first.
    pub fn cleaned_to(&self, partition: &TopicPartition) -> Option<Offset> {
        self.lines().offset_of(Checkpoint::CleanedTo, partition)
    }

    /// Compares a log that has just opened with its recovery point and its cleaner offset. If it ends below one, it
    /// corrects the files before its first append.
    pub fn limit_checkpoints(&self, log: &mut Log) {
        if self
            .lines()
            .limit_to_log_end(log.partition(), log.log_end())
        {
            log.wrong_checkpoints = Some(Arc::clone(&self.checkpoints));
        }
    }

    /// Whether this log has yet to correct the checkpoints, and is not the first that was found shortened.
    pub fn is_among_shortened_logs(&self, partition: &TopicPartition) -> bool {
        let lines = self.lines();
        lines.shortened_count > 1 && lines.shortened.contains_key(partition)
    }

    /// A partition's log was opened. From now on it knows its offsets itself.
    pub fn log_opened(&self, partition: &TopicPartition) {
        self.lines().log_opened(partition);
        self.starts().remove(partition);
    }

    /// A partition's directory was renamed. Its lines in the checkpoints do not count any more.
    pub fn partition_removed(&self, partition: &TopicPartition) {
        self.lines().partition_removed(partition);
        self.starts().remove(partition);
        if let Some(names) = &self.folded_names
            && matches!(self.disk.stat(&self.partition_path(partition)), Ok(None))
        {
            names.release(partition);
        }
    }

    fn ignores_case(&self) -> io::Result<bool> {
        let other_spelling = self.path.join(LOCK.to_ascii_uppercase());
        Ok(self.disk.stat(&other_spelling)?.is_some())
    }

    /// Reserves the name of a partition's directory until [`LogDir::partition_removed`]. The error is another partition
    /// that has the same directory, because the file system ignores case.
    pub fn claim_name(&self, partition: &TopicPartition) -> Result<(), TopicPartition> {
        self.folded_names
            .as_ref()
            .map_or(Ok(()), |names| names.claim(partition))
    }

    /// Whether [`LogDir::claim_name`] would fail.
    pub fn has_name_conflict(&self, partition: &TopicPartition) -> bool {
        self.folded_names
            .as_ref()
            .is_some_and(|names| names.has_other_owner(partition))
    }

    /// Whether a checkpoint may still have a line of a deleted partition. Writing all checkpoints removes these lines.
    pub fn has_stale_lines(&self) -> bool {
        self.lines().has_stale()
    }

    /// Removes the lines of an earlier log with this name from the checkpoints, durably. The caller does this before it
    /// creates a log. Without such lines, nothing happens.
    pub fn remove_stale_lines(&self, partition: &TopicPartition) -> Result<(), Fault> {
        self.checkpoints.remove_stale_lines(partition)
    }

    /// The partitions in the directory by name, without the metadata log.
    ///
    /// Errors: `InvalidData` if a directory is not a partition's. Its content is unknown, so nothing is changed.
    pub fn partitions(&self) -> Result<Vec<PartitionDir>, Fault> {
        let listed = self.try_partitions();
        listed.map_err(|source| Fault::new(&self.path, source))
    }

    /// The number of stray directories. Unlike [`LogDir::partitions`], this makes no system call for each partition.
    pub fn count_strays(&self) -> io::Result<usize> {
        let mut count = 0;
        for name in self.disk.list_names(&self.path)? {
            if names::is_stray_directory(&name) {
                let stat = self.disk.stat(&self.path.join(name))?;
                count += usize::from(stat.is_some_and(|stat| stat.is_dir));
            }
        }
        Ok(count)
    }

    fn try_partitions(&self) -> io::Result<Vec<PartitionDir>> {
        let mut partitions = Vec::new();
        for entry in self.disk.list(&self.path)? {
            if !entry.is_dir || entry.name == REMOTE_INDEX_CACHE || entry.name == LOST_AND_FOUND {
                continue;
            }
            let Some((partition, kind)) = names::parse_directory(&entry.name) else {
                // The image's volume /var/lib/kafka/data appears inside a log directory at /var/lib/kafka.
                if entry.name == "data" && self.disk.list(&self.path.join(&entry.name))?.is_empty()
                {
                    continue;
                }
                let text = format!(
                    "{} is in a log directory but is not named <topic>-<partition>; move it elsewhere",
                    self.path.join(&entry.name).display()
                );
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            };
            if partition.topic != names::CLUSTER_METADATA_TOPIC {
                partitions.push(PartitionDir {
                    partition,
                    kind,
                    path: self.path.join(&entry.name),
                });
            }
        }
        Ok(partitions)
    }

    /// The path of a partition's directory, whether it exists or not.
    pub fn partition_path(&self, partition: &TopicPartition) -> PathBuf {
        self.path.join(names::directory(partition))
    }

    /// The topic id in a partition's directory, without opening its log. `None` if it cannot be read.
    pub fn topic_id_of(&self, partition: &TopicPartition) -> Option<Uuid> {
        let path = self
            .partition_path(partition)
            .join(names::PARTITION_METADATA);
        let text = read_text(&*self.disk, &path).ok()??;
        crate::partition_metadata::parse(text.as_bytes()).ok()
    }

    /// Renames a partition's directory, for example to delete the partition. Its log must not be open. Returns
    /// the new path. The caller removes a deleted directory after `file.delete.delay.ms`, with [`LogDir::remove`].
    ///
    /// A power cut may bring the old name back, until [`LogDir::sync_names`] or the next write of a checkpoint. Then
    /// the topic id in `partition.metadata` shows that the directory does not belong to a new topic of the same name.
    pub fn rename(
        &self,
        partition: &TopicPartition,
        kind: DirectoryKind,
        unique: Uuid,
    ) -> Result<PathBuf, Fault> {
        let from = self.partition_path(partition);
        self.rename_with(partition, kind, unique, |to| self.disk.rename(&from, to))
    }

    /// Like [`LogDir::rename`], for an open log, which is [discarded](Log::discard) even if the rename fails. Threads that
    /// still use the log follow the rename, so they never reach the files of a new log with the same name.
    pub fn retire(&self, log: Log, kind: DirectoryKind, unique: Uuid) -> Result<PathBuf, Fault> {
        let env = &log.shared.env;
        env.discard();
        self.rename_with(log.partition(), kind, unique, |to| env.rename(to))
    }

    fn rename_with(
        &self,
        partition: &TopicPartition,
        kind: DirectoryKind,
        unique: Uuid,
        rename: impl FnOnce(&Path) -> io::Result<()>,
    ) -> Result<PathBuf, Fault> {
        let target = self.path.join(names::directory_as(partition, kind, unique));
        rename(&target).map_err(|source| Fault::new(&self.path, source))?;
        self.has_new_renames.store(true, Ordering::Release);
        self.partition_removed(partition);
        Ok(target)
    }

    /// Makes the names of all partition directories durable.
    pub fn sync_names(&self) -> Result<(), Fault> {
        let synced = self.disk.sync_dir(&self.path);
        synced.map_err(|source| Fault::new(&self.path, source))
    }

    /// The partitions whose copies were in progress when the directory was loaded.
    pub fn futures(&self) -> impl Iterator<Item = &TopicPartition> {
        self.futures.keys()
    }

    /// Durably renames one of [`LogDir::futures`] to a stray directory. Returns the new path, unless it was gone.
    pub fn set_future_aside(
        &self,
        partition: &TopicPartition,
        unique: Uuid,
    ) -> Result<Option<PathBuf>, Fault> {
        let Some(path) = self.futures.get(partition) else {
            return Ok(None);
        };
        let rename = |to: &Path| self.disk.rename(path, to);
        match self.rename_with(partition, DirectoryKind::Stray, unique, rename) {
            Err(fault) if fault.source.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(fault) => Err(fault),
            Ok(stray) => self.sync_names().map(|()| Some(stray)),
        }
    }

    /// Makes one of [`LogDir::futures`] the partition's log, which no online log directory may have. Returns `false` if
    /// there is no such copy.
    pub fn adopt_future(&self, partition: &TopicPartition) -> Result<bool, Fault> {
        let Some(path) = self.futures.get(partition) else {
            return Ok(false);
        };
        let renamed = self.disk.rename(path, &self.partition_path(partition));
        match renamed.and_then(|()| self.disk.sync_dir(&self.path)) {
            Ok(()) => {
                reached("an unfinished copy replaces a replica that no log directory has");
                Ok(true)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(Fault::new(&self.path, error)),
        }
    }

    /// Removes a renamed directory with all its files. The rename is made durable first, or a power cut could bring the
    /// partition back with only some of them.
    pub fn remove(&self, path: &Path) -> Result<(), Fault> {
        if self.has_new_renames.swap(false, Ordering::AcqRel) {
            let synced = self.disk.sync_dir(&self.path);
            self.has_new_renames
                .fetch_or(synced.is_err(), Ordering::AcqRel);
            // On a full disk, this removal is the way to free space.
            unless_full(synced).map_err(|source| Fault::new(&self.path, source))?;
        }
        match self.disk.remove_dir_all(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Fault::new(&self.path, error))
            }
            _ => Ok(()),
        }
    }

    /// Whether [`LogDir::sync`] can replace the sync of each file.
    pub fn can_sync_file_system(&self) -> bool {
        self.system.is_some() && self.check_syncs().is_ok()
    }

    /// Makes all changes on the directory's file system durable.
    ///
    /// If this runs out of space, the directory stays usable, because the sync of each file still reports that file's
    /// failed writes. But all later calls fail, and the directory cannot be marked as clean.
    pub fn sync(&self) -> Result<(), Fault> {
        let synced = self.system.as_ref().map_or_else(
            || Err(io::ErrorKind::Unsupported.into()),
            |system| system.sync(),
        );
        if let Err(error) = synced {
            self.has_sync_failed.store(true, Ordering::Release);
            // If this fails too, the sync of an affected file still reports its failure and records it.
            let _ = failed_sync::record_failed_sync(&*self.disk, &self.path);
            return Err(Fault::new(&self.path, retryable_if_full(error)));
        }
        self.check_syncs()
    }

    fn check_syncs(&self) -> Result<(), Fault> {
        if self.has_sync_failed.load(Ordering::Acquire) {
            let error = io::Error::other("an earlier sync of the file system has failed");
            return Err(Fault::new(&self.path, error));
        }
        Ok(())
    }

    /// Writes the recovery point checkpoint, durably. Here and in the next functions, `offsets` is read under the same
    /// lock that [`LogDir::partition_removed`] takes. So a partition that is left out of the file is already marked as deleted.
    pub fn write_recovery_points<'a>(
        &self,
        offsets: impl Iterator<Item = (&'a TopicPartition, Offset)>,
    ) -> Result<(), Fault> {
        self.checkpoints.write(Checkpoint::RecoveryPoint, offsets)
    }

    /// Writes the log start offset checkpoint, durably. It has the logs that start within their first segment.
    pub fn write_log_starts<'a>(
        &self,
        offsets: impl Iterator<Item = (&'a TopicPartition, Offset)>,
    ) -> Result<(), Fault> {
        self.checkpoints.write(Checkpoint::LogStart, offsets)
    }

    /// Writes the high watermark checkpoint, durably.
    pub fn write_high_watermarks<'a>(
        &self,
        offsets: impl Iterator<Item = (&'a TopicPartition, Offset)>,
    ) -> Result<(), Fault> {
        self.checkpoints.write(Checkpoint::HighWatermark, offsets)
    }

    /// Writes the cleaner checkpoint, durably.
    pub fn write_cleaner_offsets<'a>(
        &self,
        offsets: impl Iterator<Item = (&'a TopicPartition, Offset)>,
    ) -> Result<(), Fault> {
        self.checkpoints.write(Checkpoint::CleanedTo, offsets)
    }

    /// Writes the owner of the directory, durably.
    pub fn write_meta(&mut self, meta: MetaProperties, now: Timestamp) -> Result<(), Fault> {
        write_text(
            &*self.disk,
            &self.path,
            meta_properties::FILE,
            &meta.format(now),
        )?;
        self.meta = Some(meta);
        Ok(())
    }

    /// Writes the file of a clean stop. All logs are closed and all checkpoints written before.
    pub fn write_clean_shutdown(&self, broker_epoch: i64) -> Result<(), Fault> {
        self.check_syncs()?;
        let plain = clean_shutdown::format(broker_epoch);
        let starts = recorded_starts::format(&self.starts());
        let with_starts = clean_shutdown::format_with_starts(broker_epoch, Some(&starts));
        let write = |text| write_text(&*self.disk, &self.path, clean_shutdown::FILE, text);
        match write(&with_starts) {
            Err(fault) if fault.is_full() => write(&plain),
            written => written,
        }
    }
}
