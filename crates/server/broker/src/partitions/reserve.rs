//! Reserves space in each log directory, so that a full disk does not stop the node.
//!
//! Each directory has a file of `log.dir.reserve.bytes`, which Apache Kafka ignores. When the disk is full, records are
//! rejected, but the file shrinks to make room for other writes. Each [`WritePurpose`] stops at its own level, so the last
//! quarter is left for the metadata log, however many partitions there are. Client records never use the reserve, and
//! are accepted again only when the file can be fully restored. A few empty files reserve inodes in the same way.
//!
//! The reserve is a `Disk` wrapper, so it is transparent to the logs.

mod disk;
mod limit;
mod reclaim;

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use milena_base::Prng;
use milena_disk::{Disk, OpenMode, is_full};
use tracing::{error, info};

use crate::stripes::Stripes;
pub(crate) use disk::ReservingDisk;
use limit::SizeLimit;

/// The name of the reserve file in a log directory.
pub const RESERVE_FILE: &str = "full-disk-reserve";

/// Records are accepted again only when this much is free, so that the full state does not flap.
const FREE_BYTES_MIN: u64 = 256 * 1024;

/// The reserve is written and released in pieces of at most this size. A released piece is smaller than [`FREE_BYTES_MIN`],
/// so the records of another log directory on the same file system do not take it.
const CHUNK_BYTES: u64 = 128 * 1024;

/// The default reserve grows by a piece for this many partitions, which is 4 KiB for each. A restart after a crash
/// writes about 200 bytes of metadata records for each, and a stop on a full disk counts as a crash.
const PARTITIONS_PER_CHUNK: usize = 32;
/// It grows by at most this fraction of the disk.
const DISK_FRACTION_DIVISOR: u64 = 8;

/// The number of empty files that reserve inodes. Half of them are only for the metadata log.
const SPARE_INODE_FILES: usize = 12;

/// `log.dir.reserve.bytes`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReserveSize {
    pub bytes: u64,
    /// Whether the reserve grows with the number of partitions, because the key is not set.
    pub grows_with_partitions: bool,
    /// `log.dir.max.bytes`.
    pub segment_bytes_max: Option<u64>,
}

/// What a write is for. The value is the number of eighths of the reserve that it must leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum WritePurpose {
    /// The metadata log and the quorum's state.
    Metadata = 0,
    /// Checkpoints, renames, and files that replace others. They need little or no further space.
    Maintenance = 2,
    /// The partitions of coordinators, because a consumer must join its group before it can read, and those of tiered
    /// storage, which must record an upload before it can free any space.
    Coordination = 3,
    /// The directories, indexes and other small files of the remaining partitions. A log works without those that it
    /// can rebuild.
    Partition = 6,
    /// Client records and metadata snapshots, which can be large.
    Records = 8,
}

/// The reserve of one log directory.
#[derive(Debug)]
pub(super) struct DiskReserve {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    size: ReserveSize,
    limit: Option<SizeLimit>,
    /// The full size of the file.
    bytes: AtomicU64,
    /// Whether some of the empty files are missing.
    has_missing_spare_files: AtomicBool,
    /// Records are refused until there is room.
    is_full: AtomicBool,
    /// Whether even a write to the metadata log has failed since the disk became full.
    is_used_up: AtomicBool,
    /// The size of the largest write that failed for lack of space.
    largest_failed_write: AtomicU64,
    /// Bytes of all records that were written.
    written_bytes: Stripes<AtomicU64>,
    /// The length of the file, or `None` until it is first read.
    file_len: Mutex<Option<u64>>,
}

