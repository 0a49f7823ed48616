//! Reserves space in each log directory, so that a full disk does not stop the node.
//!
//! Each directory has a file of `log.dir.reserve.bytes`, which Apache Kafka ignores. When the disk is full, records are
//! rejected, but the file shrinks to make room for metadata, checkpoints and startup. Client records never use the
//! reserve, and are accepted again only when the file can be fully restored. Coordinators may use half of it, because a
//! consumer must join its group before it can read.
//!
//! The reserve is a `Disk` wrapper, so it is transparent to the logs.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use milena_base::{Prng, Timestamp};
use milena_disk::{
    Advice, DirEntry, DirLock, Disk, File, FileSystem, OpenFiles, OpenMode, Space, Stat, is_full,
};
use milena_raft::METADATA_TOPIC;
use tracing::{error, info};

use crate::stripes::Stripes;
use crate::view::topics;

/// The name of the reserve file in a log directory.
pub const RESERVE_FILE: &str = "full-disk-reserve";

/// Records are accepted again only when this much is free, so that the full state does not flap.
const ROOM_MIN: u64 = 256 * 1024;

/// The reserve is written in chunks of this size, and released in at most `PIECES` steps.
const PIECE_BYTES: u64 = 128 * 1024;
const PIECES: u64 = 16;

/// The reserve of one log directory.
#[derive(Debug)]
pub(super) struct Reserve {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    bytes: u64,
    /// Records are refused until there is room.
    is_full: AtomicBool,
    /// The size of the largest write that failed for lack of space.
    wanted: AtomicU64,
    /// Bytes of all records that were written.
    written: Stripes<AtomicU64>,
    /// The length of the file, or `None` until it is first read.
    kept: Mutex<Option<u64>>,
}

impl Reserve {
    fn path(&self) -> PathBuf {
        self.dir.join(RESERVE_FILE)
    }

    /// The file's length, and the lock on it.
    fn kept(&self) -> (u64, MutexGuard<'_, Option<u64>>) {
        let mut kept = self.kept.lock().expect("no panic while held");
        let len = kept.unwrap_or_else(|| {
            let there = self.disk.stat(&self.path()).ok().flatten();
            there.map_or(0, |there| there.len)
        });
        *kept = Some(len);
        (len, kept)
    }

    /// Creates the file at its full size, once the directory is known to belong to this node.
    fn take(&self) {
        let (len, mut kept) = self.kept();
        if len > self.bytes {
            let _ = self.disk.remove_file(&self.path());
            *kept = Some(0);
        }
        drop(kept);
        if len != self.bytes && self.bytes > 0 && !self.restore(ROOM_MIN) {
            // Space that a previous process released is still needed for data other than records.
            self.note_full("cannot allocate the reserve (log.dir.reserve.bytes)");
        }
    }

    /// Restores the file to its full size if that leaves `room` bytes free, and returns whether it does.
    fn restore(&self, room: u64) -> bool {
        let (len, mut kept) = self.kept();
        let free = self.disk.space(&self.dir).map_or(0, |space| space.free);
        let missing = self.bytes.saturating_sub(len);
        if free < missing + room {
            return false;
        }
        *kept = None;
        missing == 0 || self.write(len).is_ok()
    }

    /// If space cannot be preallocated, random bytes are written, because some file systems do not allocate zeros. They
    /// need not be durable.
    fn write(&self, from: u64) -> io::Result<()> {
        let file = self.disk.open(&self.path(), OpenMode::Create)?;
        if from < self.bytes && file.allocate(from, self.bytes - from).is_ok() {
            return Ok(());
        }
        let mut prng = Prng::new(1);
        let noise = (0..PIECE_BYTES / 8).flat_map(|_| prng.next_u64().to_le_bytes());
        let noise: Vec<u8> = noise.collect();
        let mut at = from;
        while at < self.bytes {
            let piece = &noise[..(self.bytes - at).min(PIECE_BYTES) as usize];
            file.write_all_at(&[piece], at)?;
            at += piece.len() as u64;
        }
        Ok(())
    }

