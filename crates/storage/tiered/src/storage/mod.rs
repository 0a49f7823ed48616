//! Uploads, reads and deletes remote segments.
//!
//! A read finds its position in `streams` or in the offset index, takes extents from `cache`, and selects batches in
//! `scan`. `download` fills the cache and verifies checksums, which `extent` records. `read_ahead` requests downloads
//! early, within `budget`. `upload` writes and deletes objects, and `blob` stores Milena's own backups.
//! Every write and deletion passes `gate`.

mod blob;
mod budget;
mod cache;
mod download;
mod extent;
mod gate;
mod key_pairs;
mod loans;
mod objects;
mod read;
mod read_ahead;
mod scan;
mod settings;
mod slices;
mod streams;
#[cfg(test)]
mod tests;
mod upload;
mod waiting;

use std::fmt;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use milena_base::{Instant, Offset, Timestamp, TopicIdPartition};
use milena_log::checkpoint::parse_epochs;
use milena_log::{
    AbortedTxn, ClosedSegment, FoundOffset, LeaderEpochs, Malformed, RemoteState, TXN_ENTRY_BYTES,
    parse_txn_index,
};

use crate::catalog::SegmentDeletion;
pub use crate::objects::IndexKind;
use crate::objects::{
    Invalid, MANIFEST_BYTES_MAX, MANIFEST_SUFFIX, Manifest, ObjectKeys, partition_directory,
};
use crate::store::{BACKUP_DIRECTORY, ObjectInfo, Runtime, Store, StoreStatus, WatchedStore, lock};
use crate::{SegmentMetadata, StoreError};
pub use blob::{BlobReader, BlobWriter};
use cache::Cache;
pub use gate::{Access, Gate, Identity, MARKER_DIRECTORY, MARKER_ID};
pub use key_pairs::NeededKey;
pub use objects::{DeletionProof, Objects};
pub use settings::{CompressionMode, ReadLimits, StorageSettings};
pub use slices::Slices;
use streams::Streams;

/// How many manifests a listing downloads at once.
const LISTING_DOWNLOADS: usize = 16;

/// Why an operation on a remote segment failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RemoteError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the object {key} is corrupt: {reason}")]
    Corrupt { key: String, reason: String },
    /// The local segment could not be read, is corrupt, or was truncated during the upload.
    #[error("cannot read the local segment: {0}")]
    Local(String),
    /// Too many reads are pending.
    #[error("too many remote reads are pending")]
    Busy,
}

/// The batches to read from a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordRange {
    /// The first batch is the one that contains this offset, or else the next one.
    pub offset: Offset,
    /// No batch starts at or after this offset.
    pub bound: Offset,
    pub bytes_max: u32,
    /// Return the first batch even if it is larger than `bytes_max`.
    pub at_least_one: bool,
}

/// Finds the remote segment that holds an offset of the log that is being read. Read-ahead continues there.
pub type SegmentLookup<'a> = dyn Fn(Offset) -> Option<SegmentMetadata> + Sync + 'a;

/// Whole batches whose checksums are verified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteRecords {
    pub batches: Slices,
    /// The offset after the last batch; `None` if there is no batch.
    pub next_offset: Option<Offset>,
    /// Whether any batch belongs to a transaction.
    pub is_transactional: bool,
}

/// The segments of one partition whose upload is complete, according to the bucket alone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// In the order of their start offsets. They may overlap, or belong to a truncated history.
    pub segments: Vec<SegmentMetadata>,
    /// One error for each manifest that is corrupt or whose other objects are missing or too short.
    pub damaged: Vec<RemoteError>,
    /// The ids of all segments that have an object, with or without a manifest.
    pub stored_ids: std::collections::BTreeSet<milena_base::Uuid>,
    /// The key pairs of the encrypted ones among `segments`, by segment id.
    pub keys: std::collections::BTreeMap<milena_base::Uuid, NeededKey>,
}

/// The use of the cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheUsage {
    /// Includes the memory that is reserved for running downloads.
    pub bytes: usize,
    pub downloads: usize,
    pub downloads_max: usize,
    /// Downloads that wait for memory or for their turn.
    pub queued: usize,
}

