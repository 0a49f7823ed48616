//! `log.dir.max.bytes`: treats a log directory like a full disk once its segments have a certain size. It is for
//! directories whose quota the file system does not enforce, such as an `emptyDir` of Kubernetes.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use milena_disk::Space;

use super::disk::{dir_purpose, is_segment};
use super::{DiskReserve, WritePurpose};

/// Writes are counted. After segments were removed or truncated, the directory is measured again.
#[derive(Debug)]
pub(super) struct SizeLimit {
    bytes_max: u64,
    used_bytes: AtomicU64,
    is_stale: AtomicBool,
}

impl SizeLimit {
    pub fn new(bytes_max: u64) -> SizeLimit {
        SizeLimit {
            bytes_max,
            used_bytes: AtomicU64::new(0),
            is_stale: AtomicBool::new(true),
        }
    }
}

impl DiskReserve {
    /// How much the segments may still grow; `u64::MAX` without a limit.
    pub(super) fn bytes_below_limit(&self) -> u64 {
        let Some(limit) = &self.limit else {
            return u64::MAX;
        };
        if limit.is_stale.swap(false, Ordering::AcqRel) {
            let measured = self.segment_bytes();
            limit.used_bytes.store(measured, Ordering::Release);
        }
        let used_bytes = limit.used_bytes.load(Ordering::Acquire);
        limit.bytes_max.saturating_sub(used_bytes)
    }

    fn segment_bytes(&self) -> u64 {
        let dirs = self.subdirectories().into_iter();
        let dirs = dirs.filter(|dir| dir_purpose(dir) == WritePurpose::Partition);
        let files = dirs.flat_map(|dir| self.disk.list(&dir).unwrap_or_default());
        let segments = files.filter(|file| is_segment(Path::new(&file.name)));
        segments.map(|segment| segment.len).sum()
    }

    pub(super) fn check_limit(&self, len: u64) -> io::Result<()> {
        if len <= self.bytes_below_limit() {
            return Ok(());
        }
        let reason = "the segments have reached log.dir.max.bytes";
        Err(io::Error::new(ErrorKind::StorageFull, reason))
    }

    pub(super) fn count_written(&self, len: u64) {
        if let Some(limit) = &self.limit {
            limit.used_bytes.fetch_add(len, Ordering::AcqRel);
        }
    }

    /// Records that segments were removed or truncated.
    pub(super) fn on_shrunk(&self) {
        if let Some(limit) = &self.limit {
            limit.is_stale.store(true, Ordering::Release);
        }
    }

    /// The space of the file system, as far as this directory may use it.
    pub(super) fn limit_space(&self, space: Space) -> Space {
        let bytes_max = self.limit.as_ref().map_or(u64::MAX, |it| it.bytes_max);
        Space {
            total: space.total.min(bytes_max),
            free: space.free.min(self.bytes_below_limit()),
        }
    }
}
