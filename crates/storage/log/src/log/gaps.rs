//! Gaps between segments: which ones come from compaction, and which ones from a power cut.
//!
//! For example, segment 0 ends at offset 990, and the next segment begins at 1000. There are two possible causes:
//! - Compaction removed the records 990 to 999, since newer ones have the same keys. The log is complete.
//! - A power cut took the last batch of segment 0, with the records 990 to 999. Then recovery has to remove segment
//!   1000, or the log would lack records in its middle.
//!
//! An empty file tells the two apart. Its name stands for an offset, up to which gaps are allowed. If it stands for
//! 1000, compaction left the gap. If it stands for 0, the gap is a loss. Before a gap is created, the records below it
//! are made durable or deleted, and then the file is renamed to the new offset.
//!
//! Without such a file, all gaps are allowed. Apache Kafka or an older Milena has written the log. The name is that of
//! a transaction index without a log file, at the largest possible offset minus the noted one (1000 →
//! `09223372036854774807.txnindex`). Apache Kafka and older versions remove such an index when they open the log, so
//! the file never says anything about their segments.

use std::io;
use std::path::{Path, PathBuf};

use milena_base::Offset;
use milena_disk::OpenMode;

use crate::error::Fault;
use crate::log::Log;
use crate::names::FileKind;
use crate::segment::Env;

/// No segment has a base offset as large as this.
const MARKER_OFFSET_MIN: Offset = Offset(i64::MAX / 2);

fn path(dir: &Path, upto: Offset) -> PathBuf {
    FileKind::TxnIndex.path(dir, Offset(i64::MAX - upto.0))
}

/// The offset up to which gaps are allowed, if this file is the gap marker.
pub(in crate::log) fn gaps_allowed_by(kind: FileKind, offset: Offset) -> Option<Offset> {
    let is_marker = kind == FileKind::TxnIndex && offset > MARKER_OFFSET_MIN;
    is_marker.then(|| Offset(i64::MAX - offset.0))
}

/// Like [`Log::allow_gaps`], for a log that is not open. The caller syncs the directory.
pub(in crate::log) fn allow_gaps_before_load(env: &Env, offset: Offset) -> io::Result<()> {
    let dir = env.dir();
    let entries = env.disk.list(&dir)?;
    let mut files = entries
        .iter()
        .filter_map(|entry| FileKind::parse(&entry.name));
    match files.find_map(|(kind, base)| gaps_allowed_by(kind, base)) {
        Some(upto) if upto < offset => env.disk.rename(&path(&dir, upto), &path(&dir, offset)),
        _ => Ok(()),
    }
}

impl Log {
    /// Allows gaps up to `offset`, durably. The records below `offset` have to be durable or deleted.
    pub(crate) fn write_gaps_allowed_to(&mut self, offset: Offset) -> Result<(), Fault> {
        self.rename_gap_marker(offset)?;
        self.sync_file_names()?;
        self.shared.holes.set_gaps_allowed_to(offset);
        Ok(())
    }

    /// The new name is durable after the next flush.
    fn rename_gap_marker(&mut self, offset: Offset) -> Result<(), Fault> {
        let kept = self.keep_purge_offset();
        self.guard(kept)?;

        let dir = self.dir();
        let disk = &*self.shared.env.disk;
        let target = path(&dir, offset);
        let renamed = self
            .shared
            .holes
            .gaps_allowed_to()
            .map(|upto| disk.rename(&path(&dir, upto), &target));
        let result = match renamed {
            // An earlier call may have renamed the file before it failed.
            None => disk.open(&target, OpenMode::Create).map(drop),
            Some(Err(error)) if error.kind() == io::ErrorKind::NotFound => {
                disk.open(&target, OpenMode::Create).map(drop)
            }
            Some(renamed) => renamed,
        };
        self.guard(result)?;
        self.shared.unflushed.dir.mark_changed();
        Ok(())
    }

    /// Allows gaps up to `offset`, unless they are allowed already. Without the file, all gaps are. This is durable after
    /// the next sync of the directory.
    pub(crate) fn allow_gaps(&mut self, offset: Offset) -> Result<(), Fault> {
        if !self.shared.holes.is_gap_allowed_before(offset) {
            self.rename_gap_marker(offset)?;
            self.shared.holes.set_gaps_allowed_to(offset);
        }
        Ok(())
    }

    /// Whether a new segment at `base` would follow a gap. Even one at the log end offset can, if the log was truncated
    /// to an offset that no batch ends at.
    pub(super) fn is_gap_before(&mut self, base: Offset) -> Result<bool, Fault> {
        if base > self.log_end() {
            return Ok(true);
        }
        match self.active.find(base - 1, self.active.size()) {
            // Damage must not stop the appends. Its readers get the error.
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
                ) =>
            {
                Ok(false)
            }
            last_batch => Ok(self.guard(last_batch)?.is_none()),
        }
    }

    /// The offset up to which gaps are allowed once a new segment directly follows the active one. The records of the
    /// active segment were appended one after another, so there is no gap after its base offset.
    pub(super) fn gaps_allowed_after_roll(&self) -> Offset {
        let active = self.active.base();
        let allowed = self.shared.holes.gaps_allowed_to();
        allowed.map_or(active, |upto| upto.min(active))
    }
}
