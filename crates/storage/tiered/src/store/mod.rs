//! The ports through which tiered storage reaches an object store, timers and randomness.

mod instrumented;
mod selection;
mod sim_runtime;
mod sim_store;

use std::fmt;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
pub use futures_util::future::BoxFuture;
use milena_base::Now;
use milena_disk::FileSlice;

pub use instrumented::{Failure, Operation, OperationCounts, StoreStatus, WatchedStore};
pub use selection::Selection;
pub use sim_runtime::SimRuntime;
pub use sim_store::{SimCounts, SimFaults, SimStore};

/// The directory of backups, below the key prefix. Its objects contain secrets.
pub const BACKUP_DIRECTORY: &str = "milena-backup/";
/// The directory of the backups of logs that are neither compacted nor tiered.
pub const STREAMS_DIRECTORY: &str = "milena-streams/";

pub fn is_backup_key(key: &str) -> bool {
    key.contains(BACKUP_DIRECTORY) || key.contains(STREAMS_DIRECTORY)
}

/// Why a request to the object store failed. Messages never contain credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("the object {0} does not exist")]
    NotFound(String),
    /// A retry cannot help: the bucket, the credentials or the permissions are wrong.
    #[error("{0}")]
    Refused(String),
    /// The store is unreachable, slow or overloaded. The request may have taken effect.
    #[error("{0}")]
    Unavailable(String),
}

impl StoreError {
    /// The error of [`Store::get`] for an object that exceeds its limit.
    pub fn too_large(key: &str, bytes_max: u64) -> StoreError {
        StoreError::Refused(format!("the object {key} is larger than {bytes_max} bytes"))
    }
}

pub type StoreResult<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectInfo {
    pub key: String,
    pub size: u64,
}

/// A bucket. Every request ends within a bounded time.
pub trait Store: fmt::Debug + Send + Sync {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreResult<'a, ()>;

    /// Starts an object that is written in pieces. It is visible only once it is complete.
    fn start_upload<'a>(&'a self, key: &'a str) -> StoreResult<'a, Box<dyn Upload>>;

    /// Closes the existing objects below `directory` to the other users of a file system.
    fn protect<'a>(&'a self, _directory: &'a str) -> StoreResult<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Reads a whole object, and fails if it is larger than `bytes_max`.
    fn get<'a>(&'a self, key: &'a str, bytes_max: u64) -> StoreResult<'a, Bytes>;

    /// Reads a range. The result is shorter if the object ends before the range does.
    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreResult<'a, Bytes>;

    /// Deletes an object, if it exists.
    fn delete<'a>(&'a self, key: &'a str) -> StoreResult<'a, ()>;

    /// Discards the pieces of uploads to this key that were never completed.
    fn abort_uploads<'a>(&'a self, key: &'a str) -> StoreResult<'a, ()>;

    /// Passes every object below `directory`, which is empty or ends with a slash, to `visit`, in any order.
    fn list<'a>(
        &'a self,
        directory: &'a str,
        visit: &'a mut (dyn FnMut(ObjectInfo) + Send),
    ) -> StoreResult<'a, ()> {
        self.list_selection(Selection::all(directory), visit)
    }

    /// Passes the selected entries to `visit`, in any order.
    fn list_selection<'a>(
        &'a self,
        selection: Selection<'a>,
        visit: &'a mut (dyn FnMut(ObjectInfo) + Send),
    ) -> StoreResult<'a, ()>;
}

/// An object that is being written. It buffers a bounded number of bytes.
pub trait Upload: Send {
    fn write(&mut self, bytes: Bytes) -> StoreResult<'_, ()>;

    /// Writes `bytes`, which were read from `source`. The store may read them from there again instead of buffering
    /// them. An upload uses either this or [`Upload::write`], and each source continues the previous one.
    fn write_from_file(&mut self, bytes: Bytes, _source: FileSlice) -> StoreResult<'_, ()> {
        self.write(bytes)
    }

    fn complete(self: Box<Self>) -> StoreResult<'static, ()>;

    fn abort(self: Box<Self>) -> StoreResult<'static, ()>;
}

/// Runs the futures of tiered storage, on threads that serve no client and may wait for a local disk.
pub trait Runtime: fmt::Debug + Send + Sync {
    fn spawn(&self, task: BoxFuture<'static, ()>);

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;

    fn now(&self) -> Now;

    /// Fills `bytes` with values that are fit for encryption keys.
    fn fill_random(&self, bytes: &mut [u8]);
}

/// Locks a mutex even if a task has panicked, so that one failed request does not stop all later ones.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
