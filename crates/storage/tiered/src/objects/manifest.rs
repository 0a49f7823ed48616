//! The manifest: the JSON object that describes a segment's other two objects.

use std::io;

use milena_base::{BrokerId, Epoch, Offset, Timestamp, TopicIdPartition};
use milena_log::EpochEntry;
use milena_stored_json::{OrDefault, to_text};

use super::json::{
    ChunkIndexJson, LocationJson, ManifestJson, MetadataJson, SegmentIdJson, TopicIdPartitionJson,
    TopicPartitionJson,
};
use super::{CHUNK_BYTES_MAX, ChunkIndex, Invalid, SEAL_BYTES, WrappedKey, invalid};
use crate::{SegmentId, SegmentMetadata, SegmentState};

pub(crate) const MANIFEST_BYTES_MAX: u64 = 8 << 20;
/// Parsed JSON takes about a hundred bytes for each value, however short the value is.
const VALUES_MAX: usize = 100_000;
const INDEX_BYTES_MAX: u32 = 256 << 20;
const VERSION: &str = "1";

/// A file that is stored with a segment's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IndexKind {
    Offset,
    Timestamp,
    ProducerSnapshot,
    LeaderEpoch,
    Transaction,
}

/// The manifest's names of the kinds, in their order.
const INDEX_NAMES: [&str; 5] = [
    "offset",
    "timestamp",
    "producerSnapshot",
    "leaderEpoch",
    "transaction",
];

/// The place of a file in the `.indexes` object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IndexLocation {
    pub position: u32,
    pub size: u32,
    pub checksum: Option<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manifest {
    pub chunks: ChunkIndex,
    /// In the order of [`IndexKind`].
    pub indexes: [Option<IndexLocation>; 5],
    pub is_compressed: bool,
    pub encryption: Option<WrappedKey>,
}

impl Manifest {
    pub fn to_json(&self, segment: &SegmentMetadata) -> io::Result<String> {
        let location = |index: IndexLocation| {
            OrDefault(LocationJson {
                position: Some(index.position),
                size: Some(index.size),
            })
        };
        let locations = self.indexes.map(|index| index.map(location));
        let names = INDEX_NAMES.map(String::from);

        Ok(to_text(&ManifestJson {
            version: VERSION.into(),
            chunk_index: self.chunks.to_json()?,
            segment_indexes: names.into_iter().zip(locations).collect(),
            compression: Some(self.is_compressed),
            encryption: self.encryption.as_ref().map(WrappedKey::to_json),
            remote_log_segment_metadata: metadata_to_json(segment, self),
        }))
    }

    pub fn parse(bytes: &[u8]) -> Result<Manifest, Invalid> {
        Manifest::from_json(&parse_json(bytes)?)
    }

    /// The size of the `.log` object.
    pub fn log_bytes(&self) -> u64 {
        self.chunks.stored(&(0..self.chunks.count())).end
    }

    /// The size of the `.indexes` object.
    pub fn indexes_bytes(&self) -> u64 {
        let locations = self.indexes.iter().flatten();
        locations.map(|location| u64::from(location.size)).sum()
    }

    /// Also returns the finished segment that the manifest describes.
    pub fn parse_with_segment(bytes: &[u8]) -> Result<(Manifest, SegmentMetadata), Invalid> {
        let json = parse_json(bytes)?;
        let manifest = Manifest::from_json(&json)?;
        match metadata_from_json(&json.remote_log_segment_metadata, &manifest) {
            Some(segment) => Ok((manifest, segment)),
            None => invalid("its segment metadata is missing or malformed"),
        }
    }

    fn from_json(json: &ManifestJson) -> Result<Manifest, Invalid> {
        if json.version != VERSION {
            return invalid("its version is not 1");
        }
        let Some(is_compressed) = json.compression else {
            return invalid("it does not state whether the segment is compressed");
        };
        let encryption = WrappedKey::from_json(&json.encryption)?;
        let chunks = parse_chunks(&json.chunk_index, is_compressed, encryption.is_some())?;
        Ok(Manifest {
            chunks,
            indexes: parse_indexes(json)?,
            is_compressed,
            encryption,
        })
    }
}

