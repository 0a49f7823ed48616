//! Open files and locks of the simulated disk.

use std::fmt;
use std::io::{self, ErrorKind};
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::state::{Completion, MachineState, stopped_error, with_context};
use crate::{Advice, DirLock, File, FileSystem, Op};

/// After this many calls, on average, the kernel writes some pages to the disk without a sync.
const WRITE_BACK_ONE_IN: u64 = 16;

pub(super) struct SimFile {
    pub state: Arc<Mutex<MachineState>>,
    pub id: u64,
    pub boot: u64,
    pub writable: bool,
    pub path: PathBuf,
}

/// Does not print the whole disk.
impl fmt::Debug for SimFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimFile({}, boot {})", self.path.display(), self.boot)
    }
}

impl SimFile {
    fn state(&self) -> io::Result<MutexGuard<'_, MachineState>> {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.boot == self.boot {
            Ok(state)
        } else {
            Err(stopped_error())
        }
    }

    fn state_for_writing(&self) -> io::Result<MutexGuard<'_, MachineState>> {
        if self.writable {
            self.state()
        } else {
            Err(ErrorKind::PermissionDenied.into())
        }
    }

    fn read(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let mut state = self.state()?;
        if state.is_cold {
            crate::blocking::check_may_block()?;
        }
        state.begin_read(Op::Read, &self.path)?;
        Ok(state.tree.file(self.id)?.current.read(buf, position))
    }

    fn write(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        let mut state = self.state_for_writing()?;
        let result = state.begin_mutation(Op::Write, &self.path)?;
        state.digest.word(position);
        state.digest.bytes(bytes);
        let length = match result.completion {
            Completion::Nothing => 0,
            Completion::Part => state.prng.below(bytes.len() as u64 + 1),
            Completion::All => bytes.len() as u64,
        };
        let fits = state.bytes_that_fit(self.id, position, length)?;
        let now = state.now;
        let mut prng = state.prng.fork();
        let file = state.tree.file_mut(self.id)?;
        file.write(&bytes[..fits as usize], position);
        file.modified = now;
        if prng.chance(1, WRITE_BACK_ONE_IN) {
            file.write_back_some(&mut prng);
        }
        match result.error {
            Some(error) => Err(error),
            None if fits < length => Err(ErrorKind::StorageFull.into()),
            None => Ok(()),
        }
    }

    fn resize(&self, len: u64) -> io::Result<()> {
        let mut state = self.state_for_writing()?;
        state.digest.word(len);
        state.mutate_atomically(Op::SetLen, &self.path, |state| {
            let now = state.now;
            let mut prng = state.prng.fork();
            let file = state.tree.file_mut(self.id)?;
            file.set_len(len);
            file.modified = now;
            if prng.chance(1, WRITE_BACK_ONE_IN) {
                file.write_back_some(&mut prng);
            }
            Ok(())
        })
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.state()?;
        let result = state.begin_mutation(Op::Sync, &self.path)?;
        let lies = state.sync_lies;
        let mut prng = state.prng.fork();
        let stopped = state.crashed.is_some();
        state.failures += u64::from(result.completion == Completion::Part);
        let file = state.tree.file_mut(self.id)?;
        match result.completion {
            _ if lies => {}
            Completion::All => file.sync(),
            Completion::Part if stopped => file.write_back_some(&mut prng),
            Completion::Part => file.fail_sync(),
            Completion::Nothing => {}
        }
        result.error.map_or(Ok(()), Err)
    }

    fn length(&self) -> io::Result<u64> {
        let mut state = self.state()?;
        state.begin_read(Op::Len, &self.path)?;
        Ok(state.tree.file(self.id)?.current.len)
    }
}

impl File for SimFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.read(buf, position)
            .map_err(with_context(Op::Read, &self.path))
    }

    fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()> {
        if self.read_at(buf, position)? == buf.len() {
            Ok(())
        } else {
            Err(with_context(Op::Read, &self.path)(
                ErrorKind::UnexpectedEof.into(),
            ))
        }
    }

    fn write_all_at(&self, parts: &[&[u8]], position: u64) -> io::Result<()> {
        self.write(&parts.concat(), position)
            .map_err(with_context(Op::Write, &self.path))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.resize(len)
            .map_err(with_context(Op::SetLen, &self.path))
    }

    fn len(&self) -> io::Result<u64> {
        self.length().map_err(with_context(Op::Len, &self.path))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.sync_all()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync().map_err(with_context(Op::Sync, &self.path))
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn is_cached(&self, _position: u64, _len: u64) -> bool {
        true
    }

    fn advise(&self, _position: u64, _len: u64, _advice: Advice) {}
}

impl Drop for SimFile {
    fn drop(&mut self) {
        if let Ok(mut state) = self.state() {
            state.close(self.id);
        }
    }
}

/// The file system of the simulated disk.
pub(super) struct SimFileSystem {
    pub state: Arc<Mutex<MachineState>>,
    pub boot: u64,
    /// Number of failed syncs when this value was created.
    pub failures: u64,
    pub path: PathBuf,
}

impl fmt::Debug for SimFileSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimSystem({}, boot {})", self.path.display(), self.boot)
    }
}

impl SimFileSystem {
    fn sync_all(&self) -> io::Result<()> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.boot != self.boot {
            return Err(stopped_error());
        }
        let result = state.begin_mutation(Op::SyncAll, &self.path)?;
        let lies = state.sync_lies;
        let stopped = state.crashed.is_some();
        match result.completion {
            _ if lies => {}
            Completion::All => state.tree.sync_all(),
            Completion::Part if !stopped => state.tree.fail_sync_all(),
            // The next power cut decides what was written.
            Completion::Part | Completion::Nothing => {}
        }
        match result.error {
            None if state.failures > self.failures => Err(io::Error::other("a write had failed")),
            None => Ok(()),
            Some(error) => Err(error),
        }
    }
}

impl FileSystem for SimFileSystem {
    fn sync(&self) -> io::Result<()> {
        self.sync_all()
            .map_err(with_context(Op::SyncAll, &self.path))
    }
}

#[derive(Debug)]
pub(super) struct SimLock {
    pub state: Arc<Mutex<MachineState>>,
    pub id: u64,
    pub boot: u64,
}

impl DirLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.boot == self.boot {
            state.locked.remove(&self.id);
        }
    }
}
