//! Offsets of partitions, as the checkpoint files of a log directory had them at the start.
//!
//! A line of a checkpoint names a topic, but not its id. For example, the topic `orders` is deleted and created again.
//! The old line `orders 0 5000` must not count for the new log. So a line counts only for a directory that was there
//! when the file was read, and only until the log was opened or deleted. Before a new log is created, the lines with
//! its name are removed from the files.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::{Offset, Plant, TopicPartition, planted, reached};

use crate::checkpoint::{
    CLEANER_CHECKPOINT, LOG_START_CHECKPOINT, RECOVERY_POINT_CHECKPOINT, REPLICATION_CHECKPOINT,
};

/// The offset checkpoint files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checkpoint {
    RecoveryPoint,
    LogStart,
    HighWatermark,
    CleanedTo,
}

impl Checkpoint {
    pub const ALL: [Checkpoint; 4] = [
        Checkpoint::RecoveryPoint,
        Checkpoint::LogStart,
        Checkpoint::HighWatermark,
        Checkpoint::CleanedTo,
    ];

    pub fn file(self) -> &'static str {
        match self {
            Checkpoint::RecoveryPoint => RECOVERY_POINT_CHECKPOINT,
            Checkpoint::LogStart => LOG_START_CHECKPOINT,
            Checkpoint::HighWatermark => REPLICATION_CHECKPOINT,
            Checkpoint::CleanedTo => CLEANER_CHECKPOINT,
        }
    }
}

/// The offsets of one partition, one for each [`Checkpoint`].
type PartitionOffsets = [Option<Offset>; 4];

/// The offsets of all checkpoint files; see the module's description.
#[derive(Debug, Default)]
pub(crate) struct CheckpointOffsets {
    /// Offsets of partitions whose logs were not opened yet.
    unopened: BTreeMap<TopicPartition, PartitionOffsets>,
    /// Deleted partitions, and which files may still have a line of them.
    stale: BTreeMap<TopicPartition, [bool; 4]>,
    /// Partitions that had records according to their lines, but whose directories were missing.
    lost: BTreeSet<TopicPartition>,
    /// Whether each file has any line.
    filled: [bool; 4],
    /// The ends of the logs for which a file may still have a higher recovery point or cleaner offset.
    pub shortened: BTreeMap<TopicPartition, Offset>,
    /// How many logs were found shortened, including those whose lines are corrected.
    pub shortened_count: usize,
}

impl CheckpointOffsets {
    /// Takes the offsets of a file.
    pub fn read(&mut self, checkpoint: Checkpoint, offsets: BTreeMap<TopicPartition, Offset>) {
        self.filled[checkpoint as usize] = !offsets.is_empty();
        for (partition, offset) in offsets {
            self.unopened.entry(partition).or_default()[checkpoint as usize] = Some(offset);
        }
    }

    /// Compares the lines with the directories that exist, once all files were read.
    pub fn mark_missing(&mut self, existing: &BTreeSet<TopicPartition>) {
        let all = self.unopened.keys();
        let stale: Vec<_> = all
            .filter(|name| !existing.contains(name))
            .cloned()
            .collect();
        for partition in stale {
            reached("a checkpoint names a partition whose directory is gone");
            let mut offsets = self.unopened[&partition].into_iter().flatten();
            self.partition_removed(&partition);
            if offsets.any(|offset| offset > Offset::ZERO) {
                self.lost.insert(partition);
            }
        }
    }

    /// Notes a partition that existed at the clean shutdown, and has no directory now. Unless a line shows that it was
    /// empty, it may have had records.
    pub fn mark_missing_since_shutdown(&mut self, partition: &TopicPartition) {
        if !self.is_stale(partition) {
            self.lost.insert(partition.clone());
        }
    }

    /// Whether a partition of this name had records according to the files, but no directory when they were read.
    pub fn was_lost(&self, partition: &TopicPartition) -> bool {
        self.lost.contains(partition)
    }

    /// The offset of a partition whose log was not opened yet.
    pub fn offset_of(&self, checkpoint: Checkpoint, partition: &TopicPartition) -> Option<Offset> {
        self.unopened.get(partition)?[checkpoint as usize]
    }

    /// Lowers a recovery point beyond the end of a log that is being opened, and forgets such a cleaner offset. Returns
    /// whether the files need the same correction.
    pub fn limit_to_log_end(&mut self, partition: &TopicPartition, end: Offset) -> bool {
        if let Some(offsets) = self.unopened.get_mut(partition) {
            let before = *offsets;
            if !planted(Plant::OldRecoveryPoint) {
                let point = &mut offsets[Checkpoint::RecoveryPoint as usize];
                *point = point.map(|point| point.min(end));
            }
            if !planted(Plant::OldCleanerOffset) {
                offsets[Checkpoint::CleanedTo as usize].take_if(|offset| *offset > end);
            }
            if *offsets != before {
                self.shortened.insert(partition.clone(), end);
                self.shortened_count += 1;
            }
        }
        self.shortened.contains_key(partition)
    }

