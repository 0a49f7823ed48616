//! Orders a new log start offset with the other writes that a power failure could undo.

use milena_base::{Now, Offset};
use milena_log::Fault;

use super::Partitions;
use super::checkpoints::{checkpoint_rows, write_log_starts};
use super::hosted::Hosted;
use crate::view::topics;

impl Hosted {
    /// Flushes the snapshots that replace the records below `start`, before those are deleted. A deletion is durable at
    /// once, so a power failure would otherwise take both. Only the share coordinator deletes records for this reason.
    pub(crate) fn flush_snapshots_before(&self, start: Offset, now: Now) -> Result<(), Fault> {
        let partition = &self.partition;
        if partition.name.topic != topics::SHARE_GROUP_STATE
            || start <= partition.reader().log_start()
        {
            return Ok(());
        }
        let flushed = partition.with_log(|log| milena_disk::run_blocking(|| log.flush(now.mono)));
        flushed.unwrap_or(Ok(()))
    }
}

impl Partitions {
    /// Makes the log start offsets of one directory durable. This waits for the disk.
    pub(crate) fn write_log_starts_now(&self, index: usize) -> Result<(), Fault> {
        let dir = self.dirs.get(index);
        milena_disk::run_blocking(|| {
            let _io_guard = dir.health.begin_sync();
            let _checkpoint_lock = dir.lock_checkpoints();
            write_log_starts(&dir.log_dir, &checkpoint_rows(self.all_hosted(), index))
        })
    }
}
