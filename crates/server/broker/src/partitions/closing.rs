//! The end of a clean stop: every log closed, all of it durable, and then the marker that says so.
//!
//! The marker is true when records, indexes, producer snapshots, epochs and checkpoints are on the disk. Logs that nothing
//! was appended to since the last clean stop have nothing to write. The others are written first and then wait together, for
//! two syncs of their file system; a few segments, or a file system that can't be relied upon for that, are synced one by one.

use std::sync::Arc;

use milena_base::{Now, Offset, Plant, planted, reached};
use milena_log::{Closed, Fault, Log, LogDir, Unsynced};
use tracing::warn;

use super::Partitions;
use super::checkpoints::{Row, write_checkpoints};
use super::dirs::Dir;
use super::hosted::Hosted;

/// Up to so many segments are synced one by one: a sync of the file system also waits for what other processes have written there.
const EACH_ALONE_MAX: usize = 16;

struct Open {
    hosted: Arc<Hosted>,
    dir: usize,
    high_watermark: Offset,
    log: Log,
}

impl Open {
    fn row(hosted: Arc<Hosted>, dir: usize, high_watermark: Offset, end: Closed) -> Row {
        Row {
            hosted,
            dir,
            end,
            high_watermark,
        }
    }

    fn close(self, now: Now) -> Result<Row, Fault> {
        let end = self.log.close_cleanly(now)?;
        Ok(Open::row(self.hosted, self.dir, self.high_watermark, end))
    }

    fn close_unsynced(self) -> Result<(Unsynced, Row), Fault> {
        let unsynced = self.log.close_unsynced()?;
        let end = unsynced.closed;
        let row = Open::row(self.hosted, self.dir, self.high_watermark, end);
        Ok((unsynced, row))
    }
}

impl Partitions {
    /// Closes all logs and leaves every directory as a clean stop leaves it. Directories with a log that could not be
    /// closed are left to recovery.
    pub fn close(&self, now: Now) {
        if !self.dirs.is_in_use() {
            return self.leave_as_found();
        }
        let mut open: Vec<Vec<Open>> = Vec::new();
        open.resize_with(self.dirs.all().len(), Vec::new);
        let silent = self.dirs.silent();
        let mut all = self.all_hosted();
        all.retain(|(_, hosted)| !silent.contains(&hosted.dir()));
        let unopened = self.unopened.dirs();
        for (_, hosted) in all {
            let high_watermark = hosted.partition.high_watermark();
            let future = hosted.future();
            let future = future.and_then(|future| Some((future.dir, future.take_log()?)));
            let log = hosted.partition.take_log().map(|log| (hosted.dir(), log));
            for (dir, log) in log.into_iter().chain(future) {
                open[dir].push(Open {
                    hosted: hosted.clone(),
                    dir,
                    high_watermark: high_watermark.min(log.log_end()),
                    log,
                });
            }
        }
        for ((index, dir), logs) in self.dirs.all().iter().enumerate().zip(open) {
            if silent.contains(&index) {
                continue; // recovery checks it at the next start: a stop waits for no silent device
            }
            let closed = self.close_logs(&dir.log_dir, logs, now);
            if dir.is_offline() || unopened.contains(&index) {
                continue;
            }
            let written = closed.and_then(|rows| write_checkpoints(&dir.log_dir, &rows));
            self.mark(dir, written);
        }
    }

    /// No log was opened: a directory is as clean as it was.
    fn leave_as_found(&self) {
        let all = self.dirs.all().iter();
        let was_clean = |dir: &Dir| dir.log_dir.was_clean() || planted(Plant::Kafka10471);
        let clean = all.filter(|dir| !dir.is_offline() && was_clean(dir));
        clean.for_each(|dir| self.mark(dir, Ok(())));
    }

    /// A directory's marker of a clean stop, or why it has none.
    fn mark(&self, dir: &Dir, closed: Result<(), Fault>) {
        let epoch = match self.view.broker_epoch() {
            // The broker never registered: the controller knows it by the epoch of its earlier life.
            -1 => dir.log_dir.clean_broker_epoch().unwrap_or(-1),
            epoch => epoch,
        };
        let closed = closed.and_then(|()| dir.check_syncs());
        let left = closed.and_then(|()| dir.log_dir.write_clean_shutdown(epoch));
        if let Err(fault) = left {
            reached("a clean stop leaves a directory unclean");
            warn!("log directory is left unclean: {fault}");
        }
    }

    /// Closes all logs, also behind one that can't be.
    fn close_logs(&self, dir: &LogDir, logs: Vec<Open>, now: Now) -> Result<Vec<Row>, Fault> {
        let dirty: usize = logs.iter().map(|open| open.log.dirty_segments()).sum();
        if dirty <= EACH_ALONE_MAX || !dir.can_sync_file_system() {
            let closed = self.side_by_side(logs, |open| open.close(now));
            return closed.into_iter().collect();
        }
        reached("many logs are closed together");
        let written = self.side_by_side(logs, Open::close_unsynced);
        let written: Vec<(Unsynced, Row)> = written.into_iter().collect::<Result<_, Fault>>()?;
        dir.sync()?;
        let mut placed = false;
        for (unsynced, _) in &written {
            placed |= unsynced.rename_staged()?;
        }
        if placed {
            dir.sync()?;
        }
        Ok(written.into_iter().map(|(_, row)| row).collect())
    }
}
