//! Flushes, which make appended records durable. A flush is prepared under the partition's lock. It runs without the
//! lock, since it waits for the disk. Its result is then noted under the lock.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use milena_base::{Instant, Offset, Plant, planted};
use milena_disk::replace;

use crate::error::{Fault, unless_full};
use crate::log::{Log, Shared};
use crate::names::LEADER_EPOCH_CHECKPOINT;
use crate::segment::{Env, Segment};

/// A flush up to an offset. It finds out what to sync when it runs, since another flush may have run before.
#[must_use = "nothing is durable until it has run"]
#[derive(Debug)]
pub struct Flush {
    shared: Arc<Shared>,
    upto: Offset,
    generation: u64,
    /// Set if the leader epochs have changed.
    epochs: Option<DueEpochs>,
    /// The active segment, if it has records to flush, and whether its indexes are flushed, too.
    active: Option<Arc<Segment>>,
    with_indexes: bool,
    /// Whether there was no space for an index, or for the leader epochs ([`deferred`](crate::log::deferred)).
    are_indexes_deferred: bool,
    are_epochs_deferred: AtomicBool,
}

impl Flush {
    /// The records below this offset are durable after the flush.
    pub fn upto(&self) -> Offset {
        self.upto
    }

    /// Waits for the disk. After a fault the log directory is offline, and no record can be acknowledged. A failed sync
    /// is never repeated: the operating system may have dropped the unwritten pages.
    pub fn run(&self) -> Result<(), Fault> {
        let env = &self.shared.env;
        let synced = self.sync(env);
        // Records need not be durable if their partition was deleted, and a truncation voids the flush.
        let is_file_removed = |error: &io::Error| {
            error.kind() == io::ErrorKind::NotFound
                && (self.is_stale()
                    || env.is_discarded()
                    || matches!(env.with_dir_locked(|dir| env.disk.stat(dir)), Ok(None)))
        };
        match synced {
            Err(error) if !is_file_removed(&error) => Err(env.fault(error)),
            _ => Ok(()),
        }
    }

    fn sync(&self, env: &Env) -> io::Result<()> {
        if let Some(epochs) = self.epochs.as_ref().filter(|_| !planted(Plant::Kafka16541)) {
            let written = epochs.write(env);
            self.are_epochs_deferred
                .store(!unless_full(written)?, Ordering::Release);
        }
        let unflushed = &self.shared.unflushed;
        unflushed.sync(env, self.upto)?;
        if let Some(active) = &self.active {
            self.sync_active(active)?;
        }
        env.with_dir_locked(|dir| {
            unflushed.dir.sync_if_changed(|| env.sync_dir(dir))?;
            match dir.parent() {
                Some(parent) => unflushed.parent.sync_if_changed(|| env.sync_dir(parent)),
                None => Ok(()),
            }
        })
    }

    fn sync_active(&self, active: &Arc<Segment>) -> io::Result<()> {
        let synced = if self.with_indexes {
            active.sync()
        } else {
            active.sync_log()
        };
        // Retention may have deleted the segment since the flush was prepared.
        let is_deleted = || {
            let segments = self.shared.segments.load();
            !segments.iter().any(|listed| Arc::ptr_eq(listed, active))
        };
        match synced {
            Err(error) if error.kind() == io::ErrorKind::NotFound && is_deleted() => Ok(()),
            synced => synced,
        }
    }

    /// Whether the flush reaches the end of a segment that was closed after it was prepared. It may then have missed
    /// the indexes and the producer snapshot, which a recovery from the next segment would not rebuild.
    fn ends_closed_segment(&self, active: &Arc<Segment>) -> bool {
        let segment = self.active.as_ref();
        segment.is_some_and(|it| !Arc::ptr_eq(it, active) && self.upto >= it.next_offset())
    }

    /// Whether the log was truncated since the flush was prepared.
    fn is_stale(&self) -> bool {
        self.generation != self.shared.generation.current()
    }
}

/// A version of the leader epoch checkpoint, which can be written without the partition's lock.
#[derive(Debug)]
pub(super) struct DueEpochs {
    text: String,
    version: u64,
    written: Arc<Mutex<u64>>,
}

impl DueEpochs {
    /// Several threads may do this at the same time. An earlier version never replaces a later one.
    pub fn write(&self, env: &Env) -> io::Result<()> {
        let mut written = self.written.lock().unwrap_or_else(PoisonError::into_inner);
        if *written < self.version {
            env.change_files(|dir| {
                let path = dir.join(LEADER_EPOCH_CHECKPOINT);
                replace(&*env.disk, &path, self.text.as_bytes())
            })?;
            *written = self.version;
        }
        Ok(())
    }
}

impl Log {
    /// Prepares a flush of all appended records; `None` if they are all durable.
    pub fn start_flush(&mut self) -> Result<Option<Flush>, Fault> {
        self.start_flush_upto(self.log_end())
    }

    /// Whether this log prepared the flush. A copy in another log directory may have replaced the log that did.
    pub fn has_prepared(&self, flush: &Flush) -> bool {
        Arc::ptr_eq(&self.shared, &flush.shared)
    }