/// The remote segments of a cluster, with a bounded cache that all readers share. A download completes into the cache
/// even if its reader has stopped waiting.
pub struct RemoteStorage(Arc<Shared>);

struct Shared {
    store: WatchedStore,
    gate: Gate,
    runtime: Arc<dyn Runtime>,
    settings: StorageSettings,
    cache: Mutex<Cache>,
    streams: Mutex<Streams>,
    /// When the upload rate limit allows the next write.
    next_write: Mutex<Instant>,
}

impl RemoteStorage {
    pub fn new(
        store: Arc<dyn Store>,
        runtime: Arc<dyn Runtime>,
        settings: StorageSettings,
    ) -> RemoteStorage {
        let masked = settings.masks_prefix.then(|| settings.key_prefix.clone());
        RemoteStorage(Arc::new(Shared {
            store: WatchedStore::new(store, runtime.clone(), masked),
            gate: Gate::default(),
            runtime,
            cache: Mutex::new(Cache::new(settings.cache_bytes, settings.limits)),
            streams: Mutex::default(),
            next_write: Mutex::new(Instant::ZERO),
            settings,
        }))
    }

    pub fn store(&self) -> Objects<'_> {
        Objects(&self.0)
    }

    /// The start of all keys. It need not end with a slash.
    pub fn key_prefix(&self) -> &str {
        &self.0.settings.key_prefix
    }

    pub fn runtime(&self) -> &Arc<dyn Runtime> {
        &self.0.runtime
    }

    pub fn status(&self) -> StoreStatus {
        self.0.store.status()
    }

    pub fn cache_usage(&self) -> CacheUsage {
        lock(&self.0.cache).usage()
    }

    /// Applies the current limits, and frees what has not been used for a long time.
    pub fn maintain(&self, limits: ReadLimits) {
        self.0.with_cache(|cache| cache.maintain(limits));
    }

    /// Writes a segment's objects, and returns its custom metadata. After an error, some objects may exist.
    pub async fn upload(
        &self,
        segment: &SegmentMetadata,
        files: ClosedSegment,
    ) -> Result<Option<Bytes>, RemoteError> {
        upload::upload(&self.0, segment, files).await
    }

    /// Deletes a segment's objects and the pieces of an interrupted upload. Missing objects are no error.
    pub async fn delete(&self, proof: &SegmentDeletion) -> Result<(), RemoteError> {
        upload::delete(&self.0, &proof.0).await
    }

    /// Whether all three objects of a segment exist. This bypasses the cache.
    pub async fn has_objects(&self, segment: &SegmentMetadata) -> Result<bool, StoreError> {
        let configured = ObjectKeys::new(self.key_prefix(), segment);
        let keys = ObjectKeys::recorded(self.key_prefix(), segment).unwrap_or(configured.clone());
        let exists = async |key: String| match self.0.store.get_range(&key, 0..1).await {
            Err(StoreError::NotFound(_)) => Ok(false),
            result => result.map(|_| true),
        };
        Ok(
            (exists(configured.manifest()).await? || exists(keys.manifest()).await?)
                && exists(keys.log()).await?
                && exists(keys.indexes()).await?,
        )
    }

    /// [`RemoteStorage::has_objects`] for each of many segments.
    pub async fn find_objects(
        &self,
        segments: &[SegmentMetadata],
    ) -> Result<Vec<bool>, StoreError> {
        let checks: Vec<_> = segments.iter().map(|it| self.has_objects(it)).collect();
        stream::iter(checks)
            .buffered(LISTING_DOWNLOADS)
            .try_collect()
            .await
    }

    /// Closes the existing backups to the other users of a file system, as new ones are.
    pub async fn protect_backups(&self) -> Result<(), StoreError> {
        self.0.gate.check_writable()?;
        let directory = format!("{}{BACKUP_DIRECTORY}", self.key_prefix());
        self.0.store.protect(&directory).await
    }

    /// Whether unsent responses hold so much of the cache that only small reads are served.
    pub fn is_short_of_memory(&self) -> bool {
        lock(&self.0.cache).loans.available() == 0
    }

    /// Reads batches, and starts to read ahead. The result may be shorter than `range` allows, but it is empty only if
    /// no batch qualifies.
    pub async fn read(
        &self,
        segment: &SegmentMetadata,
        lookup: &SegmentLookup<'_>,
        range: RecordRange,
    ) -> Result<RemoteRecords, RemoteError> {
        read::read(&self.0, segment, lookup, range).await
    }

    /// Like [`RemoteStorage::read`], but returns `None` instead of waiting or computing a checksum. Network threads
    /// call this.
    pub fn read_cached(
        &self,
        segment: &SegmentMetadata,
        lookup: &SegmentLookup<'_>,
        range: RecordRange,
    ) -> Option<RemoteRecords> {
        read::read_cached(&self.0, segment, lookup, range)
    }

    /// One of a segment's files, as Kafka stores it locally. Only the transaction index can be absent.
    pub async fn index(
        &self,
        segment: &SegmentMetadata,
        kind: IndexKind,
    ) -> Result<Option<Bytes>, RemoteError> {
        self.0.index(segment, kind).await
    }

    /// The leader epochs and the producers with which a log continues after a segment.
    pub async fn state_after(
        &self,
        segment: &SegmentMetadata,
    ) -> Result<(RemoteState, LeaderEpochs), RemoteError> {
        let epochs = self.index(segment, IndexKind::LeaderEpoch).await?;
        let producers = self.index(segment, IndexKind::ProducerSnapshot).await?;
        let epochs = epochs.unwrap_or_default();
        let producers = producers.unwrap_or_default();
        let corrupt = |malformed: Malformed| RemoteError::Corrupt {
            key: format!("with the indexes of segment {}", segment.id.id),
            reason: malformed.0,
        };
        let state = RemoteState::parse(segment.end_offset + 1, &epochs, &producers);
        let epochs = parse_epochs(&String::from_utf8_lossy(&epochs));
        Ok((state.map_err(corrupt)?, epochs.map_err(corrupt)?))
    }

    /// The transactions whose abort markers are in this segment.
    pub async fn aborted(&self, segment: &SegmentMetadata) -> Result<Vec<AbortedTxn>, RemoteError> {
        if segment.is_txn_index_empty {
            return Ok(Vec::new());
        }
        let bytes = self.index(segment, IndexKind::Transaction).await?;
        let bytes = bytes.unwrap_or_default();
        let offsets = segment.start_offset..=segment.end_offset;
        let fits = |txn: &AbortedTxn| {
            offsets.contains(&txn.last_offset) && txn.first_offset <= txn.last_offset
        };
        match parse_txn_index(&bytes) {
            Ok(txns) if txns.len() * TXN_ENTRY_BYTES == bytes.len() && txns.iter().all(fits) => {
                Ok(txns)
            }
            _ => {
                let reason = Invalid("its transaction index does not fit the segment".into());
                Err(self.0.reject(segment, ObjectKeys::indexes, reason))
            }
        }
    }

    /// The first record at or after `from` whose timestamp is at least `timestamp`.
    pub async fn find_timestamp(
        &self,
        segment: &SegmentMetadata,
        timestamp: Timestamp,
        from: Offset,
    ) -> Result<Option<FoundOffset>, RemoteError> {
        read::find_timestamp(&self.0, segment, timestamp, from).await
    }

    /// The directory of a partition's segments, with the prefix. The name of each object begins with its start offset.
    pub fn segment_directory(&self, topic: &str, partition: TopicIdPartition) -> String {
        self.key_prefix().to_owned() + &partition_directory(topic, partition)
    }

    /// Lists a partition's segments from their manifests, without `__remote_log_metadata`.
    pub async fn list_segments(
        &self,
        topic: &str,
        partition: TopicIdPartition,
    ) -> Result<Listing, RemoteError> {
        let directory = self.segment_directory(topic, partition);
        let mut sizes = std::collections::BTreeMap::new();
        let mut add = |object: ObjectInfo| {
            sizes.insert(object.key, object.size);
        };
        self.0.store.list(&directory, &mut add).await?;
        let keys = sizes.keys().filter(|key| key.ends_with(MANIFEST_SUFFIX));
        let size_of = |key: String| sizes.get(&key).copied();
        let reads: Vec<_> = keys.map(|key| self.listed_segment(key, &size_of)).collect();
        let mut reads = stream::iter(reads).buffered(LISTING_DOWNLOADS);
        let mut listing = Listing::default();
        let ids = sizes.keys().filter_map(|key| ObjectKeys::segment_id(key));
        listing.stored_ids.extend(ids);
        while let Some(result) = reads.next().await {
            match result {
                Ok((segment, key)) => {
                    if key.pair.is_some() {
                        listing.keys.insert(segment.id.id, key);
                    }
                    listing.segments.push(segment);
                }
                Err(error @ RemoteError::Corrupt { .. }) => listing.damaged.push(error),
                // The segment was deleted after the listing.
                Err(RemoteError::Store(StoreError::NotFound(_))) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(listing)
    }

    async fn listed_segment(
        &self,
        key: &str,
        size_of: &(dyn Fn(String) -> Option<u64> + Sync),
    ) -> Result<(SegmentMetadata, NeededKey), RemoteError> {
        let corrupt = |reason| self.0.corrupt(key, reason);
        let bytes = self.0.store.get(key, MANIFEST_BYTES_MAX).await?;
        let (manifest, segment) = Manifest::parse_with_segment(&bytes).map_err(corrupt)?;
        let keys = ObjectKeys::new(self.key_prefix(), &segment);
        if keys.manifest() != key {
            return Err(corrupt(Invalid("it describes another segment".into())));
        }
        if size_of(keys.log()) < Some(manifest.log_bytes())
            || size_of(keys.indexes()) < Some(manifest.indexes_bytes())
        {
            let reason = "the objects that it describes are missing or truncated";
            return Err(corrupt(Invalid(reason.into())));
        }
        Ok((segment, self.0.needed_key(manifest.encryption.as_ref())))
    }

    /// Starts a blob under a key that has never been used, and that includes the prefix. It is compressed, and
    /// encrypted if segments are.
    pub async fn write_blob(&self, key: &str) -> Result<BlobWriter, RemoteError> {
        self.0.permit_write().await?;
        BlobWriter::start(self.0.clone(), key).await
    }

    /// Opens a blob that [`RemoteStorage::write_blob`] has written.
    pub async fn read_blob(&self, key: &str) -> Result<BlobReader, RemoteError> {
        BlobReader::open(self.0.clone(), key).await
    }

    /// Checks that the bucket exists and permits everything that tiered storage needs. `name` must be unique to this
    /// node. Unless `may_write` is set, nothing is written or deleted.
    pub async fn probe(&self, name: &str, may_write: bool) -> Result<(), StoreError> {
        let store = &self.0.store;
        let directory = format!("{}milena-probe/", self.key_prefix());
        let key = format!("{directory}{name}");
        store.list(&directory, &mut drop).await?;
        if !may_write {
            return match store.get(&key, 1024).await {
                Ok(_) | Err(StoreError::NotFound(_)) => Ok(()),
                Err(error) => Err(error),
            };
        }
        self.0.gate.check_writable()?;
        if self.0.gate.identity() != Identity::Unknown {
            self.0.verify().await?;
        }
        store.put(&key, Bytes::from_static(b"probe")).await?;
        let read = store.get(&key, 1024).await;
        store.delete(&key).await?;
        read.map(drop)
    }
}

impl Shared {
    fn corrupt(&self, key: &str, Invalid(reason): Invalid) -> RemoteError {
        let key = self.store.masked(key);
        RemoteError::Corrupt { key, reason }
    }

    /// Drops a segment from the cache, because any of its downloads may be the corrupt one, and returns the error.
    fn reject(
        self: &Arc<Self>,
        segment: &SegmentMetadata,
        object: fn(&ObjectKeys) -> String,
        reason: Invalid,
    ) -> RemoteError {
        self.with_cache(|cache| cache.invalidate(cache::segment_key(segment)));
        let keys = ObjectKeys::recorded(&self.settings.key_prefix, segment);
        let keys = keys.unwrap_or_else(|_| ObjectKeys::new(&self.settings.key_prefix, segment));
        self.corrupt(&object(&keys), reason)
    }
}

impl fmt::Debug for RemoteStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RemoteStorage").field(&self.0.store).finish()
    }
}
