//! The periodic checkpoints of one log directory. An idle directory writes none.

use std::sync::Arc;

use milena_base::{Offset, TopicIdPartition};

use crate::dir_index::DirIndex;
use crate::events::maintenance::CheckpointKind;
use crate::events::reply::Outbox;
use crate::partitions::Partitions;
use crate::partitions::checkpoints::{self, checkpoint_rows};
use crate::partitions::hosted::Hosted;

#[derive(Default)]
pub(super) struct Checkpoints {
    /// Each partition's offsets as of the last check, indexed by [`CheckpointKind`].
    last_offsets: Vec<(TopicIdPartition, [Offset; 4])>,
    /// Which files are out of date.
    stale: [bool; 4],
}

impl Checkpoints {
    pub(super) fn mark_all_stale(&mut self) {
        self.stale = [true; 4];
    }

    pub(super) fn is_stale(&self, kind: CheckpointKind) -> bool {
        self.stale[kind as usize]
    }

    /// Writes a checkpoint of the directory with this index, if its contents have changed.
    pub(super) fn write(
        &mut self,
        kind: CheckpointKind,
        partitions: &Partitions,
        index: DirIndex,
        out: &mut Outbox,
    ) {
        let dir = partitions.dirs.get(index);
        self.find_changes(kind, &partitions.hosted_in(index));
        // A topic may have been created and deleted since the last check.
        if dir.log_dir.has_stale_lines() {
            if !partitions.dirs.is_in_use() {
                return; // until the logs are opened, such a line is the only evidence of a lost partition directory
            }
            self.mark_all_stale();
        }
        if !std::mem::take(&mut self.stale[kind as usize]) || dir.is_offline() {
            return;
        }

        let _io_guard = dir.health.begin_sync();
        let _checkpoint_lock = dir.lock_checkpoints();
        let log_dir = &dir.log_dir;
        let rows = || checkpoint_rows(partitions.hosted_in(index), index);
        let written = match kind {
            CheckpointKind::HighWatermarks => checkpoints::write_high_watermarks(log_dir, &rows()),
            CheckpointKind::RecoveryPoints => checkpoints::write_recovery_points(log_dir, &rows()),
            CheckpointKind::LogStarts => checkpoints::write_log_starts(log_dir, &rows()),
            CheckpointKind::CleanerOffsets => partitions.write_cleaner_offsets(index),
        };
        if let Err(fault) = written {
            self.stale[kind as usize] = fault.is_transient();
            partitions.on_fault(fault, out);
        }
    }

    /// Compares the offsets of one checkpoint with their last values, without locking any partition.
    fn find_changes(&mut self, kind: CheckpointKind, all: &[(TopicIdPartition, Arc<Hosted>)]) {
        let last_ids = self.last_offsets.iter().map(|(id, _)| id);
        if !last_ids.eq(all.iter().map(|(id, _)| id)) {
            let offsets = |hosted| CheckpointKind::ALL.map(|kind| checkpoint_offset(hosted, kind));
            self.last_offsets = all
                .iter()
                .map(|(id, hosted)| (*id, offsets(hosted)))
                .collect();
            return self.mark_all_stale();
        }
        for ((_, last), (_, hosted)) in self.last_offsets.iter_mut().zip(all) {
            let new = checkpoint_offset(hosted, kind);
            let has_changed = std::mem::replace(&mut last[kind as usize], new) != new;
            // A move can replace a log after the checkpoint has read its start.
            let is_unstored =
                kind == CheckpointKind::LogStarts && hosted.partition.reader().has_unstored_start();
            self.stale[kind as usize] |= has_changed || is_unstored;
        }
    }
}

fn checkpoint_offset(hosted: &Hosted, kind: CheckpointKind) -> Offset {
    let partition = &hosted.partition;
    match kind {
        CheckpointKind::HighWatermarks => partition.high_watermark(),
        CheckpointKind::RecoveryPoints => partition.reader().recovery_point(),
        CheckpointKind::LogStarts => partition.reader().log_start(),
        CheckpointKind::CleanerOffsets => hosted.cleaned_to().unwrap_or(Offset::NONE),
    }
}
