//! Prepares the directories that a restore writes to.
//!
//! They must be empty, or have the marker of an unfinished restore. No node starts with that marker, so it proves that
//! the logs beside it came from the bucket, and may be deleted. If all directories are formatted already, nothing is
//! deleted, and only the restore's last steps are repeated.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use milena_config::NodeConfig;
use milena_disk::Disk;
use milena_log::names::parse_directory;
use milena_log::{LogDir, meta_properties};
use milena_node_dirs::format::Unfinished;

use super::reject;
use crate::Error;

/// Finds a directory that is in use before the whole backup is read. It changes nothing, and the restore checks again.
pub fn require_empty_dirs(disk: &dyn Disk, config: &NodeConfig) -> Result<(), Error> {
    let exists = |path: &Path| matches!(disk.stat(path), Ok(Some(_)));
    let is_formatted = |path: &PathBuf| exists(&path.join(meta_properties::FILE));
    let is_marked = |path: &PathBuf| Unfinished::Restore.is_marked(disk, path);

    let paths = dir_paths(config);
    if paths.iter().all(is_formatted) && paths.iter().any(is_marked) {
        return Ok(());
    }
    let mut unmarked = paths.iter().filter(|path| exists(path) && !is_marked(path));
    unmarked.try_for_each(|path| require_empty(disk, path))
}

pub(super) fn lock(disk: &Arc<dyn Disk>, config: &NodeConfig) -> Result<Vec<LogDir>, Error> {
    let lock = |path: &PathBuf| LogDir::lock(disk.clone(), path).map_err(Error::local);
    let dirs = dir_paths(config)
        .iter()
        .map(lock)
        .collect::<Result<_, _>>()?;
    require_empty_dirs(&**disk, config)?;
    Ok(dirs)
}

/// Deletes what an interrupted restore has written, and marks the directories.
pub(super) fn begin(disk: &dyn Disk, dirs: &[LogDir], options: &str) -> Result<(), Error> {
    for dir in dirs.iter().map(LogDir::path) {
        if Unfinished::Restore.is_marked(disk, dir) {
            clear(disk, dir).map_err(Error::local)?;
        }
        Unfinished::Restore
            .mark(disk, dir, options)
            .map_err(Error::local)?;
    }
    Ok(())
}

fn clear(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    // This file goes first, because a formatted directory counts as complete.
    let meta = dir.join(meta_properties::FILE);
    if disk.stat(&meta)?.is_some() {
        disk.remove_file(&meta)?;
        disk.sync_dir(dir)?;
    }
    for entry in disk.list(dir)? {
        let path = dir.join(&entry.name);
        if entry.is_dir && parse_directory(&entry.name).is_some() {
            disk.remove_dir_all(&path)?;
        } else if entry.name.ends_with("-offset-checkpoint") {
            disk.remove_file(&path)?;
        }
    }
    Ok(())
}

pub(super) fn require_same_options(
    disk: &dyn Disk,
    dirs: &[LogDir],
    options: &str,
) -> Result<(), Error> {
    for dir in dirs.iter().map(LogDir::path) {
        let differs = Unfinished::Restore.has_other_options(disk, dir, options);
        if differs.map_err(Error::local)? {
            return reject(format!(
                "{} contains an unfinished restore with other options: repeat that command, or empty the directories",
                dir.display()
            ));
        }
    }
    Ok(())
}

/// Removes the markers, which lets the node start.
pub(super) fn finish(disk: &dyn Disk, dirs: &[LogDir]) -> Result<(), Error> {
    let unmark = |dir: &LogDir| Unfinished::Restore.unmark(disk, dir.path());
    dirs.iter().try_for_each(unmark).map_err(Error::local)
}

/// The log directories in their configured order, and then the metadata directory if it is another one.
fn dir_paths(config: &NodeConfig) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = config.log_dirs().to_vec();
    if !paths.iter().any(|path| path == config.metadata_log_dir()) {
        paths.push(config.metadata_log_dir().to_owned());
    }
    paths
}

fn require_empty(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    let failed = |error| Error::Local(format!("cannot list {}: {error}", path.display()));
    let entries = disk.list(path).map_err(failed)?;
    let mut names = entries.iter().map(|entry| &*entry.name);
    match names.find(|name| ![".lock", "lost+found"].contains(name)) {
        // The operator may have named the properties of a running node, and must not be led to empty its directory.
        Some(_) if entries.iter().any(|it| &*it.name == "meta.properties") => reject(format!(
            "{} belongs to an existing node, but a restore needs empty, unformatted directories",
            path.display()
        )),
        Some(name) => reject(format!(
            "{} contains {name}, but a restore needs empty, unformatted directories",
            path.display()
        )),
        None => Ok(()),
    }
}
