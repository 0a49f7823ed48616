//! The empty files in a partition's directory that preserve a doubt about its log across restarts.
//!
//! A log that was created in place of a lost one looks like that of a partition without records. If it were elected
//! while the other replicas are down, they would truncate their logs when they return. Without other replicas, it would
//! assign its offsets again. The log's owner decides what follows from a file, and when to sync its directory.

use std::io;
use std::path::{Path, PathBuf};

use milena_disk::{Disk, OpenMode};

#[derive(Clone, Copy, Debug)]
pub enum LossFile {
    /// The log lacks records that it once had.
    RecordsLost,
    /// The log must be compared with remote storage before it leads.
    EndOffsetUnknown,
}

impl LossFile {
    pub fn path(self, dir: &Path) -> PathBuf {
        dir.join(match self {
            LossFile::RecordsLost => "records-lost",
            LossFile::EndOffsetUnknown => "end-offset-unknown",
        })
    }

    pub fn exists(self, disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
        Ok(disk.stat(&self.path(dir))?.is_some())
    }

    pub fn create(self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        disk.open(&self.path(dir), OpenMode::Create).map(drop)
    }
}
