//! Orders a new log start offset with the other writes that a power failure could undo.

use milena_base::{Now, Offset};
use milena_log::{Fault, Log};
use milena_replica::AppendFailure;

use super::Partitions;
use super::checkpoints::{checkpoint_rows, write_log_starts};
use super::hosted::Hosted;
use crate::dir_index::DirIndex;

impl Hosted {
    /// Whether the topic has `flush.messages=1`. This takes the partition's lock.
    pub(crate) fn flushes_each_append(&self) -> bool {
        let flush_messages = self.partition.with_log(|log| log.options().flush_messages);
        flush_messages == Some(1)
    }

    /// Deletes the records below `before`, which later records of the log replace. Those are flushed first, because a
    /// power failure would otherwise take both. This waits for the disk.
    pub(crate) fn prune(&self, before: Offset, now: Now) -> Result<(), AppendFailure> {
        if let Some(flush) = self
            .partition
            .with_log(Log::start_flush)
            .transpose()?
            .flatten()
        {
            self.partition.make_durable(&flush, now)?;
        }
        self.partition.delete_records(before).map(drop)
    }
}

impl Partitions {
    /// Makes the log start offsets of one directory durable. This waits for the disk.
    pub(crate) fn write_log_starts_now(&self, index: DirIndex) -> Result<(), Fault> {
        let dir = self.dirs.get(index);
        milena_disk::run_blocking(|| {
            let _io_guard = dir.health.begin_sync();
            let _checkpoint_lock = dir.lock_checkpoints();
            write_log_starts(&dir.log_dir, &checkpoint_rows(self.hosted_in(index), index))
        })
    }
}
