//! One segment: a log file and its indexes. The writer appends. Readers find batches by offset or timestamp, without the
//! partition's lock.

mod abort_flags;
mod condition;
mod date;
mod env;
mod indexed;
mod offset_index;
mod rebuild;
mod recent;
pub(crate) mod scan;
mod search;
mod time_index;
mod txn_index;
mod unreadable;
mod write;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use milena_base::{Offset, Timestamp};
use milena_disk::{CachedFile, Disk, File, OpenMode, Stat, open_empty};

use crate::damage::DamageKind;
use crate::names::{CLEANED, DELETED, FileKind};
use crate::options::LogOptions;
pub(crate) use abort_flags::{parse_abort_flag, set_abort_flag};
use condition::SegmentCondition;
pub(crate) use condition::Status;
use date::DateCheck;
pub(crate) use env::Env;
use offset_index::OffsetIndex;
pub use offset_index::{OFFSET_ENTRY_BYTES, OffsetEntry, parse_offset_index};
pub(crate) use rebuild::staged_name;
use recent::RecentBatches;
use scan::{Scan, SmallWindow};
use time_index::TimeIndex;
pub use time_index::{TIME_ENTRY_BYTES, TimeEntry, parse_time_index};
pub use txn_index::{AbortedTxn, TXN_ENTRY_BYTES, parse_txn_index};
pub(crate) use write::{AppendedBatch, Appender, Checked};

/// The sizes of a segment's files, as the directory shows them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FileLens {
    pub log: u64,
    pub offset_index: Option<u64>,
    pub time_index: Option<u64>,
    pub txn_index: u64,
}

#[derive(Debug)]
pub(crate) struct Segment {
    env: Arc<Env>,
    base: Offset,
    /// Whether the segment has no files yet. They are created when they are needed, since many partitions never get a
    /// record.
    is_planned: AtomicBool,
    /// The suffix of the files of a cleaning's output, until that has replaced the old ones. The lock is held while a
    /// name is used, and is taken after that of the directory.
    suffix: RwLock<&'static str>,
    /// Whether the offset index has a temporary name ([`rebuild`]).
    is_rebuilding: AtomicBool,
    /// Whether the log file is longer than its batches (`preallocate`). The rest is zeros, until the segment is closed.
    is_preallocated: AtomicBool,
    /// The next offset relative to `base` in the upper half, the size of the log file in the lower half. In one word,
    /// readers always see two values that belong together.
    end: AtomicU64,
    /// The last batches that were appended since the segment was opened or truncated. They are added before `end`
    /// is stored.
    recent: RecentBatches,
    log: CachedFile,
    offsets: OffsetIndex,
    offsets_file: CachedFile,
    times: Mutex<TimeIndex>,
    times_file: CachedFile,
    txns_len: AtomicU32,
    txns_file: CachedFile,
    /// This lock is taken before that of `times`.
    date: Mutex<DateCheck>,
    /// No other lock is taken while this one is held.
    condition: Mutex<SegmentCondition>,
}

/// A batch in a segment's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FoundBatch {
    pub base_offset: Offset,
    pub position: u32,
    pub size: u32,
}

impl Segment {
    /// A segment with existing files. They are not read yet; `next` is the offset after the last record.
    pub(crate) fn from_files(
        env: &Arc<Env>,
        base: Offset,
        lens: FileLens,
        next: Offset,
    ) -> Segment {
        let segment = Segment {
            env: Arc::clone(env),
            base,
            is_planned: AtomicBool::new(false),
            suffix: RwLock::new(""),
            is_rebuilding: AtomicBool::new(false),
            is_preallocated: AtomicBool::new(false),
            end: AtomicU64::new(0),
            recent: RecentBatches::default(),
            log: CachedFile::default(),
            offsets: OffsetIndex::with_file_len(lens.offset_index.unwrap_or(0)),
            offsets_file: CachedFile::default(),
            times: Mutex::new(TimeIndex::with_file_len(lens.time_index.unwrap_or(0))),
            times_file: CachedFile::default(),
            txns_len: AtomicU32::new(lens.txn_index as u32),
            txns_file: CachedFile::default(),
            date: Mutex::new(DateCheck::new(lens.log == 0)),
            condition: Mutex::default(),
        };
        segment.set_end(next, lens.log as u32);
        segment
    }

