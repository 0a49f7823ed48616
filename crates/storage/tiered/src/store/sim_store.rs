//! An object store in memory that is slow, fails, loses responses and damages data on demand.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use milena_base::Prng;

use super::{ObjectInfo, Runtime, Selection, Store, StoreError, StoreResult, Upload, lock};

/// The faults of one client. Each percentage applies to every request independently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SimFaults {
    /// Every request fails without effect.
    pub is_down: bool,
    /// Every request is refused, as with wrong credentials.
    pub is_refusing: bool,
    /// Requests reach another, empty bucket, like the mount point of a directory that is not mounted.
    pub is_unmounted: bool,
    /// The duration of a request. It takes effect halfway.
    pub latency: Duration,
    /// The most that is randomly added to `latency`.
    pub jitter: Duration,
    /// Requests that fail with status 503, without effect.
    pub overloaded_percent: u8,
    /// Requests that take effect and then fail.
    pub lost_response_percent: u8,
    /// Downloads with one flipped bit.
    pub corrupt_percent: u8,
    /// Downloads that end early.
    pub truncated_percent: u8,
}

/// The requests of all clients of a bucket, including failed ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SimCounts {
    pub gets: u64,
    /// Whole objects, and the start, pieces and completion of uploads.
    pub puts: u64,
    /// Deletions and aborted uploads.
    pub deletes: u64,
    pub lists: u64,
    pub listed_keys: u64,
    pub bytes_downloaded: u64,
    pub bytes_uploaded: u64,
}

struct Bucket {
    objects: BTreeMap<String, Bytes>,
    uploads: BTreeMap<u64, (String, Vec<u8>)>,
    /// The objects of the bucket that unmounted clients reach.
    strays: BTreeMap<String, Bytes>,
    next_upload: u64,
    counts: SimCounts,
    prng: Prng,
}

/// One client of a simulated bucket. Clones share its faults.
#[derive(Clone)]
pub struct SimStore {
    bucket: Arc<Mutex<Bucket>>,
    faults: Arc<Mutex<SimFaults>>,
    runtime: Arc<dyn Runtime>,
}

impl SimStore {
    /// A client of a new, empty bucket.
    pub fn new(seed: u64, runtime: Arc<dyn Runtime>) -> SimStore {
        let bucket = Bucket {
            objects: BTreeMap::new(),
            uploads: BTreeMap::new(),
            strays: BTreeMap::new(),
            next_upload: 0,
            counts: SimCounts::default(),
            prng: Prng::new(seed),
        };
        SimStore {
            bucket: Arc::new(Mutex::new(bucket)),
            faults: Arc::default(),
            runtime,
        }
    }

    /// Another client of the same bucket, without faults.
    pub fn client(&self, runtime: Arc<dyn Runtime>) -> SimStore {
        SimStore {
            bucket: self.bucket.clone(),
            faults: Arc::default(),
            runtime,
        }
    }

    pub fn set_faults(&self, faults: SimFaults) {
        *lock(&self.faults) = faults;
    }

    pub fn counts(&self) -> SimCounts {
        lock(&self.bucket).counts
    }

    /// All complete objects.
    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        lock(&self.bucket).objects.clone()
    }

    /// Replaces or removes an object without a request, for example to damage it permanently.
    pub fn set_object(&self, key: &str, bytes: Option<Bytes>) {
        let objects = &mut lock(&self.bucket).objects;
        match bytes {
            Some(bytes) => objects.insert(key.to_owned(), bytes),
            None => objects.remove(key),
        };
    }

    /// The keys of the uploads that are neither complete nor aborted.
    pub fn incomplete_uploads(&self) -> Vec<String> {
        let uploads = &lock(&self.bucket).uploads;
        uploads.values().map(|(key, _)| key.clone()).collect()
    }

    async fn request<T>(
        &self,
        counter: fn(&mut SimCounts) -> &mut u64,
        effect: impl FnOnce(&mut Bucket) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let faults = *lock(&self.faults);
        let jitter = {
            let mut bucket = lock(&self.bucket);
            *counter(&mut bucket.counts) += 1;
            bucket.prng.below(faults.jitter.as_micros() as u64 + 1)
        };
        let half = (faults.latency + Duration::from_micros(jitter)) / 2;
        self.runtime.sleep(half).await;
        let faults = *lock(&self.faults);
        let result = lock(&self.bucket).serve(faults, effect);
        self.runtime.sleep(half).await;
        result
    }

    fn download<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreResult<'a, Bytes> {
        let effect = move |bucket: &mut Bucket| {
            let object = bucket.objects.get(key);
            let object = object.ok_or_else(|| StoreError::NotFound(key.to_owned()))?;
            let end = range.end.min(object.len() as u64);
            let bytes = object.slice(range.start.min(end) as usize..end as usize);
            bucket.counts.bytes_downloaded += bytes.len() as u64;
            Ok(bucket.damage(bytes, *lock(&self.faults)))
        };
        Box::pin(self.request(|counts| &mut counts.gets, effect))
    }
}

impl Bucket {
    fn occurs(&mut self, percent: u8) -> bool {
        percent > 0 && self.prng.chance(percent.into(), 100)
    }

