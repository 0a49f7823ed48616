//! A disk that charges each write to the reserve of its log directory, according to the file's purpose.

use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use milena_base::Timestamp;
use milena_disk::{
    Advice, DirEntry, DirLock, Disk, File, FileSystem, OpenFiles, OpenMode, Space, Stat, is_full,
};
use milena_raft::METADATA_TOPIC;

use super::{DiskReserve, ReserveSize, WritePurpose};
use crate::view::topics;

/// File systems allocate space in blocks of this size.
const BLOCK_BYTES: u64 = 4096;

/// A disk wrapper with a reserve in each log directory.
#[derive(Debug)]
pub(crate) struct ReservingDisk {
    disk: Arc<dyn Disk>,
    reserves: Vec<Arc<DiskReserve>>,
}

impl ReservingDisk {
    /// Existing reserves can be used, but none is created yet, because the directories may belong to another node.
    pub fn new(disk: Arc<dyn Disk>, dirs: &[PathBuf], size: ReserveSize) -> ReservingDisk {
        let reserve = |dir: &PathBuf| Arc::new(DiskReserve::new(disk.clone(), dir.clone(), size));
        let reserves = dirs.iter().map(reserve).collect();
        ReservingDisk { disk, reserves }
    }

    /// Creates the reserve of a directory that belongs to this node, which has so many partitions. Returns whether its
    /// logs need recovery, because indexes were removed to make room.
    pub fn allocate_reserve(&self, dir: &Path, partitions: usize) -> bool {
        self.reserve_for(dir)
            .is_some_and(|reserve| reserve.allocate(partitions))
    }

    pub(in crate::partitions) fn reserve_for(&self, path: &Path) -> Option<&Arc<DiskReserve>> {
        let mut all = self.reserves.iter();
        all.find(|reserve| path.starts_with(&reserve.dir))
    }

    fn file_purpose(&self, reserve: &DiskReserve, path: &Path) -> WritePurpose {
        let dir = path.parent().unwrap_or(path);
        if dir == reserve.dir {
            return WritePurpose::Maintenance;
        }
        let file = file_name(path);
        let replaces_existing = || {
            let replaced = file.strip_suffix(".tmp").map(|name| dir.join(name));
            replaced.is_some_and(|path| matches!(self.disk.stat(&path), Ok(Some(_))))
        };
        match dir_purpose(dir) {
            WritePurpose::Metadata if file.ends_with(".part") => WritePurpose::Records,
            WritePurpose::Metadata => WritePurpose::Metadata,
            WritePurpose::Partition if is_segment(path) => WritePurpose::Records,
            _ if reserve.is_full() && replaces_existing() => WritePurpose::Maintenance,
            purpose => purpose,
        }
    }

    fn open_with_reserve(
        &self,
        reserve: &DiskReserve,
        purpose: WritePurpose,
        path: &Path,
        mode: OpenMode,
    ) -> io::Result<Arc<dyn File>> {
        let open = || self.disk.open(path, mode);
        if mode == OpenMode::ReadWrite {
            return open();
        }
        // Retention needs an empty segment before it can delete the last one.
        let purpose = purpose.min(WritePurpose::Partition);
        match reserve.create_or_release(purpose, open) {
            // An existing file needs no inode.
            Err(error) if is_full(&error) && mode == OpenMode::Create => {
                self.disk.open(path, OpenMode::ReadWrite).map_err(|_| error)
            }
            opened => opened,
        }
    }
}

fn file_name(path: &Path) -> &str {
    let name = path.file_name().and_then(|name| name.to_str());
    name.unwrap_or_default()
}

pub(super) fn is_segment(path: &Path) -> bool {
    file_name(path).contains(".log")
}

/// The use of a partition's directory.
pub(super) fn dir_purpose(dir: &Path) -> WritePurpose {
    match file_name(dir).rsplit_once('-').unwrap_or_default().0 {
        METADATA_TOPIC => WritePurpose::Metadata,
        milena_tiered::catalog::TOPIC => WritePurpose::Coordination,
        topic if topics::is_internal(topic) => WritePurpose::Coordination,
        _ => WritePurpose::Partition,
    }
}

