//! Reads a metadata log without changing it. Opening it as a node does would truncate a damaged segment before the
//! operator has confirmed anything.

use std::ops::Range;
use std::path::Path;

use bytes::{Bytes, BytesMut};
use milena_base::{Offset, Timestamp};
use milena_disk::{Disk, File, OpenMode};
use milena_log::names::FileKind;
use milena_metadata::{Image, Loader, Provenance};
use milena_protocol::MetadataRecord;
use milena_raft::{
    BATCH_BYTES_MAX, BOOTSTRAP_SNAPSHOT, ControlRecord, Fault, MetadataBatch, OffsetAndEpoch,
    SnapshotId, VoterSet, walk,
};
use milena_records::{BatchPrefix, LOG_OVERHEAD_BYTES};

use crate::metadata_log::{
    complete_snapshot, io_fault, read_flushed_offset, snapshot_file_name, valid_positions,
};

/// The contents of a metadata log, including records that may not have been committed.
#[derive(Debug, Default)]
pub struct LogContents {
    /// The end offset, and the epoch of the last record. Of two copies, the greater one is more complete.
    pub end: OffsetAndEpoch,
    /// When the last record was appended.
    pub last_append: Option<Timestamp>,
    /// The voters of a dynamic quorum.
    pub voters: Option<VoterSet>,
    /// The metadata, without the records of an unfinished metadata transaction.
    pub image: Image,
    /// The last state of Apache Kafka's own migration from ZooKeeper (KIP-866), which the image does not keep.
    pub zookeeper_migration_state: Option<i8>,
    /// Why the log could not be read beyond `end`, if it has further bytes.
    pub damage: Option<String>,
    /// Whether those bytes are known to follow the flushed records, as after a crash, so that no node relied on them.
    pub has_torn_tail: bool,
}

/// Reads the metadata partition in `dir` up to its first invalid batch that the latest snapshot does not cover.
pub fn read(disk: &dyn Disk, dir: &Path) -> Result<LogContents, Fault> {
    let entries = disk.list(dir).map_err(|error| io_fault(dir, error))?;
    let snapshots = entries.iter().filter_map(|e| complete_snapshot(&e.name));
    let mut reader = Reader::default();
    if let Some(id) = snapshots.max().filter(|id| *id != BOOTSTRAP_SNAPSHOT) {
        reader.snapshot(disk, dir, id)?;
    }
    let mut segments = Vec::new();
    for entry in &entries {
        if let Some((FileKind::Log, base)) = FileKind::parse(&entry.name) {
            segments.push((base, dir.join(&entry.name)));
        }
    }
    segments.sort();
    // Segments that the snapshot covers completely are not needed, so damage in them does not matter.
    let covered = segments.partition_point(|(base, _)| *base <= reader.contents.end.offset);
    let flushed = read_flushed_offset(disk, dir).map_err(|error| io_fault(dir, error))?;
    for (base, path) in &segments[covered.saturating_sub(1)..] {
        reader.contents.damage = reader.segment(disk, path, *base, flushed)?;
        if reader.contents.damage.is_some() {
            // Apache Kafka stores no flushed offset.
            let is_unflushed =
                Offset::ZERO < flushed.offset && flushed.offset <= reader.contents.end.offset;
            let is_last = segments.last().is_some_and(|(last, _)| last == base);
            reader.contents.has_torn_tail =
                is_unflushed && is_last && *base <= reader.contents.end.offset;
            break;
        }
    }
    reader.contents.image = reader.loader.image().clone();
    Ok(reader.contents)
}

#[derive(Default)]
struct Reader {
    loader: Loader,
    contents: LogContents,
}

impl Reader {
    fn snapshot(&mut self, disk: &dyn Disk, dir: &Path, id: SnapshotId) -> Result<(), Fault> {
        let path = dir.join(snapshot_file_name(id));
        let mut image = Image::default();
        let mut is_complete = false;
        let io = |error| io_fault(&path, error);
        let file = disk.open(&path, OpenMode::Read).map_err(io)?;
        let positions = 0..file.len().map_err(io)?;
        let damage = for_each_batch(&*file, &path, positions, |batch| {
            is_complete = batch.control.contains(&ControlRecord::SnapshotFooter);
            self.control(&batch.control);
            for record in decode(&batch.values)? {
                self.track_migration(&record);
                image.replay(&record).map_err(corrupt)?;
            }
            Ok(())
        })?;
        if damage.is_some() || !is_complete {
            let reason = damage.unwrap_or_else(|| format!("{} has no footer", path.display()));
            return Err(corrupt(format!("the latest snapshot is damaged: {reason}")));
        }
        self.loader = Loader::new(image);
        self.contents.end = id;
        Ok(())
    }

