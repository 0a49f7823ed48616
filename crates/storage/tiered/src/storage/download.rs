//! Downloads manifests, indexes and extents into the cache, reverses their compression and encryption, and verifies the
//! checksums of their batches.

use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::FutureExt;
use milena_records::crc32c;

use super::cache::{
    Cache, DELIVERED_LEASE, Download, Key, Lookup, Outcome, Part, SegmentKey, Value, segment_key,
};
use super::extent::Extent;
use super::{IndexKind, RemoteError, Shared};
use crate::objects::{
    DataKey, IndexLocation, Invalid, MANIFEST_BYTES_MAX, Manifest, ObjectKeys, WrappedKey,
    decompress_into, invalid,
};
use crate::store::{Store, lock};
use crate::{SegmentMetadata, StoreError};

/// Also the most that one read returns, unless its first batch is larger.
pub(super) const DOWNLOAD_BYTES_MAX: usize = 4 << 20;
/// The memory reserved for a manifest, whose size is not known in advance.
const MANIFEST_COST: usize = 16 << 10;

/// What is needed to read a segment's objects.
pub(super) struct Layout {
    segment: SegmentKey,
    keys: ObjectKeys,
    manifest: Manifest,
    key: Option<DataKey>,
    /// Held while batches are verified, so that downloads that complete together do not check the same ones.
    verification: Mutex<()>,
}

pub(super) enum Job {
    Manifest(Box<SegmentMetadata>),
    Index(Arc<Layout>, IndexKind, IndexLocation),
    /// Bytes of the segment, at multiples of [`Layout::unit`].
    Records(Arc<Layout>, Range<u32>),
}

impl Layout {
    pub fn cost(&self) -> usize {
        size_of::<Layout>() + self.manifest.chunks.heap_bytes()
    }

    /// The smallest number of bytes that can be downloaded.
    pub fn unit(&self) -> u32 {
        if self.is_plain() {
            1
        } else {
            self.manifest.chunks.chunk_bytes
        }
    }

    /// The smallest range around `range` that can be downloaded.
    pub fn aligned(&self, range: Range<u32>) -> Range<u32> {
        let chunks = &self.manifest.chunks;
        if self.is_plain() {
            range
        } else {
            chunks.original(&chunks.covering(&range))
        }
    }

    fn is_plain(&self) -> bool {
        !self.manifest.is_compressed && self.key.is_none()
    }

    fn stored(&self, range: &Range<u32>) -> Range<u64> {
        let chunks = &self.manifest.chunks;
        if self.is_plain() {
            range.start.into()..range.end.into()
        } else {
            chunks.stored(&chunks.covering(range))
        }
    }

    fn decode_records(&self, range: &Range<u32>, stored: Bytes) -> Result<Bytes, Invalid> {
        if self.is_plain() {
            return Ok(stored);
        }
        let chunks = &self.manifest.chunks;
        let mut stored = Vec::from(stored);
        let mut rest = stored.as_mut_slice();
        let mut records = Vec::with_capacity(range.len());
        for chunk in chunks.covering(range).map(|chunk| chunk..chunk + 1) {
            let location = chunks.stored(&chunk);
            let size = chunks.original(&chunk).len();
            let bytes;
            (bytes, rest) = rest.split_at_mut((location.end - location.start) as usize);
            let bytes = match &self.key {
                Some(key) => key.open(bytes, &[])?,
                None => &*bytes,
            };
            let before = records.len();
            if self.manifest.is_compressed {
                decompress_into(bytes, size, &mut records)?;
            } else {
                records.extend_from_slice(bytes);
            }
            if records.len() - before != size {
                return invalid(format!("its chunk {} has the wrong size", chunk.start));
            }
        }
        Ok(records.into())
    }

    fn decode_index(&self, location: IndexLocation, stored: Bytes) -> Result<Bytes, Invalid> {
        if location.checksum.is_some_and(|it| it != crc32c(&stored)) {
            return invalid("the checksum of an index is wrong");
        }
        match &self.key {
            Some(key) if !stored.is_empty() => Ok(Bytes::copy_from_slice(
                key.open(&mut Vec::from(stored), &[])?,
            )),
            _ => Ok(stored),
        }
    }
}

