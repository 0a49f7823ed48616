//! Counts the calls to a store, and records whether they fail.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use milena_base::Timestamp;
use milena_disk::FileSlice;

use super::{ObjectInfo, Runtime, Selection, Store, StoreError, StoreResult, Upload, lock};

/// A kind of call. Each needs its own permission, so each can fail while the others succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Read,
    Write,
    Delete,
    List,
}

impl Operation {
    pub const ALL: [Operation; 4] = [
        Operation::Read,
        Operation::Write,
        Operation::Delete,
        Operation::List,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Operation::Read => "read",
            Operation::Write => "write",
            Operation::Delete => "delete",
            Operation::List => "list",
        }
    }
}

/// An unbroken series of failed calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub since: Timestamp,
    pub last_error: StoreError,
}

/// The finished calls of one kind. A streamed upload counts once, and retries within a call are not counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OperationCounts {
    pub requests: u64,
    pub errors: u64,
    pub bytes: u64,
    /// Set if the latest call failed.
    pub failure: Option<Failure>,
}

/// The state of the object store as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreStatus {
    operations: [OperationCounts; 4],
    /// `None` until a call succeeds; the store's status is unknown until then.
    pub last_success: Option<Timestamp>,
}

impl StoreStatus {
    pub fn of(&self, operation: Operation) -> &OperationCounts {
        &self.operations[operation as usize]
    }

    /// The failure that has lasted longest.
    pub fn failure(&self) -> Option<&Failure> {
        let failures = self.operations.iter().filter_map(|it| it.failure.as_ref());
        failures.min_by_key(|failure| failure.since)
    }
}

/// A store that keeps a [`StoreStatus`].
#[derive(Debug)]
pub struct WatchedStore {
    store: Arc<dyn Store>,
    watch: Arc<Watch>,
}

#[derive(Debug)]
struct Watch {
    runtime: Arc<dyn Runtime>,
    status: Mutex<StoreStatus>,
    masked_prefix: Option<String>,
}

impl WatchedStore {
    /// `masked_prefix` is replaced in all error messages.
    pub fn new(
        store: Arc<dyn Store>,
        runtime: Arc<dyn Runtime>,
        masked_prefix: Option<String>,
    ) -> WatchedStore {
        let watch = Arc::new(Watch {
            runtime,
            status: Mutex::default(),
            masked_prefix: masked_prefix.filter(|prefix| !prefix.is_empty()),
        });
        WatchedStore { store, watch }
    }

    pub fn status(&self) -> StoreStatus {
        lock(&self.watch.status).clone()
    }

    pub(crate) fn masked(&self, text: &str) -> String {
        self.watch.masked(text)
    }

    fn read<'a>(&'a self, call: StoreResult<'a, Bytes>) -> StoreResult<'a, Bytes> {
        Box::pin(async {
            let bytes = self.watch.record(Operation::Read, call.await)?;
            self.watch.add_bytes(Operation::Read, bytes.len());
            Ok(bytes)
        })
    }
}

impl Watch {
    fn masked(&self, text: &str) -> String {
        match &self.masked_prefix {
            Some(prefix) => text.replace(prefix, "<prefix>/"),
            None => text.to_owned(),
        }
    }

    fn add_bytes(&self, operation: Operation, bytes: usize) {
        lock(&self.status).operations[operation as usize].bytes += bytes as u64;
    }

    fn record<T>(
        &self,
        operation: Operation,
        result: Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let result = result.map_err(|error| match error {
            StoreError::NotFound(key) => StoreError::NotFound(self.masked(&key)),
            StoreError::Refused(text) => StoreError::Refused(self.masked(&text)),
            StoreError::Unavailable(text) => StoreError::Unavailable(self.masked(&text)),
        });
        let now = self.runtime.now().wall;
        let mut status = lock(&self.status);
        let counts = &mut status.operations[operation as usize];
        counts.requests += 1;
        match &result {
            Ok(_) | Err(StoreError::NotFound(_)) => {
                counts.failure = None;
                status.last_success = Some(now);
            }
            Err(error) => {
                counts.errors += 1;
                let since = counts.failure.as_ref().map_or(now, |it| it.since);
                let last_error = error.clone();
                counts.failure = Some(Failure { since, last_error });
            }
        }
        result
    }

    /// Records a step of an upload. Only its completion shows that writes work.
    fn record_step<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        result.or_else(|error| self.record(Operation::Write, Err(error)))
    }
}

impl Store for WatchedStore {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreResult<'a, ()> {
        Box::pin(async move {
            let length = bytes.len();
            let result = self.store.put(key, bytes).await;
            self.watch.record(Operation::Write, result)?;
            self.watch.add_bytes(Operation::Write, length);
            Ok(())
        })
    }

    fn start_upload<'a>(&'a self, key: &'a str) -> StoreResult<'a, Box<dyn Upload>> {
        Box::pin(async move {
            let upload = self.watch.record_step(self.store.start_upload(key).await)?;
            let watch = self.watch.clone();
            Ok(Box::new(WatchedUpload { upload, watch }) as Box<dyn Upload>)
        })
    }

    fn protect<'a>(&'a self, directory: &'a str) -> StoreResult<'a, ()> {
        self.store.protect(directory)
    }

    fn get<'a>(&'a self, key: &'a str, bytes_max: u64) -> StoreResult<'a, Bytes> {
        self.read(self.store.get(key, bytes_max))
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreResult<'a, Bytes> {
        self.read(self.store.get_range(key, range))
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreResult<'a, ()> {
        let call = self.store.delete(key);
        Box::pin(async { self.watch.record(Operation::Delete, call.await) })
    }

    fn abort_uploads<'a>(&'a self, key: &'a str) -> StoreResult<'a, ()> {
        let call = self.store.abort_uploads(key);
        Box::pin(async { self.watch.record(Operation::List, call.await) })
    }

    fn list_selection<'a>(
        &'a self,
        selection: Selection<'a>,
        visit: &'a mut (dyn FnMut(ObjectInfo) + Send),
    ) -> StoreResult<'a, ()> {
        let call = self.store.list_selection(selection, visit);
        Box::pin(async { self.watch.record(Operation::List, call.await) })
    }
}

struct WatchedUpload {
    upload: Box<dyn Upload>,
    watch: Arc<Watch>,
}

impl Watch {
    async fn write(&self, length: usize, call: StoreResult<'_, ()>) -> Result<(), StoreError> {
        self.record_step(call.await)?;
        self.add_bytes(Operation::Write, length);
        Ok(())
    }
}

impl Upload for WatchedUpload {
    fn write(&mut self, bytes: Bytes) -> StoreResult<'_, ()> {
        Box::pin(self.watch.write(bytes.len(), self.upload.write(bytes)))
    }

    fn write_from_file(&mut self, bytes: Bytes, source: FileSlice) -> StoreResult<'_, ()> {
        Box::pin(
            self.watch
                .write(bytes.len(), self.upload.write_from_file(bytes, source)),
        )
    }

    fn complete(self: Box<Self>) -> StoreResult<'static, ()> {
        let WatchedUpload { upload, watch } = *self;
        Box::pin(async move { watch.record(Operation::Write, upload.complete().await) })
    }

    fn abort(self: Box<Self>) -> StoreResult<'static, ()> {
        let WatchedUpload { upload, watch } = *self;
        Box::pin(async move { watch.record_step(upload.abort().await) })
    }
}