    /// Lowers a partition's log start offset to `limit`. Returns the previous one if it was higher.
    pub fn limit_log_start(&mut self, partition: &TopicPartition, limit: Offset) -> Option<Offset> {
        let offset = self.unopened.get_mut(partition)?[Checkpoint::LogStart as usize].as_mut()?;
        (*offset > limit).then(|| std::mem::replace(offset, limit))
    }

    /// The offsets of one file for logs that were not opened yet.
    pub fn unopened(
        &self,
        checkpoint: Checkpoint,
    ) -> impl Iterator<Item = (&TopicPartition, Offset)> {
        let all = self.unopened.iter();
        all.filter_map(move |(name, offsets)| Some((name, offsets[checkpoint as usize]?)))
    }

    /// A partition's log was opened, and knows its offsets itself from now on.
    pub fn log_opened(&mut self, partition: &TopicPartition) {
        if let Some(offsets) = self.unopened.remove(partition) {
            self.apply_plants(partition, offsets);
        }
    }

    /// A partition's directory was deleted.
    pub fn partition_removed(&mut self, partition: &TopicPartition) {
        self.log_opened(partition);
        self.shortened.remove(partition);
        if self.filled.contains(&true) {
            self.stale.insert(partition.clone(), self.filled);
        }
    }

    fn apply_plants(&mut self, partition: &TopicPartition, offsets: PartitionOffsets) {
        let mut retained = PartitionOffsets::default();
        for (plant, checkpoint) in [
            (Plant::OldLogStart, Checkpoint::LogStart),
            (Plant::OldCleanerOffset, Checkpoint::CleanedTo),
        ] {
            if planted(plant) {
                retained[checkpoint as usize] = offsets[checkpoint as usize];
            }
        }
        if retained != PartitionOffsets::default() {
            self.unopened.insert(partition.clone(), retained);
        }
    }

    /// Whether any file may have a line of a deleted log with this name.
    pub fn is_stale(&self, partition: &TopicPartition) -> bool {
        self.stale.contains_key(partition)
    }

    /// Whether any file may have a line of a deleted log.
    pub fn has_stale(&self) -> bool {
        !self.stale.is_empty()
    }

    /// Whether this file may have a line of a deleted log with this name.
    pub fn is_stale_in(&self, checkpoint: Checkpoint, partition: &TopicPartition) -> bool {
        let files = self.stale.get(partition);
        files.is_some_and(|files| files[checkpoint as usize])
    }

    /// Whether the file has any line.
    pub fn is_filled(&self, checkpoint: Checkpoint) -> bool {
        self.filled[checkpoint as usize]
    }

    /// The file was written with this number of lines, and without lines of deleted logs.
    pub fn written(&mut self, checkpoint: Checkpoint, lines: usize) {
        self.filled[checkpoint as usize] = lines > 0;
        self.stale.retain(|_, files| {
            files[checkpoint as usize] = false;
            files.contains(&true)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_line_applies_only_to_a_directory_that_existed_at_startup() {
        let existing = TopicPartition::new("a", 0);
        let removed = TopicPartition::new("b", 0);
        let mut lines = CheckpointOffsets::default();
        for (checkpoint, offset) in [(Checkpoint::RecoveryPoint, 9), (Checkpoint::LogStart, 5)] {
            let offset = Offset(offset);
            let offsets = [(existing.clone(), offset), (removed.clone(), offset)];
            lines.read(checkpoint, BTreeMap::from(offsets));
        }
        lines.mark_missing(&BTreeSet::from([existing.clone()]));
        let start = |lines: &CheckpointOffsets, name| lines.offset_of(Checkpoint::LogStart, name);
        assert_eq!(start(&lines, &existing), Some(Offset(5)));
        assert_eq!(start(&lines, &removed), None);
        assert!(lines.is_stale(&removed) && !lines.is_stale(&existing));
        assert!(lines.was_lost(&removed) && !lines.was_lost(&existing));

        lines.log_opened(&existing);
        assert_eq!(start(&lines, &existing), None, "its log knows better");
        assert!(!lines.is_stale(&existing));
        lines.partition_removed(&existing);
        assert!(lines.is_stale_in(Checkpoint::LogStart, &existing));
        assert!(!lines.is_stale_in(Checkpoint::CleanedTo, &existing));
        for checkpoint in Checkpoint::ALL {
            lines.written(checkpoint, 1);
        }
        assert!(!lines.is_stale(&existing) && !lines.is_stale(&removed));
    }
}
