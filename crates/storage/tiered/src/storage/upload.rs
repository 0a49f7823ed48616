//! Streams a segment into its objects in bounded memory, and deletes them.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use milena_disk::FileSlice;
use milena_log::{ClosedSegment, Verified, Verifier};
use milena_records::{BatchHeader, Compression, HEADER_BYTES, crc32c};

use super::cache::segment_key;
use super::{CompressionMode, RemoteError, Shared};
use crate::objects::{
    ChunkIndex, DataKey, IndexLocation, Manifest, ObjectKeys, SEAL_BYTES, WrappedKey, compress,
    custom_metadata,
};
use crate::store::{Store, Upload, lock};
use crate::{SegmentMetadata, SegmentState, StoreError};

/// A segment that is neither compressed nor encrypted is read in pieces of this size.
const PIECE_BYTES: u32 = 1 << 20;

pub(super) fn local(error: impl Display) -> RemoteError {
    RemoteError::Local(error.to_string())
}

pub(super) async fn upload(
    shared: &Shared,
    segment: &SegmentMetadata,
    mut files: ClosedSegment,
) -> Result<Option<Bytes>, RemoteError> {
    if files.records.length != segment.size {
        return Err(RemoteError::Local("its size has changed".into()));
    }
    // Without this, every retry would upload the whole segment before it fails.
    checked_custom_metadata(shared, segment, 0)?;
    shared.permit_write().await?;
    let keys = ObjectKeys::new(&shared.settings.key_prefix, segment);
    let (key, encryption) = shared.new_data_key()?.unzip();
    let encoder = Encoder {
        shared,
        is_compressed: is_compressed(shared.settings.compression, &files.records)?,
        key,
    };
    let mut upload = shared.store.start_upload(&keys.log()).await?;
    let chunks = match encoder
        .write_records(segment, &mut files, &mut *upload)
        .await
    {
        Ok(chunks) => chunks,
        Err(error) => {
            // If this fails too, `delete` discards the pieces.
            drop(upload.abort().await);
            return Err(error);
        }
    };
    upload.complete().await?;
    check_not_truncated(&files.records)?;
    let (bytes, indexes) = encoder.join_indexes(&files);
    drop(files);
    shared.pace(bytes.len()).await;
    shared.store.put(&keys.indexes(), bytes.into()).await?;
    let manifest = Manifest {
        chunks,
        indexes,
        is_compressed: encoder.is_compressed,
        encryption,
    };
    let json = manifest.to_json(segment).map_err(local)?;
    let remote_bytes = manifest.log_bytes() + manifest.indexes_bytes() + json.len() as u64;
    let custom = checked_custom_metadata(shared, segment, remote_bytes)?;
    shared.store.put(&keys.manifest(), json.into()).await?;
    // The store may have been exchanged during the upload.
    shared.verify().await?;
    Ok(custom)
}

fn apply_verification(
    verified: Verified,
    segment: &SegmentMetadata,
    files: &mut ClosedSegment,
) -> Result<(), RemoteError> {
    if let Some(rebuilt) = verified.time_index {
        // Remote retention would use the recorded date. The log now corrects it, so the next attempt succeeds.
        if verified.max_timestamp > segment.max_timestamp {
            return Err(local(rebuilt.damage));
        }
        files.time_index = rebuilt.bytes;
    }
    if let Some(rebuilt) = verified.offset_index {
        files.offset_index = rebuilt.bytes;
    }
    Ok(())
}

fn check_not_truncated(records: &FileSlice) -> Result<(), RemoteError> {
    if records.still_valid() {
        return Ok(());
    }
    Err(RemoteError::Local(
        "the log was truncated during the upload".into(),
    ))
}

fn checked_custom_metadata(
    shared: &Shared,
    segment: &SegmentMetadata,
    remote_bytes: u64,
) -> Result<Option<Bytes>, StoreError> {
    let settings = &shared.settings;
    let bytes = custom_metadata(
        &settings.custom_fields,
        &settings.key_prefix,
        segment,
        remote_bytes,
    );
    match bytes {
        Some(bytes) if bytes.len() > settings.custom_metadata_bytes_max => {
            Err(StoreError::Refused(format!(
                "the custom metadata has {} bytes, but remote.log.metadata.custom.metadata.max.bytes is {}",
                bytes.len(),
                settings.custom_metadata_bytes_max
            )))
        }
        bytes => Ok(bytes),
    }
}

fn is_compressed(mode: CompressionMode, records: &FileSlice) -> Result<bool, RemoteError> {
    if mode != CompressionMode::Heuristic {
        return Ok(mode == CompressionMode::Always);
    }
    let bytes = records.head(HEADER_BYTES as u32).read().map_err(local)?;
    Ok(BatchHeader::parse(&bytes)
        .is_some_and(|header| header.compression() == Ok(Compression::None)))
}