    /// Records a completed flush. It is ignored if the log was truncated in the meantime.
    pub fn finish_flush(&mut self, flush: &Flush, now: Instant) {
        self.last_flush = now;
        let are_epochs_deferred = flush.are_epochs_deferred.load(Ordering::Acquire);
        if !are_epochs_deferred && let Some(epochs) = &flush.epochs {
            self.epochs_version.durable = self.epochs_version.durable.max(epochs.version);
        }
        let is_stale = flush.is_stale();
        let misses_roll = !is_stale && flush.ends_closed_segment(&self.active);
        if are_epochs_deferred || flush.are_indexes_deferred || misses_roll {
            self.shared.set_deferred_from(self.recovered_from());
        } else if !is_stale && flush.upto >= self.recovery_point() {
            self.shared.set_deferred_from(Offset::MAX);
        }
        if !is_stale && flush.upto > self.recovery_point() {
            self.set_recovery_point(flush.upto.min(self.log_end()));
        }
        if planted(Plant::SyncCoversLaterAppends) && self.options.flush_messages == 1 {
            self.set_recovery_point(self.log_end());
        }
    }

    fn current_epochs(&self) -> DueEpochs {
        DueEpochs {
            text: self.epochs_text(),
            version: self.epochs_version.current,
            written: Arc::clone(&self.epochs_written),
        }
    }

    /// The leader epoch checkpoint, if it has changed.
    pub(super) fn due_epochs(&self) -> Option<DueEpochs> {
        self.epochs_version
            .is_dirty()
            .then(|| self.current_epochs())
    }

    /// Writes the leader epoch checkpoint immediately.
    pub(crate) fn write_epochs(&mut self) -> Result<(), Fault> {
        let epochs = self.current_epochs();
        self.guard(epochs.write(&self.shared.env))?;
        self.epochs_version.durable = epochs.version;
        Ok(())
    }

    /// Records a failed flush. The log then rejects appends, unless the flush only ran out of file descriptors or
    /// memory, in which case the next flush retries it.
    pub fn flush_failed(&mut self, fault: &Fault) {
        if !fault.is_exhausted() {
            self.broken.get_or_insert_with(|| fault.source.to_string());
        }
    }

    /// Flushes the log and waits for the disk.
    pub fn flush(&mut self, now: Instant) -> Result<(), Fault> {
        let Some(flush) = self.start_flush()? else {
            return Ok(());
        };
        flush.run().inspect_err(|fault| self.flush_failed(fault))?;
        self.finish_flush(&flush, now);
        Ok(())
    }

    /// Whether `flush.messages` or a transaction requires a flush. An append that reports this can be acknowledged when
    /// the recovery point is above its records.
    pub fn is_flush_due(&self) -> bool {
        let flushed = self.recovery_point();
        let end = self.log_end();
        end - flushed >= self.options.flush_messages
            || self.options.flushes_transactions && flushed < self.transactional_end.min(end)
    }

    /// Whether `flush.ms` requires a flush.
    pub fn is_flush_due_by_time(&self, now: Instant) -> bool {
        let waited = now.since(self.last_flush).as_millis();
        self.options
            .flush_ms
            .is_some_and(|ms| waited >= u128::from(ms))
            && self.recovery_point() < self.log_end()
    }

    /// Prepares a flush of the records below `upto`.
    pub(crate) fn start_flush_upto(&mut self, upto: Offset) -> Result<Option<Flush>, Fault> {
        self.prepare_flush(upto, false)
    }

    /// Prepares a flush. `with_indexes` is set by a clean stop only. After a crash, the indexes of the active segment
    /// are rebuilt, since it holds the recovery point.
    pub(crate) fn prepare_flush(
        &mut self,
        upto: Offset,
        with_indexes: bool,
    ) -> Result<Option<Flush>, Fault> {
        self.check_writable()?;
        if upto <= self.recovery_point() && !with_indexes && !self.needs_sync() {
            return Ok(None);
        }
        let includes_active = upto > self.active.base() || with_indexes;
        let active = (includes_active || !self.active.is_log_synced()).then(|| self.active.clone());
        let mut are_indexes_written = self.write_deferred_indexes()?;
        if active.is_some() {
            are_indexes_written &= self.guard(unless_full(self.active.write_indexes()))?;
        }
        Ok(Some(Flush {
            shared: Arc::clone(&self.shared),
            upto,
            generation: self.shared.generation.current(),
            epochs: self.due_epochs(),
            active,
            with_indexes,
            are_indexes_deferred: !are_indexes_written,
            are_epochs_deferred: AtomicBool::new(false),
        }))
    }

    /// Whether anything besides new records has to be synced.
    pub(crate) fn needs_sync(&self) -> bool {
        let unflushed = &self.shared.unflushed;
        self.epochs_version.is_dirty()
            || self.has_deferred_writes()
            || !unflushed.is_empty()
            || !unflushed.dir.are_durable()
            || !unflushed.parent.are_durable()
            || !self.active.is_log_synced()
    }
}
