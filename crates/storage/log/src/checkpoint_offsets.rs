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
    /// Whether each file has any line.
    filled: [bool; 4],
}

impl CheckpointOffsets {
    /// Takes the offsets of a file.
    pub fn read(&mut self, which: Checkpoint, offsets: BTreeMap<TopicPartition, Offset>) {
        self.filled[which as usize] = !offsets.is_empty();
        for (partition, offset) in offsets {
            self.unopened.entry(partition).or_default()[which as usize] = Some(offset);
        }
    }

    /// Compares the lines with the directories that exist, once all files were read.
    pub fn mark_missing(&mut self, there: &BTreeSet<TopicPartition>) {
        let all = self.unopened.keys();
        let stale: Vec<_> = all.filter(|name| !there.contains(name)).cloned().collect();
        for partition in stale {
            reached("a checkpoint names a partition whose directory is gone");
            self.partition_removed(&partition);
        }
    }

    /// The offset of a partition whose log was not opened yet.
    pub fn offset_of(&self, which: Checkpoint, partition: &TopicPartition) -> Option<Offset> {
        self.unopened.get(partition)?[which as usize]
    }

    /// The offsets of one file for logs that were not opened yet.
    pub fn unopened(&self, which: Checkpoint) -> impl Iterator<Item = (&TopicPartition, Offset)> {
        let all = self.unopened.iter();
        all.filter_map(move |(name, offsets)| Some((name, offsets[which as usize]?)))
    }

    /// A partition's log was opened, and knows its offsets itself from now on.
    pub fn log_opened(&mut self, partition: &TopicPartition) {
        if let Some(offsets) = self.unopened.remove(partition) {
            self.replant(partition, offsets);
        }
    }

    /// A partition's directory was deleted.
    pub fn partition_removed(&mut self, partition: &TopicPartition) {
        self.log_opened(partition);
        if self.filled.contains(&true) {
            self.stale.insert(partition.clone(), self.filled);
        }
    }

    fn replant(&mut self, partition: &TopicPartition, offsets: PartitionOffsets) {
        let mut kept = PartitionOffsets::default();
        for (plant, which) in [
            (Plant::OldLogStart, Checkpoint::LogStart),
            (Plant::OldCleanerOffset, Checkpoint::CleanedTo),
        ] {
            if planted(plant) {
                kept[which as usize] = offsets[which as usize];
            }
        }
        if kept != PartitionOffsets::default() {
            self.unopened.insert(partition.clone(), kept);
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
    pub fn is_stale_in(&self, which: Checkpoint, partition: &TopicPartition) -> bool {
        let files = self.stale.get(partition);
        files.is_some_and(|files| files[which as usize])
    }

    /// Whether the file has any line.
    pub fn is_filled(&self, which: Checkpoint) -> bool {
        self.filled[which as usize]
    }

    /// The file was written with this number of lines, and without lines of deleted logs.
    pub fn written(&mut self, which: Checkpoint, lines: usize) {
        self.filled[which as usize] = lines > 0;
        self.stale.retain(|_, files| {
            files[which as usize] = false;
            files.contains(&true)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_line_applies_only_to_a_directory_that_existed_at_startup() {
        let (there, removed) = (TopicPartition::new("a", 0), TopicPartition::new("b", 0));
        let mut lines = CheckpointOffsets::default();
        for (which, offset) in [(Checkpoint::RecoveryPoint, 9), (Checkpoint::LogStart, 5)] {
            let offset = Offset(offset);
            let both = [(there.clone(), offset), (removed.clone(), offset)];
            lines.read(which, BTreeMap::from(both));
        }
        lines.mark_missing(&BTreeSet::from([there.clone()]));
        let start = |lines: &CheckpointOffsets, name| lines.offset_of(Checkpoint::LogStart, name);
        assert_eq!(start(&lines, &there), Some(Offset(5)));
        assert_eq!(start(&lines, &removed), None);
        assert!(lines.is_stale(&removed) && !lines.is_stale(&there));

        lines.log_opened(&there);
        assert_eq!(start(&lines, &there), None, "its log knows better");
        assert!(!lines.is_stale(&there));
        lines.partition_removed(&there);
        assert!(lines.is_stale_in(Checkpoint::LogStart, &there));
        assert!(!lines.is_stale_in(Checkpoint::CleanedTo, &there));
        for which in Checkpoint::ALL {
            lines.written(which, 1);
        }
        assert!(!lines.is_stale(&there) && !lines.is_stale(&removed));
    }
}