impl DiskReserve {
    fn new(disk: Arc<dyn Disk>, dir: PathBuf, size: ReserveSize) -> DiskReserve {
        DiskReserve {
            disk,
            dir,
            size,
            limit: size.segment_bytes_max.map(SizeLimit::new),
            bytes: AtomicU64::new(size.bytes),
            has_missing_spare_files: AtomicBool::new(false),
            is_full: AtomicBool::new(false),
            is_used_up: AtomicBool::new(false),
            largest_failed_write: AtomicU64::new(0),
            written_bytes: Stripes::default(),
            file_len: Mutex::new(None),
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Acquire)
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Acquire)
    }

    pub(super) fn is_used_up(&self) -> bool {
        self.is_used_up.load(Ordering::Acquire)
    }

    fn free_bytes(&self) -> u64 {
        self.disk.space(&self.dir).map_or(0, |space| space.free)
    }

    fn path(&self) -> PathBuf {
        self.dir.join(RESERVE_FILE)
    }

    /// The file's length, and the lock on it.
    fn lock_file_len(&self) -> (u64, MutexGuard<'_, Option<u64>>) {
        let mut cached_len = self.file_len.lock().expect("no panic while held");
        let len = cached_len.unwrap_or_else(|| {
            let stat = self.disk.stat(&self.path()).ok().flatten();
            stat.map_or(0, |stat| stat.len)
        });
        *cached_len = Some(len);
        (len, cached_len)
    }

    /// The size of the reserve on a node with this many partitions.
    fn size_for_partitions(&self, partitions: usize) -> u64 {
        let chunks = (partitions / PARTITIONS_PER_CHUNK) as u64;
        if !self.size.grows_with_partitions || chunks == 0 {
            return self.size.bytes;
        }
        let total = self.disk.space(&self.dir).map_or(0, |space| space.total);
        self.size.bytes + (chunks * CHUNK_BYTES).min(total / DISK_FRACTION_DIVISOR)
    }

    /// Creates the reserve, once the directory is known to belong to this node. Returns whether indexes were removed.
    fn allocate(&self, partitions: usize) -> bool {
        let bytes = self.size_for_partitions(partitions);
        self.set_bytes(bytes);
        if bytes == 0 {
            let _ = self.disk.remove_file(&self.path());
            (0..SPARE_INODE_FILES)
                .for_each(|index| _ = self.disk.remove_file(&self.spare_file_path(index)));
            return false;
        }
        let mut has_removed_indexes = false;
        if !self.restore(FREE_BYTES_MIN) {
            // Space that a previous process released is still needed for data other than records.
            self.mark_full("cannot allocate the reserve (log.dir.reserve.bytes)");
            has_removed_indexes = self.reclaim_for_metadata();
        }
        self.has_missing_spare_files.store(true, Ordering::Release);
        let _ = self.restore_spare_files(); // the next new file tries again
        has_removed_indexes
    }

    /// Adapts the reserve to the number of partitions, and restores it if space was freed. It grows only into free
    /// space.
    pub(super) fn resize_for(&self, partitions: usize) {
        let before = self.bytes();
        let bytes = self.size_for_partitions(partitions);
        if bytes < before {
            self.set_bytes(bytes);
        }
        let has_free_space = !self.is_full() || self.has_free_space();
        if has_free_space && bytes > before && self.free_bytes() >= bytes - before + FREE_BYTES_MIN
        {
            self.set_bytes(bytes);
            if !self.restore(0) {
                self.set_bytes(before);
            }
        }
    }

    fn set_bytes(&self, bytes: u64) {
        let (len, mut cached_len) = self.lock_file_len();
        self.bytes.store(bytes, Ordering::Release);
        if len > bytes {
            *cached_len = self.truncate_to(bytes).ok().map(|()| bytes);
        }
    }

    fn truncate_to(&self, len: u64) -> io::Result<()> {
        let file = self.disk.open(&self.path(), OpenMode::ReadWrite)?;
        file.set_len(len)
    }

    /// Restores the file to its full size if that leaves `margin` bytes free, and returns whether it does.
    fn restore(&self, margin: u64) -> bool {
        let (len, mut cached_len) = self.lock_file_len();
        let missing = self.bytes().saturating_sub(len);
        if self.free_bytes() < missing + margin {
            return false;
        }
        *cached_len = None;
        missing == 0 || self.extend_file(len).is_ok()
    }

    /// If space cannot be preallocated, random bytes are written, because some file systems do not allocate zeros. They
    /// need not be durable.
    fn extend_file(&self, from: u64) -> io::Result<()> {
        let file = self.disk.open(&self.path(), OpenMode::Create)?;
        let bytes = self.bytes();
        if from < bytes && file.allocate(from, bytes - from).is_ok() {
            return Ok(());
        }
        let mut prng = Prng::new(1);
        let random_bytes = (0..CHUNK_BYTES / 8).flat_map(|_| prng.next_u64().to_le_bytes());
        let random_bytes: Vec<u8> = random_bytes.collect();
        let mut position = from;
        while position < bytes {
            let chunk = &random_bytes[..(bytes - position).min(CHUNK_BYTES) as usize];
            file.write_all_at(&[chunk], position)?;
            position += chunk.len() as u64;
        }
        Ok(())
    }

    /// The part of the reserve that this use must leave.
    fn min_reserve_for(&self, purpose: WritePurpose) -> u64 {
        self.bytes() / 8 * purpose as u64
    }

    /// The file shrinks gradually, because other processes may be filling the disk.
    fn release_step_bytes(&self) -> u64 {
        (self.bytes() / 16).clamp(4096, CHUNK_BYTES)
    }

    /// Shrinks the file by one step. Returns false if this use may take no more.
    fn release_chunk(&self, purpose: WritePurpose) -> bool {
        let (len, mut cached_len) = self.lock_file_len();
        let min_reserve = self.min_reserve_for(purpose);
        if len <= min_reserve {
            return false;
        }
        let new_len = len
            .saturating_sub(self.release_step_bytes())
            .max(min_reserve);
        let truncated = self.truncate_to(new_len);
        *cached_len = Some(if truncated.is_ok() { new_len } else { 0 });
        truncated.is_ok()
    }

    /// Fails if this use may not take `len` bytes of a full disk. Without this check, it could take the rest of each
    /// piece that was released for a more important one.
    fn check_write_allowed(&self, purpose: WritePurpose, len: u64) -> io::Result<()> {
        let min_reserve = self.min_reserve_for(purpose);
        if min_reserve == 0 || !self.is_full() {
            return Ok(());
        }
        let (reserved, _guard) = self.lock_file_len();
        let free = self.free_bytes().saturating_sub(self.release_step_bytes());
        if reserved.saturating_add(free) >= min_reserve + len {
            return Ok(());
        }
        let reason = format!("no space in {}", self.dir.display());
        Err(io::Error::new(ErrorKind::StorageFull, reason))
    }

    fn spare_file_path(&self, index: usize) -> PathBuf {
        self.dir.join(format!(".{RESERVE_FILE}-{index}"))
    }

    /// Removes one of the empty files. Returns false if this use may take no more.
    fn release_spare_file(&self, purpose: WritePurpose) -> bool {
        let count = match purpose {
            WritePurpose::Metadata => SPARE_INODE_FILES,
            WritePurpose::Maintenance => SPARE_INODE_FILES / 2,
            _ => return false,
        };
        let is_released =
            (0..count).any(|index| self.disk.remove_file(&self.spare_file_path(index)).is_ok());
        self.has_missing_spare_files
            .fetch_or(is_released, Ordering::AcqRel);
        is_released
    }

    fn restore_spare_files(&self) -> io::Result<()> {
        if !self.has_missing_spare_files.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let create = |index| {
            self.disk
                .open(&self.spare_file_path(index), OpenMode::Create)
        };
        let restored = (0..SPARE_INODE_FILES)
            .rev()
            .try_for_each(|index| create(index).map(drop));
        restored.inspect_err(|_| self.has_missing_spare_files.store(true, Ordering::Release))
    }

    /// Creates a file or directory. Partitions get a new inode only while all spare ones exist.
    fn create_or_release<T>(
        &self,
        purpose: WritePurpose,
        create: impl Fn() -> io::Result<T>,
    ) -> io::Result<T> {
        if !matches!(purpose, WritePurpose::Metadata | WritePurpose::Maintenance) {
            let restored = self.restore_spare_files();
            if let Some(error) = restored.err().filter(is_full) {
                self.mark_full(&error);
                return Err(error);
            }
        }
        self.retry_while_full(create, || {
            self.release_spare_file(purpose) || self.release_chunk(purpose)
        })
    }

    /// Passes on the result of a sync. After a failure, the next start has to write the cached pages again.
    fn record_if_failed(&self, synced: io::Result<()>) -> io::Result<()> {
        let record = || milena_log::record_failed_sync(&*self.disk, &self.dir);
        if synced.is_err()
            && let Err(error) = self.create_or_release(WritePurpose::Metadata, record)
        {
            error!(
                "a failed sync could not be recorded: {error}. Mount the file system of {} again before the next \
                 start, or recovery will accept cached records that are not on the disk",
                self.dir.display()
            );
        }
        synced
    }

    fn mark_full(&self, reason: impl Display) {
        if !self.is_full.swap(true, Ordering::AcqRel) {
            error!(
                "no space in {}: {reason}. Records are rejected until space is freed; reads, deletions and metadata \
                 changes continue",
                self.dir.display()
            );
        }
    }

    /// Runs a write. If the disk is full, the reserve shrinks to make room, as far as this use allows.
    fn write_or_release<T>(
        &self,
        purpose: WritePurpose,
        work: impl Fn() -> io::Result<T>,
    ) -> io::Result<T> {
        let result = self.retry_while_full(work, || self.release_chunk(purpose));
        if purpose == WritePurpose::Metadata
            && result.as_ref().is_err_and(is_full)
            && !self.is_used_up.swap(true, Ordering::AcqRel)
        {
            error!(
                "the reserve in {} is used up, so this node cannot store metadata changes, not even the deletion of a \
                 topic. Enlarge the disk, or remove files that do not belong to the node",
                self.dir.display()
            );
        }
        result
    }

    /// Repeats a write that finds the disk full for as long as `release` frees something.
    fn retry_while_full<T>(
        &self,
        work: impl Fn() -> io::Result<T>,
        release: impl Fn() -> bool,
    ) -> io::Result<T> {
        loop {
            let result = work();
            match &result {
                Err(error) if is_full(error) => self.mark_full(error),
                _ => return result,
            }
            if !release() {
                return result;
            }
        }
    }

    /// Writes client records and other potentially large data.
    fn write_records(
        &self,
        len: u64,
        stripe: u64,
        write: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        if self.is_full() && !self.has_free_space() {
            let reason = format!("no space in {} for records", self.dir.display());
            return Err(io::Error::new(ErrorKind::StorageFull, reason));
        }
        let result = self.check_limit(len).and_then(|()| write());
        match &result {
            Ok(()) => {
                self.count_written(len);
                _ = self
                    .written_bytes
                    .get(stripe)
                    .fetch_add(len, Ordering::Relaxed)
            }
            Err(reason) if is_full(reason) => {
                self.largest_failed_write.fetch_max(len, Ordering::AcqRel);
                self.mark_full(reason);
            }
            Err(_) => {}
        }
        result
    }

    /// The free space that must be left beside the reserve before records are accepted again.
    fn free_bytes_needed(&self) -> u64 {
        FREE_BYTES_MIN.max(2 * self.largest_failed_write.load(Ordering::Acquire))
    }

    /// Measures the space for records in this directory.
    pub(super) fn usage(&self) -> io::Result<SpaceUsage> {
        let (reserved, _guard) = self.lock_file_len();
        let available = self.disk.space(&self.dir)?.free + reserved;
        let available = available.min(self.bytes_below_limit().saturating_add(self.bytes()));
        Ok(SpaceUsage {
            available,
            shortfall_bytes: (self.bytes() + self.free_bytes_needed()).saturating_sub(available),
            written_bytes: self
                .written_bytes
                .iter()
                .map(|bytes| bytes.load(Ordering::Relaxed))
                .sum(),
        })
    }

    /// Whether space has been freed. The reserve is restored first.
    fn has_free_space(&self) -> bool {
        let needed = self.free_bytes_needed();
        if self.bytes_below_limit() < needed || !self.restore(needed) {
            return false;
        }
        self.largest_failed_write.store(0, Ordering::Release);
        self.is_used_up.store(false, Ordering::Release);
        if self.is_full.swap(false, Ordering::AcqRel) {
            let dir = self.dir.display();
            info!("space is available again in {dir}: accepting records");
        }
        true
    }
}

/// The space of a log directory at one moment, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SpaceUsage {
    /// The free space and the reserve together.
    pub available: u64,
    /// How much more must be available before records are accepted.
    pub shortfall_bytes: u64,
    /// All records that were written since the start of the node.
    pub written_bytes: u64,
}
