//! Files that are opened on demand and closed when file descriptors run short. A process's descriptor limit covers both
//! files and connections.
//!
//! A file with unsynced bytes is synced before it is closed, because the operating system reports a failed writeback
//! only to processes that have the file open. A thread that opens a file therefore closes only durable ones, and leaves
//! the others to a background thread. It syncs one itself only if that thread has fallen far behind.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::{fmt, io};

use milena_base::{Plant, planted};

use crate::File;

/// The open files of the operating system's disk. All nodes in one process share them.
pub(crate) static PROCESS_OPEN_FILES: LazyLock<OpenFiles> = LazyLock::new(OpenFiles::default);

/// The files that the logs of this process keep open. There is no limit until one is set.
pub fn process_open_files() -> &'static OpenFiles {
    &PROCESS_OPEN_FILES
}

/// How many files may stay open between two calls. Files in use are never closed, so there must be a reserve beyond it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileLimits {
    /// The descriptors that files share with connections. Beyond that, files that were not used lately are closed.
    pub shared: usize,
    /// The files that stay open however many connections there are.
    pub guaranteed: usize,
    /// How many more files may wait for the background thread.
    pub backlog: usize,
}

/// Makes another thread call [`OpenFiles::close_excess`].
pub type WakeCloser = Box<dyn Fn() + Send + Sync>;

/// Opening a file examines at most this many others, so that a request that keeps thousands in use takes linear time.
const EVICTION_ATTEMPTS_MAX: usize = 32;

/// Lists shorter than this are not purged of dropped files.
const PURGE_LEN_MIN: usize = 64;

/// The files of a disk that are kept open.
#[derive(Default)]
pub struct OpenFiles {
    limits: OnceLock<(FileLimits, WakeCloser)>,
    connections: AtomicUsize,
    open: Arc<AtomicUsize>,
    /// The files that can be closed, in eviction order. Empty if there is no limit.
    slots: Mutex<VecDeque<Weak<Slot>>>,
    /// The length of `slots` at which dropped files are removed from it.
    purge_len: AtomicUsize,
}

impl fmt::Debug for OpenFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} open files", self.count())
    }
}

impl OpenFiles {
    /// Call this before the first log is opened. Only the first call applies.
    pub fn set_limits(&self, limits: FileLimits, wake_closer: WakeCloser) {
        self.limits.get_or_init(|| (limits, wake_closer));
    }

    /// Counts a connection, for which files make room.
    pub fn add_connection(&self) {
        self.connections.fetch_add(1, Ordering::Relaxed);
        if let Some((limits, wake_closer)) = self.limits.get()
            && self.count() > self.max(limits)
        {
            wake_closer();
        }
    }

    pub fn remove_connection(&self) {
        self.connections.fetch_sub(1, Ordering::Relaxed);
    }

    fn max(&self, limits: &FileLimits) -> usize {
        let connections = self.connections.load(Ordering::Relaxed);
        limits
            .shared
            .saturating_sub(connections)
            .max(limits.guaranteed)
    }

    /// Whether files have taken all descriptors outside the reserve. A caller that collects open files, such as a fetch,
    /// should then stop. It thus opens no file, which would evict others, so this wakes the background thread instead.
    pub fn is_exhausted(&self) -> bool {
        let Some((limits, wake_closer)) = self.limits.get() else {
            return false;
        };
        let total = limits.shared.saturating_add(limits.guaranteed);
        let used = self.count() + self.connections.load(Ordering::Relaxed);
        let is_exhausted = used >= total.saturating_add(limits.backlog);
        if is_exhausted {
            wake_closer();
        }
        is_exhausted
    }

    /// Number of open files.
    pub fn count(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    fn slots(&self) -> MutexGuard<'_, VecDeque<Weak<Slot>>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Syncs and closes files until one more can be opened. This waits for the disk.
    pub fn close_excess(&self) {
        if let Some((limits, _)) = self.limits.get() {
            self.evict(|| self.max(limits), usize::MAX, Dirty::Sync);
        }
    }

    /// Closes files so that one more can be opened. Files in use stay open, so the limit may be exceeded temporarily.
    fn evict_if_full(&self) {
        let Some((limits, wake_closer)) = self.limits.get() else {
            return;
        };
        let max = self.max(limits);
        if !self.evict(|| max, EVICTION_ATTEMPTS_MAX, Dirty::Keep) {
            wake_closer();
            let max = max.saturating_add(limits.backlog);
            self.evict(|| max, EVICTION_ATTEMPTS_MAX, Dirty::Sync);
        }
    }

    /// Returns whether fewer than `max` files are open afterwards.
    fn evict(&self, max: impl Fn() -> usize, attempts_max: usize, dirty: Dirty) -> bool {
        let has_room = || self.count() < max();
        if has_room() {
            return true;
        }
        // Second-chance eviction: the first pass only clears a file's used flag.
        let attempts = attempts_max.min(2 * self.slots().len());
        for _ in 0..attempts {
            let Some(slot) = self.slots().pop_front() else {
                break;
            };
            if slot
                .upgrade()
                .is_some_and(|slot| !slot.close_if_unused(dirty))
            {
                self.slots().push_back(slot);
            }
            if has_room() {
                return true;
            }
        }
        false
    }

    fn register(&self, slot: &Arc<Slot>) {
        if self.limits.get().is_none() {
            return;
        }
        let mut slots = self.slots();
        // A weak reference keeps the memory of a dropped file allocated. Purging only after the list has doubled keeps
        // the cost per file constant.
        if slots.len() >= self.purge_len.load(Ordering::Relaxed) {
            slots.retain(|slot| slot.strong_count() > 0);
            let purge_len = PURGE_LEN_MIN.max(2 * slots.len());
            slots.shrink_to(purge_len);
            self.purge_len.store(purge_len, Ordering::Relaxed);
        }
        slots.push_back(Arc::downgrade(slot));
    }
}

/// What an eviction does with a file that has unsynced bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Dirty {
    Keep,
    Sync,
}

