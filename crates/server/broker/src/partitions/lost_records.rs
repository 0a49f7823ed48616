//! Marks a replica as having lost records, until it is in sync again.
//!
//! A log that was created in place of a lost one looks like that of a partition without records. If it were elected
//! while the other replicas are down, they would truncate their logs when they return. The broker therefore reports
//! the mark when the controller compares logs, and the controller then waits for all replicas before it elects this
//! one. An empty file in the partition's directory preserves the mark across restarts.
//!
//! The mark does not remove the replica from the ISR or from the eligible leader replicas. The caller must do that.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use milena_disk::OpenMode;
use tracing::warn;

use super::Partitions;
use super::hosted::Hosted;

const MARKER_FILE: &str = "records-lost";

impl Hosted {
    pub(crate) fn has_lost_records(&self) -> bool {
        self.has_lost_records.load(Ordering::Acquire)
    }
}

impl Partitions {
    /// Sets the mark, and waits for the disk. A failure is only logged, because this process has the mark in memory.
    pub(crate) fn mark_records_lost(&self, hosted: &Hosted) {
        hosted.has_lost_records.store(true, Ordering::Release);

        let dir = self.path_of(hosted);
        let path = dir.join(MARKER_FILE);
        let mut result = self.dirs.disk.open(&path, OpenMode::Create).map(drop);

        // The directories of new logs are synced together when they get their topic ids. A new disk has thousands.
        let is_new = hosted.partition.with_log(|log| log.needs_topic_id_write());
        if is_new == Some(false) {
            result = result.and_then(|()| self.dirs.disk.sync_dir(&dir));
        }
        if let Err(error) = result {
            warn!("Cannot write {}: {error}", path.display());
        }
    }

    /// Restores the mark of an earlier process.
    pub(crate) fn load_records_lost(&self, hosted: &Hosted) {
        let path = self.path_of(hosted).join(MARKER_FILE);
        if matches!(self.dirs.disk.stat(&path), Ok(Some(_))) {
            hosted.has_lost_records.store(true, Ordering::Release);
        }
    }

    /// Removes the mark, if there is one. A file that a crash brings back only makes the next election more cautious.
    pub(crate) fn clear_records_lost(&self, hosted: &Hosted) {
        if !hosted.has_lost_records.swap(false, Ordering::AcqRel) {
            return;
        }
        let path = self.path_of(hosted).join(MARKER_FILE);
        if let Err(error) = self.dirs.disk.remove_file(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            warn!("Cannot remove {}: {error}", path.display());
        }
    }

    fn path_of(&self, hosted: &Hosted) -> PathBuf {
        let log_dir = &self.dirs.get(hosted.dir()).log_dir;
        log_dir.partition_path(&hosted.partition.name)
    }
}
