//! An in-memory disk that simulates real faults: loss of unsynced data, torn pages, lack of space, I/O errors, bit
//! flips, and a crash at any operation. All faults are determined by a seed and the sequence of calls.
//!
//! A test schedules a crash ([`SimDisk::crash_at`]) and runs until the first error. The machine then restarts with its
//! page cache ([`SimDisk::kill`]) or without it ([`SimDisk::power_cut`]). Old handles and locks become invalid.

mod content;
mod file;
mod state;
mod tree;

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use milena_base::Timestamp;

use crate::{DirEntry, DirLock, Disk, File, FileSystem, Op, OpenFiles, OpenMode, Space, Stat};
use content::SurvivalChance;
use file::{SimFile, SimFileSystem, SimLock};
use state::{Completion, MachineState, PlannedFault, with_context};

/// The space of a disk without a quota.
const SPACE_WITHOUT_QUOTA: u64 = 1 << 40;

/// The simulated disk. All clones are the same disk.
#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<MachineState>>,
    open_files: Arc<OpenFiles>,
}

/// Does not print the whole disk.
impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimDisk")
    }
}

impl SimDisk {
    /// An empty disk, which only has the directory `/`.
    pub fn new(seed: u64) -> SimDisk {
        SimDisk::of(MachineState::new(seed))
    }