struct Encoder<'a> {
    shared: &'a Shared,
    is_compressed: bool,
    key: Option<DataKey>,
}

impl Encoder<'_> {
    /// Uploads and verifies the log file. Damaged indexes in `files` are replaced.
    async fn write_records(
        &self,
        segment: &SegmentMetadata,
        files: &mut ClosedSegment,
        upload: &mut dyn Upload,
    ) -> Result<ChunkIndex, RemoteError> {
        let records = &files.records;
        let chunk_bytes = self.shared.settings.chunk_bytes;
        let is_plain = !self.is_compressed && self.key.is_none();
        let step = if is_plain { PIECE_BYTES } else { chunk_bytes };
        let mut sizes = Vec::new();
        let mut verifier = Verifier::new(files.context.clone(), records.length);
        for position in (0..records.length).step_by(step as usize) {
            let mut piece = records.head(step.min(records.length - position));
            piece.position += u64::from(position);
            let mut bytes = piece.read().map_err(local)?;
            // A truncation after the read cannot have changed these bytes.
            check_not_truncated(records)?;
            verifier.add(&bytes).map_err(local)?;
            if self.is_compressed {
                bytes = compress(&bytes).map_err(local)?;
            }
            let bytes = self.seal(bytes);
            sizes.push(bytes.len() as u32);
            self.shared.pace(bytes.len()).await;
            if is_plain && records.length > PIECE_BYTES {
                upload.write_from_file(bytes.into(), piece).await?;
            } else {
                upload.write(bytes.into()).await?;
            }
        }
        apply_verification(verifier.finish().map_err(local)?, segment, files)?;

        if self.is_compressed {
            return Ok(ChunkIndex::variable(chunk_bytes, segment.size, &sizes));
        }
        let overhead = if is_plain { 0 } else { SEAL_BYTES };
        Ok(ChunkIndex::fixed(chunk_bytes, segment.size, overhead))
    }

    fn seal(&self, bytes: Vec<u8>) -> Vec<u8> {
        match &self.key {
            Some(key) if !bytes.is_empty() => key.seal(bytes, &[], &*self.shared.runtime),
            _ => bytes,
        }
    }

    fn join_indexes(&self, files: &ClosedSegment) -> (Vec<u8>, [Option<IndexLocation>; 5]) {
        let mut joined = Vec::new();
        let files = [
            Some(&files.offset_index),
            Some(&files.time_index),
            Some(&files.producer_snapshot),
            Some(&files.leader_epochs),
            files.txn_index.as_ref(),
        ];
        let locations = files.map(|file| {
            let stored = self.seal(file?.to_vec());
            let position = joined.len() as u32;
            joined.extend_from_slice(&stored);
            Some(IndexLocation {
                position,
                size: stored.len() as u32,
                checksum: Some(crc32c(&stored)),
            })
        });
        (joined, locations)
    }
}

impl Shared {
    /// A key for a new object, if encryption is enabled.
    pub(super) fn new_data_key(&self) -> Result<Option<(DataKey, WrappedKey)>, StoreError> {
        let ring = self.settings.encryption.as_ref();
        let key = ring.map(|ring| ring.new_key(&*self.runtime)).transpose();
        key.map_err(|reason| StoreError::Refused(reason.0))
    }

    /// Waits until the upload rate limit allows a write of this size.
    pub(super) async fn pace(&self, bytes: usize) {
        let Some(rate) = self.settings.upload_bytes_per_second else {
            return;
        };
        let now = self.runtime.now().mono;
        let wait = {
            let mut next_write = lock(&self.next_write);
            let start = now.max(*next_write);
            *next_write = start + Duration::from_nanos(bytes as u64 * 1_000_000_000 / rate);
            start.since(now)
        };
        self.runtime.sleep(wait).await;
    }
}

pub(super) async fn delete(
    shared: &Arc<Shared>,
    segment: &SegmentMetadata,
) -> Result<(), RemoteError> {
    shared.permit_deletion().await?;
    let prefix = &shared.settings.key_prefix;
    let configured = ObjectKeys::new(prefix, segment);
    let recorded = ObjectKeys::recorded(prefix, segment).ok();
    if segment.state != SegmentState::CopyFinished {
        // The plugin uploads all three objects in parts, and the file store stages all three.
        for key in [
            configured.log(),
            configured.indexes(),
            configured.manifest(),
        ] {
            shared.store.abort_uploads(&key).await?;
        }
    }
    let recorded = recorded.filter(|keys| *keys != configured);
    for keys in recorded.into_iter().chain([configured]) {
        // The manifest goes first, so that a listing never finds a segment without its records.
        for key in [keys.manifest(), keys.log(), keys.indexes()] {
            shared.store.delete(&key).await?;
        }
    }
    shared.with_cache(|cache| cache.invalidate(segment_key(segment)));
    // Deleting from the wrong store succeeds too.
    Ok(shared.verify().await?)
}