/// An open file. It counts against the limit until it is dropped.
#[derive(Debug)]
struct OpenFile {
    file: Arc<dyn File>,
    count: Arc<AtomicUsize>,
}

impl OpenFile {
    fn new(file: Arc<dyn File>, files: &OpenFiles) -> OpenFile {
        files.open.fetch_add(1, Ordering::Relaxed);
        OpenFile {
            file,
            count: Arc::clone(&files.open),
        }
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        self.count.fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
struct Slot {
    state: Mutex<State>,
    /// Number of finished writes.
    written: AtomicU64,
    /// Held during a sync. The kernel reports a failed write to only one of two concurrent syncs of a descriptor.
    sync_lock: Mutex<()>,
    /// Held while the file is opened, which may wait for the device. Threads that must not wait take only `state`.
    open_lock: Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    open: Option<OpenFile>,
    used: bool,
    /// Whether the file must stay open for its readers, because its name now refers to another file.
    pinned: bool,
    is_registered: bool,
    /// Number of writes that are durable.
    synced: u64,
    /// The error of a sync that no caller waited for. It is kept because the next sync would not report it again.
    failure: Option<String>,
}

impl State {
    fn check(&self) -> io::Result<()> {
        match &self.failure {
            Some(reason) => Err(io::Error::other(format!(
                "an earlier sync failed: {reason}"
            ))),
            None => Ok(()),
        }
    }
}

impl Slot {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_opening(&self) -> MutexGuard<'_, ()> {
        self.open_lock
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn use_if_open(&self) -> io::Result<Option<Arc<dyn File>>> {
        let mut state = self.state();
        state.check()?;
        state.used = true;
        Ok(state.open.as_ref().map(|open| Arc::clone(&open.file)))
    }

    fn written(&self) -> u64 {
        self.written.load(Ordering::Acquire)
    }

    /// Closes the file, unless it is in use, or was used since the last check. Returns whether it was closed.
    fn close_if_unused(&self, dirty: Dirty) -> bool {
        let Ok(mut state) = self.state.try_lock() else {
            return false;
        };
        let was_used = std::mem::take(&mut state.used);
        let Some(open) = &state.open else {
            state.is_registered = false;
            return true;
        };
        let in_use = Arc::strong_count(&open.file) > 1;
        if was_used || in_use || state.pinned || state.failure.is_some() {
            return false;
        }
        if self.written() > state.synced {
            if dirty == Dirty::Keep {
                return false;
            }
            let file = Arc::clone(&open.file);
            drop(state);
            let synced = self.sync(&*file);
            drop(file);
            state = self.state();
            let in_use = |open: &OpenFile| Arc::strong_count(&open.file) > 1;
            let is_used = state.used || state.open.as_ref().is_some_and(in_use);
            if synced.is_err() || is_used || self.written() > state.synced {
                return false;
            }
        }
        state.open = None;
        state.is_registered = false;
        true
    }

    /// Syncs all writes up to now.
    fn sync(&self, file: &dyn File) -> io::Result<()> {
        let sync_guard = self.sync_lock.lock();
        let _sync_guard = sync_guard.unwrap_or_else(PoisonError::into_inner);
        self.state().check()?;
        let written = self.written();
        let synced = file.sync_data();
        let mut state = self.state();
        match &synced {
            Ok(()) => state.synced = state.synced.max(written),
            Err(_) if planted(Plant::Kafka10778) => {}
            Err(error) => state.failure = Some(error.to_string()),
        }
        synced
    }
}

/// A file that is opened on demand and closed when descriptors run short. The caller passes a function that opens it,
/// because its name may change.
#[derive(Debug, Default)]
pub struct CachedFile {
    slot: OnceLock<Arc<Slot>>,
}

impl CachedFile {
    fn slot(&self) -> &Arc<Slot> {
        self.slot.get_or_init(Arc::default)
    }

    /// The open file. If it is closed, `open` opens it.
    pub fn get(
        &self,
        files: &OpenFiles,
        open: impl FnOnce() -> io::Result<Arc<dyn File>>,
    ) -> io::Result<Arc<dyn File>> {
        let slot = self.slot();
        if let Some(file) = slot.use_if_open()? {
            return Ok(file);
        }
        // An eviction may sync another file.
        crate::blocking::check_may_block()?;
        files.evict_if_full();
        let _opening = slot.lock_opening();
        if let Some(file) = slot.use_if_open()? {
            return Ok(file);
        }
        let file = open()?;
        let mut state = slot.state();
        state.open = Some(OpenFile::new(Arc::clone(&file), files));
        if !std::mem::replace(&mut state.is_registered, true) {
            files.register(slot);
        }
        Ok(file)
    }

    /// Like [`CachedFile::get`]. From now on, the file stays open while this value exists.
    pub fn pin(
        &self,
        files: &OpenFiles,
        open: impl FnOnce() -> io::Result<Arc<dyn File>>,
    ) -> io::Result<()> {
        let file = self.get(files, open)?;
        let _opening = self.slot().lock_opening();
        let mut state = self.slot().state();
        state.pinned = true;
        if state.open.is_none() {
            state.open = Some(OpenFile::new(file, files));
        }
        Ok(())
    }

    /// Marks the file as modified. Call this before the file is released.
    pub fn mark_written(&self) {
        self.slot().written.fetch_add(1, Ordering::AcqRel);
    }

    /// Syncs the file, unless everything is durable.
    pub fn sync(
        &self,
        files: &OpenFiles,
        open: impl FnOnce() -> io::Result<Arc<dyn File>>,
    ) -> io::Result<()> {
        let Some(slot) = self.slot.get() else {
            return Ok(());
        };
        let state = slot.state();
        state.check()?;
        if slot.written() == state.synced {
            return Ok(());
        }
        drop(state);
        let file = self.get(files, open)?;
        slot.sync(&*file)
    }

    /// Fails if a sync has failed, also one in the background.
    pub fn check_syncs(&self) -> io::Result<()> {
        self.slot.get().map_or(Ok(()), |slot| slot.state().check())
    }

    /// Whether all writes are durable.
    pub fn is_synced(&self) -> bool {
        let is_synced = |slot: &Arc<Slot>| slot.written() == slot.state().synced;
        self.slot.get().is_none_or(is_synced)
    }

    /// Closes the file, if it was not used since the last call and is durable.
    pub fn close_if_idle(&self) {
        if let Some(slot) = self.slot.get()
            && !std::mem::take(&mut slot.state().used)
        {
            self.close_if_synced();
        }
    }

    /// Closes the file if it is durable.
    pub fn close_if_synced(&self) {
        if self.is_synced() {
            self.close();
        }
    }

    pub fn close(&self) {
        if let Some(slot) = self.slot.get() {
            let _opening = slot.lock_opening();
            let mut state = slot.state();
            if !state.pinned {
                state.open = None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::{Disk, OpenMode, SimDisk};

    #[test]
    fn a_thread_that_may_not_block_does_not_wait_for_an_open_in_progress() {
        let disk = SimDisk::new(1);
        let files = OpenFiles::default();
        let cached = CachedFile::default();
        let open = || disk.open(Path::new("/f"), OpenMode::Create);
        let slow_open = || {
            assert!(cached.slot().state.try_lock().is_ok());
            assert!(crate::without_blocking(|| cached.get(&files, open)).is_none());
            open()
        };
        cached.get(&files, slow_open).unwrap();
        assert!(crate::without_blocking(|| cached.get(&files, open)).is_some());
    }

    #[test]
    fn opening_a_file_examines_few_of_those_in_use() {
        let disk = SimDisk::new(1);
        let files = OpenFiles::default();
        let limits = FileLimits {
            shared: 1000,
            guaranteed: 0,
            backlog: 0,
        };
        files.set_limits(limits, Box::new(|| ()));
        let open = |_| {
            let cached = CachedFile::default();
            let file = cached.get(&files, || disk.open(Path::new("/f"), OpenMode::Create));
            (cached, file.unwrap())
        };
        let in_use = Vec::from_iter((0..1000).map(open));
        in_use
            .iter()
            .for_each(|(it, _)| it.slot().state().used = true);
        assert!(files.is_exhausted());
        let _last = open(0);
        let examined = in_use.iter().filter(|(it, _)| !it.slot().state().used);
        assert_eq!(examined.count(), 2 * EVICTION_ATTEMPTS_MAX);
    }

    #[test]
    fn dropped_files_leave_the_list_and_others_can_still_be_closed() {
        let disk = SimDisk::new(1);
        let files = OpenFiles::default();
        let limits = FileLimits {
            shared: 1000,
            guaranteed: 1,
            backlog: 0,
        };
        files.set_limits(limits, Box::new(|| ()));
        let open = || {
            let cached = CachedFile::default();
            let file = cached.get(&files, || disk.open(Path::new("/f"), OpenMode::Create));
            file.unwrap();
            cached
        };
        let _alive: Vec<CachedFile> = (0..10).map(|_| open()).collect();
        for _ in 0..10_000 {
            drop(open());
            assert!(files.slots().len() <= PURGE_LEN_MIN);
        }
        assert_eq!(files.count(), 10);
        assert!(!files.is_exhausted());
        (0..1000).for_each(|_| files.add_connection());
        files.close_excess();
        let _last = open();
        assert_eq!(files.count(), 1);
    }
}
