//! Encodes and decodes the contents of a backup's objects. `layout.rs` defines their keys.
//!
//! The metadata, the partitions' offsets and the copies of logs are stored as blobs: streams of bytes that `tiered`
//! compresses, checksums and, if so configured, encrypts. One blob can hold a whole log, so [`Input`] reads it one
//! entry at a time. Numbers are big-endian.
//!
//! A [`Heartbeat`] only shows that a cluster is running. It is plain text, and can be read without the encryption keys.
//!
//! A *piece* is a blob with a range of one log's batches. It is unrelated to [`BlobReader::next_piece`], which returns
//! the next decoded bytes of any blob. `lib.rs` defines the other terms.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use milena_base::{Epoch, Offset, Timestamp, TopicIdPartition, Uuid};
use milena_metadata::{Image, Provenance};
use milena_protocol::MetadataRecord;
use milena_records::{BatchPrefix, LOG_OVERHEAD_BYTES, ValidBatch, check_replicated};
use milena_tiered::storage::{BlobReader, BlobWriter};
use milena_tiered::{RemoteError, RemoteStorage, StoreError};

use crate::Error;
use crate::layout::{Layout, list};
use crate::proof::ControlObjectProof;

/// The limit for one record or batch.
const ITEM_BYTES_MAX: usize = 1 << 30;
/// A topic id, a partition index, a log start offset and a high watermark.
const POSITION_BYTES: usize = 16 + 4 + 8 + 8;

/// Shows that the store has accepted a whole object. Only [`close`] creates it, and `proof.rs` requires it before the
/// backup that the object replaces may be deleted.
#[derive(Debug)]
pub struct Stored(());

/// Completes a blob if it was written without an error, and discards it otherwise.
pub async fn close(blob: BlobWriter, written: Result<(), Error>) -> Result<Stored, Error> {
    if let Err(error) = written {
        // The first error is the cause.
        let _ = blob.abort().await;
        return Err(error);
    }
    blob.finish().await?;
    Ok(Stored(()))
}

pub async fn write(storage: &RemoteStorage, key: &str, bytes: &[u8]) -> Result<Stored, Error> {
    let mut blob = storage.write_blob(key).await?;
    let written = blob.write(bytes).await.map_err(Error::from);
    close(blob, written).await
}

/// Reads a blob in parts of known length.
pub struct Input {
    key: String,
    blob: BlobReader,
    buffer: BytesMut,
}

impl Input {
    pub async fn open(storage: &RemoteStorage, key: &str) -> Result<Input, Error> {
        let blob = match storage.read_blob(key).await {
            Err(RemoteError::Store(StoreError::Refused(reason)))
                if !storage.key_of_blob(key).await?.is_available =>
            {
                return Err(Error::MissingKey(reason));
            }
            opened => opened?,
        };
        Ok(Input {
            key: key.to_owned(),
            blob,
            buffer: BytesMut::new(),
        })
    }

    /// The id of the key pair that the blob is encrypted with, if any.
    pub fn key_pair(&self) -> Option<&str> {
        self.blob.key_pair()
    }

    /// Reads and checks the remaining batches of a piece, and passes the size of each to `count`.
    pub async fn verify(mut self, count: impl Fn(usize)) -> Result<(), Error> {
        while let Some(batch) = self.batch().await? {
            count(batch.len());
        }
        Ok(())
    }

    /// Buffers `length` bytes. Returns false if the blob has ended before the first of them.
    async fn fill(&mut self, length: usize) -> Result<bool, Error> {
        if length > ITEM_BYTES_MAX {
            return Err(Error::corrupt(
                &self.key,
                format!("an entry has {length} bytes"),
            ));
        }
        while self.buffer.len() < length {
            match self.blob.next_piece().await? {
                Some(piece) => self.buffer.extend_from_slice(&piece),
                None if self.buffer.is_empty() => return Ok(false),
                None => return Err(Error::corrupt(&self.key, "it ends within an entry")),
            }
        }
        Ok(true)
    }

    async fn take(&mut self, length: usize) -> Result<Bytes, Error> {
        if !self.fill(length).await? {
            return Err(Error::corrupt(&self.key, "it ends too early"));
        }
        Ok(self.buffer.split_to(length).freeze())
    }

    /// All remaining bytes.
    pub async fn rest(mut self) -> Result<Bytes, Error> {
        while let Some(piece) = self.blob.next_piece().await? {
            self.buffer.extend_from_slice(&piece);
        }
        Ok(self.buffer.freeze())
    }

    /// The next batch of a piece, which is a sequence of batches as in a segment.
    pub async fn batch(&mut self) -> Result<Option<ValidBatch>, Error> {
        if !self.fill(LOG_OVERHEAD_BYTES).await? {
            return Ok(None);
        }
        let prefix = BatchPrefix::parse(&self.buffer).expect("the buffer was just filled");
        let bytes = self.take(prefix.size() as usize).await?;
        let mut checked =
            check_replicated(bytes).map_err(|error| Error::corrupt(&self.key, error))?;
        let batch = checked.pop();
        batch
            .map(Some)
            .ok_or_else(|| Error::corrupt(&self.key, "a batch is incomplete"))
    }
}