    /// Shrinks the file by one step. Returns false if less than `least` would remain. It shrinks gradually because
    /// other processes may be filling the disk.
    fn give_up_some(&self, least: u64) -> bool {
        let (len, mut kept) = self.kept();
        if len == 0 || len <= least {
            return false;
        }
        let less = len.saturating_sub((self.bytes / PIECES).max(PIECE_BYTES));
        let cut = self.disk.open(&self.path(), OpenMode::ReadWrite);
        let cut = cut.and_then(|file| file.set_len(less));
        *kept = Some(if cut.is_ok() { less } else { 0 });
        cut.is_ok()
    }

    fn note_full(&self, why: impl Display) {
        if !self.is_full.swap(true, Ordering::AcqRel) {
            error!(
                "no space in {}: {why}. Records are rejected until space is freed; reads, deletions and metadata \
                 changes continue",
                self.dir.display()
            );
        }
    }

    /// Runs an essential write. If the disk is full, the reserve shrinks to make room, down to `least`.
    fn make_room_for<T>(&self, least: u64, work: impl Fn() -> io::Result<T>) -> io::Result<T> {
        loop {
            let done = work();
            match &done {
                Err(why) if is_full(why) => self.note_full(why),
                _ => return done,
            }
            if !self.give_up_some(least) {
                return done;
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
        if self.is_full.load(Ordering::Acquire) && !self.has_room() {
            let why = format!("no space in {} for records", self.dir.display());
            return Err(io::Error::new(ErrorKind::StorageFull, why));
        }
        let done = write();
        match &done {
            Ok(()) => _ = self.written.of(stripe).fetch_add(len, Ordering::Relaxed),
            Err(why) if is_full(why) => {
                self.wanted.fetch_max(len, Ordering::AcqRel);
                self.note_full(why);
            }
            Err(_) => {}
        }
        done
    }

    /// The free space that must be left beside the reserve before records are accepted again.
    fn room_needed(&self) -> u64 {
        ROOM_MIN.max(2 * self.wanted.load(Ordering::Acquire))
    }

    /// Measures the space for records in this directory.
    pub(super) fn usage(&self) -> io::Result<Usage> {
        let (kept, _guard) = self.kept();
        let available = self.disk.space(&self.dir)?.free + kept;
        Ok(Usage {
            available,
            shortfall: (self.bytes + self.room_needed()).saturating_sub(available),
            written: self
                .written
                .iter()
                .map(|bytes| bytes.load(Ordering::Relaxed))
                .sum(),
        })
    }

    /// Whether space has been freed. The reserve is restored first.
    fn has_room(&self) -> bool {
        if !self.restore(self.room_needed()) {
            return false;
        }
        self.wanted.store(0, Ordering::Release);
        if self.is_full.swap(false, Ordering::AcqRel) {
            let dir = self.dir.display();
            info!("space is available again in {dir}: accepting records");
        }
        true
    }
}

/// The space of a log directory at one moment, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    /// The free space and the reserve together.
    pub available: u64,
    /// How much more must be available before records are accepted.
    pub shortfall: u64,
    /// All records that were written since the start of the node.
    pub written: u64,
}

/// A disk wrapper with a reserve in each log directory.
#[derive(Debug)]
pub(crate) struct ReservingDisk {
    disk: Arc<dyn Disk>,
    reserves: Vec<Arc<Reserve>>,
}

impl ReservingDisk {
    /// Existing reserves can be used, but none is created yet, because the directories may belong to another node.
    pub fn new(disk: Arc<dyn Disk>, dirs: &[PathBuf], bytes: u64) -> ReservingDisk {
        let reserves = dirs.iter().map(|dir| {
            Arc::new(Reserve {
                disk: disk.clone(),
                dir: dir.clone(),
                bytes,
                is_full: AtomicBool::new(false),
                wanted: AtomicU64::new(0),
                written: Stripes::default(),
                kept: Mutex::new(None),
            })
        });
        let reserves = reserves.collect();
        ReservingDisk { disk, reserves }
    }

