//! Blobs: large objects in a format of Milena's own, written and read as streams.
//!
//! A blob is the bytes `MLNB`, the version 1, and frames. A frame is a big-endian `u32` with its length and, in the
//! highest bit, whether it is the last; a `u32` CRC-32C; and its payload. The first payload is JSON with the wrapped data
//! key. Each further one is a zstd frame of at most 1 MiB, encrypted if there is a key. The checksum and the encryption
//! also cover the frame's number and its highest bit, so a reordered or truncated blob is detected.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use milena_records::{crc32c, crc32c_append};
use milena_stored_json::{parse, to_text};
use serde::{Deserialize, Serialize};

use super::upload::local;
use super::{RemoteError, Shared};
use crate::objects::{DataKey, EncryptionJson, Invalid, WrappedKey, compress, decompress, invalid};
use crate::store::{Store, Upload};

const MAGIC: &[u8] = b"MLNB";
const VERSION: u8 = 1;
const FRAME_BYTES: usize = 1 << 20;
const STORED_BYTES_MAX: usize = FRAME_BYTES + FRAME_BYTES / 16;
const HEADER_JSON_BYTES_MAX: usize = 16 << 10;
const DOWNLOAD_BYTES: u64 = 4 << 20;
/// Enough for the magic bytes, the version and the first frame.
const HEADER_DOWNLOAD_BYTES: u64 = HEADER_JSON_BYTES_MAX as u64 + 16;
/// The bit of a frame's length that marks the last frame.
const LAST: u32 = 1 << 31;

/// The first frame of a blob.
#[derive(Deserialize, Serialize)]
struct HeaderJson {
    encryption: EncryptionJson,
}

fn context(number: u64, is_last: bool) -> Vec<u8> {
    [&number.to_be_bytes()[..], &[is_last.into()]].concat()
}

/// A blob that is being written. It is visible only after [`BlobWriter::finish`].
pub struct BlobWriter {
    shared: Arc<Shared>,
    upload: Box<dyn Upload>,
    key: Option<DataKey>,
    pending: Vec<u8>,
    frames: u64,
}

impl BlobWriter {
    pub(super) async fn start(
        shared: Arc<Shared>,
        object: &str,
    ) -> Result<BlobWriter, RemoteError> {
        let (key, wrapped) = shared.new_data_key()?.unzip();
        let mut upload = shared.store.start_upload(object).await?;
        upload.write([MAGIC, &[VERSION]].concat().into()).await?;
        let mut writer = BlobWriter {
            shared,
            upload,
            key,
            pending: Vec::new(),
            frames: 0,
        };
        let header = HeaderJson {
            encryption: wrapped.map(|key| key.to_json()),
        };
        writer.write_frame(to_text(&header).into(), false).await?;
        Ok(writer)
    }

    /// After an error, the blob can only be aborted.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), RemoteError> {
        while !bytes.is_empty() {
            if self.pending.len() == FRAME_BYTES {
                self.flush(false).await?;
            }
            let head;
            (head, bytes) = bytes.split_at(bytes.len().min(FRAME_BYTES - self.pending.len()));
            self.pending.extend_from_slice(head);
        }
        Ok(())
    }

    pub async fn finish(mut self) -> Result<(), RemoteError> {
        if let Err(error) = self.flush(true).await {
            drop(self.upload.abort().await);
            return Err(error);
        }
        Ok(self.upload.complete().await?)
    }

    /// Discards what was written. If a writer is dropped instead, [`Store::abort_uploads`] does that.
    pub async fn abort(self) -> Result<(), RemoteError> {
        Ok(self.upload.abort().await?)
    }

    async fn flush(&mut self, is_last: bool) -> Result<(), RemoteError> {
        let mut payload = compress(&self.pending).map_err(local)?;
        self.pending.clear();
        if let Some(key) = &self.key {
            payload = key.seal(
                payload,
                &context(self.frames, is_last),
                &*self.shared.runtime,
            );
        }
        self.write_frame(payload, is_last).await
    }

    async fn write_frame(&mut self, payload: Vec<u8>, is_last: bool) -> Result<(), RemoteError> {
        let length = payload.len() as u32 | if is_last { LAST } else { 0 };
        let checksum = crc32c_append(crc32c(&context(self.frames, is_last)), &payload);
        let frame = [&length.to_be_bytes()[..], &checksum.to_be_bytes(), &payload].concat();
        self.frames += 1;
        self.shared.pace(frame.len()).await;
        Ok(self.upload.write(frame.into()).await?)
    }
}

