//! Finds invalid bytes in the metadata log before recovery removes them, and keeps a copy.
//!
//! Above the flushed offset they are a torn tail, which no node relied on. Below it, the disk has damaged records that
//! this node has acknowledged. A node with the only copy then does not start. Any other node removes the records and
//! leaves a file, which keeps it out of elections until it has fetched them again.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use milena_base::{Epoch, Offset, Timestamp, reached};
use milena_disk::{Disk, File, OpenMode, open_empty};
use milena_log::LossFile;
use milena_log::names::FileKind;
use milena_raft::{Fault, OffsetAndEpoch};
use milena_records::{BatchPrefix, LOG_OVERHEAD_BYTES, batches};

use super::snapshots::{complete_snapshot, remove_if_exists};
use super::{io_fault, segment_bases};

const READ_BYTES: u64 = 1 << 20;
const BATCH_BYTES_MAX: u64 = 2 * milena_raft::BATCH_BYTES_MAX as u64;

/// The invalid end of a metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The segment, and the position of its first invalid byte.
    pub segment: PathBuf,
    pub position: u64,
    /// The offset at which the valid records end.
    pub offset: Offset,
    /// The end of the flushed records, if some of them are lost. `None` for a torn tail.
    pub flushed_end: Option<Offset>,
    /// Whether a snapshot covers the first invalid batch.
    pub is_in_snapshot: bool,
    /// The files with the removed bytes. There are none if a torn tail did not fit on the disk.
    pub copies: Vec<PathBuf>,
    later_segments: Vec<PathBuf>,
}

/// The place after a batch.
#[derive(Clone, Copy)]
struct Place {
    position: u64,
    offset: Offset,
    epoch: Epoch,
}

impl Place {
    fn start_of(base: Offset) -> Place {
        Place {
            position: 0,
            offset: base,
            epoch: Epoch::ZERO,
        }
    }
}

impl Damage {
    /// Checks the segments from `from` on. It changes nothing.
    pub(super) fn find(
        disk: &dyn Disk,
        dir: &Path,
        from: Offset,
        flushed: OffsetAndEpoch,
    ) -> io::Result<Option<Damage>> {
        let mut bases = segment_bases(disk, dir)?;
        bases.retain(|base| *base >= from);
        let entries = disk.list(dir)?;
        let snapshots = entries.iter().filter_map(|it| complete_snapshot(&it.name));
        let snapshot_end = snapshots.fold(Offset::ZERO, |end, id| end.max(id.offset));
        let path = |base: &Offset| FileKind::Log.path(dir, *base);
        let damage_at = |base: &Offset, end: Place, later: &[Offset]| Damage {
            segment: path(base),
            position: end.position,
            offset: end.offset,
            flushed_end: (end.offset.max(snapshot_end) < flushed.offset).then_some(flushed.offset),
            is_in_snapshot: end.offset < snapshot_end,
            copies: Vec::new(),
            later_segments: later.iter().map(path).collect(),
        };
        let mut last = (Offset::ZERO, Place::start_of(Offset::ZERO));
        for (index, base) in bases.iter().enumerate() {
            let file = disk.open(&path(base), OpenMode::Read)?;
            let end = valid_end(&*file, Place::start_of(*base), flushed)?;
            let later = &bases[index + 1..];
            // A power failure may bring back only some of the segments that were deleted for a snapshot.
            let next_bases = end.offset..=end.offset.max(snapshot_end);
            let is_continued = later.first().is_none_or(|next| next_bases.contains(next));
            if end.position < file.len()? || !is_continued {
                return Ok(Some(damage_at(base, end, later)));
            }
            last = (*base, end);
        }
        // All batches are valid, but a file may have lost its end.
        let (base, end) = last;
        Ok(Some(damage_at(&base, end, &[])).filter(|it| it.flushed_end.is_some()))
    }

    /// Keeps a copy of the invalid bytes, and removes them. A torn tail is left to the recovery of the log.
    pub(super) fn set_aside(
        &mut self,
        disk: &dyn Disk,
        dir: &Path,
        now: Timestamp,
    ) -> io::Result<()> {
        // The copy of a torn tail is not worth a failed start.
        let kept = self.keep_copies(disk, now);
        if self.flushed_end.is_some() {
            kept?;
            self.remove_lost_records(disk, dir)?;
        } else if self.is_in_snapshot {
            self.truncate(disk, dir)?;
        }
        Ok(())
    }

