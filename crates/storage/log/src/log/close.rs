//! A clean stop of a log: it completes the indexes, writes a producer snapshot, and makes everything durable. A log can
//! wait for the disk by itself. Thousands of logs can share one sync of their file system.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use milena_base::{Instant, Now, Offset};
use milena_disk::{commit_staged, stage};

use crate::error::{Fault, unless_full};
use crate::log::Log;
use crate::log::deferred::unless_fault_is_full;
use crate::names::{LEADER_EPOCH_CHECKPOINT, PARTITION_METADATA};
use crate::partition_metadata;
use crate::segment::Env;

/// The offsets of a closed log, for the checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed {
    pub log_start: Offset,
    pub first_segment_base: Offset,
    pub recovery_point: Offset,
    pub is_tiered: bool,
    /// Whether all files were written. Otherwise the disk was full, and the next start has to recover the log.
    pub is_complete: bool,
}

/// A log that was closed without waiting for the disk. The caller syncs the file system, calls [`Unsynced::rename_staged`], and
/// syncs the file system again. Only then [`Unsynced::closed`] is true.
#[must_use = "nothing is durable yet"]
#[derive(Debug)]
pub struct Unsynced {
    env: Arc<Env>,
    staged: Vec<PathBuf>,
    pub closed: Closed,
}

impl Unsynced {
    /// Renames the small files to their final names. Returns whether there were any.
    pub fn rename_staged(&self) -> Result<bool, Fault> {
        for path in &self.staged {
            commit_staged(&*self.env.disk, path).map_err(|error| self.env.fault(error))?;
        }
        Ok(!self.staged.is_empty())
    }
}

impl Log {
    /// Whether a clean stop has to write anything. It does not if there was no append since the last clean stop.
    pub fn is_dirty(&self) -> bool {
        self.recovery_point() < self.log_end()
            || self.removal.is_some()
            || self.swap.is_some()
            || self.needs_sync()
            || self.indexes_dirty
            || !self.is_id_written
            || !self.snapshots.are_durable_at(self.producers.end())
    }

    /// The number of segments that a clean stop has to sync.
    pub fn dirty_segments(&self) -> usize {
        self.shared.unflushed.len() + usize::from(self.is_dirty())
    }

    /// Makes everything durable and closes the log. Fails unless it is [complete](Closed::is_complete).
    pub fn close_cleanly(self, now: Now) -> Result<Closed, Fault> {
        let env = Arc::clone(&self.shared.env);
        let closed = self.close(now)?;
        if closed.is_complete {
            Ok(closed)
        } else {
            Err(env.fault(io::ErrorKind::StorageFull.into()))
        }
    }

    /// Makes the records durable, with all other files that fit on the disk, and closes the log.
    pub fn close(mut self, now: Now) -> Result<Closed, Fault> {
        let recovered_from = self.recovered_from();
        let mut is_complete = true;
        if self.is_dirty() {
            is_complete = self.write_final_state()?;
            is_complete &= unless_fault_is_full(self.write_topic_id())?;
            if let Some(flush) = self.prepare_flush(self.log_end(), self.indexes_dirty)? {
                flush.run()?;
                self.finish_flush(&flush, now.mono);
            }
            is_complete &= !self.has_deferred_writes();
        }
        self.active.close_files();
        Ok(self.closed(is_complete, recovered_from))
    }

    /// Like [`Log::close`], without waiting for the disk.
    pub fn close_unsynced(mut self) -> Result<Unsynced, Fault> {
        let env = Arc::clone(&self.shared.env);
        let recovered_from = self.recovered_from();
        let mut is_complete = true;
        let mut small_files = Vec::new();
        if self.is_dirty() {
            // The caller's sync of the file system need not report a failure again that a sync of a file has had.
            self.guard(self.active.check_syncs())?;
            self.guard(self.shared.unflushed.check_syncs())?;
            is_complete = self.write_final_state()?;
            if self.epochs_version.is_dirty() {
                let text = self.epochs_text();
                small_files.push((LEADER_EPOCH_CHECKPOINT, text));
            }
            if !self.is_id_written
                && let Some(id) = self.topic_id
            {
                small_files.push((PARTITION_METADATA, partition_metadata::format(id)));
            }
            self.set_recovery_point(self.log_end());
        }
        let mut staged = Vec::new();
        for (name, text) in small_files {
            let path = env.dir().join(name);
            let written = stage(&*env.disk, &path, text.as_bytes());
            if self.guard(unless_full(written))? {
                staged.push(path);
            } else {
                is_complete = false;
            }
        }
        self.active.close_files();
        Ok(Unsynced {
            env,
            staged,
            closed: self.closed(is_complete, recovered_from),
        })
    }

    /// Writes everything that is only in memory. Returns whether there was space for it.
    fn write_final_state(&mut self) -> Result<bool, Fault> {
        self.check_writable()?;
        // A recovery that begins at the snapshot relies on the indexes below it.
        let is_complete = unless_fault_is_full(self.complete_removal(Instant::ZERO))?
            && self.write_deferred_indexes()?
            && self.guard(unless_full(self.active.seal()))?
            && self.take_snapshot()?;
        // The transaction index may be a new file.
        if self.indexes_dirty {
            self.shared.unflushed.dir.mark_changed();
        }
        Ok(is_complete)
    }

    fn take_snapshot(&mut self) -> Result<bool, Fault> {
        let written = self.snapshots.take(&self.shared.env, &self.producers);
        if matches!(written, Ok(true)) {
            self.shared.unflushed.dir.mark_changed();
        }
        self.guard(unless_full(written))
    }

    /// `recovered_from` is the value from before the log was closed.
    fn closed(&self, is_complete: bool, recovered_from: Offset) -> Closed {
        Closed {
            log_start: self.log_start(),
            first_segment_base: self.first_segment_base(),
            recovery_point: if is_complete {
                self.recovery_point()
            } else {
                recovered_from
            },
            is_tiered: self.options.tiering.is_some(),
            is_complete,
        }
    }
}
