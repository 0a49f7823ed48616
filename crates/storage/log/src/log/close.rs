//! A clean stop of a log: it completes the indexes, writes a producer snapshot, and makes everything durable. A log can
//! wait for the disk by itself. Thousands of logs can share one sync of their file system.

use std::path::PathBuf;
use std::sync::Arc;

use milena_base::{Now, Offset};
use milena_disk::{place, stage};

use crate::error::Fault;
use crate::log::Log;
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
            place(&*self.env.disk, path).map_err(|error| self.env.fault(error))?;
        }
        Ok(!self.staged.is_empty())
    }
}

impl Log {
    /// Whether a clean stop has to write anything. It does not if there was no append since the last clean stop.
    pub fn is_dirty(&self) -> bool {
        self.recovery_point() < self.log_end()
            || self.needs_sync()
            || self.indexes_dirty
            || !self.is_id_written
            || !self.snapshots.are_settled(self.producers.end())
    }

    /// The number of segments that a clean stop has to sync.
    pub fn dirty_segments(&self) -> usize {
        self.shared.unflushed.len() + usize::from(self.is_dirty())
    }

    /// Makes everything durable and closes the log.
    pub fn close_cleanly(mut self, now: Now) -> Result<Closed, Fault> {
        if self.is_dirty() {
            self.write_last()?;
            self.write_topic_id()?;
            if let Some(flush) = self.prepare_flush(self.log_end(), self.indexes_dirty)? {
                flush.run()?;
                self.finish_flush(&flush, now.mono);
            }
        }
        self.active.close_files();
        Ok(self.closed())
    }

    /// Closes the log without waiting for the disk.
    pub fn close_unsynced(mut self) -> Result<Unsynced, Fault> {
        let env = Arc::clone(&self.shared.env);
        let mut small = Vec::new();
        if self.is_dirty() {
            self.write_last()?;
            if self.epochs_version.is_dirty() {
                let text = self.epochs_text();
                small.push((LEADER_EPOCH_CHECKPOINT, text));
            }
            if let (Some(id), false) = (self.topic_id, self.is_id_written) {
                small.push((PARTITION_METADATA, partition_metadata::format(id)));
            }
            self.set_recovery_point(self.log_end());
        }
        let mut staged = Vec::new();
        for (name, text) in small {
            let path = env.dir().join(name);
            let written = stage(&*env.disk, &path, text.as_bytes());
            self.guard(written)?;
            staged.push(path);
        }
        self.active.close_files();
        Ok(Unsynced {
            env,
            staged,
            closed: self.closed(),
        })
    }

    /// Writes everything that is only in memory.
    fn write_last(&mut self) -> Result<(), Fault> {
        self.check_writable()?;
        let sealed = self.active.seal();
        self.guard(sealed)?;
        let env = Arc::clone(&self.shared.env);
        let taken = self.snapshots.take(&env, &self.producers);
        // The transaction index may be a new file.
        if self.guard(taken)? || self.indexes_dirty {
            self.shared.unflushed.dir.note();
        }
        Ok(())
    }

    fn closed(&self) -> Closed {
        Closed {
            log_start: self.log_start(),
            first_segment_base: self.first_segment_base(),
            recovery_point: self.recovery_point(),
            is_tiered: self.options.tiering.is_some(),
        }
    }
}
