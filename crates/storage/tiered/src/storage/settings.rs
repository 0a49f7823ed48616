//! The settings of [`super::RemoteStorage`], as plain values.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::time::Duration;

use milena_config::NodeConfig;
use milena_config::{BrokerKey, keys};

use crate::objects::{CustomField, KeyRing};

/// Each of Kafka's reader threads and pending tasks stands for this many downloads, because a download here costs no
/// thread and may be much smaller than a fetch.
const DOWNLOADS_PER_TASK: usize = 4;

/// Which segments are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionMode {
    Never,
    Always,
    /// Only those whose first batch is not compressed.
    Heuristic,
}

#[derive(Clone, Debug)]
pub struct StorageSettings {
    pub key_prefix: String,
    /// Whether messages hide the prefix.
    pub masks_prefix: bool,
    /// The unit of compression and encryption, from 1 to [`crate::objects::CHUNK_BYTES_MAX`].
    pub chunk_bytes: u32,
    pub compression: CompressionMode,
    pub encryption: Option<KeyRing>,
    pub custom_fields: BTreeSet<CustomField>,
    pub custom_metadata_bytes_max: usize,
    pub upload_bytes_per_second: Option<NonZeroU64>,
    pub cache_bytes: usize,
    /// A batch that claims to be larger is corrupt.
    pub batch_bytes_max: usize,
    pub limits: ReadLimits,
}

impl Default for StorageSettings {
    fn default() -> StorageSettings {
        StorageSettings {
            key_prefix: String::new(),
            masks_prefix: false,
            // Small enough that the default cache has a chunk for each of 200 partitions.
            chunk_bytes: 256 << 10,
            compression: CompressionMode::Never,
            encryption: None,
            custom_fields: BTreeSet::new(),
            custom_metadata_bytes_max: 128,
            upload_bytes_per_second: None,
            cache_bytes: 64 << 20,
            batch_bytes_max: 128 << 20,
            limits: ReadLimits::default(),
        }
    }
}

/// The limits that can change while a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadLimits {
    pub downloads_max: usize,
    pub queued_max: usize,
    /// Manifests and indexes are evicted first if they exceed this, or a quarter of the cache.
    pub index_bytes_max: usize,
    /// How long an unused manifest or index stays in the cache.
    pub index_ttl: Option<Duration>,
}

impl ReadLimits {
    pub fn of(config: &NodeConfig) -> ReadLimits {
        let downloads = |key: BrokerKey<i32>| config.get(key).max(1) as usize * DOWNLOADS_PER_TASK;
        let ttl = u64::try_from(config.get(keys::REMOTE_LOG_INDEX_FILE_CACHE_TTL_MS));
        ReadLimits {
            downloads_max: downloads(keys::REMOTE_LOG_READER_THREADS),
            queued_max: downloads(keys::REMOTE_LOG_READER_MAX_PENDING_TASKS),
            index_bytes_max: config.get(keys::REMOTE_LOG_INDEX_FILE_CACHE_TOTAL_SIZE_BYTES)
                as usize,
            index_ttl: ttl.ok().map(Duration::from_millis),
        }
    }
}

impl Default for ReadLimits {
    fn default() -> ReadLimits {
        ReadLimits {
            downloads_max: 10 * DOWNLOADS_PER_TASK,
            queued_max: 100 * DOWNLOADS_PER_TASK,
            index_bytes_max: 1 << 30,
            index_ttl: Some(Duration::from_mins(15)),
        }
    }
}
