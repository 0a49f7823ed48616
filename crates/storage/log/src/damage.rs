//! What is wrong with a file of a log. Reads, retention, compaction, uploads and backups all describe damage with these
//! types.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

use milena_base::Offset;
use serde::{Deserialize, Serialize};

use crate::names::FileKind;

/// The page of the manual that log messages about damage refer to.
pub const MANUAL_PAGE: &str = "docs/operations/damaged-files.md";

/// One finding in one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    pub file: PathBuf,
    /// The offsets that may be affected. After an invalid batch, they reach to the end of the segment.
    pub offsets: Range<Offset>,
    pub kind: DamageKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DamageKind {
    /// The log begins later than it did at the last clean shutdown.
    MissingStart,
    /// Records are missing between this segment and the next one, and compaction has not removed them.
    MissingRecords,
    /// The log file was removed while the log was open.
    MissingFile,
    /// The device cannot read the log file.
    Unreadable,
    /// A batch reaches beyond the end of the file. Either the file was cut, or the batch's length is wrong.
    PartialBatch,
    /// A header has an unknown magic byte, or an impossible length or offset.
    InvalidHeader,
    Checksum,
    /// Two batches overlap, or one lies outside of its segment. No checksum covers a base offset.
    OffsetOrder,
    /// A batch and the leader epoch checkpoint contradict each other. No checksum covers either.
    LeaderEpoch,
    OffsetIndex,
    TimeIndex,
    #[serde(rename = "transaction-index")]
    TxnIndex,
}

impl DamageKind {
    pub(crate) const INDEXES: [DamageKind; 3] = [
        DamageKind::OffsetIndex,
        DamageKind::TimeIndex,
        DamageKind::TxnIndex,
    ];

    pub(crate) fn file(self) -> FileKind {
        match self {
            DamageKind::OffsetIndex => FileKind::OffsetIndex,
            DamageKind::TimeIndex => FileKind::TimeIndex,
            DamageKind::TxnIndex => FileKind::TxnIndex,
            _ => FileKind::Log,
        }
    }

    /// The name in metrics and responses.
    pub fn name(self) -> &'static str {
        match self {
            DamageKind::MissingStart => "missing-start",
            DamageKind::MissingRecords => "missing-records",
            DamageKind::MissingFile => "missing-file",
            DamageKind::Unreadable => "unreadable",
            DamageKind::PartialBatch => "partial-batch",
            DamageKind::InvalidHeader => "invalid-header",
            DamageKind::Checksum => "checksum",
            DamageKind::OffsetOrder => "offset-order",
            DamageKind::LeaderEpoch => "leader-epoch",
            DamageKind::OffsetIndex => "offset-index",
            DamageKind::TimeIndex => "time-index",
            DamageKind::TxnIndex => "transaction-index",
        }
    }

    pub fn description(self) -> &'static str {
        match self {
            DamageKind::MissingStart => "records are missing before this segment",
            DamageKind::MissingRecords => "records are missing after this segment",
            DamageKind::MissingFile => "the file is missing",
            DamageKind::Unreadable => "the file cannot be read",
            DamageKind::PartialBatch => "a batch reaches beyond the end of the file",
            DamageKind::InvalidHeader => "a batch has an invalid header",
            DamageKind::Checksum => "a batch has a wrong checksum",
            DamageKind::OffsetOrder => "a batch has a wrong base offset",
            DamageKind::LeaderEpoch => "a batch contradicts leader-epoch-checkpoint",
            DamageKind::OffsetIndex | DamageKind::TimeIndex => {
                "the index does not match its segment"
            }
            DamageKind::TxnIndex => "the entry of an aborted transaction is missing or wrong",
        }
    }
}

impl Damage {
    /// A finding in the segment with the base offset `segment`, in the partition's directory `dir`.
    pub(crate) fn new(
        dir: &Path,
        segment: Offset,
        kind: DamageKind,
        offsets: Range<Offset>,
    ) -> Damage {
        Damage {
            file: kind.file().path(dir, segment),
            offsets,
            kind,
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.file.display(), self.kind.description())?;
        if !self.offsets.is_empty() {
            write!(
                f,
                " (offsets {} to {})",
                self.offsets.start,
                self.offsets.end - 1
            )?;
        }
        Ok(())
    }
}

impl std::error::Error for Damage {}