    fn serve<T>(
        &mut self,
        faults: SimFaults,
        effect: impl FnOnce(&mut Bucket) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let unavailable = |reason: &str| Err(StoreError::Unavailable(reason.to_owned()));
        if faults.is_down {
            return unavailable("the connection was refused");
        }
        if faults.is_refusing {
            return Err(StoreError::Refused("status 403 (AccessDenied)".to_owned()));
        }
        if self.occurs(faults.overloaded_percent) {
            return unavailable("status 503 (SlowDown)");
        }
        let swap_if_unmounted = |bucket: &mut Bucket| {
            if faults.is_unmounted {
                std::mem::swap(&mut bucket.objects, &mut bucket.strays);
            }
        };
        swap_if_unmounted(self);
        let result = effect(self);
        swap_if_unmounted(self);
        if self.occurs(faults.lost_response_percent) {
            return unavailable("the response was lost");
        }
        result
    }

    fn damage(&mut self, mut bytes: Bytes, faults: SimFaults) -> Bytes {
        if !bytes.is_empty() && self.occurs(faults.truncated_percent) {
            bytes.truncate(self.prng.below(bytes.len() as u64) as usize);
        }
        if !bytes.is_empty() && self.occurs(faults.corrupt_percent) {
            let mut copy = bytes.to_vec();
            copy[self.prng.below(bytes.len() as u64) as usize] ^= 1 << self.prng.below(8);
            bytes = copy.into();
        }
        bytes
    }
}

impl Store for SimStore {
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreResult<'a, ()> {
        let effect = move |bucket: &mut Bucket| {
            bucket.counts.bytes_uploaded += bytes.len() as u64;
            bucket.objects.insert(key.to_owned(), bytes);
            Ok(())
        };
        Box::pin(self.request(|counts| &mut counts.puts, effect))
    }

    fn start_upload<'a>(&'a self, key: &'a str) -> StoreResult<'a, Box<dyn Upload>> {
        let effect = move |bucket: &mut Bucket| {
            bucket.next_upload += 1;
            let store = self.clone();
            let id = bucket.next_upload;
            bucket.uploads.insert(id, (key.to_owned(), Vec::new()));
            Ok(Box::new(SimUpload { store, id }) as Box<dyn Upload>)
        };
        Box::pin(self.request(|counts| &mut counts.puts, effect))
    }

    fn get<'a>(&'a self, key: &'a str, bytes_max: u64) -> StoreResult<'a, Bytes> {
        Box::pin(async move {
            let bytes = self.download(key, 0..u64::MAX).await?;
            if bytes.len() as u64 > bytes_max {
                return Err(StoreError::too_large(key, bytes_max));
            }
            Ok(bytes)
        })
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreResult<'a, Bytes> {
        self.download(key, range)
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreResult<'a, ()> {
        let effect = move |bucket: &mut Bucket| {
            bucket.objects.remove(key);
            Ok(())
        };
        Box::pin(self.request(|counts| &mut counts.deletes, effect))
    }

    fn abort_uploads<'a>(&'a self, key: &'a str) -> StoreResult<'a, ()> {
        let effect = move |bucket: &mut Bucket| {
            bucket.uploads.retain(|_, (other, _)| other != key);
            Ok(())
        };
        Box::pin(self.request(|counts| &mut counts.deletes, effect))
    }

    fn list_selection<'a>(
        &'a self,
        selection: Selection<'a>,
        visit: &'a mut (dyn FnMut(ObjectInfo) + Send),
    ) -> StoreResult<'a, ()> {
        let effect = move |bucket: &mut Bucket| {
            let objects = bucket.objects.range(selection.prefix.to_owned()..);
            let below = objects.take_while(|(key, _)| key.starts_with(selection.prefix));
            let entries = below.filter_map(|(key, bytes)| selection.entry(key, bytes.len() as u64));
            let mut found = Vec::from_iter(entries);
            found.dedup();
            bucket.counts.listed_keys += found.len() as u64;
            bucket.prng.shuffle(&mut found);
            Ok(found)
        };
        Box::pin(async move {
            let found = self.request(|counts| &mut counts.lists, effect).await?;
            found.into_iter().for_each(visit);
            Ok(())
        })
    }
}

impl fmt::Debug for SimStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimStore")
    }
}

struct SimUpload {
    store: SimStore,
    id: u64,
}

fn aborted() -> StoreError {
    StoreError::Unavailable("the upload was aborted".to_owned())
}

impl Upload for SimUpload {
    fn write(&mut self, bytes: Bytes) -> StoreResult<'_, ()> {
        let id = self.id;
        let effect = move |bucket: &mut Bucket| {
            let (_, written) = bucket.uploads.get_mut(&id).ok_or_else(aborted)?;
            written.extend_from_slice(&bytes);
            bucket.counts.bytes_uploaded += bytes.len() as u64;
            Ok(())
        };
        Box::pin(self.store.request(|counts| &mut counts.puts, effect))
    }

    fn complete(self: Box<Self>) -> StoreResult<'static, ()> {
        let SimUpload { store, id } = *self;
        let effect = move |bucket: &mut Bucket| {
            let (key, written) = bucket.uploads.remove(&id).ok_or_else(aborted)?;
            bucket.objects.insert(key, written.into());
            Ok(())
        };
        Box::pin(async move { store.request(|counts| &mut counts.puts, effect).await })
    }

    fn abort(self: Box<Self>) -> StoreResult<'static, ()> {
        let SimUpload { store, id } = *self;
        let effect = move |bucket: &mut Bucket| {
            bucket.uploads.remove(&id);
            Ok(())
        };
        Box::pin(async move { store.request(|counts| &mut counts.deletes, effect).await })
    }
}
