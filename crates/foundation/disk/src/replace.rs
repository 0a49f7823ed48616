//! Reads small files as a whole, and replaces them so that a crash leaves the old or the new content.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::{Disk, DiskError, File, Op, OpenMode, retryable_if_full};

/// Replaces a file, or creates it. It writes `<name>.tmp`, syncs it, renames it to the final name, and syncs the
/// directory. The new content is durable afterwards. After a crash, the file has the old or the new content, and there
/// may be a `.tmp` file. Kafka's `CheckpointFile` does the same.
pub fn replace(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let Some(dir) = path.parent() else {
        let no_name = io::Error::from(io::ErrorKind::InvalidInput);
        return Err(DiskError::wrap(Op::Open, path, no_name));
    };
    let staged = stage(disk, path, bytes)?;
    staged.sync_all().map_err(retryable_if_full)?;
    commit_staged(disk, path)?;
    disk.sync_dir(dir)
}

/// Opens a file and discards any content left by a previous process.
pub fn open_empty(disk: &dyn Disk, path: &Path) -> io::Result<Arc<dyn File>> {
    let file = disk.open(path, OpenMode::Create)?;
    // If a file was ever truncated to 0 bytes, ext4 writes its new content to the disk when it is closed.
    if file.len()? > 0 {
        file.set_len(0)?;
    }
    Ok(file)
}

/// Writes `<name>.tmp`, which is the first step of [`replace`]. Many files can be replaced together: stage them, sync
/// the file system ([`FileSystem::sync`](crate::FileSystem::sync)), place them, and sync it again.
pub fn stage(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<Arc<dyn File>> {
    let file = open_empty(disk, &with_suffix(path, ".tmp"))?;
    file.write_all_at(&[bytes], 0)?;
    Ok(file)
}

/// Renames a staged file to its final name. Its content has to be durable.
pub fn commit_staged(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    disk.rename(&with_suffix(path, ".tmp"), path)
}

/// Reads a whole file, or returns `None` if it does not exist. Fails with `InvalidData` if it exceeds `len_max` bytes.
pub fn read_all(disk: &dyn Disk, path: &Path, len_max: u64) -> io::Result<Option<Vec<u8>>> {
    let file = match disk.open(path, OpenMode::Read) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(e),
    };
    let len = file.len()?;
    if len > len_max {
        let text = format!("{len} bytes where at most {len_max} are expected");
        let source = io::Error::new(io::ErrorKind::InvalidData, text);
        return Err(DiskError::wrap(Op::Read, path, source));
    }
    let mut bytes = vec![0; len as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(Some(bytes))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_os_string();
    name.push(suffix);
    PathBuf::from(name)
}
