//! macOS, and the fallback that uses only POSIX.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use rustix::io::{Errno, retry_on_intr};

use crate::{Advice, FileSystem};

/// POSIX cannot read from the page cache only. Callers handle this like a Linux file system that cannot.
pub fn read_cached(_file: &File, _buf: &mut [u8], _position: u64) -> rustix::io::Result<usize> {
    Err(Errno::OPNOTSUPP)
}

/// Sets whether the reads of this handle leave the page cache unchanged.
#[cfg(target_os = "macos")]
pub fn bypass_cache(file: &File, is_bypassed: bool) -> rustix::io::Result<()> {
    rustix::fs::fcntl_nocache(file, is_bypassed)
}

#[cfg(not(target_os = "macos"))]
pub fn bypass_cache(_file: &File, _is_bypassed: bool) -> rustix::io::Result<()> {
    Err(Errno::NOTSUP)
}

/// Hints are optional, and macOS has no `posix_fadvise`.
pub fn advise(_file: &File, _position: u64, _len: u64, _advice: Advice) {}

/// POSIX has no such flag for a single file.
pub fn disable_access_time(_file: &File) {}

pub fn sync_data(file: &File) -> io::Result<()> {
    sync_all(file)
}

pub fn sync_all(file: &File) -> io::Result<()> {
    sync_with(file, full_sync)
}

/// Each file is synced separately, because `sync(2)` reports no failures.
pub fn file_system(path: &Path) -> io::Result<Option<Arc<dyn FileSystem>>> {
    path.metadata().map(|_| None)
}

/// Uses `fsync` only if the file system does not support `full_sync`, as network shares may not. After any other
/// failure, a second sync could report success for pages that were dropped.
fn sync_with(file: &File, full_sync: impl Fn(&File) -> rustix::io::Result<()>) -> io::Result<()> {
    let unsupported = [Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOTTY, Errno::INVAL];
    match retry_on_intr(|| full_sync(file)) {
        Err(errno) if unsupported.contains(&errno) => {
            Ok(retry_on_intr(|| rustix::fs::fsync(file))?)
        }
        synced => Ok(synced?),
    }
}

/// On macOS, `fsync` leaves the data in the drive's cache. `F_FULLFSYNC` also flushes that cache.
#[cfg(target_os = "macos")]
fn full_sync(file: &File) -> rustix::io::Result<()> {
    rustix::fs::fcntl_fullfsync(file)
}

#[cfg(not(target_os = "macos"))]
fn full_sync(_file: &File) -> rustix::io::Result<()> {
    Err(Errno::NOTSUP)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::fd::OwnedFd;

    use super::*;

    #[test]
    fn files_and_directories_are_synced_without_linux_calls() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = File::create(dir.path().join("log")).unwrap();
        file.write_all(b"record").unwrap();
        advise(&file, 0, 0, Advice::DontNeed);
        disable_access_time(&file);
        assert_eq!(
            bypass_cache(&file, false).is_ok(),
            cfg!(target_os = "macos")
        );
        sync_data(&file).unwrap();
        sync_all(&File::open(dir.path()).unwrap()).unwrap();
        assert_eq!(read_cached(&file, &mut [0], 0), Err(Errno::OPNOTSUPP));
        assert!(file_system(dir.path()).unwrap().is_none());
        assert!(file_system(&dir.path().join("absent")).is_err());
    }

    #[test]
    fn only_an_unsupported_full_sync_falls_back_to_fsync() {
        let file = tempfile::tempfile().unwrap();
        assert!(sync_with(&file, |_| Err(Errno::NOTSUP)).is_ok());
        let failed = sync_with(&file, |_| Err(Errno::IO)).unwrap_err();
        assert_eq!(failed.raw_os_error(), Some(Errno::IO.raw_os_error()));
        // A pipe cannot be synced, so its error shows that the fallback calls `fsync`.
        let pipe = File::from(OwnedFd::from(io::pipe().unwrap().1));
        assert!(sync_with(&pipe, |_| Ok(())).is_ok());
        assert!(sync_with(&pipe, |_| Err(Errno::NOTSUP)).is_err());
    }
}
