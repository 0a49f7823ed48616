//! The syncs that appends wait for (`flush.messages`). An append posts [`Action::Sync`], and the runtime takes a
//! [`LogSync`] through its stages on a thread that may block.
//!
//! The runtime claims the sync, not the append: a request may block on another log directory before its effects are
//! delivered, and the other producers of the partition must not wait for that.

use std::sync::Arc;
use std::time::Duration;

use milena_base::{Now, TopicIdPartition, reached};
use milena_replica::{CompletedSync, PreparedSync, SyncProgress};

use super::Waiting;
use super::parked::{Parked, ParkedSlot, WatchKey};
use crate::dir_index::DirIndex;
use crate::events::mailbox::Action;
use crate::events::reply::Outbox;
use crate::partitions::hosted::Hosted;

/// The backoff after a sync could not begin, because the process had too few files or too little memory.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Requests the sync that a partition requires, unless one in progress will be followed by it.
pub(crate) fn request_sync(hosted: &Hosted, out: &mut Outbox) {
    if hosted.partition.has_unclaimed_sync() {
        out.post(Action::Sync(hosted.partition.id));
    }
}

/// The only sync in progress of a partition. The type parameter is its stage: claimed, prepared or completed.
#[must_use = "the partition is not synced again until this sync is finished"]
pub struct LogSync<Stage = ()> {
    hosted: Arc<Hosted>,
    stage: Stage,
}

impl LogSync {
    /// The index of the partition's directory in `log.dirs`.
    pub fn dir(&self) -> DirIndex {
        self.hosted.dir()
    }

    /// Determines the records that the sync covers.
    pub fn prepare(self) -> LogSync<PreparedSync> {
        LogSync {
            stage: self.hosted.partition.prepare_sync(),
            hosted: self.hosted,
        }
    }
}

impl LogSync<PreparedSync> {
    /// Waits for the disk.
    pub fn run(self) -> LogSync<CompletedSync> {
        LogSync {
            stage: self.stage.run(),
            hosted: self.hosted,
        }
    }
}

impl Waiting {
    /// Claims the sync of an [`Action::Sync`]. Returns `None` if another thread has done so.
    pub fn claim_sync(&self, partition: TopicIdPartition) -> Option<LogSync> {
        let hosted = self.partitions.hosted_if_open(partition)?;
        let is_claimed = hosted.partition.claim_sync();
        is_claimed.then_some(LogSync { hosted, stage: () })
    }

    /// Takes a sync through all stages. Returns the next one if records were appended meanwhile.
    pub fn execute_sync(&self, sync: LogSync, now: Now, out: &mut Outbox) -> Option<LogSync> {
        if self.partitions.is_stopping() {
            return None; // closing the log syncs it
        }
        if sync.hosted.partition.role().offline {
            return self.abandon_sync(sync, out);
        }

        let io_guard = self
            .partitions
            .dirs
            .get(sync.dir())
            .health
            .begin_awaited_sync();
        let completed = sync.prepare().run();
        drop(io_guard);
        self.finish_sync(completed, now, out)
    }

    /// Fails the requests that wait for a sync in an offline directory. It takes no lock, because an append may hold the
    /// partition's lock while it waits for the failed disk. Returns the sync if its partition has moved elsewhere.
    pub fn abandon_sync(&self, sync: LogSync, out: &mut Outbox) -> Option<LogSync> {
        if !sync.hosted.partition.role().offline {
            return Some(sync);
        }
        self.notify(WatchKey::Partition(sync.hosted.partition.id), out);
        None
    }

    /// Completes the requests that waited for a sync. Returns the next one if records were appended meanwhile.
    pub fn finish_sync(
        &self,
        sync: LogSync<CompletedSync>,
        now: Now,
        out: &mut Outbox,
    ) -> Option<LogSync> {
        let LogSync { hosted, stage } = sync;
        let id = hosted.partition.id;
        let is_pending = match hosted.partition.finish_sync(stage, now) {
            Ok(progress) => progress == SyncProgress::Pending,
            Err(fault) => {
                reached("a sync that appends wait for fails");
                self.partitions.on_fault(fault, out);
                if hosted.partition.has_unclaimed_sync() {
                    let retry_at = now.mono + RETRY_BACKOFF;
                    self.park(SyncRetry(id), None, Vec::new(), retry_at, out);
                }
                false
            }
        };

        // Another flush may have moved the high watermark, so a leader wakes its requests even if this sync has not.
        if hosted.partition.role().is_leader {
            self.on_high_watermark_moved(id, &hosted, out);
        } else {
            self.notify(WatchKey::Partition(id), out);
        }
        is_pending.then_some(LogSync { hosted, stage: () })
    }
}

/// Requests a sync again after a fault that has left the partition online. The disk has then reported no failure.
struct SyncRetry(TopicIdPartition);

impl Parked for SyncRetry {
    fn try_complete(&self, slot: &ParkedSlot<'_>, out: &mut Outbox) {
        if slot.expired && slot.unpark() {
            out.post(Action::Sync(self.0));
        }
    }
}
