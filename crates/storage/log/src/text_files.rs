//! Reads and replaces the text files of a log directory, such as its checkpoints.

use std::io;
use std::path::Path;

use milena_disk::{Disk, read_all, replace};

use crate::error::Fault;

/// The largest checkpoint file, with about a million partitions.
pub(crate) const CHECKPOINT_BYTES_MAX: u64 = 512 << 20;

/// Returns `None` if the file does not exist.
pub(crate) fn read_text(disk: &dyn Disk, path: &Path) -> io::Result<Option<String>> {
    let Some(bytes) = read_all(disk, path, CHECKPOINT_BYTES_MAX)? else {
        return Ok(None);
    };
    let text = String::from_utf8(bytes).map_err(|_| {
        let text = format!("{} is not UTF-8", path.display());
        io::Error::new(io::ErrorKind::InvalidData, text)
    })?;
    Ok(Some(text))
}

/// Replaces a file in the log directory `dir`, durably.
pub(crate) fn write_text(disk: &dyn Disk, dir: &Path, name: &str, text: &str) -> Result<(), Fault> {
    replace(disk, &dir.join(name), text.as_bytes()).map_err(|source| Fault::new(dir, source))
}