    /// Copies the invalid bytes and everything after them, durably.
    fn keep_copies(&mut self, disk: &dyn Disk, now: Timestamp) -> io::Result<()> {
        let later = self.later_segments.iter().map(|path| (path, 0));
        for (path, position) in [(&self.segment, self.position)].into_iter().chain(later) {
            if disk.stat(path)?.is_none_or(|stat| stat.len == position) {
                continue;
            }
            let source = disk.open(path, OpenMode::Read)?;
            let target = path.with_extension(format!("from-{position}.removed-{}", now.0));
            let copied = open_empty(disk, &target).and_then(|to| copy(&*source, position, &*to));
            match copied {
                Ok(()) => self.copies.push(target),
                Err(error) => {
                    // The incomplete copy may hold the last free space.
                    let _ = disk.remove_file(&target);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Records the loss, and then truncates the log.
    fn remove_lost_records(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        reached("flushed records of the metadata log are damaged");
        record_loss(disk, dir)?;
        self.truncate(disk, dir)
    }

    /// Recovery alone would accept a damaged offset or leader epoch, which the checksum does not cover.
    fn truncate(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        for path in self.later_segments.iter().rev() {
            disk.remove_file(path)?;
            disk.sync_dir(dir)?;
        }
        let file = disk.open(&self.segment, OpenMode::Create)?;
        file.set_len(self.position)?;
        file.sync_data()
    }
}

/// The positions of a segment's valid batches. If a batch that the snapshot covers is damaged, they begin after the
/// snapshot.
pub(crate) fn valid_positions(
    file: &dyn File,
    base: Offset,
    snapshot: OffsetAndEpoch,
    flushed: OffsetAndEpoch,
) -> io::Result<Range<u64>> {
    let end = valid_end(file, Place::start_of(base), flushed)?;
    if end.offset >= snapshot.offset {
        return Ok(0..end.position);
    }
    // The length of the damaged batch may be wrong, so the search is for the base offset.
    let len = file.len()?;
    let pattern = snapshot.offset.0.to_be_bytes();
    for from in (end.position..len).step_by(READ_BYTES as usize) {
        let mut bytes = vec![0; (READ_BYTES + pattern.len() as u64 - 1).min(len - from) as usize];
        file.read_exact_at(&mut bytes, from)?;
        let windows = (from..).zip(bytes.windows(pattern.len()));
        for (position, _) in windows.filter(|(_, window)| *window == pattern) {
            let start = Place {
                position,
                offset: snapshot.offset,
                epoch: snapshot.epoch,
            };
            let resumed = valid_end(file, start, flushed)?;
            if resumed.position > position {
                return Ok(position..resumed.position);
            }
        }
    }
    Ok(0..end.position)
}

/// The end of the valid records that follow `from` without a gap. `None` if the log begins after that offset.
pub(super) fn valid_log_end(
    disk: &dyn Disk,
    dir: &Path,
    from: Offset,
    flushed: OffsetAndEpoch,
) -> io::Result<Option<OffsetAndEpoch>> {
    let bases = segment_bases(disk, dir)?;
    let Some(first) = bases.iter().rposition(|base| *base <= from) else {
        return Ok(None);
    };

    let mut end = Place::start_of(bases[first]);
    for base in &bases[first..] {
        if *base != end.offset {
            break;
        }
        let file = disk.open(&FileKind::Log.path(dir, *base), OpenMode::Read)?;
        end = valid_end(&*file, Place { position: 0, ..end }, flushed)?;
    }
    Ok(Some(OffsetAndEpoch::new(end.offset.0, end.epoch.0)))
}

/// The end of the batches from this place on that have a valid checksum and continue one another.
fn valid_end(file: &dyn File, mut end: Place, flushed: OffsetAndEpoch) -> io::Result<Place> {
    let len = file.len()?;
    let mut previous = end;
    while end.position < len {
        let start = end.position;
        for batch in batches(read_batches(file, start, len)?.into()).map_while(Result::ok) {
            let header = batch.header();
            if header.base_offset() != end.offset || batch.check_crc().is_err() {
                return Ok(end);
            }
            if header.leader_epoch() < end.epoch {
                return Ok(previous); // either of the two epochs is wrong
            }
            previous = end;
            end = Place {
                position: end.position + batch.bytes().len() as u64,
                offset: header.next_offset(),
                epoch: header.leader_epoch(),
            };
        }
        if end.position == start {
            break;
        }
    }
    // No later batch reveals a wrong epoch in the last one, with which this log could win an election.
    let is_epoch_wrong = end.offset <= flushed.offset && end.epoch > flushed.epoch;
    Ok(if is_epoch_wrong { previous } else { end })
}

/// Reads at least the batch at `position`, if its length is possible.
pub(super) fn read_batches(file: &dyn File, position: u64, len: u64) -> io::Result<Vec<u8>> {
    let mut prefix = [0; LOG_OVERHEAD_BYTES];
    file.read_at(&mut prefix, position)?;
    let first = BatchPrefix::from_bytes(prefix).size();
    let size = first.clamp(READ_BYTES, BATCH_BYTES_MAX).min(len - position);
    let mut bytes = vec![0; size as usize];
    file.read_exact_at(&mut bytes, position)?;
    Ok(bytes)
}

fn copy(source: &dyn File, from: u64, target: &dyn File) -> io::Result<()> {
    let len = source.len()?;
    for position in (from..len).step_by(READ_BYTES as usize) {
        let mut bytes = vec![0; READ_BYTES.min(len - position) as usize];
        source.read_exact_at(&mut bytes, position)?;
        target.write_all_at(&[&bytes], position - from)?;
    }
    target.sync_data()
}

/// Keeps the node out of elections, durably.
pub(super) fn record_loss(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    LossFile::RecordsLost.create(disk, dir)?;
    disk.sync_dir(dir)
}

/// Lets the node take part in elections again, durably.
pub(crate) fn clear_lost_records(disk: &dyn Disk, dir: &Path) -> Result<(), Fault> {
    remove_if_exists(disk, &LossFile::RecordsLost.path(dir))?;
    disk.sync_dir(dir).map_err(|error| io_fault(dir, error))
}

/// The error of a node that has the only copy. `damage` is `None` if an earlier start has removed the records.
pub(super) fn only_copy_fault(dir: &Path, damage: Option<&Damage>) -> Fault {
    let finding = match damage {
        Some(damage) => format!(
            "{} is damaged at byte {}, so the flushed records from offset {} on cannot be read",
            damage.segment.display(),
            damage.position,
            damage.offset
        ),
        None => format!("flushed records were removed from {}", dir.display()),
    };
    Fault::corrupt(format!(
        "{finding}, and there is no other controller to fetch them from. The log was not changed. Replace the \
         directory by a stopped broker's copy or a backup, or accept the loss of those changes; then run milena \
         recover-quorum. See \"A damaged metadata log\" in docs/durability.md"
    ))
}