    /// An empty segment without files.
    pub(crate) fn plan(env: &Arc<Env>, base: Offset) -> Segment {
        let segment = Segment::from_files(env, base, FileLens::default(), base);
        segment.is_planned.store(true, Ordering::Release);
        segment
    }

    /// Creates the files of an empty segment. With `preallocate`, the log file is created at its full size.
    pub(crate) fn create(
        env: &Arc<Env>,
        base: Offset,
        options: &LogOptions,
    ) -> io::Result<Segment> {
        let path = FileKind::TxnIndex.path(&env.dir(), base);
        if env.disk.stat(&path)?.is_some() {
            env.disk.remove_file(&path)?;
            set_abort_flag(env, base, false);
        }
        let empty = |kind: FileKind| open_empty(&*env.disk, &kind.path(&env.dir(), base));
        let segment = Segment::from_files(env, base, FileLens::default(), base);
        empty(FileKind::OffsetIndex)?;
        empty(FileKind::TimeIndex)?;
        let log = empty(FileKind::Log)?;
        if options.preallocate {
            log.set_len(options.segment_bytes.into())?;
            segment.is_preallocated.store(true, Ordering::Release);
        }
        segment.get_or_open(FileKind::Log, || Ok(log))?;
        Ok(segment)
    }

    /// Creates the files for the output of a cleaning. They replace those of an interrupted cleaning.
    pub(crate) fn create_cleaned(env: &Arc<Env>, base: Offset) -> io::Result<Segment> {
        let segment = Segment {
            suffix: RwLock::new(CLEANED),
            ..Segment::from_files(env, base, FileLens::default(), base)
        };
        segment.remove_cleaned()?;
        for kind in [FileKind::Log, FileKind::OffsetIndex, FileKind::TimeIndex] {
            let file = segment.open_as(kind, OpenMode::CreateNew)?;
            segment.get_or_open(kind, || Ok(file))?;
        }
        Ok(segment)
    }

