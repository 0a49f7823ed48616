//! Takes a log out of service, or replaces it by its copy from another log directory (KIP-113). The directories are
//! renamed, and the copy takes the state that is not in the records.

use std::path::Path;
use std::sync::atomic::Ordering;

use milena_base::Now;

use crate::error::Fault;
use crate::log::Log;
use crate::producers::ProducerEntry;
use crate::reader::LogReader;

impl Log {
    /// Durably renames the partition's directory within the same log directory. Reads and flushes can continue.
    pub fn rename_dir(&mut self, to: &Path) -> Result<(), Fault> {
        let renamed = self.shared.env.rename(to);
        self.guard(renamed)?;
        if let Some(parent) = to.parent() {
            let synced = self.shared.env.disk.sync_dir(parent);
            self.guard(synced)?;
        }
        let paths = self.deletions.iter_mut().flat_map(|d| &mut d.paths);
        for path in paths {
            if let Some(name) = path.file_name() {
                *path = to.join(name);
            }
        }
        Ok(())
    }

    /// Drops a log that no longer belongs to a replica. Its remaining readers, flushes, cleanings and checks create and
    /// remove no files, and their faults have [`Fault::is_log_discarded`] set.
    pub fn discard(self) {
        self.shared.env.discard();
    }

    /// Whether `source`, which this log copies, was emptied since the last call. It may have grown again, with the same
    /// leader epochs but without some tombstones, so a comparison of the epochs would not show that.
    pub fn is_source_emptied(&mut self, source: &LogReader) -> bool {
        let restarts = source.shared.restarts.load(Ordering::SeqCst);
        std::mem::replace(&mut self.source_restarts, restarts) != restarts
    }

    /// Takes over the state of `other`, which holds the same records: its options, its log start and log end offset,
    /// its producers and its leader epochs. The last epoch may have no record yet. The caller flushes this log afterwards.
    pub fn take_state_of(&mut self, other: &Log, now: Now) -> Result<(), Fault> {
        self.adopt_purge_offset(other.reader().purge_offset())?;
        if self.log_end() < other.log_end() {
            drop(self.roll_at(other.log_end(), now)?);
        }
        self.take_producers_of(other, now)?;
        self.raise_log_start(other.log_start());
        if let Some(missing) = other.reader().missing_start() {
            self.mark_missing_from(missing.offsets.start);
        }
        self.set_other_replica_in_sync(other.shared.holes.is_other_replica_in_sync());
        self.set_options(other.options.clone());
        self.set_highest_remote(other.reader().highest_remote());
        let are_lost = other.reader().is_missing_remote_epochs();
        self.shared.tiers.set_epochs_lost(are_lost);
        let epochs = other.shared.epochs.load_full();
        self.set_epochs(&epochs);
        self.epochs_before_deletion
            .clone_from(&other.epochs_before_deletion);
        self.shared.record_truncation(other.shared.truncated_to());
        Ok(())
    }

    /// A copy lacks the batches that were deleted, which their producers may still retry. A recovery could not find those
    /// either, so the snapshot of a new segment stores them.
    fn take_producers_of(&mut self, other: &Log, now: Now) -> Result<(), Fault> {
        let has_deleted_batch = |entry: &ProducerEntry| {
            let oldest = entry.batches().first();
            oldest.is_some_and(|batch| batch.last_offset < other.log_start())
        };
        if !other.active_producers().any(has_deleted_batch) {
            return Ok(());
        }
        drop(self.roll(now)?);
        self.producers.clone_from(&other.producers);
        self.producers.set_end(self.log_end());
        self.publish_first_unstable();
        let written = self.snapshots.write(&self.shared.env, &self.producers);
        self.shared.unflushed.dir.mark_changed();
        self.guard(written)
    }
}
