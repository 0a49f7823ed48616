//! A local copy of all shards, which saves replaying the metadata topic at startup. It can be deleted at any time.
//!
//! The file is a sequence of frames, so that neither reading nor writing holds more than a small part in memory. A frame
//! is its length, the CRC-32C of all payloads up to and including its own, and its payload. Numbers are big-endian.
//!
//! | Frame | Payload |
//! |---|---|
//! | header | version, cluster id, id of the metadata topic, number of shards |
//! | shard | position, number of partitions |
//! | partition | topic name, topic id, index, whether it is deleted, the end of its deleted segments (since version 1), number of chunks |
//! | chunk | up to 256 segments |

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf, BufMut};
use milena_base::{BrokerId, Epoch, Offset, Timestamp, TopicIdPartition, Uuid};
use milena_disk::{Disk, File, OpenMode, commit_staged, stage};
use milena_log::EpochEntry;
use milena_records::crc32c_append;

use super::record::state_of;
use super::remote_log::{Entry, RemoteLog};
use super::shard::{Position, Shard, State};

/// The file's name in the metadata log directory.
pub const FILE: &str = "remote-log-metadata-checkpoint";
const VERSION: u16 = 1;
const FRAME_BYTES_MAX: u64 = 64 << 20;
const BUFFER_BYTES: usize = 1 << 20;
/// The size of a segment without epochs and custom metadata.
const ENTRY_BYTES_MIN: usize = 63;

/// The metadata topic that a snapshot belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin<'a> {
    pub cluster_id: &'a str,
    pub topic_id: Uuid,
    pub shards: usize,
}

/// Why a snapshot cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it is damaged")]
    Damaged,
    #[error("it has the unknown version {0}")]
    Version(u16),
    #[error("it belongs to another cluster or to an earlier metadata topic")]
    Foreign,
}

impl From<bytes::TryGetError> for SnapshotError {
    fn from(_: bytes::TryGetError) -> SnapshotError {
        SnapshotError::Damaged
    }
}

/// Replaces the snapshot. This waits for the disk. The file is not synced, because a torn one is detected.
pub fn write<'a>(
    disk: &dyn Disk,
    path: &Path,
    origin: Origin<'_>,
    shards: impl Iterator<Item = &'a Shard>,
) -> io::Result<()> {
    let mut frames = FrameWriter {
        file: stage(disk, path, &[])?,
        position: 0,
        crc: 0,
        buffer: Vec::new(),
    };
    frames.add(|out| put_header(out, VERSION, origin))?;
    for shard in shards {
        frames.add(|out| {
            out.put_i64(shard.position.next.0);
            out.put_i64(shard.position.last_crc.map_or(-1, i64::from));
            out.put_u32(shard.partitions.len() as u32);
        })?;
        for (partition, state) in &shard.partitions {
            frames.add(|out| {
                put_bytes(out, state.log.topic().as_bytes());
                out.put_slice(&partition.topic_id.0);
                out.put_i32(partition.partition);
                out.put_u8(state.is_deleted.into());
                out.put_i64(state.log.deleted_below.0);
                out.put_u32(state.log.chunks().count() as u32);
            })?;
            for chunk in state.log.chunks() {
                frames.add(|out| chunk.iter().for_each(|entry| put_entry(out, entry)))?;
            }
        }
    }
    frames.flush()?;
    commit_staged(disk, path)
}

