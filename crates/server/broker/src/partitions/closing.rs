//! The last steps of a clean shutdown: close every log, make it durable, and write the clean shutdown marker.
//!
//! The marker guarantees that records, indexes, producer snapshots, epochs and checkpoints are on disk. Logs with no
//! appends since the last clean shutdown have nothing to write. The others are written first and then share two syncs
//! of their file system. If there are only a few segments, or the file system's sync is unreliable, they are synced
//! individually.

use std::io::{Error, ErrorKind};
use std::sync::Arc;

use milena_base::{Now, Offset, Plant, planted, reached};
use milena_log::names::DirectoryKind;
use milena_log::{Closed, Fault, Log, LogDir, Unsynced};
use tracing::warn;

use super::Partitions;
use super::checkpoints::CheckpointRow;
use super::dirs::Dir;
use super::hosted::Hosted;
use crate::dir_index::DirIndex;

/// Up to this many segments are synced individually, because a file system sync also waits for the writes of other
/// processes.
const INDIVIDUAL_SYNCS_MAX: usize = 16;

struct ClosingLog {
    hosted: Arc<Hosted>,
    dir: DirIndex,
    high_watermark: Offset,
    log: Log,
}

impl ClosingLog {
    /// Takes the partition's log or future replica that is in this directory.
    fn take(hosted: Arc<Hosted>, dir: DirIndex) -> Option<ClosingLog> {
        let high_watermark = hosted.partition.high_watermark();
        let log = if hosted.dir() == dir {
            hosted.partition.take_log()?
        } else {
            hosted.future_replica()?.take_log()?
        };
        Some(ClosingLog {
            hosted,
            dir,
            high_watermark: high_watermark.min(log.log_end()),
            log,
        })
    }

    fn row(
        hosted: Arc<Hosted>,
        dir: DirIndex,
        high_watermark: Offset,
        offsets: Closed,
    ) -> CheckpointRow {
        CheckpointRow {
            hosted,
            dir,
            offsets,
            high_watermark,
        }
    }

    fn close(self, now: Now) -> Result<CheckpointRow, Fault> {
        let offsets = self.log.close(now)?;
        Ok(ClosingLog::row(
            self.hosted,
            self.dir,
            self.high_watermark,
            offsets,
        ))
    }

    fn close_unsynced(self) -> Result<(Unsynced, CheckpointRow), Fault> {
        let unsynced = self.log.close_unsynced()?;
        let offsets = unsynced.closed;
        let row = ClosingLog::row(self.hosted, self.dir, self.high_watermark, offsets);
        Ok((unsynced, row))
    }
}

/// Future replicas are left out, because each takes over the start of the log that it replaces.
fn record_starts(dir: &LogDir, rows: &[CheckpointRow]) {
    for row in rows.iter().filter(|row| row.hosted.dir() == row.dir) {
        let partition = &row.hosted.partition;
        dir.record_start(&partition.name, partition.reader().start_to_record());
    }
}

/// Fails if the next start has to rebuild files that did not fit on the disk.
fn check_fully_written(dir: &LogDir, rows: &[CheckpointRow]) -> Result<(), Fault> {
    let incomplete = rows.iter().filter(|row| !row.offsets.is_complete).count();
    if incomplete == 0 {
        return Ok(());
    }
    let reason = format!(
        "no space for the indexes and snapshots of {incomplete} logs; their records are on the disk, and the next \
         start rebuilds the rest"
    );
    Err(Fault::new(
        dir.path(),
        Error::new(ErrorKind::StorageFull, reason),
    ))
}

/// Fails if the copy of a move was not opened since a crash. With a marker, the next start would trust its files.
fn check_copies_recovered(dir: &LogDir, rows: &[CheckpointRow]) -> Result<(), Fault> {
    if dir.was_clean() || dir.futures().next().is_none() {
        return Ok(());
    }
    let folders = dir.partitions()?;
    let copies = folders.iter().filter(|it| it.kind == DirectoryKind::Future);
    let closed = rows.iter().filter(|row| row.hosted.dir() != row.dir);
    if copies.count() <= closed.count() {
        return Ok(());
    }
    let reason = "the copy of a move has not been recovered since the last crash";
    Err(Fault::new(dir.path(), Error::other(reason)))
}

