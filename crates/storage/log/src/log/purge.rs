//! The *purge offset* of a log: the offset after the last tombstone or transaction marker that compaction has removed
//! from it, or from the log that it has copied.
//!
//! A replica whose log ends below this offset may have a record whose tombstone or marker it can no longer fetch, so it
//! must not continue from this log. `replica` enforces that. The offset is 0 if nothing was ever removed. It covers only
//! committed records, so a replica that has all of those is never below it.
//!
//! The offset is durable before the removal, and before the copied records. It is stored in the name of an empty file
//! (1234 → `03000000000000001234.txnindex`). Like the [gap marker](crate::log::gaps), that looks like an index without a
//! segment. Apache Kafka and older versions remove it when they open the log, so it cannot outlast their compactions.
//! Without the file, a compacted log is assumed to have lost tombstones wherever it may have gaps, so its first append
//! creates the file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use milena_base::{Offset, reached};
use milena_disk::OpenMode;

use crate::error::{Fault, unless_full};
use crate::log::Log;
use crate::names::FileKind;
use crate::reader::LogReader;
use crate::segment::Env;

/// The number in the name of the file for the purge offset 0. A later format needs another first digit.
const NAME_BASE: i64 = 3 * OFFSET_LIMIT;
const OFFSET_LIMIT: i64 = 1_000_000_000_000_000_000;

fn path(dir: &Path, offset: Offset) -> PathBuf {
    let number = NAME_BASE + offset.0.min(OFFSET_LIMIT - 1);
    FileKind::TxnIndex.path(dir, Offset(number))
}

/// The purge offset, if this index without a segment is the file that stores it.
pub(in crate::log) fn purge_offset_in(kind: FileKind, number: Offset) -> Option<Offset> {
    let offset = number.0 - NAME_BASE;
    (kind == FileKind::TxnIndex && (0..OFFSET_LIMIT).contains(&offset)).then_some(Offset(offset))
}

#[derive(Debug)]
pub(crate) struct PurgeOffset {
    /// It exceeds the log end offset while the log copies another one up to there.
    value: AtomicI64,
    /// The offset in the name of the file, if there is one. The lock orders the changes of the writer and a cleaning.
    file: Mutex<Option<Offset>>,
    /// Without a file, the end of the last gap that the start has seen.
    gap_end: Offset,
}

impl PurgeOffset {
    pub(super) fn stored(offset: Offset) -> PurgeOffset {
        PurgeOffset {
            value: AtomicI64::new(offset.0),
            file: Mutex::new(Some(offset)),
            gap_end: Offset::ZERO,
        }
    }

    /// For a log without the file, which may have gaps below `unread_end`, and has one just below `gap_end`.
    pub(super) fn assumed(unread_end: Offset, gap_end: Offset) -> PurgeOffset {
        PurgeOffset {
            value: AtomicI64::new(unread_end.max(gap_end).0),
            file: Mutex::new(None),
            gap_end,
        }
    }

    fn get(&self) -> Offset {
        Offset(self.value.load(Ordering::SeqCst))
    }

    fn file(&self) -> MutexGuard<'_, Option<Offset>> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Raises the offset durably. This needs no partition lock, so producers do not wait for a cleaning's sync.
    pub(crate) fn raise(&self, env: &Env, to: Offset) -> io::Result<()> {
        self.update(env, |current| current.max(to))
    }

    /// Changes the offset only in memory, unless there is a file.
    fn update_assumed(&self, change: impl Fn(Offset) -> Offset) {
        let file = self.file();
        if file.is_none() {
            self.value.store(change(self.get()).0, Ordering::SeqCst);
        }
    }

    fn update(&self, env: &Env, change: impl Fn(Offset) -> Offset) -> io::Result<()> {
        if change(self.get()) == self.get() {
            return Ok(());
        }

        let mut file = self.file();
        let offset = change(self.get());
        env.change_files(|dir| {
            name_file(env, dir, &mut file, offset)?;
            env.sync_dir(dir)
        })?;
        self.value.store(offset.0, Ordering::SeqCst);
        Ok(())
    }
}

/// Renames or creates the file.
fn name_file(env: &Env, dir: &Path, file: &mut Option<Offset>, offset: Offset) -> io::Result<()> {
    let target = path(dir, offset);
    let renamed = match *file {
        Some(old) if old != offset => env.disk.rename(&path(dir, old), &target),
        _ => Err(io::ErrorKind::NotFound.into()),
    };
    match renamed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            drop(env.disk.open(&target, OpenMode::Create)?);
        }
        renamed => renamed?,
    }
    *file = Some(offset);
    Ok(())
}

impl LogReader {
    /// The offset after the last tombstone or marker that this log lacks. It rises before the removal, so a value that is
    /// loaded after a read covers that read.
    pub fn purge_offset(&self) -> Offset {
        self.shared.purge.get().min(self.log_end())
    }
}

impl Log {
    /// Prepares the append of batches from a log with the purge offset `source`, which is 0 for new batches. This waits
    /// for the disk if the offset changes, so at most once for a whole copy.
    pub fn adopt_purge_offset(&mut self, source: Offset) -> Result<(), Fault> {
        self.check_writable()?;
        let end = self.log_end();
        // The part beyond the end describes the records of an earlier source, which will not arrive.
        let change = |current: Offset| {
            if source > end {
                source
            } else {
                current.min(end)
            }
        };
        // The first file needs no sync. If a power cut takes it, the recovery reads the new batches and finds their gaps.
        if self.may_lack_purge_file && self.options.cleanup.compact {
            self.shared.purge.update_assumed(change);
            let kept = self.keep_purge_offset();
            self.guard(kept)?;
            self.may_lack_purge_file = false;
        }
        let stored = self.shared.purge.update(&self.shared.env, change);
        self.guard(stored)
    }

    /// Like [`Log::adopt_purge_offset`], for a source that does not state its purge offset. Any gap may then have held a
    /// tombstone. `gap_end` is the end of the last gap in the batches, and `committed` the source's high watermark.
    pub fn assume_purged_gap(&mut self, gap_end: Offset, committed: Offset) -> Result<(), Fault> {
        if !self.options.cleanup.compact {
            return Ok(());
        }
        let current = self.shared.purge.get();
        if gap_end <= current {
            return self.adopt_purge_offset(current);
        }
        reached("a follower copies a gap without its leader's purge offset");
        self.adopt_purge_offset(committed)
    }

    /// Limits a purge offset that is only assumed to the high watermark of a log that was just opened. That can be
    /// outdated, whereas compaction leaves gaps only in committed records.
    pub fn limit_assumed_purge_offset(&mut self, high_watermark: Offset) {
        let purge = &self.shared.purge;
        purge.update_assumed(|assumed| assumed.min(high_watermark.max(purge.gap_end)));
    }

    /// Creates the file before an append or a change of the gap marker, which would raise the offset that the next start
    /// assumes. It is durable after the next flush.
    pub(super) fn keep_purge_offset(&self) -> io::Result<()> {
        let purge = &self.shared.purge;
        if !self.options.cleanup.compact && purge.get() == Offset::ZERO {
            return Ok(());
        }
        let mut file = purge.file();
        if file.is_none() {
            unless_full(name_file(
                &self.shared.env,
                &self.dir(),
                &mut file,
                purge.get(),
            ))?;
            self.shared.unflushed.dir.mark_changed();
        }
        Ok(())
    }
}