    /// Removes the files of a cleaning's output.
    pub(crate) fn remove_cleaned(&self) -> io::Result<()> {
        for kind in FileKind::OF_SEGMENT {
            let remove =
                |dir: &Path| self.with_path(dir, kind, |path| self.env.disk.remove_file(path));
            match self.env.change_files(remove) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Renames the files of a cleaning's output. A missing file is an error, because the old segments are deleted next.
    pub(crate) fn set_suffix(&self, dir: &Path, to: &'static str) -> io::Result<()> {
        let mut suffix = self.suffix.write().unwrap_or_else(PoisonError::into_inner);
        for kind in self.file_kinds() {
            let plain = kind.path(dir, self.base);
            self.env
                .disk
                .rename(&suffixed(&plain, *suffix), &suffixed(&plain, to))?;
        }
        *suffix = to;
        Ok(())
    }

    fn has_suffix(&self) -> bool {
        !self
            .suffix
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .is_empty()
    }

    fn cached_file(&self, kind: FileKind) -> &CachedFile {
        match kind {
            FileKind::OffsetIndex => &self.offsets_file,
            FileKind::TimeIndex => &self.times_file,
            FileKind::TxnIndex => &self.txns_file,
            FileKind::Log | FileKind::ProducerSnapshot => &self.log,
        }
    }

    fn get_or_open(
        &self,
        kind: FileKind,
        open: impl FnOnce() -> io::Result<Arc<dyn File>>,
    ) -> io::Result<Arc<dyn File>> {
        self.cached_file(kind).get(self.env.disk.open_files(), open)
    }

    /// Opens all files that readers of this segment may need, and keeps them open. Other files will get their names.
    pub(crate) fn pin_files(&self) -> io::Result<()> {
        let files = self.env.disk.open_files();
        for kind in self.file_kinds() {
            self.cached_file(kind).pin(files, || self.open(kind))?;
        }
        Ok(())
    }

    /// Like [`Segment::pin_files`], for a damaged segment that may lack some.
    pub(crate) fn pin_existing_files(&self) -> io::Result<()> {
        let files = self.env.disk.open_files();
        for kind in self.file_kinds() {
            match self.cached_file(kind).pin(files, || self.open(kind)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                pinned => pinned?,
            }
        }
        Ok(())
    }

    /// Whether the transaction index has an entry.
    pub(crate) fn has_aborts(&self) -> bool {
        self.txns_len.load(Ordering::Acquire) > 0
    }

    /// The files that this segment must have, with the log file first.
    pub(crate) fn file_kinds(&self) -> impl Iterator<Item = FileKind> {
        let has_aborted = self.has_aborts();
        let kinds = FileKind::OF_SEGMENT.into_iter();
        kinds.filter(move |kind| *kind != FileKind::TxnIndex || has_aborted)
    }

    /// Returns `None` if the file does not exist.
    pub(crate) fn stat(&self, kind: FileKind) -> io::Result<Option<Stat>> {
        self.env
            .with_dir_locked(|dir| self.with_path(dir, kind, |path| self.env.disk.stat(path)))
    }

    /// Size of the offset index and of the time index.
    pub(crate) fn index_bytes(&self) -> (u64, u64) {
        (
            self.index_len(FileKind::OffsetIndex),
            self.index_len(FileKind::TimeIndex),
        )
    }

    /// The size of all entries of an index, with those that are only in memory.
    pub(crate) fn index_len(&self, kind: FileKind) -> u64 {
        match kind {
            FileKind::OffsetIndex => self.offsets.len_bytes(),
            FileKind::TimeIndex => u64::from(self.times().count()) * TIME_ENTRY_BYTES as u64,
            _ => self.txns_len.load(Ordering::Acquire).into(),
        }
    }

    /// The entries of one of a closed segment's indexes, in the file's format.
    pub(crate) fn read_index(&self, kind: FileKind) -> io::Result<Vec<u8>> {
        let length = self.index_len(kind);
        let mut bytes = vec![0; length as usize];
        if length > 0 {
            let file = self.get_or_open(kind, || self.open(kind))?;
            file.read_exact_at(&mut bytes, 0)?;
        }
        Ok(bytes)
    }

    /// A position in the file from which a scan finds `offset`. It is the beginning of a batch.
    pub(crate) fn position_near(&self, offset: Offset) -> io::Result<u32> {
        Ok(self.scan_near(offset, self.size())?.position())
    }

    /// The largest timestamp of the first batch, or `None` if there is no batch.
    pub(crate) fn first_timestamp(&self) -> io::Result<Option<Timestamp>> {
        let mut scan = Scan::small(self.log_file()?, 0, self.size());
        Ok(scan.next()?.map(|batch| batch.max_timestamp))
    }

    pub(crate) fn base(&self) -> Offset {
        self.base
    }

    /// The offset after the last record, and the size of the log file. Both belong together.
    pub(crate) fn end(&self) -> (Offset, u32) {
        let word = self.end.load(Ordering::Acquire);
        (self.base + (word >> 32) as i64, word as u32)
    }

    pub(crate) fn next_offset(&self) -> Offset {
        let (next_offset, _) = self.end();
        next_offset
    }

    pub(crate) fn size(&self) -> u32 {
        let (_, size) = self.end();
        size
    }

    /// Sets the end in any other way than by an append.
    fn set_end(&self, next: Offset, size: u32) {
        self.recent.clear();
        self.store_end(next, size);
    }

    fn store_end(&self, next: Offset, size: u32) {
        let relative = (next - self.base) as u64;
        self.end
            .store(relative << 32 | u64::from(size), Ordering::Release);
    }

    /// `offset` relative to the base offset, if an index can hold it.
    pub(crate) fn relative(&self, offset: Offset) -> Option<u32> {
        let relative = offset - self.base;
        (0..=i64::from(i32::MAX))
            .contains(&relative)
            .then_some(relative as u32)
    }

    pub(crate) fn path(&self, kind: FileKind) -> PathBuf {
        self.with_path(&self.env.dir(), kind, Path::to_path_buf)
    }

    /// Calls `body` with the path of a file, which a swap cannot rename meanwhile.
    fn with_path<T>(&self, dir: &Path, kind: FileKind, body: impl FnOnce(&Path) -> T) -> T {
        let suffix = self.suffix.read().unwrap_or_else(PoisonError::into_inner);
        let path = kind.path(dir, self.base);
        body(&if !suffix.is_empty() {
            suffixed(&path, *suffix)
        } else if kind == FileKind::OffsetIndex && self.is_rebuilding.load(Ordering::Acquire) {
            staged_name(&path)
        } else {
            path
        })
    }

    fn open(&self, kind: FileKind) -> io::Result<Arc<dyn File>> {
        self.open_as(kind, OpenMode::ReadWrite)
    }

    pub(crate) fn open_as(&self, kind: FileKind, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        self.env.with_dir_locked(|dir| {
            let open = |mode| self.with_path(dir, kind, |path| self.env.disk.open(path, mode));
            if self.env.is_discarded() {
                return open(OpenMode::Read);
            }
            if self.is_planned() {
                self.create_planned_files(dir)?;
            }
            open(mode)
        })
    }

    pub(crate) fn is_planned(&self) -> bool {
        self.is_planned.load(Ordering::Acquire)
    }

    /// Creates the missing files. Two threads may do this concurrently, and neither truncates the other's file.
    fn create_planned_files(&self, dir: &Path) -> io::Result<()> {
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex, FileKind::Log] {
            self.env
                .disk
                .open(&kind.path(dir, self.base), OpenMode::Create)?;
        }
        self.is_planned.store(false, Ordering::Release);
        Ok(())
    }

    pub(crate) fn log_file(&self) -> io::Result<Arc<dyn File>> {
        self.get_or_open(FileKind::Log, || self.open(FileKind::Log))
    }

    fn offsets_file(&self) -> io::Result<Arc<dyn File>> {
        let kind = FileKind::OffsetIndex;
        self.get_or_open(kind, || self.open_as(kind, OpenMode::Create))
    }

    fn times_file(&self) -> io::Result<Arc<dyn File>> {
        let kind = FileKind::TimeIndex;
        self.get_or_open(kind, || self.open_as(kind, OpenMode::Create))
    }

    fn txns_file(&self) -> io::Result<Arc<dyn File>> {
        self.get_or_open(FileKind::TxnIndex, || self.open(FileKind::TxnIndex))
    }

    fn times(&self) -> MutexGuard<'_, TimeIndex> {
        self.times.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn loaded_times(&self) -> io::Result<MutexGuard<'_, TimeIndex>> {
        let mut times = self.times();
        if !times.is_loaded() {
            self.load_times(&mut times)?;
        }
        Ok(times)
    }