impl Disk for ReservingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let reserve = self.reserve_for(path).filter(|_| mode != OpenMode::Read);
        let Some(reserve) = reserve else {
            return self.disk.open(path, mode);
        };
        let purpose = self.file_purpose(reserve, path);
        let is_auxiliary_file = matches!(
            purpose,
            WritePurpose::Partition | WritePurpose::Coordination
        ) && !is_segment(path);
        Ok(Arc::new(ReservingFile {
            file: self.open_with_reserve(reserve, purpose, path, mode)?,
            reserve: reserve.clone(),
            purpose,
            largest_len: is_auxiliary_file.then(AtomicU64::default),
            stripe: path
                .as_os_str()
                .as_encoded_bytes()
                .iter()
                .map(|byte| u64::from(*byte))
                .sum(),
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let rename = || self.disk.rename(from, to);
        match (self.reserve_for(to), to.parent().map(dir_purpose)) {
            (Some(reserve), Some(WritePurpose::Metadata)) => {
                reserve.write_or_release(WritePurpose::Metadata, rename)
            }
            (Some(reserve), _) => reserve.write_or_release(WritePurpose::Maintenance, rename),
            (None, _) => rename(),
        }
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let removed = self.disk.remove_file(path);
        if let Some(reserve) = self.reserve_for(path).filter(|_| is_segment(path)) {
            reserve.on_shrunk();
        }
        removed
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let removed = self.disk.remove_dir_all(path);
        if let Some(reserve) = self.reserve_for(path) {
            reserve.on_shrunk();
        }
        removed
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let create = || self.disk.create_dir_all(path);
        let Some(reserve) = self.reserve_for(path) else {
            return create();
        };
        let purpose = dir_purpose(path);
        let allowed = reserve.check_write_allowed(purpose, BLOCK_BYTES);
        allowed.and_then(|()| reserve.create_or_release(purpose, create))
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

    fn list_names(&self, path: &Path) -> io::Result<Vec<String>> {
        self.disk.list_names(path)
    }

    fn stat(&self, path: &Path) -> io::Result<Option<Stat>> {
        self.disk.stat(path)
    }

    fn set_read_only(&self, path: &Path) -> io::Result<()> {
        self.disk.set_read_only(path)
    }

    fn make_private(&self, dir: &Path) -> io::Result<()> {
        self.disk.make_private(dir)
    }

    fn set_modified(&self, path: &Path, time: Timestamp) -> io::Result<()> {
        self.disk.set_modified(path, time)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let space = self.disk.space(path)?;
        let reserve = self.reserve_for(path);
        Ok(reserve.map_or(space, |reserve| reserve.limit_space(space)))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.disk.lock(path)
    }
}

#[derive(Debug)]
struct ReservingFile {
    file: Arc<dyn File>,
    reserve: Arc<DiskReserve>,
    purpose: WritePurpose,
    /// For an index or a snapshot, the largest length from which it was truncated.
    largest_len: Option<AtomicU64>,
    /// Selects the counter of its writes.
    stripe: u64,
}

impl ReservingFile {
    /// Whether a write up to `end` needs no more blocks than the file has had. Recovery truncates indexes and writes
    /// them again, and a log cannot be opened without its transaction index.
    fn is_rewrite(&self, end: u64) -> io::Result<bool> {
        let Some(largest_len) = self.largest_len.as_ref().filter(|_| self.reserve.is_full()) else {
            return Ok(false);
        };
        let largest_len = largest_len.load(Ordering::Acquire).max(self.file.len()?);
        Ok(end <= largest_len.next_multiple_of(BLOCK_BYTES))
    }
}

impl File for ReservingFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buf, position)
    }

    fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()> {
        self.file.read_exact_at(buf, position)
    }

    fn read_from_memory(&self, buf: &mut [u8], position: u64) -> bool {
        self.file.read_from_memory(buf, position)
    }

    fn write_all_at(&self, parts: &[&[u8]], position: u64) -> io::Result<()> {
        let write = || self.file.write_all_at(parts, position);
        let len = parts.iter().map(|part| part.len() as u64).sum();
        if self.purpose == WritePurpose::Records {
            return self.reserve.write_records(len, self.stripe, write);
        }
        if self.is_rewrite(position + len)? {
            return self
                .reserve
                .write_or_release(WritePurpose::Maintenance, write);
        }
        self.reserve.check_write_allowed(self.purpose, len)?;
        self.reserve.write_or_release(self.purpose, write)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        if let Some(largest_len) = &self.largest_len {
            largest_len.fetch_max(self.file.len()?, Ordering::AcqRel);
        }
        let purpose = self.purpose.min(WritePurpose::Maintenance);
        let truncate = || self.file.set_len(len);
        let truncated = self.reserve.write_or_release(purpose, truncate);
        if self.purpose == WritePurpose::Records {
            self.reserve.on_shrunk();
        }
        truncated
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.reserve.record_if_failed(self.file.sync_data())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.reserve.record_if_failed(self.file.sync_all())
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
    use std::io::ErrorKind;

    use milena_disk::{Op, SimDisk};

    use super::*;
    use crate::partitions::reserve::RESERVE_FILE;

    const RESERVE: u64 = 64 * 1024;
    const QUOTA: u64 = 2 * 1024 * 1024;

    fn reserving_disk(sim: &SimDisk, bytes: u64) -> ReservingDisk {
        let size = ReserveSize {
            bytes,
            grows_with_partitions: true,
            segment_bytes_max: None,
        };
        ReservingDisk::new(Arc::new(sim.clone()), &["/data".into()], size)
    }

    fn disks() -> (SimDisk, ReservingDisk) {
        let sim = SimDisk::new(1);
        let dir = Path::new("/data/t-0");
        sim.create_dir_all(dir).unwrap();
        sim.set_quota(Some(QUOTA));
        let disk = reserving_disk(&sim, RESERVE);
        disk.allocate_reserve(Path::new("/data"), 0);
        (sim, disk)
    }

    #[test]
    fn a_directory_at_its_size_limit_is_full_until_segments_are_removed() {
        let sim = SimDisk::new(1);
        let dir = Path::new("/data");
        let size = ReserveSize {
            bytes: RESERVE,
            grows_with_partitions: false,
            segment_bytes_max: Some(QUOTA),
        };
        let start = || ReservingDisk::new(Arc::new(sim.clone()), &[dir.into()], size);
        let create = |disk: &ReservingDisk, path: &str| {
            sim.create_dir_all(dir.join(path).parent().unwrap())
                .unwrap();
            disk.open(&dir.join(path), OpenMode::Create).unwrap()
        };
        assert_eq!(fill_disk(&*create(&start(), "t-0/0.log")), QUOTA);
        let disk = start();
        disk.allocate_reserve(dir, 0);
        let next = create(&disk, "t-0/1.log");
        assert_eq!(fill_disk(&*next), 0, "a restart measures the directory");
        assert_eq!(disk.space(dir).unwrap().free, 0);
        let offsets = create(&disk, "__consumer_offsets-0/0.log");
        offsets.write_all_at(&[&[1; 100]], 0).unwrap();
        disk.remove_file(&dir.join("t-0/0.log")).unwrap();
        assert_eq!(fill_disk(&*next), QUOTA);
    }

    fn is_reserve_intact(sim: &SimDisk) -> bool {
        let stat = sim.stat(&Path::new("/data").join(RESERVE_FILE)).unwrap();
        stat.is_some_and(|stat| stat.len == RESERVE)
    }

    /// Writes records until the disk is full, and returns the number of bytes.
    fn fill_disk(records: &dyn File) -> u64 {
        let chunk = [7; 4096];
        let mut end = 0;
        while records.write_all_at(&[&chunk], end).is_ok() {
            end += chunk.len() as u64;
        }
        end
    }

    #[test]
    fn a_full_disk_accepts_metadata_but_no_records_until_space_is_freed() {
        let (sim, disk) = disks();
        assert!(is_reserve_intact(&sim));
        let path = Path::new("/data/t-0/00000000000000000000.log");
        let records = disk.open(path, OpenMode::Create).unwrap();
        let end = fill_disk(&*records);
        assert!(
            end > 0 && is_reserve_intact(&sim),
            "records get none of the reserve"
        );

        let path = Path::new("/data/__cluster_metadata-0/00000000000000000000.log");
        disk.create_dir_all(path.parent().unwrap()).unwrap();
        let metadata = disk.open(path, OpenMode::Create).unwrap();
        metadata.write_all_at(&[&[1; 8192]], 0).unwrap();
        milena_disk::replace(&disk, Path::new("/data/checkpoint"), &[1; 4096]).unwrap();
        assert!(!is_reserve_intact(&sim));
        let error = records.write_all_at(&[b"x"], end).unwrap_err();
        assert!(is_full(&error), "what was given up is not for records");

        sim.set_quota(Some(2 * QUOTA));
        records.write_all_at(&[b"x"], end).unwrap();
        assert!(is_reserve_intact(&sim), "it is taken back first");
    }

    #[test]
    fn a_full_disk_accepts_the_record_of_an_upload() {
        let (_sim, disk) = disks();
        let path = Path::new("/data/t-0/00000000000000000000.log");
        fill_disk(&*disk.open(path, OpenMode::Create).unwrap());
        let path = Path::new("/data/__remote_log_metadata-7/00000000000000000000.log");
        disk.create_dir_all(path.parent().unwrap()).unwrap();
        let metadata = disk.open(path, OpenMode::Create).unwrap();
        metadata.write_all_at(&[&[1; 8192]], 0).unwrap();
    }

    #[test]
    fn startup_on_a_full_disk_uses_the_existing_reserve() {
        let (sim, disk) = disks();
        let path = Path::new("/data/t-0/00000000000000000000.log");
        fill_disk(&*disk.open(path, OpenMode::Create).unwrap());
        assert_eq!(sim.space(path).unwrap().free, 0);
        let disk = reserving_disk(&sim, RESERVE);
        milena_disk::replace(&disk, Path::new("/data/meta.properties"), &[1; 8192]).unwrap();
    }

    /// Fills the disk and its reserve beside a log with two segments, and returns the disk of the next process.
    fn restart_without_reserve(sim: &SimDisk, index_bytes: usize) -> ReservingDisk {
        let create = |path: &str| sim.open(&Path::new("/data").join(path), OpenMode::Create);
        sim.create_dir_all(Path::new("/data/__cluster_metadata-0"))
            .unwrap();
        create(RESERVE_FILE).unwrap().set_len(0).unwrap();
        for name in ["0.log", "0.index", "9.index", "9.timeindex", "9.txnindex"] {
            let file = create(&format!("t-0/{name}")).unwrap();
            file.write_all_at(&[&vec![1; index_bytes]], 0).unwrap();
        }
        fill_disk(&*create("t-0/9.log").unwrap());
        let disk = reserving_disk(sim, RESERVE);
        disk.allocate_reserve(Path::new("/data"), 0);
        disk
    }

    fn append_metadata(disk: &ReservingDisk) -> io::Result<()> {
        let path = Path::new("/data/__cluster_metadata-0/0.log");
        let file = disk.open(path, OpenMode::Create)?;
        file.write_all_at(&[&[1; 8192]], file.len()?)
    }

    #[test]
    fn a_start_without_a_reserve_removes_the_indexes_of_active_segments() {
        let (sim, _) = disks();
        let disk = restart_without_reserve(&sim, 4096);
        append_metadata(&disk).unwrap();
        let files = sim.list(Path::new("/data/t-0")).unwrap().into_iter();
        let mut names: Vec<String> = files.map(|file| file.name).collect();
        names.sort();
        assert_eq!(names, ["0.index", "0.log", "9.log", "9.txnindex"]);
    }

    #[test]
    fn a_reserve_is_used_up_from_a_failed_metadata_write_until_space_is_freed() {
        let (sim, _) = disks();
        let disk = restart_without_reserve(&sim, 0);
        let reserve = disk.reserve_for(Path::new("/data")).unwrap();
        assert!(reserve.is_full() && !reserve.is_used_up());
        assert!(is_full(&append_metadata(&disk).unwrap_err()));
        assert!(reserve.is_used_up());
        sim.set_quota(Some(2 * QUOTA));
        reserve.resize_for(0);
        assert!(!reserve.is_used_up());
    }

    /// Writes a block to each of many files, and returns how many were written.
    fn write_many_files(disk: &ReservingDisk, dir: &str) -> usize {
        let dir = Path::new("/data").join(dir);
        disk.disk.create_dir_all(&dir).unwrap();
        let write = |index: &usize| {
            let file = disk.open(&dir.join(format!("{index}.new")), OpenMode::Create);
            let written = file.and_then(|file| file.write_all_at(&[&[1; 4096]], 0));
            written.is_ok()
        };
        (0..100).filter(write).count()
    }

    #[test]
    fn a_write_leaves_the_reserve_of_more_important_purposes() {
        let (_sim, disk) = disks();
        fill_disk(
            &*disk
                .open(Path::new("/data/t-0/0.log"), OpenMode::Create)
                .unwrap(),
        );
        let dirs = ["t-1", "__consumer_offsets-0", "", "__cluster_metadata-0"];
        assert_eq!(dirs.map(|dir| write_many_files(&disk, dir)), [4, 6, 2, 4]);
    }

    #[test]
    fn an_index_is_rewritten_although_a_new_one_does_not_fit() {
        let (_sim, disk) = disks();
        let open = |path: &str| disk.open(Path::new(path), OpenMode::Create).unwrap();
        let index = open("/data/t-0/0.txnindex");
        index.write_all_at(&[&[1; 5000]], 0).unwrap();
        fill_disk(&*open("/data/t-0/0.log"));
        write_many_files(&disk, "t-1");
        index.set_len(0).unwrap();
        assert!(
            open("/data/t-0/0.index")
                .write_all_at(&[&[1; 8192]], 0)
                .is_err()
        );
        index.write_all_at(&[&[1; 5000]], 0).unwrap();
    }

    #[test]
    fn spare_inodes_are_released_for_the_metadata_log_and_restored_before_a_partition_gets_one() {
        let (sim, disk) = disks();
        let spare_file_count = || {
            let files = sim.list(Path::new("/data")).unwrap().into_iter();
            files.filter(|file| file.name.starts_with('.')).count()
        };
        let create = |path: &str| disk.open(Path::new(path), OpenMode::Create).map(drop);
        sim.create_dir_all(Path::new("/data/__cluster_metadata-0"))
            .unwrap();
        create("/data/t-0/0.index").unwrap();
        let all = spare_file_count();
        sim.fail(Op::Open, "quorum-state", ErrorKind::StorageFull, 1);
        create("/data/__cluster_metadata-0/quorum-state.tmp").unwrap();
        assert_eq!(spare_file_count(), all - 1);
        sim.fail(Op::Open, ".full-disk", ErrorKind::StorageFull, 2);
        assert!(is_full(&create("/data/t-0/1.index").unwrap_err()));
        create("/data/t-0/0.index").unwrap();
        create("/data/t-0/1.index").unwrap();
        assert_eq!(spare_file_count(), all);
    }

    #[test]
    fn the_reserve_follows_the_number_of_partitions() {
        let (sim, disk) = disks();
        sim.set_quota(Some(64 << 20));
        let reserve = disk.reserve_for(Path::new("/data")).unwrap();
        for (partitions, added) in [(256, 1 << 20), (100_000, 8 << 20), (10, 0)] {
            reserve.resize_for(partitions);
            let file = sim.stat(&Path::new("/data").join(RESERVE_FILE)).unwrap();
            assert_eq!(file.unwrap().len, RESERVE + added);
        }
    }

    #[test]
    fn a_zero_reserve_leaves_no_file() {
        let (sim, _) = disks();
        let disk = reserving_disk(&sim, 0);
        disk.allocate_reserve(Path::new("/data"), 0);
        assert!(!is_reserve_intact(&sim));
        let records = disk.open(Path::new("/data/t-0/0.log"), OpenMode::Create);
        fill_disk(&*records.unwrap());
    }
}