impl Partitions {
    /// Closes one directory after the other; see [`Partitions::close_dir`].
    pub fn close(&self, now: Now) {
        self.dirs
            .indexes()
            .for_each(|index| self.close_dir(index, now));
    }

    /// Closes the logs of a directory, and marks it as cleanly shut down. If a log fails to close, the directory is
    /// left to recovery. This waits for no other directory.
    pub fn close_dir(&self, index: DirIndex, now: Now) {
        let dir = self.dirs.get(index);
        if dir.health.is_stalled() {
            return; // shutdown does not wait for an unresponsive device; the next startup recovers it
        }
        if !self.dirs.is_in_use() {
            return self.keep_clean_marker(dir);
        }
        let hosted = self.hosted_in(index).into_iter();
        let logs = hosted.filter_map(|(_, hosted)| ClosingLog::take(hosted, index));
        let closed = self.close_logs(dir, logs.collect(), now);
        let is_unopened = |id| self.unopened.with_log_entry(id, |_| ()).is_some();
        if dir.is_offline() || self.unopened.in_dir(index).into_iter().any(is_unopened) {
            return;
        }
        let written = closed.and_then(|rows| {
            self.write_checkpoints(index, &rows)?;
            record_starts(&dir.log_dir, &rows);
            check_fully_written(&dir.log_dir, &rows)?;
            check_copies_recovered(&dir.log_dir, &rows)
        });
        self.write_clean_marker(dir, written);
    }

    /// No log was opened, so the directory keeps its previous clean or unclean state.
    fn keep_clean_marker(&self, dir: &Dir) {
        if !dir.is_offline() && (dir.log_dir.was_clean() || planted(Plant::Kafka10471)) {
            self.write_clean_marker(dir, Ok(()));
        }
    }

    /// Writes a directory's clean shutdown marker, or logs why it gets none.
    fn write_clean_marker(&self, dir: &Dir, closed: Result<(), Fault>) {
        let epoch = match self.view.broker_epoch() {
            // The broker never registered, so the controller still has the epoch of its previous process.
            -1 => dir.log_dir.clean_broker_epoch().unwrap_or(-1),
            epoch => epoch,
        };
        let closed = closed.and_then(|()| dir.check_no_failed_sync());
        let written = closed.and_then(|()| dir.log_dir.write_clean_shutdown(epoch));
        if let Err(fault) = written {
            reached("a clean stop leaves a directory unclean");
            warn!("the log directory was not shut down cleanly: {fault}");
        }
    }

    /// Closes all logs, continuing after a failure. Each counts as a completed sync, which shows the progress.
    fn close_logs(
        &self,
        Dir {
            log_dir: dir,
            health,
            ..
        }: &Dir,
        logs: Vec<ClosingLog>,
        now: Now,
    ) -> Result<Vec<CheckpointRow>, Fault> {
        let dirty_segments: usize = logs
            .iter()
            .map(|closing| closing.log.dirty_segments())
            .sum();
        if dirty_segments <= INDIVIDUAL_SYNCS_MAX || !dir.can_sync_file_system() {
            let closed = self.parallel_map_in_dir(logs, |closing| {
                let _io_guard = health.begin_sync();
                closing.close(now)
            });
            return closed.into_iter().collect();
        }
        reached("many logs are closed together");
        let written = self.parallel_map_in_dir(logs, |closing| {
            let _io_guard = health.begin_sync();
            closing.close_unsynced()
        });
        let written: Vec<(Unsynced, CheckpointRow)> =
            written.into_iter().collect::<Result<_, Fault>>()?;
        dir.sync()?;
        let mut is_renamed = false;
        for (unsynced, _) in &written {
            let _io_guard = health.begin_sync();
            is_renamed |= unsynced.rename_staged()?;
        }
        if is_renamed {
            dir.sync()?;
        }
        Ok(written.into_iter().map(|(_, row)| row).collect())
    }
}