    /// The first batch that holds `offset` or a later one, before the position `end`. For one of the last batches,
    /// which most followers and consumers request, the file is not read.
    pub(crate) fn find(&self, offset: Offset, end: u32) -> io::Result<Option<FoundBatch>> {
        if let Some(batch) = self.recent.find(offset)
            && batch.position < end
        {
            return Ok(Some(batch));
        }
        self.find_in_file(offset, end)
            .inspect_err(|error| self.suspect_after(error))
    }

    fn find_in_file(&self, offset: Offset, end: u32) -> io::Result<Option<FoundBatch>> {
        let mut scan = self.scan_near(offset, end)?;
        while let Some(batch) = scan.next()? {
            if batch.last_offset >= offset {
                return Ok(Some(FoundBatch {
                    base_offset: batch.base_offset,
                    position: batch.position,
                    size: batch.size,
                }));
            }
        }
        if scan.position() < end {
            self.suspect();
        }
        Ok(None)
    }

    /// Scans the file from a batch shortly before `offset`. If the index entry does not point to the right batch, the
    /// scan begins at the first batch.
    pub(crate) fn scan_near(&self, offset: Offset, end: u32) -> io::Result<Scan<SmallWindow>> {
        if offset <= self.base {
            return Ok(Scan::small(self.log_file()?, 0, end));
        }

        let relative = (offset - self.base).min(i64::from(i32::MAX)) as u32;
        let entry = self.offsets.floor(relative, || self.offsets_file());
        let entry = self.index_entry(DamageKind::OffsetIndex, entry)?;
        let file = self.log_file()?;
        if let Some(entry) = entry.filter(|entry| entry.position < end) {
            let scan = Scan::small(Arc::clone(&file), entry.position, end);
            if let Some(scan) = self.verify_index_entry(scan, entry)? {
                return Ok(scan);
            }
        }
        Ok(Scan::small(file, 0, end))
    }