    /// Creates the reserve of a directory that belongs to this node.
    pub fn take(&self, dir: &Path) {
        if let Some(reserve) = self.of(dir) {
            reserve.take();
        }
    }

    pub(super) fn of(&self, path: &Path) -> Option<&Arc<Reserve>> {
        let mut all = self.reserves.iter();
        all.find(|reserve| path.starts_with(&reserve.dir))
    }

    fn make_room_for<T>(&self, path: &Path, work: impl Fn() -> io::Result<T>) -> io::Result<T> {
        match self.of(path) {
            Some(reserve) => reserve.make_room_for(0, work),
            None => work(),
        }
    }
}

/// What a file is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    /// Client records and metadata snapshots, which can be large.
    Records,
    /// Records of coordinators and of tiered storage, which must record an upload before it can free any space.
    Coordination,
    Other,
}

impl Use {
    fn of(path: &Path) -> Use {
        let name = |path: &Path| path.file_name()?.to_str().map(str::to_owned);
        let file = name(path).unwrap_or_default();
        let dir = path.parent().and_then(name).unwrap_or_default();
        let (topic, _) = dir.rsplit_once('-').unwrap_or_default();
        match topic {
            METADATA_TOPIC if file.ends_with(".part") => Use::Records,
            METADATA_TOPIC => Use::Other,
            _ if !file.contains(".log") => Use::Other,
            milena_tiered::catalog::TOPIC => Use::Coordination,
            _ if topics::is_internal(topic) => Use::Coordination,
            _ => Use::Records,
        }
    }
}