/// Writes the offset, the epoch and the time of the backup, and then Kafka's snapshot records, each after its length.
pub async fn write_metadata(
    storage: &RemoteStorage,
    key: &str,
    image: &Image,
    time: Timestamp,
) -> Result<Stored, Error> {
    let mut bytes = Vec::new();
    bytes.put_i64(image.provenance.offset.0);
    bytes.put_i32(image.provenance.epoch.0);
    bytes.put_i64(time.0);

    let mut failure = None;
    let mut add = |(record, version): (MetadataRecord, i16)| match record.encode(version) {
        Ok(encoded) => {
            bytes.put_u32(encoded.len() as u32);
            bytes.put(encoded);
        }
        Err(error) => failure = Some(error),
    };
    let written = image.write(image.metadata_version(), &mut add);
    written.map_err(|loss| Error::local(loss.0))?;

    match failure {
        Some(error) => Err(Error::local(error)),
        None => write(storage, key, &bytes).await,
    }
}

/// The timestamp of the image's provenance is the time of the backup.
pub async fn read_metadata(storage: &RemoteStorage, key: &str) -> Result<Image, Error> {
    let mut input = Input::open(storage, key).await?;
    let mut header = input.take(8 + 4 + 8).await?;
    let provenance = Provenance {
        offset: Offset(header.get_i64()),
        epoch: Epoch(header.get_i32()),
        timestamp: Timestamp(header.get_i64()),
    };

    let mut image = Image {
        provenance,
        ..Image::default()
    };
    while input.fill(4).await? {
        let length = input.buffer.get_u32() as usize;
        // The image retains parts of the record, and must not retain the whole buffer.
        let bytes = Bytes::copy_from_slice(&input.take(length).await?);
        let record = MetadataRecord::decode(&bytes).map_err(|error| Error::corrupt(key, error))?;
        image
            .replay(&record)
            .map_err(|error| Error::corrupt(key, error))?;
    }
    Ok(image)
}

/// A partition's offsets at its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub log_start: Offset,
    pub high_watermark: Offset,
}

pub type Positions = BTreeMap<TopicIdPartition, Position>;

/// Writes the time, and then each partition's topic id, index, log start offset and high watermark.
pub async fn write_positions(
    storage: &RemoteStorage,
    key: &str,
    time: Timestamp,
    positions: &Positions,
) -> Result<Stored, Error> {
    let mut bytes = Vec::with_capacity(8 + positions.len() * POSITION_BYTES);
    bytes.put_i64(time.0);
    for (id, position) in positions {
        bytes.put_slice(&id.topic_id.0);
        bytes.put_i32(id.partition);
        bytes.put_i64(position.log_start.0);
        bytes.put_i64(position.high_watermark.0);
    }
    write(storage, key, &bytes).await
}

pub async fn read_positions(
    storage: &RemoteStorage,
    key: &str,
) -> Result<(Timestamp, Positions), Error> {
    let mut input = Input::open(storage, key).await?;
    let time = Timestamp(input.take(8).await?.get_i64());
    let mut positions = Positions::new();
    while input.fill(POSITION_BYTES).await? {
        let bytes = &mut input.buffer;
        let id = TopicIdPartition {
            topic_id: Uuid::from_parts(bytes.get_u64(), bytes.get_u64()),
            partition: bytes.get_i32(),
        };
        let position = Position {
            log_start: Offset(bytes.get_i64()),
            high_watermark: Offset(bytes.get_i64()),
        };
        positions.insert(id, position);
    }
    Ok((time, positions))
}

/// As text, the time and the period in milliseconds, separated by a space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub time: Timestamp,
    pub period: Duration,
}

impl Heartbeat {
    pub const PERIOD_MIN: Duration = Duration::from_secs(1);
    pub const PERIOD_MAX: Duration = Duration::from_secs(10);

    pub async fn write(
        self,
        storage: &RemoteStorage,
        layout: &Layout,
        key: &str,
    ) -> Result<(), Error> {
        let text = format!("{} {}\n", self.time.0, self.period.as_millis());
        ControlObjectProof::of(layout)
            .write(storage, key, text)
            .await
    }

    /// The latest heartbeats of a generation. A damaged one is `None`: it must not prevent a restore, and a running broker
    /// replaces it.
    pub async fn all(
        storage: &RemoteStorage,
        layout: &Layout,
    ) -> Result<Vec<Option<Heartbeat>>, Error> {
        let mut heartbeats = Vec::new();
        let mut latest = BTreeMap::new();
        for object in list(storage, &layout.heartbeats_dir()).await? {
            // A broker regularly moves on to a key with a higher number, so that no key gets too many versions. The
            // listing is sorted, so its last key is its current one.
            let writer = layout
                .parse_heartbeat(&object.key)
                .map(|(broker, _)| broker);
            latest.insert(writer, object.key);
        }

        for key in latest.values() {
            heartbeats.push(match Heartbeat::read(storage, key).await {
                Err(error) if error.is_damage() => None,
                read => Some(read?),
            });
        }
        Ok(heartbeats)
    }

    async fn read(storage: &RemoteStorage, key: &str) -> Result<Heartbeat, Error> {
        let bytes = storage.store().get(key, 100).await?;
        let parse = |text: &str| {
            let (time, period) = text.trim().split_once(' ')?;
            Some(Heartbeat {
                time: Timestamp(time.parse().ok()?),
                period: Duration::from_millis(period.parse().ok()?).min(Heartbeat::PERIOD_MAX),
            })
        };
        parse(&String::from_utf8_lossy(&bytes))
            .ok_or_else(|| Error::corrupt(key, "it is not a heartbeat"))
    }
}
