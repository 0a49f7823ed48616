//! Marks the directories that an offline command is rewriting.
//!
//! Such a command writes a marker file into each directory before its first change, and removes the markers last. While
//! one exists, the node does not start and is not formatted, and the command continues if it is run again.

use std::io;
use std::path::{Path, PathBuf};

use milena_disk::{Disk, open_empty, read_all};

use super::{BYTES_MAX, FormatError};

const FIRST_LINE: &str = "version=1\n";

/// A command that can be unfinished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unfinished {
    Restore,
    Rollback,
}

impl Unfinished {
    fn path(self, dir: &Path) -> PathBuf {
        dir.join(match self {
            Unfinished::Restore => "restore-unfinished",
            Unfinished::Rollback => "rollback-unfinished",
        })
    }

    /// A directory that cannot be read counts as unmarked. Its next access reports the failure.
    pub fn is_marked(self, disk: &dyn Disk, dir: &Path) -> bool {
        matches!(disk.stat(&self.path(dir)), Ok(Some(_)))
    }

    /// Writes the marker durably. `options` are lines that identify this run of the command.
    pub fn mark(self, disk: &dyn Disk, dir: &Path, options: &str) -> io::Result<()> {
        let file = open_empty(disk, &self.path(dir))?;
        file.write_all_at(&[format!("{FIRST_LINE}{options}").as_bytes()], 0)?;
        file.sync_all()?;
        disk.sync_dir(dir)
    }

    /// Whether the directory has a marker with other options than these.
    pub fn has_other_options(self, disk: &dyn Disk, dir: &Path, options: &str) -> io::Result<bool> {
        let stored = read_all(disk, &self.path(dir), BYTES_MAX)?;
        Ok(stored.is_some_and(|bytes| bytes != format!("{FIRST_LINE}{options}").as_bytes()))
    }

    /// Removes the marker durably, if there is one.
    pub fn unmark(self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        if disk.stat(&self.path(dir))?.is_some() {
            disk.remove_file(&self.path(dir))?;
        }
        disk.sync_dir(dir)
    }

    fn advice(self) -> &'static str {
        match self {
            Unfinished::Restore => "an unfinished restore: run `milena restore` again",
            Unfinished::Rollback => {
                "an unfinished rollback: run `kafka-storage.sh back-to-zookeeper` again, even if you want to stay with \
                 Milena"
            }
        }
    }
}

/// Fails if one of the directories has a marker. The error names the command to run.
pub fn check_finished(disk: &dyn Disk, dirs: &[PathBuf]) -> Result<(), FormatError> {
    for command in [Unfinished::Restore, Unfinished::Rollback] {
        if let Some(dir) = dirs.iter().find(|dir| command.is_marked(disk, dir)) {
            return FormatError::reject(format!("{} contains {}", dir.display(), command.advice()));
        }
    }
    Ok(())
}