impl Job {
    pub fn key(&self) -> Key {
        match self {
            Job::Manifest(segment) => (segment_key(segment), Part::Manifest),
            Job::Index(layout, kind, _) => (layout.segment, Part::Index(*kind)),
            Job::Records(layout, range) => (layout.segment, Part::Records(range.start)),
        }
    }

    pub fn end(&self) -> u32 {
        match self {
            Job::Records(_, range) => range.end,
            _ => 0,
        }
    }

    /// The memory that the job needs while it runs.
    pub fn cost(&self) -> usize {
        match self {
            Job::Manifest(_) => MANIFEST_COST,
            Job::Index(layout, _, location) => {
                location.size as usize * (1 + usize::from(layout.key.is_some()))
            }
            Job::Records(layout, range) if layout.is_plain() => range.len(),
            Job::Records(layout, range) => {
                let stored = layout.stored(range);
                range.len() + (stored.end - stored.start) as usize
            }
        }
    }
}

impl Lookup {
    pub async fn wait(self) -> Outcome {
        match self {
            Lookup::Ready(value) => Ok(value),
            Lookup::Loading(signal) => signal.wait().await,
        }
    }
}

impl Value {
    pub fn into_layout(self) -> Arc<Layout> {
        match self {
            Value::Layout(layout) => layout,
            _ => unreachable!("a manifest is cached as a layout"),
        }
    }

    pub fn into_index(self) -> Bytes {
        match self {
            Value::Index(bytes) => bytes,
            _ => unreachable!("an index is cached as bytes"),
        }
    }

    pub fn into_extent(self) -> Arc<Extent> {
        match self {
            Value::Records(extent) => extent,
            _ => unreachable!("records are cached as an extent"),
        }
    }
}

impl Shared {
    /// Uses the cache under its lock, and then carries out the effects.
    pub(super) fn with_cache<T>(self: &Arc<Self>, work: impl FnOnce(&mut Cache) -> T) -> T {
        let now = self.runtime.now().mono;
        let mut cache = lock(&self.cache);
        cache.begin(now);
        let result = work(&mut cache);
        let effects = cache.end();
        drop(cache);
        drop(effects.evicted);
        for download in effects.started {
            self.runtime.spawn(Box::pin(self.clone().run(download)));
        }
        if effects.needs_timer {
            let shared = self.clone();
            self.runtime.spawn(Box::pin(async move {
                shared.runtime.sleep(DELIVERED_LEASE / 4).await;
                shared.with_cache(Cache::timer_fired);
            }));
        }
        result
    }

    pub(super) async fn layout(
        self: &Arc<Self>,
        segment: &SegmentMetadata,
    ) -> Result<Arc<Layout>, RemoteError> {
        let job = Job::Manifest(Box::new(segment.clone()));
        Ok(self.metadata(job).await?.into_layout())
    }

    pub(super) async fn index(
        self: &Arc<Self>,
        segment: &SegmentMetadata,
        kind: IndexKind,
    ) -> Result<Option<Bytes>, RemoteError> {
        let layout = self.layout(segment).await?;
        let Some(location) = layout.manifest.indexes[kind as usize] else {
            return Ok(None);
        };
        let value = self.metadata(Job::Index(layout, kind, location)).await?;
        Ok(Some(value.into_index()))
    }

    async fn metadata(self: &Arc<Self>, job: Job) -> Outcome {
        let found = self.with_cache(|cache| match cache.metadata(job.key()) {
            Some(found) => Ok(found),
            None => cache.request(job),
        });
        found?.wait().await
    }

    async fn run(self: Arc<Self>, download: Download) {
        // A panic must not leave readers waiting and memory reserved forever.
        let outcome = AssertUnwindSafe(self.download(&download.job)).catch_unwind();
        let outcome = outcome.await.unwrap_or_else(|_| {
            Err(StoreError::Unavailable("the download failed unexpectedly".into()).into())
        });
        self.with_cache(|cache| {
            cache.finish(&download, &outcome);
            // Damage far ahead of a reader must not discard the extents before it.
            if matches!(outcome, Err(RemoteError::Corrupt { .. })) && !download.is_ahead {
                cache.invalidate(download.job.key().0);
            }
        });
        if let (Job::Records(layout, range), Ok(_)) = (&download.job, &outcome) {
            self.verify_extent(layout, range.start);
        }
        download.signal.set(outcome);
    }