/// Reads the snapshot, if there is one. This waits for the disk.
pub fn read(
    disk: &dyn Disk,
    path: &Path,
    origin: Origin<'_>,
) -> Result<Option<Vec<Shard>>, SnapshotError> {
    let file = match disk.open(path, OpenMode::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let mut frames = FrameReader {
        len: file.len()?,
        file,
        position: 0,
        crc: 0,
        buffer: Vec::new(),
    };
    let header = frames.payload()?;
    let version = (&header[..]).try_get_u16()?;
    if version > VERSION {
        return Err(SnapshotError::Version(version));
    }
    let mut expected = Vec::new();
    put_header(&mut expected, version, origin);
    if header != expected {
        return Err(SnapshotError::Foreign);
    }
    let shards = (0..origin.shards).map(|_| read_shard(&mut frames, version));
    shards.collect::<Result<_, _>>().map(Some)
}

fn read_shard(frames: &mut FrameReader, version: u16) -> Result<Shard, SnapshotError> {
    let mut input = frames.payload()?;
    let mut shard = Shard {
        position: Position {
            next: Offset(input.try_get_i64()?),
            last_crc: u32::try_from(input.try_get_i64()?).ok(),
        },
        ..Shard::default()
    };
    for _ in 0..input.try_get_u32()? {
        let mut input = frames.payload()?;
        let topic = str::from_utf8(get_bytes(&mut input)?).map_err(|_| SnapshotError::Damaged)?;
        let partition = TopicIdPartition::new(get_uuid(&mut input)?, input.try_get_i32()?);
        let mut log = RemoteLog::empty(topic.into(), partition);
        let is_deleted = input.try_get_u8()? != 0;
        if version > 0 {
            log.deleted_below = Offset(input.try_get_i64()?);
        }
        for _ in 0..input.try_get_u32()? {
            log.push_chunk(get_chunk(frames.payload()?)?);
        }
        let state = State::new(log, is_deleted);
        shard.partitions.insert(partition, state);
    }
    Ok(shard)
}

fn put_header(out: &mut Vec<u8>, version: u16, origin: Origin<'_>) {
    out.put_u16(version);
    put_bytes(out, origin.cluster_id.as_bytes());
    out.put_slice(&origin.topic_id.0);
    out.put_u32(origin.shards as u32);
}

fn put_entry(out: &mut Vec<u8>, entry: &Entry) {
    out.put_slice(&entry.id.0);
    out.put_i64(entry.start.0);
    out.put_i64(entry.end.0);
    out.put_i64(entry.max_timestamp.0);
    out.put_i64(entry.event_timestamp.0);
    out.put_u32(entry.size);
    out.put_i32(entry.broker.0);
    out.put_i8(entry.state as i8);
    out.put_u8(entry.is_txn_index_empty.into());
    out.put_i32(entry.last_epoch.0);
    out.put_u8(entry.extra.is_some().into());
    if entry.extra.is_none() {
        return;
    }
    out.put_u32(entry.listed_epochs().len() as u32);
    for epoch in entry.listed_epochs() {
        out.put_i32(epoch.epoch.0);
        out.put_i64(epoch.start_offset.0);
    }
    out.put_u8(entry.custom_metadata().is_some().into());
    put_bytes(out, entry.custom_metadata().unwrap_or_default());
}

fn get_chunk(mut input: &[u8]) -> Result<Vec<Entry>, SnapshotError> {
    let mut entries = Vec::with_capacity(input.len() / ENTRY_BYTES_MIN);
    while entries.is_empty() || !input.is_empty() {
        entries.push(get_entry(&mut input)?);
    }
    entries.shrink_to_fit();
    Ok(entries)
}

fn get_entry(input: &mut &[u8]) -> Result<Entry, SnapshotError> {
    let mut entry = Entry {
        id: get_uuid(input)?,
        start: Offset(input.try_get_i64()?),
        end: Offset(input.try_get_i64()?),
        max_timestamp: Timestamp(input.try_get_i64()?),
        event_timestamp: Timestamp(input.try_get_i64()?),
        size: input.try_get_u32()?,
        broker: BrokerId(input.try_get_i32()?),
        state: state_of(input.try_get_i8()?).map_err(|_| SnapshotError::Damaged)?,
        is_txn_index_empty: input.try_get_u8()? != 0,
        last_epoch: Epoch(input.try_get_i32()?),
        extra: None,
    };
    if !(Offset::ZERO..=entry.end).contains(&entry.start) || entry.end == Offset::MAX {
        return Err(SnapshotError::Damaged);
    }

    if input.try_get_u8()? != 0 {
        let mut epochs = Vec::new();
        for _ in 0..input.try_get_u32()? {
            epochs.push(EpochEntry {
                epoch: Epoch(input.try_get_i32()?),
                start_offset: Offset(input.try_get_i64()?),
            });
        }
        let has_custom = input.try_get_u8()? != 0;
        entry.set_extra(epochs.into(), has_custom.then_some(get_bytes(input)?));
    }
    Ok(entry)
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

fn get_bytes<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], SnapshotError> {
    let len = input.try_get_u32()? as usize;
    input.split_off(..len).ok_or(SnapshotError::Damaged)
}

fn get_uuid(input: &mut &[u8]) -> Result<Uuid, SnapshotError> {
    Ok(Uuid(input.try_get_u128()?.to_be_bytes()))
}

struct FrameWriter {
    file: Arc<dyn File>,
    position: u64,
    crc: u32,
    buffer: Vec<u8>,
}

impl FrameWriter {
    fn add(&mut self, fill: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        let at = self.buffer.len();
        self.buffer.put_u64(0);
        fill(&mut self.buffer);
        let (mut head, payload) = self.buffer[at..].split_at_mut(8);
        self.crc = crc32c_append(self.crc, payload);
        head.put_u32(payload.len() as u32);
        head.put_u32(self.crc);
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.write_all_at(&[&self.buffer], self.position)?;
        self.position += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

struct FrameReader {
    file: Arc<dyn File>,
    len: u64,
    position: u64,
    crc: u32,
    buffer: Vec<u8>,
}

impl FrameReader {
    /// The payload of the next frame.
    fn payload(&mut self) -> Result<&[u8], SnapshotError> {
        let mut head = self.read(8)?;
        let len = head.try_get_u32()?;
        let crc = head.try_get_u32()?;
        self.read(len.into())?;
        self.crc = crc32c_append(self.crc, &self.buffer);
        if self.crc != crc {
            return Err(SnapshotError::Damaged);
        }
        Ok(&self.buffer)
    }

    fn read(&mut self, len: u64) -> Result<&[u8], SnapshotError> {
        if len > FRAME_BYTES_MAX.min(self.len - self.position) {
            return Err(SnapshotError::Damaged);
        }
        self.buffer.resize(len as usize, 0);
        self.file.read_exact_at(&mut self.buffer, self.position)?;
        self.position += len;
        Ok(&self.buffer)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use milena_disk::{SimDisk, read_all, replace};

    use super::*;
    use crate::catalog::MetadataRecord;
    use crate::catalog::testing::{PARTITION, log_in, segment, shard_of, transition};

    const ORIGIN: Origin<'static> = Origin {
        cluster_id: "cluster",
        topic_id: Uuid([1; 16]),
        shards: 2,
    };

    fn write_sample(count: i64) -> (SimDisk, &'static Path, Shard) {
        let plain = |n: i64| segment(n as u64, 10 * n, 10 * n + 9, &[(2, 10 * n)]);
        let mut segments: Vec<_> = (1..count).map(plain).collect();
        segments[0].custom_metadata = Some("prefix".into());
        segments.push(segment(0, 0, 9, &[(0, 0), (2, 4)]));
        let mut shard = shard_of(&segments);
        shard.position.next = Offset(77);
        shard.position.last_crc = Some(u32::MAX);
        shard.apply(&MetadataRecord::PartitionDeleted {
            topic: "orders".into(),
            partition: PARTITION,
            broker: BrokerId(1),
            event_timestamp: Timestamp(5),
        });
        let disk = SimDisk::new(1);
        let path = Path::new("/data/snapshot");
        disk.create_dir_all(Path::new("/data")).unwrap();
        write(&disk, path, ORIGIN, [&Shard::default(), &shard].into_iter()).unwrap();
        (disk, path, shard)
    }

    #[test]
    fn a_snapshot_restores_every_shard() {
        let (disk, path, shard) = write_sample(600);
        let restored = read(&disk, path, ORIGIN).unwrap().unwrap();
        assert_eq!(restored[0].position, Position::default());
        assert_eq!(restored[1].position, shard.position);
        assert!(restored[1].is_deleted(PARTITION));
        let before = log_in(&shard);
        let after = log_in(&restored[1]);
        assert_eq!((after.len(), after.size_bytes()), (600, 60_000));
        assert_eq!(before.size_bytes(), 60_000);
        assert!(before.entries(Offset(0)).eq(after.entries(Offset(0))));
    }

    #[test]
    fn a_finished_deletion_is_remembered() {
        let (disk, path, _) = write_sample(3);
        let deleted = [segment(0, 0, 9, &[(0, 0)])];
        let mut shard = shard_of(&deleted);
        shard.apply(&transition(&deleted[0], crate::SegmentState::DeleteStarted));
        shard.apply(&transition(
            &deleted[0],
            crate::SegmentState::DeleteFinished,
        ));
        write(&disk, path, ORIGIN, [&shard, &shard].into_iter()).unwrap();
        let log = log_in(&read(&disk, path, ORIGIN).unwrap().unwrap()[0]);
        assert_eq!((log.len(), log.deleted_below()), (0, Offset(10)));
    }

    #[test]
    fn version_0_is_read() {
        let (disk, path, shard) = write_sample(3);
        let mut frames = FrameWriter {
            file: stage(&disk, path, &[]).unwrap(),
            position: 0,
            crc: 0,
            buffer: Vec::new(),
        };
        let origin = Origin {
            shards: 1,
            ..ORIGIN
        };
        let log = log_in(&shard);
        frames.add(|out| put_header(out, 0, origin)).unwrap();
        let position = [&[0; 16][..], &1_u32.to_be_bytes()].concat();
        frames.add(|out| out.put_slice(&position)).unwrap();
        let partition = [
            &[0, 0, 0, 1, b't'][..],
            &[7; 16],
            &[0, 0, 0, 3, 0, 0, 0, 0, 1],
        ]
        .concat();
        frames.add(|out| out.put_slice(&partition)).unwrap();
        let entries = |out: &mut _| log.entries(Offset(0)).for_each(|it| put_entry(out, it));
        frames.add(entries).unwrap();
        frames.flush().unwrap();
        commit_staged(&disk, path).unwrap();
        assert_eq!(
            log_in(&read(&disk, path, origin).unwrap().unwrap()[0]).len(),
            3
        );
    }

    #[test]
    fn a_snapshot_of_another_cluster_or_topic_is_rejected() {
        let (disk, path, _) = write_sample(3);
        let mut others = [ORIGIN; 3];
        others[0].cluster_id = "other";
        others[1].topic_id = Uuid([2; 16]);
        others[2].shards = 1;
        for other in others {
            let result = read(&disk, path, other);
            assert_matches!(result, Err(SnapshotError::Foreign));
        }
    }

    #[test]
    fn every_changed_byte_and_every_truncation_is_detected() {
        let (disk, path, _) = write_sample(3);
        let intact = read_all(&disk, path, 1 << 20).unwrap().unwrap();
        for at in 0..intact.len() {
            let mut changed = intact.clone();
            changed[at] ^= 0x10;
            for damaged in [&changed[..], &intact[..at]] {
                replace(&disk, path, damaged).unwrap();
                assert!(read(&disk, path, ORIGIN).is_err(), "byte {at}");
            }
        }
    }
}
