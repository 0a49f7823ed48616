//! Stores new log start offsets, and orders them with the other writes that a power failure could undo.

use std::collections::BTreeSet;

use milena_base::{Now, Offset, TopicIdPartition};
use milena_log::{Fault, Log};
use milena_replica::AppendFailure;

use super::Partitions;
use super::checkpoints::{checkpoint_rows, write_log_starts};
use super::hosted::Hosted;
use crate::dir_index::DirIndex;
use crate::events::maintenance::HousekeepingTask;
use crate::events::reply::Outbox;

impl Hosted {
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
    /// Has the log start offsets of these partitions stored in the background. One write serves all requests for a
    /// directory that have arrived meanwhile.
    pub(crate) fn request_log_start_checkpoints(
        &self,
        ids: impl IntoIterator<Item = TopicIdPartition>,
        out: &mut Outbox,
    ) {
        let dirs = BTreeSet::from_iter(ids.into_iter().filter_map(|id| self.dir_index(id)));
        for dir in dirs {
            out.post(HousekeepingTask::LogStartRaised(dir));
        }
    }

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