    /// Verifies the batches that the extent at `position` completes, and those of later extents that arrived before it.
    fn verify_extent(&self, layout: &Layout, position: u32) {
        let _verification = lock(&layout.verification);
        let span = lock(&self.cache).unverified(layout.segment, position);
        if let Some(span) = span {
            span.verify_leading_batches();
        }
    }

    async fn download(&self, job: &Job) -> Outcome {
        let (key, decoded) = match job {
            Job::Manifest(segment) => {
                return Ok(Value::Layout(Arc::new(
                    self.download_layout(segment).await?,
                )));
            }
            Job::Index(layout, _, location) => {
                let key = layout.keys.indexes();
                let start = u64::from(location.position);
                let stored = self
                    .get_exact(&key, start..start + u64::from(location.size))
                    .await?;
                (
                    key,
                    layout.decode_index(*location, stored).map(Value::Index),
                )
            }
            Job::Records(layout, range) => {
                let key = layout.keys.log();
                let stored = self.get_exact(&key, layout.stored(range)).await?;
                let extent = |bytes| Value::Records(Extent::new(range.start, bytes));
                (key, layout.decode_records(range, stored).map(extent))
            }
        };
        decoded.map_err(|reason| self.corrupt(&key, reason))
    }

    /// Downloads a range that the object must contain.
    pub(super) async fn get_exact(
        &self,
        key: &str,
        range: Range<u64>,
    ) -> Result<Bytes, RemoteError> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let bytes = self.store.get_range(key, range.clone()).await?;
        if bytes.len() as u64 != range.end - range.start {
            let reason = format!("it ends before position {}", range.end);
            return Err(self.corrupt(key, Invalid(reason)));
        }
        Ok(bytes)
    }

    async fn download_layout(&self, segment: &SegmentMetadata) -> Result<Layout, RemoteError> {
        let configured = ObjectKeys::new(&self.settings.key_prefix, segment);
        let key = configured.manifest();
        let corrupt = |reason| self.corrupt(&key, reason);
        let keys = ObjectKeys::recorded(&self.settings.key_prefix, segment).map_err(corrupt)?;
        // The plugin looks for the manifest only under the configured prefix, so an operator may have moved it there.
        let bytes = match self.store.get(&key, MANIFEST_BYTES_MAX).await {
            Err(StoreError::NotFound(_)) if keys != configured => {
                self.store.get(&keys.manifest(), MANIFEST_BYTES_MAX).await?
            }
            result => result?,
        };
        let manifest = Manifest::parse(&bytes).map_err(corrupt)?;
        if manifest.chunks.file_bytes != segment.size {
            return Err(corrupt(Invalid(
                "its size differs from the segment's".into(),
            )));
        }
        Ok(Layout {
            segment: segment_key(segment),
            keys,
            key: self.data_key(&key, manifest.encryption.as_ref())?,
            manifest,
            verification: Mutex::default(),
        })
    }

    /// Unwraps the data key of an object, if it has one.
    pub(super) fn data_key(
        &self,
        object: &str,
        wrapped: Option<&WrappedKey>,
    ) -> Result<Option<DataKey>, RemoteError> {
        let Some(wrapped) = wrapped else {
            return Ok(None);
        };
        let ring = self.settings.encryption.as_ref();
        let Some(ring) = ring.filter(|ring| ring.has(wrapped)) else {
            let object = self.store.masked(object);
            let pair = wrapped.pair();
            let text =
                format!("the object {object} needs the key pair {pair}, which is not configured");
            return Err(StoreError::Refused(text).into());
        };
        let key = ring.unwrap_key(wrapped, &*self.runtime);
        key.map(Some).map_err(|reason| self.corrupt(object, reason))
    }
}
