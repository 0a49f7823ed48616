//! The empty files in a partition's directory that preserve a doubt about its log across restarts.
//!
//! A log that was created in place of a lost one looks like that of a partition without records. If it were elected
//! while the other replicas are down, they would truncate their logs when they return. Without other replicas, it would
//! assign its offsets again. A mark that is wrongly present only makes the next election more cautious. So a file that
//! cannot be examined counts as present, and a removal is not synced.
//!
//! A failure to change a file is only logged, because this process has the state in memory.

use std::io;
use std::path::{Path, PathBuf};

use milena_disk::{Disk, OpenMode};
use tracing::warn;

use super::Partitions;
use super::condition::Defect;
use super::hosted::Hosted;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Mark {
    /// The broker reports this when the controller compares logs, which then waits for all replicas before it elects
    /// this one. The mark does not remove the replica from the ISR or from the eligible leader replicas.
    RecordsLost,
    /// The log must be compared with remote storage before it leads (`publisher/empty_logs.rs`).
    EndOffsetUnknown,
}

impl Mark {
    fn path(self, dir: &Path) -> PathBuf {
        dir.join(match self {
            Mark::RecordsLost => "records-lost",
            Mark::EndOffsetUnknown => "end-offset-unknown",
        })
    }

    /// Whether a partition's directory has this mark, or may have it.
    pub fn is_in(self, disk: &dyn Disk, dir: &Path) -> bool {
        !matches!(disk.stat(&self.path(dir)), Ok(None))
    }
}

impl Partitions {
    /// This waits for the disk.
    pub(crate) fn write_mark(&self, hosted: &Hosted, mark: Mark) {
        let dir = self.path_of(hosted);
        let path = mark.path(&dir);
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

    pub(crate) fn remove_mark(&self, hosted: &Hosted, mark: Mark) {
        let path = mark.path(&self.path_of(hosted));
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
            self.remove_mark(hosted, Mark::RecordsLost);
        }
    }

    fn path_of(&self, hosted: &Hosted) -> PathBuf {
        let log_dir = &self.dirs.get(hosted.dir()).log_dir;
        log_dir.partition_path(&hosted.partition.name)
    }
}