fn parse_json(bytes: &[u8]) -> Result<ManifestJson, Invalid> {
    let separators = bytes.iter().filter(|byte| b",[{".contains(byte));
    if separators.count() > VALUES_MAX {
        return invalid("it has too many values");
    }
    milena_stored_json::parse(bytes).or_else(|error| invalid(format!("it is not JSON: {error}")))
}

/// A field that is a Java `int` and not negative.
fn size(field: Option<u32>, name: &str) -> Result<u32, Invalid> {
    match field {
        Some(value) if value <= i32::MAX as u32 => Ok(value),
        _ => invalid(format!("its field {name} is missing or out of range")),
    }
}

fn parse_chunks(
    json: &ChunkIndexJson,
    is_compressed: bool,
    is_encrypted: bool,
) -> Result<ChunkIndex, Invalid> {
    let chunk_bytes = size(json.original_chunk_size, "originalChunkSize")?;
    let file_bytes = size(json.original_file_size, "originalFileSize")?;
    let is_read_whole = is_compressed || is_encrypted;
    if chunk_bytes == 0 || (is_read_whole && chunk_bytes.min(file_bytes) > CHUNK_BYTES_MAX) {
        return invalid(format!("its chunks have {chunk_bytes} bytes"));
    }
    match (json.kind.as_str(), &json.transformed_chunks) {
        ("variable", Some(sizes)) if is_compressed => {
            ChunkIndex::decode(chunk_bytes, file_bytes, sizes)
        }
        ("fixed", None) if !is_compressed => {
            // The stored sizes follow from the original ones.
            let overhead = if is_encrypted { SEAL_BYTES } else { 0 };
            if file_bytes > chunk_bytes
                && size(json.transformed_chunk_size, "transformedChunkSize")?
                    != chunk_bytes + overhead
            {
                return invalid("its chunk sizes contradict each other");
            }
            Ok(ChunkIndex::fixed(chunk_bytes, file_bytes, overhead))
        }
        _ => invalid("the type of its chunk index does not fit its compression"),
    }
}

fn parse_indexes(json: &ManifestJson) -> Result<[Option<IndexLocation>; 5], Invalid> {
    let checksums = &json.remote_log_segment_metadata.index_checksums_v1;
    let mut locations = [None; 5];
    let mut end = 0;
    for (at, name) in INDEX_NAMES.into_iter().enumerate() {
        let Some(location) = json.segment_indexes.get(name) else {
            return invalid(format!("it lacks the {name} index"));
        };
        if location.is_none() && at == IndexKind::Transaction as usize {
            continue;
        }

        let OrDefault(location) = location.unwrap_or_default();
        let position = size(location.position, "position")?;
        let size = size(location.size, "size")?;
        if position != end || size > INDEX_BYTES_MAX {
            return invalid(format!("the place of its {name} index is wrong"));
        }
        end += size;

        let checksum = checksums.get(at).and_then(|stored| Some(stored.0? as u32));
        locations[at] = Some(IndexLocation {
            position,
            size,
            checksum,
        });
    }
    Ok(locations)
}

fn metadata_to_json(segment: &SegmentMetadata, manifest: &Manifest) -> MetadataJson {
    let id = SegmentIdJson {
        id: segment.id.id.to_string(),
        topic_id_partition: TopicIdPartitionJson {
            topic_id: segment.id.partition.topic_id.to_string(),
            topic_partition: TopicPartitionJson {
                partition: segment.id.partition.partition,
                topic: segment.id.topic.to_string(),
            },
        },
    };
    let epoch = |entry: &EpochEntry| (entry.epoch.0.to_string(), entry.start_offset.0);
    let checksums = manifest.indexes.map(|index| index?.checksum.map(u64::from));

    MetadataJson {
        remote_log_segment_id: Some(id),
        start_offset: Some(segment.start_offset.0),
        end_offset: Some(segment.end_offset.0),
        max_timestamp_ms: Some(segment.max_timestamp.0),
        broker_id: Some(segment.broker.0),
        event_timestamp_ms: Some(segment.event_timestamp.0),
        segment_leader_epochs: segment.epochs.iter().map(epoch).collect(),
        txn_idx_empty: segment.is_txn_index_empty,
        index_checksums_v1: checksums.map(OrDefault).into(),
    }
}