    /// The offset after the last batch of a file with `size` bytes. The search begins at the last index entry. `None`
    /// if the index or the end of the file is damaged.
    pub(crate) fn read_next_offset(&self, size: u32) -> io::Result<Option<Offset>> {
        if size == 0 {
            return Ok((self.offsets.count() == 0).then_some(self.base));
        }
        let last = self.offsets.last(|| self.offsets_file());
        let last = self.index_entry(DamageKind::OffsetIndex, last)?;
        let start = last.map_or(0, |entry| entry.position);
        if start >= size || last.is_none() && self.offsets.count() > 0 {
            return Ok(None);
        }
        let scan = Scan::small(self.log_file()?, start, size);
        let scan = match last {
            Some(entry) => self.verify_index_entry(scan, entry)?,
            None => Some(scan),
        };
        let Some(mut scan) = scan else {
            return Ok(None);
        };
        let mut next = self.base;
        let mut end = start;
        loop {
            match scan.step()? {
                scan::Step::Batch(batch) => {
                    next = batch.last_offset + 1;
                    end = batch.end();
                }
                scan::Step::End => {
                    let is_valid = end == size && self.relative(next - 1).is_some();
                    return Ok(is_valid.then_some(next));
                }
                scan::Step::Corrupt => return Ok(None),
            }
        }
    }

    pub(crate) fn set_next_offset(&self, next: Offset) {
        self.set_end(next, self.size());
    }

    /// The time of the last write to the log file.
    pub(crate) fn written_at(&self) -> io::Result<Timestamp> {
        let stat = self.stat(FileKind::Log)?;
        Ok(stat.map_or(Timestamp::NONE, |stat| stat.modified))
    }

    /// Scans the batches that can hold the first record with at least this timestamp and at least the offset `from`.
    pub(crate) fn scan_for_timestamp(
        &self,
        timestamp: Timestamp,
        from: Offset,
    ) -> io::Result<Scan<SmallWindow>> {
        if self.date_check().is_index_suspect {
            return self.scan_from(from);
        }
        let times = self.loaded_times()?;
        let entry = times.floor(timestamp, || self.times_file());
        let entry = self.index_entry(DamageKind::TimeIndex, entry)?;
        drop(times);
        let near = entry.map_or(self.base, |entry| entry.offset(self.base));
        self.scan_from(near.max(from))
    }

    /// Scans the file from a batch shortly before `offset`.
    pub(crate) fn scan_from(&self, offset: Offset) -> io::Result<Scan<SmallWindow>> {
        self.scan_near(offset, self.size())
    }

    /// Whether damaged headers keep a search that begins near `from` from reaching the batch of `offset` or the end of the
    /// file. A wrong length looks like the end of the file to [`Segment::find`], and a wrong offset like a gap.
    pub(crate) fn hides(&self, from: Offset, offset: Offset) -> io::Result<bool> {
        let size = self.size();
        let mut scan = self.scan_near(from, size)?;
        let mut next = self.base;
        let is_hidden = loop {
            match scan.step()? {
                scan::Step::Batch(batch) if batch.last_offset < next => break true,
                scan::Step::Batch(batch) if batch.last_offset >= offset => break false,
                scan::Step::Batch(batch) => next = batch.last_offset + 1,
                scan::Step::End | scan::Step::Corrupt => break scan.position() < size,
            }
        };
        if is_hidden {
            self.suspect();
        }
        Ok(is_hidden)
    }

    /// The last batch that ends below `offset`, and before any invalid bytes.
    pub(crate) fn batch_before(&self, offset: Offset) -> io::Result<Option<scan::BatchView>> {
        if offset <= self.base {
            return Ok(None);
        }

        let mut scan = self.scan_from(offset - 1)?;
        let mut found = None;
        while let scan::Step::Batch(batch) = scan.step()?
            && batch.last_offset < offset
        {
            found = Some(batch);
        }
        Ok(found)
    }

    /// Scans the file from a batch shortly before `offset` up to the position `end`, with large reads.
    pub(crate) fn bulk_scan_from(&self, offset: Offset, end: u32) -> io::Result<Scan<Vec<u8>>> {
        let start = self.scan_near(offset, end)?.position();
        Ok(Scan::large(self.log_file()?, start, end))
    }

