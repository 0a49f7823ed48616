//! Linux: reads that cannot block, hints for the page cache, and `syncfs`.

use std::fs::{self, File};
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::Advice as OsAdvice;
use rustix::io::ReadWriteFlags;

use crate::{Advice, DiskError, FileSystem, Op};

/// ext4, XFS, Btrfs and tmpfs, by the numbers of `statfs(2)`. A file system on top of another one (overlayfs, FUSE,
/// NFS) may hide failures of the lower one.
const RELIABLE: [u64; 4] = [0xEF53, 0x5846_5342, 0x9123_683E, 0x0102_1994];

/// From Linux 5.8 on, `syncfs` fails if any write has failed since its file descriptor was opened.
const REPORTS_FAILURES_FROM: (u32, u32) = (5, 8);

/// Reads from the page cache only. Fails with `EAGAIN` on a miss, and with `EOPNOTSUPP` on some file systems.
pub fn read_cached(file: &File, buf: &mut [u8], position: u64) -> rustix::io::Result<usize> {
    let mut buffers = [IoSliceMut::new(buf)];
    rustix::io::preadv2(file, &mut buffers, position, ReadWriteFlags::NOWAIT)
}

/// Sets whether this handle reads directly from the device. It fails if the file system cannot do that.
pub fn bypass_cache(file: &File, is_bypassed: bool) -> rustix::io::Result<()> {
    let mut flags = rustix::fs::fcntl_getfl(file)?;
    flags.set(rustix::fs::OFlags::DIRECT, is_bypassed);
    rustix::fs::fcntl_setfl(file, flags)
}

pub fn advise(file: &File, position: u64, len: u64, advice: Advice) {
    let advice = match advice {
        Advice::Sequential => OsAdvice::Sequential,
        Advice::WillNeed => OsAdvice::WillNeed,
        Advice::DontNeed => OsAdvice::DontNeed,
    };
    // This is only a hint, so an error does not matter.
    let _ = rustix::fs::fadvise(file, position, NonZeroU64::new(len), advice);
}

/// Otherwise the first read after each write updates the inode, which also costs a journal entry.
pub fn disable_access_time(file: &File) {
    // Only the file's owner may set the flag, and the file works without it.
    let _ = rustix::fs::fcntl_setfl(file, rustix::fs::OFlags::NOATIME);
}

pub fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data()
}

pub fn sync_all(file: &File) -> io::Result<()> {
    file.sync_all()
}

/// The file system that holds `path`, if its `syncfs` is reliable.
pub fn file_system(path: &Path) -> io::Result<Option<Arc<dyn FileSystem>>> {
    let dir = File::open(path)?;
    let kind = rustix::fs::fstatfs(&dir)?.f_type as u64;
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    if !RELIABLE.contains(&kind) || !is_at_least(&release, REPORTS_FAILURES_FROM) {
        return Ok(None);
    }
    let path = path.to_path_buf();
    Ok(Some(Arc::new(LinuxFileSystem { dir, path })))
}

fn is_at_least(release: &str, min: (u32, u32)) -> bool {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) => (major, minor) >= min,
        _ => false,
    }
}

/// `syncfs` reports write failures that occurred since this file descriptor was opened.
#[derive(Debug)]
struct LinuxFileSystem {
    dir: File,
    path: PathBuf,
}

impl FileSystem for LinuxFileSystem {
    fn sync(&self) -> io::Result<()> {
        rustix::fs::syncfs(&self.dir)
            .map_err(|error| DiskError::wrap(Op::SyncAll, &self.path, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writable_file_does_not_record_its_access_time() {
        use crate::{Disk, OpenMode, OsDisk};
        let dir = tempfile::tempdir().unwrap();
        let file = OsDisk
            .open(&dir.path().join("log"), OpenMode::Create)
            .unwrap();
        let flags = rustix::fs::fcntl_getfl(file.fd().unwrap()).unwrap();
        assert!(flags.contains(rustix::fs::OFlags::NOATIME));
    }

    #[test]
    fn linux_releases_are_compared_as_numbers() {
        for (release, reports) in [
            ("6.1.0-13-amd64\n", true),
            ("5.8.0", true),
            ("5.15.1", true),
            ("5.7.19-generic", false),
            ("4.18.0-553.el8", false),
            ("", false),
        ] {
            assert_eq!(
                is_at_least(release, REPORTS_FAILURES_FROM),
                reports,
                "{release}"
            );
        }
    }
}