/// A blob that is being read. It must not be overwritten meanwhile.
pub struct BlobReader {
    shared: Arc<Shared>,
    object: String,
    key: Option<DataKey>,
    key_pair: Option<String>,
    /// Downloaded bytes that are not yet parsed, and the position after them.
    buffer: Bytes,
    position: u64,
    download_bytes: u64,
    frames: u64,
    is_finished: bool,
}

impl BlobReader {
    pub(super) async fn open(shared: Arc<Shared>, object: &str) -> Result<BlobReader, RemoteError> {
        let (mut reader, wrapped) = BlobReader::read_header(shared, object, DOWNLOAD_BYTES).await?;
        reader.key = reader.shared.data_key(object, wrapped.as_ref())?;
        reader.key_pair = wrapped.as_ref().map(WrappedKey::pair);
        Ok(reader)
    }

    /// The id of the key pair, if the blob is encrypted.
    pub fn key_pair(&self) -> Option<&str> {
        self.key_pair.as_deref()
    }

    pub(super) async fn read_wrapped_key(
        shared: Arc<Shared>,
        object: &str,
    ) -> Result<Option<WrappedKey>, RemoteError> {
        let header = BlobReader::read_header(shared, object, HEADER_DOWNLOAD_BYTES).await?;
        Ok(header.1)
    }

    async fn read_header(
        shared: Arc<Shared>,
        object: &str,
        download_bytes: u64,
    ) -> Result<(BlobReader, Option<WrappedKey>), RemoteError> {
        let mut reader = BlobReader {
            shared,
            object: object.to_owned(),
            key: None,
            key_pair: None,
            buffer: Bytes::new(),
            position: 0,
            download_bytes,
            frames: 0,
            is_finished: false,
        };
        let start = reader.take(MAGIC.len() + 1).await?;
        reader.checked(match start.strip_prefix(MAGIC) {
            Some([VERSION]) => Ok(()),
            Some([version]) => invalid(format!("its format version {version} is not supported")),
            _ => invalid("it is not one of Milena's blobs"),
        })?;
        let (header, _) = reader.next_frame(HEADER_JSON_BYTES_MAX).await?;
        let header = parse::<HeaderJson>(&header).or_else(|_| invalid("its header is not JSON"));
        let wrapped =
            reader.checked(header.and_then(|header| WrappedKey::from_json(&header.encryption)))?;
        Ok((reader, wrapped))
    }

    /// The next verified piece, of at most 1 MiB, or `None` at the end. After an error, open the blob again.
    pub async fn next_piece(&mut self) -> Result<Option<Bytes>, RemoteError> {
        if self.is_finished {
            return Ok(None);
        }
        let number = self.frames;
        let (payload, is_last) = self.next_frame(STORED_BYTES_MAX).await?;
        let piece = self.checked(match &self.key {
            Some(key) => key
                .open(&mut Vec::from(payload), &context(number, is_last))
                .and_then(|frame| decompress(frame, FRAME_BYTES)),
            None => decompress(&payload, FRAME_BYTES),
        })?;
        self.is_finished = is_last;
        Ok((!is_last || !piece.is_empty()).then(|| piece.into()))
    }

    fn checked<T>(&self, result: Result<T, Invalid>) -> Result<T, RemoteError> {
        result.map_err(|reason| self.shared.corrupt(&self.object, reason))
    }

    async fn next_frame(&mut self, bytes_max: usize) -> Result<(Bytes, bool), RemoteError> {
        let mut header = self.take(8).await?;
        let length = header.get_u32();
        let checksum = header.get_u32();
        let is_last = length & LAST != 0;
        let length = (length & !LAST) as usize;
        if length > bytes_max {
            return self.checked(invalid(format!("its frame {} is too large", self.frames)));
        }
        let payload = self.take(length).await?;
        if crc32c_append(crc32c(&context(self.frames, is_last)), &payload) != checksum {
            return self.checked(invalid(format!(
                "its frame {} has a wrong checksum",
                self.frames
            )));
        }
        self.frames += 1;
        Ok((payload, is_last))
    }

    async fn take(&mut self, length: usize) -> Result<Bytes, RemoteError> {
        if self.buffer.len() >= length {
            return Ok(self.buffer.split_to(length));
        }

        let range = self.position..self.position + self.download_bytes;
        let mut more = self.shared.store.get_range(&self.object, range).await?;
        self.position += more.len() as u64;
        let missing = length - self.buffer.len();
        if more.len() < missing {
            return self.checked(invalid("it is truncated"));
        }
        // Only the bytes that span two downloads are copied.
        let joined = [&self.buffer[..], &more.split_to(missing)].concat();
        self.buffer = more;
        Ok(joined.into())
    }
}