fn metadata_from_json(json: &MetadataJson, manifest: &Manifest) -> Option<SegmentMetadata> {
    let id = json.remote_log_segment_id.as_ref()?;
    let partition = &id.topic_id_partition.topic_partition;
    let topic_id = id.topic_id_partition.topic_id.parse().ok()?;

    let mut epochs = Vec::new();
    for (epoch, offset) in &json.segment_leader_epochs {
        epochs.push(EpochEntry {
            epoch: Epoch(epoch.parse().ok()?),
            start_offset: Offset(*offset),
        });
    }
    epochs.sort_by_key(|entry| entry.epoch);

    let start = json.start_offset?;
    let end = json.end_offset?;
    let transactions = manifest.indexes[IndexKind::Transaction as usize];
    let segment = SegmentMetadata {
        id: SegmentId {
            topic: partition.topic.as_str().into(),
            partition: TopicIdPartition::new(topic_id, partition.partition),
            id: id.id.parse().ok()?,
        },
        start_offset: Offset(start),
        end_offset: Offset(end),
        broker: BrokerId(json.broker_id?),
        max_timestamp: Timestamp(json.max_timestamp_ms?),
        event_timestamp: Timestamp(json.event_timestamp_ms?),
        epochs,
        size: manifest.chunks.file_bytes,
        custom_metadata: None,
        state: SegmentState::CopyFinished,
        is_txn_index_empty: transactions.is_none_or(|location| location.size == 0),
    };
    (0 <= start && start <= end && end < i64::MAX && !segment.epochs.is_empty()).then_some(segment)
}

#[cfg(test)]
mod tests {

    use std::collections::BTreeSet;

    use super::*;
    use crate::objects::{CustomField, ObjectKeys, custom_metadata};

