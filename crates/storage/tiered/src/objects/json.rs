//! The JSON of a manifest, with the field names of Aiven's plugin.
//!
//! Any JSON value can be read into these structs. `manifest.rs` then validates the fields that it needs, so that an
//! error names the field, and malformed segment metadata does not keep the records from being read.

use std::collections::BTreeMap;

use milena_stored_json::{OrDefault, or_default};
use serde::{Deserialize, Serialize};

/// The version and the type of the chunk index come first, as the plugin writes them.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ManifestJson {
    #[serde(default, deserialize_with = "or_default")]
    pub version: String,
    #[serde(default, deserialize_with = "or_default")]
    pub chunk_index: ChunkIndexJson,
    /// By the name of the index. The transaction index is null if the segment has none.
    #[serde(default, deserialize_with = "or_default")]
    pub segment_indexes: BTreeMap<String, Option<OrDefault<LocationJson>>>,
    #[serde(default, deserialize_with = "or_default")]
    pub compression: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption: EncryptionJson,
    #[serde(default, deserialize_with = "or_default")]
    pub remote_log_segment_metadata: MetadataJson,
}

/// "Original" sizes are those in the segment, and "transformed" ones those after compression and encryption.
#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ChunkIndexJson {
    /// `variable` if the chunks are compressed, and otherwise `fixed`.
    #[serde(default, deserialize_with = "or_default", rename = "type")]
    pub kind: String,
    #[serde(default, deserialize_with = "or_default")]
    pub original_chunk_size: Option<u32>,
    #[serde(default, deserialize_with = "or_default")]
    pub original_file_size: Option<u32>,
    #[serde(default, deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transformed_chunk_size: Option<u32>,
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub final_transformed_chunk_size: Option<u32>,
    /// The encoded sizes of variable chunks.
    #[serde(default, deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transformed_chunks: Option<String>,
}

#[derive(Clone, Copy, Default, Deserialize, Serialize)]
pub(super) struct LocationJson {
    #[serde(default, deserialize_with = "or_default")]
    pub position: Option<u32>,
    #[serde(default, deserialize_with = "or_default")]
    pub size: Option<u32>,
}

/// `None` if the object is not encrypted. A malformed value is read as an empty key, which is then rejected.
pub(crate) type EncryptionJson = Option<OrDefault<KeyJson>>;

#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KeyJson {
    /// The additional authenticated data, in base64.
    pub aad: String,
    /// The name of the key pair, a colon, and the wrapped key in base64.
    pub data_key: String,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct MetadataJson {
    #[serde(default, deserialize_with = "or_default")]
    pub broker_id: Option<i32>,
    #[serde(default, deserialize_with = "or_default")]
    pub end_offset: Option<i64>,
    #[serde(default, deserialize_with = "or_default")]
    pub event_timestamp_ms: Option<i64>,
    /// Milena's addition: the CRC-32C of each stored index. The plugin rejects unknown fields everywhere but in this
    /// object, which it never reads.
    #[serde(default, deserialize_with = "or_default")]
    pub index_checksums_v1: Vec<OrDefault<Option<u64>>>,
    #[serde(default, deserialize_with = "or_default")]
    pub max_timestamp_ms: Option<i64>,
    #[serde(default, deserialize_with = "or_default")]
    pub remote_log_segment_id: Option<SegmentIdJson>,
    /// The start offset of each leader epoch.
    #[serde(default, deserialize_with = "or_default")]
    pub segment_leader_epochs: BTreeMap<String, i64>,
    #[serde(default, deserialize_with = "or_default")]
    pub start_offset: Option<i64>,
    #[serde(skip_deserializing)]
    pub txn_idx_empty: bool,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SegmentIdJson {
    pub id: String,
    pub topic_id_partition: TopicIdPartitionJson,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TopicIdPartitionJson {
    pub topic_id: String,
    pub topic_partition: TopicPartitionJson,
}

#[derive(Deserialize, Serialize)]
pub(super) struct TopicPartitionJson {
    pub partition: i32,
    pub topic: String,
}
