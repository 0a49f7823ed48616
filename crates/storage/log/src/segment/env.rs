//! The directory of a log, which its writer shares with threads that do not hold the partition's lock.
//!
//! Those threads can pause anywhere. Meanwhile the replica may be removed, and a new log may get its directory's name.
//! They therefore never keep a path, but use it under a lock that excludes a rename. A log that no longer belongs to a
//! replica is *discarded*. Its readers can finish in the renamed directory, but nothing creates or removes a file there,
//! because housekeeping or a final upload now owns it.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use milena_base::{Plant, planted};
use milena_disk::Disk;

use crate::error::Fault;

#[derive(Debug)]
pub(crate) struct Env {
    pub disk: Arc<dyn Disk>,
    dir: RwLock<Arc<Path>>,
    /// It is set under the write lock of `dir`.
    is_discarded: AtomicBool,
    /// Whether any segment has been suspect since the log was opened.
    pub was_suspected: AtomicBool,
}

impl Env {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path) -> Env {
        Env {
            disk,
            dir: RwLock::new(Arc::from(dir)),
            is_discarded: AtomicBool::new(false),
            was_suspected: AtomicBool::new(false),
        }
    }

    /// The current path of the partition's directory. Without the partition's lock, use it only in messages.
    pub(crate) fn dir(&self) -> Arc<Path> {
        Arc::clone(&self.dir.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Calls `body` while the directory cannot be renamed or discarded. `body` must not take that lock again.
    pub(crate) fn with_dir_locked<T>(&self, body: impl FnOnce(&Path) -> T) -> T {
        body(&self.dir.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Like [`Env::with_dir_locked`], for a `body` that creates or removes files. Fails with `NotFound` if the log is
    /// discarded.
    pub(crate) fn change_files<T>(
        &self,
        body: impl FnOnce(&Path) -> io::Result<T>,
    ) -> io::Result<T> {
        self.with_dir_locked(|dir| {
            if self.is_discarded() {
                return Err(io::Error::new(
                    io::ErrorKind::NotFound,
                    "the replica was removed",
                ));
            }
            body(dir)
        })
    }

    /// Renames the directory. The new name is durable after a sync of its parent.
    pub(crate) fn rename(&self, to: &Path) -> io::Result<()> {
        let mut dir = self.dir.write().unwrap_or_else(PoisonError::into_inner);
        self.disk.rename(&dir, to)?;
        *dir = Arc::from(to);
        Ok(())
    }

    /// Waits for the calls of [`Env::change_files`] that are in progress, and makes later ones fail.
    pub(crate) fn discard(&self) {
        let _dir = self.dir.write().unwrap_or_else(PoisonError::into_inner);
        self.is_discarded.store(true, Ordering::Release);
    }

    pub(crate) fn is_discarded(&self) -> bool {
        self.is_discarded.load(Ordering::Acquire)
    }

    pub(crate) fn fault(&self, source: io::Error) -> Fault {
        Fault {
            is_log_discarded: self.is_discarded(),
            ..Fault::new(&self.dir(), source)
        }
    }

    /// Makes new and removed names in a directory durable.
    pub(crate) fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        if planted(Plant::Kafka3968) {
            Ok(())
        } else {
            self.disk.sync_dir(dir)
        }
    }
}