    /// Written by version 1.0.0 of the plugin.
    const PLAIN: &str = r#"{"version":"1",
        "chunkIndex":{"type":"fixed","originalChunkSize":262144,"originalFileSize":1042384,
            "transformedChunkSize":262144,"finalTransformedChunkSize":255952},
        "segmentIndexes":{"offset":{"position":0,"size":120},"timestamp":{"position":120,"size":180},
            "producerSnapshot":{"position":300,"size":56},"leaderEpoch":{"position":356,"size":8},"transaction":null},
        "compression":false,
        "remoteLogSegmentMetadata":{"remoteLogSegmentId":{"topicIdPartition":{"topicId":"9Z8TxjZdREigxGBGXDk3hg",
            "topicPartition":{"topic":"plain","partition":0}},"id":"8gBSANCBSaatT2j8CFg9PA"},
            "startOffset":0,"endOffset":1023,"maxTimestampMs":1798235090838,"brokerId":1,
            "eventTimestampMs":1798238747949,"segmentLeaderEpochs":{"0":0},"txnIdxEmpty":true}}"#;

    #[test]
    fn the_plugins_manifest_is_written_back_with_only_the_checksums_added() {
        let manifest = Manifest::parse(PLAIN.as_bytes()).unwrap();
        let segment = Manifest::parse_with_segment(PLAIN.as_bytes()).unwrap().1;
        let mut written: serde_json::Value = manifest.to_json(&segment).unwrap().parse().unwrap();
        let metadata = written["remoteLogSegmentMetadata"].as_object_mut().unwrap();
        assert!(metadata.remove("indexChecksumsV1").is_some());
        assert_eq!(written, PLAIN.parse::<serde_json::Value>().unwrap());
    }

    #[test]
    fn keys_and_custom_metadata_are_the_plugins() {
        let mut segment = Manifest::parse_with_segment(PLAIN.as_bytes()).unwrap().1;
        let key =
            "pre/plain-9Z8TxjZdREigxGBGXDk3hg/0/00000000000000000000-8gBSANCBSaatT2j8CFg9PA.log";
        assert_eq!(ObjectKeys::new("pre/", &segment).log(), key);
        let mut fields = BTreeSet::from([CustomField::RemoteSize, CustomField::ObjectPrefix]);
        let bytes = custom_metadata(&fields, "pre/", &segment, 1_043_477).unwrap();
        assert_eq!(bytes, &b"\x02\x00\x03\xaa\xb0\x7f\x01\x05\x05pre/"[..]);
        fields.insert(CustomField::ObjectKey);
        let bytes = custom_metadata(&fields, "pre/", &segment, 1).unwrap();
        segment.custom_metadata = Some(bytes.clone());
        assert_eq!(ObjectKeys::recorded("new/", &segment).unwrap().log(), key);
        for length in 1..bytes.len() {
            segment.custom_metadata = Some(bytes.slice(..length));
            assert!(ObjectKeys::recorded("new/", &segment).is_err(), "{length}");
        }
    }

    #[test]
    fn contradictory_manifests_are_rejected() {
        for (old, new) in [
            (r#""version":"1""#, r#""version":"2""#),
            (r#""originalChunkSize":262144"#, r#""originalChunkSize":0"#),
            (
                r#""transformedChunkSize":262144"#,
                r#""transformedChunkSize":9"#,
            ),
            (r#""originalFileSize":1042384"#, r#""originalFileSize":-1"#),
            (r#""compression":false"#, r#""compression":true"#),
            (
                r#""compression":false"#,
                r#""compression":false,"encryption":{}"#,
            ),
            (r#""size":180"#, r#""size":181"#),
            (r#""size":8}"#, r#""size":2000000000}"#),
            (r#""transaction""#, r#""transactiom""#),
        ] {
            assert!(
                Manifest::parse(PLAIN.replace(old, new).as_bytes()).is_err(),
                "{new}"
            );
        }
    }

    /// An encrypted segment in the format of releases 0.2.0 to 0.5.0.
    const RELEASED: &str = concat!(
        r#"{"version":"1","chunkIndex":{"type":"fixed","originalChunkSize":100,"originalFileSize":150,"#,
        r#""transformedChunkSize":128,"finalTransformedChunkSize":78},"#,
        r#""segmentIndexes":{"leaderEpoch":{"position":6,"size":4},"offset":{"position":0,"size":1},"#,
        r#""producerSnapshot":{"position":3,"size":3},"timestamp":{"position":1,"size":2},"transaction":null},"#,
        r#""compression":false,"encryption":{"aad":"AQ==","dataKey":"pair:Ag=="},"#,
        r#""remoteLogSegmentMetadata":{"brokerId":1,"endOffset":9,"eventTimestampMs":8,"#,
        r#""indexChecksumsV1":[11,12,13,14,null],"maxTimestampMs":7,"#,
        r#""remoteLogSegmentId":{"id":"8gBSANCBSaatT2j8CFg9PA","topicIdPartition":{"#,
        r#""topicId":"9Z8TxjZdREigxGBGXDk3hg","topicPartition":{"partition":0,"topic":"plain"}}},"#,
        r#""segmentLeaderEpochs":{"10":5,"2":0},"startOffset":0,"txnIdxEmpty":true}}"#
    );

    #[test]
    fn a_manifest_of_earlier_releases_is_written_back_unchanged() {
        let (manifest, segment) = Manifest::parse_with_segment(RELEASED.as_bytes()).unwrap();
        assert_eq!(manifest.to_json(&segment).unwrap(), RELEASED);
    }

    #[test]
    fn a_segment_is_readable_with_unknown_fields_or_without_its_metadata() {
        let expected = Manifest::parse(RELEASED.as_bytes()).unwrap();
        for (old, new, has_metadata) in [
            ("finalTransformedChunkSize", "unknown", true),
            ("txnIdxEmpty", "unknown", true),
            (r#""transaction""#, r#""unknown":7,"transaction""#, true),
            ("14,null", r#"14,"x""#, true),
            ("brokerId", "unknown", false),
            (r#""partition":0"#, r#""partition":"x""#, false),
        ] {
            let bytes = RELEASED.replace(old, new).into_bytes();
            assert_eq!(Manifest::parse(&bytes).as_ref(), Ok(&expected), "{old}");
            assert_eq!(
                Manifest::parse_with_segment(&bytes).is_ok(),
                has_metadata,
                "{old}"
            );
        }
    }

    #[test]
    fn a_malformed_field_is_named_and_not_taken_for_an_absent_one() {
        for (old, new, reason) in [
            ("aad", "unknown", "its data key is malformed"),
            (
                ":null}",
                ":7}",
                "its field position is missing or out of range",
            ),
            (
                ":150",
                ":true",
                "its field originalFileSize is missing or out of range",
            ),
            (
                ":false",
                ":0",
                "it does not state whether the segment is compressed",
            ),
        ] {
            assert_eq!(
                Manifest::parse(RELEASED.replace(old, new).as_bytes()),
                invalid(reason)
            );
        }
    }
}