impl Disk for ReservingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let reserve = self.of(path).filter(|_| mode != OpenMode::Read);
        let Some(reserve) = reserve else {
            return self.disk.open(path, mode);
        };
        let file = reserve.make_room_for(0, || self.disk.open(path, mode))?;
        Ok(Arc::new(ReservingFile {
            file,
            reserve: reserve.clone(),
            used: Use::of(path),
            stripe: path
                .as_os_str()
                .as_encoded_bytes()
                .iter()
                .map(|byte| u64::from(*byte))
                .sum(),
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.make_room_for(to, || self.disk.rename(from, to))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.make_room_for(path, || self.disk.create_dir_all(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn file_system(&self, path: &Path) -> io::Result<Option<Arc<dyn FileSystem>>> {
        self.disk.file_system(path)
    }

    fn open_files(&self) -> &OpenFiles {
        self.disk.open_files()
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.disk.list(path)
    }

    fn stat(&self, path: &Path) -> io::Result<Option<Stat>> {
        self.disk.stat(path)
    }

    fn set_read_only(&self, path: &Path) -> io::Result<()> {
        self.disk.set_read_only(path)
    }

    fn keep_private(&self, dir: &Path) -> io::Result<()> {
        self.disk.keep_private(dir)
    }

    fn set_modified(&self, path: &Path, time: Timestamp) -> io::Result<()> {
        self.disk.set_modified(path, time)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.disk.space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.disk.lock(path)
    }
}

#[derive(Debug)]
struct ReservingFile {
    file: Arc<dyn File>,
    reserve: Arc<Reserve>,
    used: Use,
    /// Selects the counter of its writes.
    stripe: u64,
}

impl File for ReservingFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buf, position)
    }

    fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()> {
        self.file.read_exact_at(buf, position)
    }

    fn write_all_at(&self, parts: &[&[u8]], position: u64) -> io::Result<()> {
        let write = || self.file.write_all_at(parts, position);
        match self.used {
            Use::Records => {
                let len = parts.iter().map(|part| part.len() as u64).sum();
                self.reserve.write_records(len, self.stripe, write)
            }
            Use::Coordination => self.reserve.make_room_for(self.reserve.bytes / 2, write),
            Use::Other => self.reserve.make_room_for(0, write),
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.reserve.make_room_for(0, || self.file.set_len(len))
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.fd()
    }

    fn is_cached(&self, position: u64, len: u64) -> bool {
        self.file.is_cached(position, len)
    }

    fn advise(&self, position: u64, len: u64, advice: Advice) {
        self.file.advise(position, len, advice);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_disk::SimDisk;

    const RESERVE: u64 = 64 * 1024;
    const QUOTA: u64 = 2 * 1024 * 1024;

    fn disks() -> (SimDisk, ReservingDisk) {
        let sim = SimDisk::new(1);
        let dir = Path::new("/data/t-0");
        sim.create_dir_all(dir).unwrap();
        sim.set_quota(Some(QUOTA));
        let disk = ReservingDisk::new(Arc::new(sim.clone()), &["/data".into()], RESERVE);
        disk.take(Path::new("/data"));
        (sim, disk)
    }

    fn is_kept(sim: &SimDisk) -> bool {
        let there = sim.stat(&Path::new("/data").join(RESERVE_FILE)).unwrap();
        there.is_some_and(|there| there.len == RESERVE)
    }

    /// Writes records until the disk is full, and returns the number of bytes.
    fn fill(records: &dyn File) -> u64 {
        let piece = [7; 4096];
        let mut end = 0;
        while records.write_all_at(&[&piece], end).is_ok() {
            end += piece.len() as u64;
        }
        end
    }

    #[test]
    fn a_full_disk_accepts_metadata_but_no_records_until_space_is_freed() {
        let (sim, disk) = disks();
        assert!(is_kept(&sim));
        let path = Path::new("/data/t-0/00000000000000000000.log");
        let records = disk.open(path, OpenMode::Create).unwrap();
        let end = fill(&*records);
        assert!(end > 0 && is_kept(&sim), "records get none of the reserve");

        let path = Path::new("/data/__cluster_metadata-0/00000000000000000000.log");
        disk.create_dir_all(path.parent().unwrap()).unwrap();
        let metadata = disk.open(path, OpenMode::Create).unwrap();
        metadata.write_all_at(&[&[1; 8192]], 0).unwrap();
        milena_disk::replace(&disk, Path::new("/data/checkpoint"), &[1; 4096]).unwrap();
        assert!(!is_kept(&sim));
        let refused = records.write_all_at(&[b"x"], end).unwrap_err();
        assert!(is_full(&refused), "what was given up is not for records");

        sim.set_quota(Some(2 * QUOTA));
        records.write_all_at(&[b"x"], end).unwrap();
        assert!(is_kept(&sim), "it is taken back first");
    }

    #[test]
    fn a_full_disk_accepts_the_record_of_an_upload() {
        let (_sim, disk) = disks();
        let path = Path::new("/data/t-0/00000000000000000000.log");
        fill(&*disk.open(path, OpenMode::Create).unwrap());
        let path = Path::new("/data/__remote_log_metadata-7/00000000000000000000.log");
        disk.create_dir_all(path.parent().unwrap()).unwrap();
        let metadata = disk.open(path, OpenMode::Create).unwrap();
        metadata.write_all_at(&[&[1; 8192]], 0).unwrap();
    }

    #[test]
    fn startup_on_a_full_disk_uses_the_existing_reserve() {
        let (sim, disk) = disks();
        let path = Path::new("/data/t-0/00000000000000000000.log");
        fill(&*disk.open(path, OpenMode::Create).unwrap());
        assert_eq!(sim.space(path).unwrap().free, 0);
        let disk = ReservingDisk::new(Arc::new(sim.clone()), &["/data".into()], RESERVE);
        milena_disk::replace(&disk, Path::new("/data/meta.properties"), &[1; 8192]).unwrap();
    }

    #[test]
    fn a_zero_reserve_leaves_no_file() {
        let (sim, _) = disks();
        let disk = ReservingDisk::new(Arc::new(sim.clone()), &["/data".into()], 0);
        disk.take(Path::new("/data"));
        assert!(!is_kept(&sim));
        let records = disk.open(Path::new("/data/t-0/0.log"), OpenMode::Create);
        fill(&*records.unwrap());
    }
}