    /// Loads the valid batches of a segment, and returns a description of what follows them.
    fn segment(
        &mut self,
        disk: &dyn Disk,
        path: &Path,
        base: Offset,
        flushed: OffsetAndEpoch,
    ) -> Result<Option<String>, Fault> {
        let end = self.contents.end;
        let io = |error| io_fault(path, error);
        if base > end.offset {
            return Ok(Some(format!(
                "the metadata log lacks the offsets {} to {}",
                end.offset,
                base - 1
            )));
        }
        let file = disk.open(path, OpenMode::Read).map_err(io)?;
        let positions = valid_positions(&*file, base, end, flushed).map_err(io)?;
        for_each_batch(&*file, path, positions, |batch| self.batch(batch))
    }

    fn batch(&mut self, batch: &MetadataBatch) -> Result<(), Fault> {
        let end = self.contents.end;
        if batch.last_offset < end.offset || batch.epoch < end.epoch {
            return Ok(());
        }
        if batch.base_offset > end.offset {
            return Err(corrupt(format!(
                "the batch at offset {} of the metadata log has an earlier epoch than the records before it",
                end.offset
            )));
        }
        let last = Provenance {
            offset: batch.last_offset,
            epoch: batch.epoch,
            timestamp: batch.append_timestamp,
        };
        let records = decode(&batch.values)?;
        for record in &records {
            self.track_migration(record);
        }
        self.loader.load_batch(&records, last).map_err(corrupt)?;
        self.control(&batch.control);
        self.contents.last_append = Some(batch.append_timestamp);
        self.contents.end = OffsetAndEpoch {
            offset: batch.last_offset + 1,
            epoch: batch.epoch,
        };
        Ok(())
    }

    fn track_migration(&mut self, record: &MetadataRecord) {
        if let MetadataRecord::ZkMigrationState(record) = record {
            self.contents.zookeeper_migration_state = Some(record.zk_migration_state);
        }
    }

    fn control(&mut self, records: &[ControlRecord]) {
        for record in records {
            match record {
                ControlRecord::Voters(voters) => {
                    self.contents.voters = Some(VoterSet::from_record(voters));
                }
                ControlRecord::SnapshotHeader {
                    last_contained_log_timestamp,
                } => self.contents.last_append = Some(*last_contained_log_timestamp),
                _ => {}
            }
        }
    }
}

/// Passes on the batches at these positions up to the first invalid one. Returns a description of that one, or of what
/// follows the positions.
fn for_each_batch(
    file: &dyn File,
    path: &Path,
    positions: Range<u64>,
    mut visit: impl FnMut(&MetadataBatch) -> Result<(), Fault>,
) -> Result<Option<String>, Fault> {
    let io = |error| io_fault(path, error);
    let mut position = positions.start;
    let len = file.len().map_err(io)?;
    while position < len {
        let bytes = batch_at(file, position, positions.end).map_err(io)?;
        let size = bytes.len() as u64;
        let Some(Ok(batch)) = walk(bytes).next() else {
            let path = path.display();
            return Ok(Some(format!(
                "{path} has an incomplete or invalid batch at byte {position} of {len}"
            )));
        };
        visit(&batch)?;
        position += size;
    }
    Ok(None)
}

/// The bytes of one batch; none if its length is impossible.
fn batch_at(file: &dyn File, position: u64, len: u64) -> std::io::Result<Bytes> {
    let mut prefix = [0; LOG_OVERHEAD_BYTES];
    if len - position < LOG_OVERHEAD_BYTES as u64 {
        return Ok(Bytes::new());
    }
    file.read_exact_at(&mut prefix, position)?;
    let size = BatchPrefix::from_bytes(prefix).size();
    if size > len - position || size > 2 * BATCH_BYTES_MAX as u64 {
        return Ok(Bytes::new());
    }
    let mut bytes = BytesMut::zeroed(size as usize);
    file.read_exact_at(&mut bytes, position)?;
    Ok(bytes.freeze())
}

fn decode(values: &[Bytes]) -> Result<Vec<MetadataRecord>, Fault> {
    let records: Result<Vec<_>, _> = values.iter().map(MetadataRecord::decode).collect();
    records.map_err(corrupt)
}

pub(super) fn corrupt(reason: impl ToString) -> Fault {
    Fault::corrupt(reason.to_string())
}
