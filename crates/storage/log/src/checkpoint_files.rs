//! Rewrites the offset checkpoints of a log directory.
//!
//! A log can open with an end below its recovery point or its cleaner offset, after a crash during a truncation or if
//! its files were removed. Records that are appended up to those offsets would count as flushed or as clean, so the
//! files must be corrected before the first of them. That write covers all logs that have opened by then, because a
//! start would otherwise rewrite the whole file once for each.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use milena_base::{Offset, TopicPartition, reached};
use milena_disk::Disk;

use crate::checkpoint::{format_offsets, parse_offsets};
use crate::checkpoint_offsets::{Checkpoint, CheckpointOffsets};
use crate::error::Fault;
use crate::text_files::{read_text, write_text};

type Rows = BTreeMap<TopicPartition, Offset>;

#[derive(Debug)]
pub(crate) struct CheckpointFiles {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The lock is held while a file is written.
    lines: Mutex<CheckpointOffsets>,
}

impl CheckpointFiles {
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> CheckpointFiles {
        CheckpointFiles {
            disk,
            dir,
            lines: Mutex::default(),
        }
    }

    pub fn lines(&self) -> MutexGuard<'_, CheckpointOffsets> {
        self.lines.lock().expect("no panic while held")
    }

    /// Writes a checkpoint. It keeps the lines of logs that were not opened yet.
    pub fn write<'a>(
        &self,
        checkpoint: Checkpoint,
        offsets: impl Iterator<Item = (&'a TopicPartition, Offset)>,
    ) -> Result<(), Fault> {
        let mut lines = self.lines();
        let mut all: Vec<(&TopicPartition, Offset)> = lines.unopened(checkpoint).collect();
        offsets.for_each(|line| all.push(line));
        let count = all.len();
        if count > 0 || lines.is_filled(checkpoint) {
            let text = format_offsets(all.into_iter());
            write_text(&*self.disk, &self.dir, checkpoint.file(), &text)?;
        }
        lines.written(checkpoint, count);
        Ok(())
    }

    /// Removes the lines of all deleted logs durably, if one of them had this name.
    pub fn remove_stale_lines(&self, partition: &TopicPartition) -> Result<(), Fault> {
        let mut lines = self.lines();
        if !lines.is_stale(partition) {
            return Ok(());
        }
        for checkpoint in Checkpoint::ALL {
            let remove =
                |rows: &mut Rows| rows.retain(|name, _| !lines.is_stale_in(checkpoint, name));
            let count = self.edit(checkpoint, remove)?;
            lines.written(checkpoint, count);
        }
        Ok(())
    }

    /// Corrects the lines of all shortened logs durably, unless that was done since this one has opened.
    pub fn correct_shortened(&self, partition: &TopicPartition) -> Result<(), Fault> {
        let mut lines = self.lines();
        let ends = &lines.shortened;
        if !ends.contains_key(partition) {
            return Ok(());
        }
        self.edit(Checkpoint::RecoveryPoint, |rows| {
            for (name, point) in rows {
                *point = ends.get(name).map_or(*point, |end| (*point).min(*end));
            }
        })?;
        self.edit(Checkpoint::CleanedTo, |rows| {
            rows.retain(|name, offset| ends.get(name).is_none_or(|end| *offset <= *end));
        })?;
        lines.shortened.clear();
        Ok(())
    }

    /// Rewrites a file if `change` alters its rows, and returns their number. A damaged file has none.
    fn edit(&self, checkpoint: Checkpoint, change: impl FnOnce(&mut Rows)) -> Result<usize, Fault> {
        let text = match read_text(&*self.disk, &self.dir.join(checkpoint.file())) {
            Err(error) if error.kind() != io::ErrorKind::InvalidData => {
                return Err(Fault::new(&self.dir, error));
            }
            text => text.ok().flatten().unwrap_or_default(),
        };
        let before = parse_offsets(&text).unwrap_or_default();
        let mut rows = before.clone();
        change(&mut rows);
        if rows != before {
            reached("a checkpoint has a line that does not belong to its log");
            let text = format_offsets(rows.iter().map(|(name, offset)| (name, *offset)));
            write_text(&*self.disk, &self.dir, checkpoint.file(), &text)?;
        }
        Ok(rows.len())
    }
}
