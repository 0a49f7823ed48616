//! Builds and writes the checkpoints of a log directory's partitions.

use std::sync::Arc;

use milena_base::{Offset, TopicIdPartition, TopicPartition};
use milena_log::{Closed, Fault, LogDir};

use super::Partitions;
use super::hosted::{FutureReplica, Hosted};
use crate::dir_index::DirIndex;
use crate::events::reply::Outbox;

/// The checkpoint values of one partition in one directory.
pub(crate) struct CheckpointRow {
    pub hosted: Arc<Hosted>,
    /// Index of that directory.
    pub dir: DirIndex,
    pub offsets: Closed,
    pub high_watermark: Offset,
}

impl CheckpointRow {
    /// Returns `None` if the partition has left the directory since its offsets were read, because another may have its
    /// name now.
    pub(crate) fn entry(&self, offset: Offset) -> Option<(&TopicPartition, Offset)> {
        let is_in_dir = self.hosted.is_in_dir(self.dir);
        is_in_dir.then_some((&self.hosted.partition.name, offset))
    }

    /// Lets the log acknowledge the start in this row, unless a move has replaced it meanwhile.
    fn on_start_stored(&self) {
        let partition = &self.hosted.partition;
        if partition.reader().stored_start() >= self.offsets.log_start {
            return;
        }
        partition.with_log(|log| {
            if self.hosted.dir() == self.dir {
                log.on_start_stored(self.offsets.log_start);
            }
        });
    }
}

impl Partitions {
    /// Writes all checkpoints of a directory whose logs are closed.
    pub(super) fn write_checkpoints(
        &self,
        index: DirIndex,
        rows: &[CheckpointRow],
    ) -> Result<(), Fault> {
        let dir = &self.dirs.get(index).log_dir;
        write_recovery_points(dir, rows)?;
        write_log_starts(dir, rows)?;
        self.write_cleaner_offsets(index)?;
        write_high_watermarks(dir, rows)
    }

    /// Stores the offsets below which the logs of one directory are clean. They need no [`CheckpointRow`], so this
    /// takes no partition's lock.
    pub(crate) fn write_cleaner_offsets(&self, index: DirIndex) -> Result<(), Fault> {
        let all = self.open_partitions_where(|hosted| hosted.dir() == index);
        // Skip partitions that have since left the directory, because another may have reused the name.
        let present = all.iter().filter(|(_, hosted)| hosted.is_in_dir(index));
        // The offsets are read while the file is locked, so that older ones never replace newer ones.
        let rows = present.filter_map(|(_, it)| Some((&it.partition.name, it.cleaned_to()?)));
        self.dirs.get(index).log_dir.write_cleaner_offsets(rows)
    }

    /// Runs `write` under the directory's checkpoint lock, unless the directory is offline, and handles its fault. This
    /// waits for the disk, and counts as a sync for the directory's health.
    pub(crate) fn rewrite_checkpoint(
        &self,
        index: DirIndex,
        out: &mut Outbox,
        write: fn(&Partitions, DirIndex) -> Result<(), Fault>,
    ) {
        let dir = self.dirs.get(index);
        if dir.is_offline() {
            return;
        }
        let _io_guard = dir.health.begin_sync();
        let _checkpoint_lock = dir.lock_checkpoints();
        if let Err(fault) = write(self, index) {
            self.on_fault(fault, out);
        }
    }
}

pub(crate) fn write_recovery_points(dir: &LogDir, rows: &[CheckpointRow]) -> Result<(), Fault> {
    dir.write_recovery_points(
        rows.iter()
            .filter_map(|row| row.entry(row.offsets.recovery_point)),
    )
}

/// A log that starts at its first segment on the disk needs no line. An empty follower does, because its first batch can
/// begin before its start, and then gets an earlier segment.
pub(crate) fn write_log_starts(dir: &LogDir, rows: &[CheckpointRow]) -> Result<(), Fault> {
    let advanced_rows = rows.iter().filter(|row| {
        let start = row.offsets.log_start;
        let may_be_empty_copy = start > Offset::ZERO
            && row.high_watermark <= start
            && !row.hosted.partition.role().is_leader;
        row.offsets.is_tiered || start > row.offsets.first_segment_base || may_be_empty_copy
    });
    dir.write_log_starts(advanced_rows.filter_map(|row| row.entry(row.offsets.log_start)))?;
    rows.iter().for_each(CheckpointRow::on_start_stored);
    Ok(())
}

pub(crate) fn write_high_watermarks(dir: &LogDir, rows: &[CheckpointRow]) -> Result<(), Fault> {
    dir.write_high_watermarks(rows.iter().filter_map(|row| row.entry(row.high_watermark)))
}

/// The rows of one directory's checkpoints, for these partitions.
pub(crate) fn checkpoint_rows(
    all: Vec<(TopicIdPartition, Arc<Hosted>)>,
    dir: DirIndex,
) -> Vec<CheckpointRow> {
    let mut rows = Vec::new();
    for (_, hosted) in all {
        if hosted.dir() == dir {
            rows.extend(current_row(&hosted));
        }
        if let Some(future) = hosted.future_replica().filter(|future| future.dir == dir) {
            rows.push(future_row(&hosted, &future));
        }
    }
    rows
}

fn current_row(hosted: &Arc<Hosted>) -> Option<CheckpointRow> {
    let dir = hosted.dir();
    // This comes first, so that a log that is empty in `offsets` also appears so.
    let high_watermark = hosted.partition.high_watermark();
    let offsets = hosted.partition.with_log(|log| Closed {
        log_start: log.log_start(),
        first_segment_base: log.first_stored_base(),
        recovery_point: log.recovered_from(),
        is_tiered: log.options().tiering.is_some(),
        is_complete: false,
    })?;
    Some(CheckpointRow {
        hosted: hosted.clone(),
        dir,
        offsets,
        high_watermark,
    })
}

fn future_row(hosted: &Arc<Hosted>, future: &FutureReplica) -> CheckpointRow {
    let reader = &future.reader;
    CheckpointRow {
        hosted: hosted.clone(),
        dir: future.dir,
        offsets: Closed {
            log_start: reader.log_start(),
            first_segment_base: reader.segment_base_of(Offset::ZERO),
            recovery_point: reader.recovered_from(),
            is_tiered: hosted.partition.reader().is_tiered(),
            is_complete: false,
        },
        high_watermark: hosted.partition.high_watermark().min(reader.log_end()),
    }
}
