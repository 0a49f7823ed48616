//! Writes, finds and removes the [`LossFile`]s of replicas.
//!
//! The broker reports `records-lost` when the controller compares logs, which then waits for all replicas before it
//! elects this one. The file does not remove the replica from the ISR or from the eligible leader replicas.
//! `end-offset-unknown` makes a leader wait for remote storage (`publisher/empty_logs.rs`).
//!
//! A file that is wrongly present only makes the next election more cautious. So one that cannot be examined counts as
//! present, and a removal is not synced. A failure to change a file is only logged, because this process has the state
//! in memory.

use std::io;
use std::path::{Path, PathBuf};

use milena_log::LossFile;
use tracing::warn;

use super::Partitions;
use super::condition::Defect;
use super::hosted::Hosted;

impl Partitions {
    /// Whether a partition's directory has this file, or may have it.
    pub(crate) fn has_loss_file(&self, dir: &Path, file: LossFile) -> bool {
        file.exists(&*self.dirs.disk, dir).unwrap_or(true)
    }

    /// This waits for the disk.
    pub(crate) fn write_loss_file(&self, hosted: &Hosted, file: LossFile) {
        let dir = self.path_of(hosted);
        let mut result = file.create(&*self.dirs.disk, &dir);

        // The directories of new logs are synced together when they get their topic ids. A new disk has thousands.
        let is_new = hosted.partition.with_log(|log| log.needs_topic_id_write());
        if is_new == Some(false) {
            result = result.and_then(|()| self.dirs.disk.sync_dir(&dir));
        }
        if let Err(error) = result {
            warn!("Cannot write {}: {error}", file.path(&dir).display());
        }
    }

    pub(crate) fn remove_loss_file(&self, hosted: &Hosted, file: LossFile) {
        let path = file.path(&self.path_of(hosted));
        if let Err(error) = self.dirs.disk.remove_file(&path)
            && error.kind() != io::ErrorKind::NotFound
        {
            warn!("Cannot remove {}: {error}", path.display());
        }
    }

    /// Ends the defect that lasts until a replica is in sync.
    pub(crate) fn on_replica_in_sync(&self, hosted: &Hosted) {
        if hosted.has_lost_records() {
            hosted.condition.set(Defect::LostRecords, false);
            self.remove_loss_file(hosted, LossFile::RecordsLost);
        }
    }

    fn path_of(&self, hosted: &Hosted) -> PathBuf {
        let log_dir = &self.dirs.get(hosted.dir()).log_dir;
        log_dir.partition_path(&hosted.partition.name)
    }
}
