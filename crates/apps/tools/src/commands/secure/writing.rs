//! Writes a set of new files, and overwrites only those of an interrupted run.
//!
//! The files share a new CA and a new password, so a partial set cannot be completed. A marker beside the first file
//! therefore lists them until all are written, and the next run replaces the listed ones.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::files::NewFile;

/// The marker's first line. Each further one is a path.
const FIRST_LINE: &str = "version=1\n";

/// Writes all files, or none if one exists already.
pub fn write(files: &[NewFile]) -> Result<(), String> {
    let Some(first) = files.first() else {
        return Ok(());
    };
    let mut marker_path = first.path.clone();
    marker_path.as_mut_os_string().push(".unfinished");

    // The first check keeps a refusal from creating anything. Only the second one excludes a concurrent run.
    find_leftovers(files, &marker_path)?;
    let mut marker = lock_marker(&marker_path).map_err(with_path(&marker_path))?;
    for path in find_leftovers(files, &marker_path)? {
        fs::remove_file(&path).map_err(with_path(&path))?;
    }

    write_marker(&mut marker, files).map_err(with_path(&marker_path))?;
    for file in files {
        create(file).map_err(with_path(&file.path))?;
    }
    remove_marker(&marker_path).map_err(with_path(&marker_path))
}

/// The files that exist already. Fails if the marker does not list one of them.
fn find_leftovers(files: &[NewFile], marker_path: &Path) -> Result<Vec<PathBuf>, String> {
    let text = fs::read_to_string(marker_path).unwrap_or_default();
    let listed = text.strip_prefix(FIRST_LINE).unwrap_or_default();
    let mut leftovers = Vec::new();
    for file in files.iter().filter(|file| file.path.exists()) {
        if !listed.lines().any(|line| Path::new(line) == file.path) {
            return Err(format!(
                "{} already exists, so nothing was written: choose another directory or file",
                file.path.display()
            ));
        }
        leftovers.push(file.path.clone());
    }
    Ok(leftovers)
}

fn lock_marker(path: &Path) -> io::Result<File> {
    create_parent(path)?;
    // In a shared directory, another user could have linked this name to a file that must not be truncated.
    if path.is_symlink() {
        return Err(io::ErrorKind::AlreadyExists.into());
    }
    let marker = File::options().append(true).create(true).open(path)?;
    match marker.try_lock() {
        Err(TryLockError::WouldBlock) => {
            Err(io::Error::other("another process is writing these files"))
        }
        // Some file systems have no locks.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(marker),
    }
}

fn write_marker(marker: &mut File, files: &[NewFile]) -> io::Result<()> {
    let paths: Vec<_> = files
        .iter()
        .map(|file| file.path.to_string_lossy())
        .collect();
    marker.set_len(0)?;
    marker.write_all(format!("{FIRST_LINE}{}\n", paths.join("\n")).as_bytes())?;
    marker.sync_all()
}

/// The removal must be durable, or a later run could replace files that are in use.
fn remove_marker(path: &Path) -> io::Result<()> {
    fs::remove_file(path)?;
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

fn create(NewFile { path, text, mode }: &NewFile) -> io::Result<()> {
    create_parent(path)?;
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(*mode)
        .open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

fn create_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().unwrap_or(path);
    DirBuilder::new().recursive(true).mode(0o700).create(parent)
}

fn with_path(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}