    fn of(state: MachineState) -> SimDisk {
        SimDisk {
            state: Arc::new(Mutex::new(state)),
            open_files: Arc::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, MachineState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Copies the disk, including unsynced content, with another seed. This lets a test try many outcomes of one crash
    /// point. Handles and locks stay with the original.
    pub fn fork(&self, seed: u64) -> SimDisk {
        let mut state = self.state().clone();
        state.prng = milena_base::Prng::new(seed);
        state.restart();
        SimDisk::of(state)
    }

    /// Makes the next random outcomes independent of the earlier calls.
    pub fn reseed(&self, seed: u64) {
        self.state().prng = milena_base::Prng::new(seed);
    }

    /// Cuts the power. A random part of the unsynced pages, sizes and names survives, sometimes everything, sometimes
    /// nothing. Of a page, only some sectors may survive.
    pub fn power_cut(&self) {
        let mut state = self.state();
        let pages = SurvivalChance(state.prng.below(5));
        let entries = SurvivalChance(state.prng.below(5));
        state.power_cut(pages, entries);
    }

    /// Cuts the power. Only synced content survives.
    pub fn power_cut_losing_all(&self) {
        self.state().power_cut(SurvivalChance(0), SurvivalChance(0));
    }

    /// Kills the process. The page cache survives; handles and locks do not.
    pub fn kill(&self) {
        self.state().restart();
    }

    /// Crashes the machine at the `nth` mutation from now; 1 is the next one. That mutation is applied fully, partly,
    /// or not at all. Every later call fails until `kill` or `power_cut`. Read-only calls are not counted.
    pub fn crash_at(&self, nth: u64) {
        let mut state = self.state();
        state.crash_at = Some(state.mutations + nth);
    }

    /// Cancels a scheduled crash.
    pub fn disarm(&self) {
        self.state().crash_at = None;
    }

    /// The call at which the machine has stopped; `None` if it is running.
    pub fn crashed(&self) -> Option<String> {
        self.state().crashed.clone()
    }

    /// Number of changes so far, over all restarts.
    pub fn mutations(&self) -> u64 {
        self.state().mutations
    }

    /// A digest of all changes and written bytes.
    pub fn digest(&self) -> u64 {
        self.state().digest.value()
    }

    /// Number of calls of one operation.
    pub fn calls(&self, op: Op) -> u64 {
        self.state().calls.get(&op).copied().unwrap_or(0)
    }

    /// Makes the next call of `op` fail. A failed write stores part of its bytes. A failed sync stores nothing, and
    /// later syncs skip its pages, as on Linux.
    pub fn fail_next(&self, op: Op, kind: ErrorKind) {
        self.fail(op, "", kind, 1);
    }

    /// Makes the next `times` calls of `op` fail on paths that contain `path_part`. With `u32::MAX`, they fail until
    /// `heal`.
    pub fn fail(&self, op: Op, path_part: &str, kind: ErrorKind, times: u32) {
        let path_part = path_part.to_string();
        self.state().faults.push(PlannedFault {
            op,
            path_part,
            kind,
            times,
        });
    }

    /// Clears all faults.
    pub fn heal(&self) {
        let mut state = self.state();
        state.faults.clear();
        state.sync_lies = false;
    }

    /// Limits the size of all files together, in whole pages. A write beyond the limit stores what fits, and fails with
    /// `StorageFull`.
    pub fn set_quota(&self, bytes: Option<u64>) {
        self.state().quota = bytes;
    }

    /// From now on, a sync of a file reports success but stores nothing.
    pub fn lie_about_sync(&self) {
        self.state().sync_lies = true;
    }

    /// From now on, every read needs the device, so it fails within [`crate::without_blocking`].
    pub fn disable_read_cache(&self) {
        self.state().is_cold = true;
    }

    /// Sets the clock of the disk, for modification times.
    pub fn set_now(&self, now: Timestamp) {
        self.state().now = now;
    }

    /// Changes one bit of a stored file, if the file is large enough.
    pub fn flip_bit(&self, path: &Path, position: u64, bit: u8) -> io::Result<()> {
        let mut state = self.state();
        let id = state.tree.find(path)?;
        state.tree.file_mut(id)?.flip_bit(position, bit);
        Ok(())
    }

    /// All files in a directory, with their relative path and their current content.
    pub fn files(&self, dir: &Path) -> BTreeMap<String, Vec<u8>> {
        let state = self.state();
        let mut files = BTreeMap::new();
        if let Ok(id) = state.tree.find(dir) {
            state.tree.files(id, "", &mut files);
        }
        files
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let mut state = self.state();
        let (id, boot) = open_node(&mut state, path, mode).map_err(with_context(Op::Open, path))?;
        *state.open.entry(id).or_default() += 1;
        drop(state);
        Ok(Arc::new(SimFile {
            state: self.state.clone(),
            id,
            boot,
            writable: mode != OpenMode::Read,
            path: path.to_path_buf(),
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let renamed = self
            .state()
            .mutate_atomically(Op::Rename, from, |state| state.tree.rename(from, to));
        renamed.map_err(with_context(Op::Rename, from))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        let removed = state.mutate_atomically(Op::RemoveFile, path, |state| {
            let id = state.tree.find(path)?;
            state.tree.file(id)?;
            state.tree.unlink(path)
        });
        removed.map_err(with_context(Op::RemoveFile, path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        remove_tree(&mut self.state(), path).map_err(with_context(Op::RemoveDir, path))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        make_dirs(&mut self.state(), path).map_err(with_context(Op::CreateDir, path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        let synced = state.mutate_atomically(Op::SyncDir, path, |state| state.tree.sync_dir(path));
        synced.map_err(with_context(Op::SyncDir, path))
    }

    fn file_system(&self, path: &Path) -> io::Result<Option<Arc<dyn FileSystem>>> {
        let mut state = self.state();
        let checked = state.begin_read(Op::Open, path);
        checked
            .and_then(|()| state.tree.find(path))
            .map_err(with_context(Op::Open, path))?;
        Ok(Some(Arc::new(SimFileSystem {
            boot: state.boot,
            failures: state.failures,
            state: self.state.clone(),
            path: path.to_path_buf(),
        })))
    }

    fn open_files(&self) -> &OpenFiles {
        &self.open_files
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut state = self.state();
        let checked = state.begin_read(Op::List, path);
        checked
            .and_then(|()| state.tree.list(path))
            .map_err(with_context(Op::List, path))
    }

    fn stat(&self, path: &Path) -> io::Result<Option<Stat>> {
        let mut state = self.state();
        state
            .begin_read(Op::Stat, path)
            .map_err(with_context(Op::Stat, path))?;
        let id = match state.tree.find(path) {
            Ok(id) => id,
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(with_context(Op::Stat, path)(e)),
        };
        let file = state.tree.file(id).ok();
        Ok(Some(Stat {
            is_dir: file.is_none(),
            len: file.map_or(0, |file| file.current.len),
            modified: file.map_or(state.now, |file| file.modified),
        }))
    }

    fn set_read_only(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        let result = state.mutate_atomically(Op::SetReadOnly, path, |state| {
            let id = state.tree.find(path)?;
            state.tree.file_mut(id)?.read_only = true;
            Ok(())
        });
        result.map_err(with_context(Op::SetReadOnly, path))
    }

    /// The simulated machine has only one user.
    fn make_private(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn set_modified(&self, path: &Path, time: Timestamp) -> io::Result<()> {
        let mut state = self.state();
        let result = state.mutate_atomically(Op::SetModified, path, |state| {
            let id = state.tree.find(path)?;
            state.tree.file_mut(id)?.modified = time;
            Ok(())
        });
        result.map_err(with_context(Op::SetModified, path))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let mut state = self.state();
        let checked = state.begin_read(Op::Space, path);
        checked
            .and_then(|()| state.tree.find(path))
            .map_err(with_context(Op::Space, path))?;
        let total = state.quota.unwrap_or(SPACE_WITHOUT_QUOTA);
        let used = state.tree.used(&state.open_nodes());
        let free = total.saturating_sub(used);
        Ok(Space { total, free })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        let mut state = self.state();
        let id = lock_node(&mut state, path).map_err(with_context(Op::Lock, path))?;
        let boot = state.boot;
        drop(state);
        let state = self.state.clone();
        Ok(Box::new(SimLock { state, id, boot }))
    }
}

fn open_node(state: &mut MachineState, path: &Path, mode: OpenMode) -> io::Result<(u64, u64)> {
    let boot = state.boot;
    match (state.tree.find(path), mode) {
        (Ok(_), OpenMode::CreateNew) => {
            state.begin_read(Op::Open, path)?;
            Err(ErrorKind::AlreadyExists.into())
        }
        (Ok(id), _) => {
            state.begin_read(Op::Open, path)?;
            let read_only = state.tree.file(id)?.read_only;
            if read_only && mode != OpenMode::Read {
                Err(ErrorKind::PermissionDenied.into())
            } else {
                Ok((id, boot))
            }
        }
        (Err(e), OpenMode::Create | OpenMode::CreateNew) if e.kind() == ErrorKind::NotFound => {
            let mut created = None;
            state.mutate_atomically(Op::Open, path, |state| {
                created = Some(state.tree.add_file(path, state.now)?);
                Ok(())
            })?;
            created
                .map(|id| (id, boot))
                .ok_or_else(state::stopped_error)
        }
        (Err(e), _) => {
            state.begin_read(Op::Open, path)?;
            Err(e)
        }
    }
}

fn make_dirs(state: &mut MachineState, path: &Path) -> io::Result<()> {
    match state.tree.find(path) {
        Ok(id) if state.tree.is_dir(id) => return state.begin_read(Op::CreateDir, path),
        Ok(_) => return Err(ErrorKind::AlreadyExists.into()),
        Err(_) => {}
    }
    if let Some(parent) = path.parent() {
        make_dirs(state, parent)?;
    }
    state.mutate_atomically(Op::CreateDir, path, |state| {
        state.tree.add_dir(path).map(|_| ())
    })
}

/// Removes the entries one by one, so the machine can stop between any two.
fn remove_tree(state: &mut MachineState, path: &Path) -> io::Result<()> {
    for entry in state.tree.list(path)? {
        let path = path.join(&entry.name);
        if entry.is_dir {
            remove_tree(state, &path)?
        } else {
            state.mutate_atomically(Op::RemoveDir, &path, |state| state.tree.unlink(&path))?
        }
    }
    state.mutate_atomically(Op::RemoveDir, path, |state| state.tree.unlink(path))
}

fn lock_node(state: &mut MachineState, path: &Path) -> io::Result<u64> {
    let id = match state.tree.find(path) {
        Ok(id) => {
            state.begin_read(Op::Lock, path)?;
            id
        }
        Err(_) => {
            let result = state.begin_mutation(Op::Lock, path)?;
            if let (Completion::Nothing | Completion::Part, Some(error)) =
                (result.completion, result.error)
            {
                return Err(error);
            }
            state.tree.add_file(path, state.now)?
        }
    };
    state.tree.file(id)?;
    if state.locked.insert(id) {
        Ok(id)
    } else {
        Err(ErrorKind::WouldBlock.into())
    }
}