    /// An offset that is certainly not below the end of a slice that ends at `position`.
    pub(crate) fn upper_bound_at(&self, position: u64) -> io::Result<Option<Offset>> {
        let entry = self
            .offsets
            .first_at_position(position, || self.offsets_file());
        let entry = self.index_entry(DamageKind::OffsetIndex, entry)?;
        Ok(entry.map(|entry| entry.offset(self.base)))
    }

    /// The aborted transactions whose markers are in this segment.
    pub(crate) fn aborted_txns(&self) -> io::Result<Vec<AbortedTxn>> {
        let length = self.txns_len.load(Ordering::Acquire) as usize;
        if length < TXN_ENTRY_BYTES {
            return Ok(Vec::new());
        }
        let mut bytes = vec![0; length];
        self.txns_file()?.read_exact_at(&mut bytes, 0)?;
        parse_txn_index(&bytes)
            .map_err(|malformed| io::Error::new(io::ErrorKind::InvalidData, malformed))
    }

    /// Opens the files that a truncation needs, and keeps them open while the result exists.
    pub(crate) fn hold_files(&self) -> io::Result<[Arc<dyn File>; 3]> {
        Ok([self.log_file()?, self.offsets_file()?, self.times_file()?])
    }

    fn cached_files(&self) -> [&CachedFile; 4] {
        FileKind::OF_SEGMENT.map(|kind| self.cached_file(kind))
    }

    /// Closes durable files that were not used since the last call.
    pub(crate) fn close_idle_files(&self) {
        self.cached_files()
            .into_iter()
            .for_each(CachedFile::close_if_idle);
    }

    pub(crate) fn close_files(&self) {
        self.cached_files().into_iter().for_each(CachedFile::close);
    }

    /// Makes the batches and the size of the log file durable.
    pub(crate) fn sync_log(&self) -> io::Result<()> {
        let files = self.env.disk.open_files();
        self.log.sync(files, || self.open(FileKind::Log))
    }

    /// Makes the whole segment durable. The indexes are included only after the segment was closed.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let files = self.env.disk.open_files();
        let mut kinds = FileKind::OF_SEGMENT.into_iter();
        kinds.try_for_each(|kind| self.cached_file(kind).sync(files, || self.open(kind)))
    }

    pub(crate) fn is_log_synced(&self) -> bool {
        self.log.is_synced()
    }

    /// Closes the files that are durable, since a closed segment is seldom read.
    pub(crate) fn close_synced_files(&self) {
        self.cached_files()
            .into_iter()
            .for_each(CachedFile::close_if_synced);
    }

    pub(crate) fn check_syncs(&self) -> io::Result<()> {
        let mut files = self.cached_files().into_iter();
        files.try_for_each(CachedFile::check_syncs)
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.cached_files().into_iter().all(CachedFile::is_synced)
    }
}

/// Renames these files of a segment to `.deleted`, and returns their new names. [`remove_files`] removes them later.
pub(crate) fn rename_to_deleted(
    env: &Env,
    base: Offset,
    kinds: &[FileKind],
) -> io::Result<Vec<PathBuf>> {
    let mut renamed = Vec::new();
    for kind in kinds {
        let path = kind.path(&env.dir(), base);
        renamed.extend(rename_file_to_deleted(&*env.disk, &path)?);
    }
    Ok(renamed)
}

/// Returns the new name, or `None` if the file does not exist.
pub(crate) fn rename_file_to_deleted(disk: &dyn Disk, path: &Path) -> io::Result<Option<PathBuf>> {
    let target = deleted_name(path);
    match disk.rename(path, &target) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        renamed => renamed.map(|()| Some(target)),
    }
}

/// Removes the files from [`Log::take_due_deletions`](crate::Log::take_due_deletions). It needs no lock. A missing file
/// is no error, since the same offset may have been deleted twice.
pub fn remove_files(disk: &dyn Disk, paths: &[PathBuf]) -> io::Result<()> {
    for path in paths {
        match disk.remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

pub(crate) fn deleted_name(path: &Path) -> PathBuf {
    suffixed(path, DELETED)
}

pub(crate) fn suffixed(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_os_string();
    name.push(suffix);
    PathBuf::from(name)
}
