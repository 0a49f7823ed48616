//! Syncs a whole file system with Linux's `syncfs`, if that reports failed writes.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::FileSystem;

/// The file system that holds `path`, if its `syncfs` is reliable.
#[cfg(target_os = "linux")]
pub fn of(path: &Path) -> io::Result<Option<Arc<dyn FileSystem>>> {
    let dir = std::fs::File::open(path)?;
    let kind = rustix::fs::fstatfs(&dir)?.f_type as u64;
    if !linux::RELIABLE.contains(&kind) || !linux::tells_of_failures() {
        return Ok(None);
    }
    let path = path.to_path_buf();
    Ok(Some(Arc::new(linux::System { dir, path })))
}

#[cfg(not(target_os = "linux"))]
pub fn of(_path: &Path) -> io::Result<Option<Arc<dyn FileSystem>>> {
    Ok(None)
}

#[cfg(target_os = "linux")]
mod linux {
    use std::io;
    use std::path::PathBuf;

    use crate::{DiskError, FileSystem, Op};

    /// ext4, XFS, Btrfs and tmpfs, by the numbers of `statfs(2)`. A file system on top of another one (overlayfs, FUSE,
    /// NFS) may hide failures of the lower one.
    pub const RELIABLE: [u64; 4] = [0xEF53, 0x5846_5342, 0x9123_683E, 0x0102_1994];

    /// From Linux 5.8 on, `syncfs` fails if any write has failed since its file descriptor was opened.
    const TELLS_FROM: (u32, u32) = (5, 8);

    pub fn tells_of_failures() -> bool {
        let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        is_at_least(&release, TELLS_FROM)
    }

    fn is_at_least(release: &str, least: (u32, u32)) -> bool {
        let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse);
        match (numbers.next(), numbers.next()) {
            (Some(Ok(major)), Some(Ok(minor))) => (major, minor) >= least,
            _ => false,
        }
    }

    /// `syncfs` reports write failures that occurred since this file descriptor was opened.
    #[derive(Debug)]
    pub struct System {
        pub dir: std::fs::File,
        pub path: PathBuf,
    }

    impl FileSystem for System {
        fn sync(&self) -> io::Result<()> {
            rustix::fs::syncfs(&self.dir)
                .map_err(|error| DiskError::wrap(Op::SyncAll, &self.path, error))
        }
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn linux_releases_are_compared_as_numbers() {
            for (release, told) in [
                ("6.1.0-13-amd64\n", true),
                ("5.8.0", true),
                ("5.15.1", true),
                ("5.7.19-generic", false),
                ("4.18.0-553.el8", false),
                ("", false),
            ] {
                assert_eq!(is_at_least(release, TELLS_FROM), told, "{release}");
            }
        }
    }
}
