//! Why a segment is not repaired in place.

use std::collections::BTreeSet;
use std::fmt;

use milena_base::{BrokerId, ErrorCode, Offset};
use milena_log::RepairError;

use super::KeptFile;
use crate::damage::walk::Place;
use crate::dir_index::DirIndex;
use crate::partitions::Partitions;

/// A log directory is given up once this many of its repaired segments were damaged again.
const RELAPSES_MAX: usize = 2;
/// It is also given up once it has this many kept files. The limit is high, because one accident can damage many.
const KEPT_FILES_MAX: usize = 100;
/// The space that must remain is the size of the segment, but at most this share of the disk. That is little, because a
/// full disk deletes the kept file.
const SPARE_SPACE_PERCENT: u64 = 5;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    OnlyReplica,
    NoSource,
    FailingDisk,
    NoRoom { bytes: u64 },
    LogChanged,
    Cleaning,
    ActiveSegment,
    OtherDamage,
    UnknownTransactions,
    Io(String),
    Source(BrokerId, SourceProblem),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SourceProblem {
    NoResponse,
    Unauthorized,
    Error(i16),
    Uncommitted,
    Damaged(Offset),
    Unproven(Offset),
    InvalidCopy,
}

impl Obstacle {
    pub fn of_error(error: RepairError, source: BrokerId) -> Obstacle {
        let of_source = |problem| Obstacle::Source(source, problem);
        match error {
            RepairError::LogChanged => Obstacle::LogChanged,
            RepairError::Cleaning => Obstacle::Cleaning,
            RepairError::ActiveSegment => Obstacle::ActiveSegment,
            RepairError::OtherDamage => Obstacle::OtherDamage,
            RepairError::UnknownTransactions => Obstacle::UnknownTransactions,
            RepairError::DamagedSource(offset) => of_source(SourceProblem::Damaged(offset)),
            RepairError::Unproven(offset) => of_source(SourceProblem::Unproven(offset)),
            RepairError::InvalidCopy => of_source(SourceProblem::InvalidCopy),
            RepairError::Io(error) => Obstacle::Io(error.to_string()),
            RepairError::Fault(fault) => Obstacle::Io(fault.to_string()),
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text: &str = match self {
            Obstacle::OnlyReplica => "it is the only replica",
            Obstacle::NoSource => "no other replica is in sync",
            Obstacle::FailingDisk => "files in this log directory keep getting damaged",
            Obstacle::NoRoom { bytes } => &format!("the log directory needs {bytes} free bytes"),
            Obstacle::LogChanged => "the log has changed during the last attempt",
            Obstacle::Cleaning => "the log is being compacted",
            Obstacle::ActiveSegment => "the segment is not closed yet",
            Obstacle::OtherDamage => "the damage is in an index that cannot be rebuilt",
            Obstacle::UnknownTransactions => {
                "the segment has no producer snapshot, so its open transactions are unknown"
            }
            Obstacle::Io(error) => &format!("the last attempt has failed ({error})"),
            Obstacle::Source(broker, problem) => &format!("broker {broker} {problem}"),
        };
        f.write_str(text)
    }
}

impl fmt::Display for SourceProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SourceProblem::NoResponse => f.write_str("does not respond"),
            SourceProblem::Unauthorized => f.write_str("denies this broker READ on the topic"),
            SourceProblem::Error(code) => match ErrorCode::from_code(*code) {
                Some(error) => write!(f, "returns {}", error.name()),
                None => write!(f, "returns the error {code}"),
            },
            SourceProblem::Uncommitted => f.write_str("has not committed these offsets yet"),
            SourceProblem::Damaged(offset) => write!(f, "cannot read offset {offset} either"),
            SourceProblem::Unproven(offset) => write!(
                f,
                "has no batch at offset {offset} that is provably the one that was stored here"
            ),
            SourceProblem::InvalidCopy => {
                f.write_str("has records that do not add up to a verified copy of the segment")
            }
        }
    }
}

/// The kept files are the only record of earlier repairs, so this holds across restarts, and ends if they are deleted.
pub(super) fn check_disk(kept_files: &[KeptFile], damaged: Place) -> Result<(), Obstacle> {
    let repaired = BTreeSet::from_iter(kept_files.iter().map(|file| file.place));
    let relapses = kept_files.len() - repaired.len() + usize::from(repaired.contains(&damaged));
    if relapses >= RELAPSES_MAX || kept_files.len() >= KEPT_FILES_MAX {
        return Err(Obstacle::FailingDisk);
    }
    Ok(())
}

/// Checks that the rest of a new segment fits. Producers use the disk meanwhile, so this precedes every step.
pub(super) fn check_room(
    partitions: &Partitions,
    index: DirIndex,
    written_bytes: u64,
    expected_bytes: u64,
) -> Result<(), Obstacle> {
    let dir = partitions.dirs.get(index);
    let space = partitions.dirs.disk.space(dir.log_dir.path());
    let space = space.map_err(|error| Obstacle::Io(error.to_string()))?;

    let spare = expected_bytes.min(space.total / 100 * SPARE_SPACE_PERCENT);
    let rest = expected_bytes - written_bytes;
    if dir.free_bytes_for_records() <= rest + spare {
        let bytes = expected_bytes + spare;
        return Err(Obstacle::NoRoom { bytes });
    }
    Ok(())
}
