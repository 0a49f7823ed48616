//! Makes room for the metadata log of a starting node whose reserve is used up.
//!
//! Without it, the node can neither vote nor register, so it never reaches the point at which retention or the deletion
//! of a topic could free space. Truncated records and deleted partitions can be spared, and so can the offset and time
//! indexes of active segments: recovery after a crash rebuilds them, and keeps them in memory while the disk is full. A
//! log whose older segments lack theirs would not open.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use milena_log::KeptTail;
use milena_log::names::{DirectoryKind, parse_directory};
use tracing::warn;

use super::disk::dir_purpose;
use super::{DiskReserve, WritePurpose};

const INDEX_SUFFIXES: [&str; 2] = [".index", ".timeindex"];

impl DiskReserve {
    /// If less than half of the metadata log's share of the reserve is left, removes files until it is whole again.
    /// No log may be open yet. Returns whether indexes were removed.
    pub(super) fn reclaim_for_metadata(&self) -> bool {
        let share = self.min_reserve_for(WritePurpose::Maintenance);
        let reserved = self.lock_file_len().0;
        let available = || reserved + self.free_bytes();
        let dirs = self.subdirectories();
        let has_metadata = |dir: &PathBuf| dir_purpose(dir) == WritePurpose::Metadata;
        if available() >= share / 2 || !dirs.iter().any(has_metadata) {
            return false;
        }
        for dir in dirs.iter().take_while(|_| available() < share) {
            self.remove_kept_tails(dir);
        }
        let (deleted, partitions): (Vec<_>, Vec<_>) =
            dirs.into_iter().partition(|it| is_deleted(it));
        // A power cut must not bring a half-removed directory back under its old name.
        let _ = self.disk.sync_dir(&self.dir);
        for dir in deleted.iter().take_while(|_| available() < share) {
            // Housekeeping tries again, and reports a failure.
            let _ = self.disk.remove_dir_all(dir);
        }
        let partitions = partitions.into_iter();
        let partitions = partitions.filter(|dir| dir_purpose(dir) == WritePurpose::Partition);
        let mut segments: Vec<_> = partitions.filter_map(|it| self.last_segment(it)).collect();
        segments.sort_by_key(|segment| Reverse(segment.len));
        let mut count = 0;
        for segment in segments.iter().take_while(|_| available() < share) {
            for suffix in INDEX_SUFFIXES {
                let index = segment.dir.join(format!("{}{suffix}", segment.name));
                count += usize::from(self.disk.remove_file(&index).is_ok());
            }
            // If this fails, so does the recovery of that log.
            let _ = self.disk.sync_dir(&segment.dir);
        }
        warn!(
            "the reserve in {} is used up. Removed {count} index files, which will be rebuilt, so that the metadata log \
             has {} bytes. Delete a topic, lower its retention, or enlarge the disk",
            self.dir.display(),
            available()
        );
        count > 0
    }

    fn remove_kept_tails(&self, dir: &Path) {
        let files = self.disk.list(dir).unwrap_or_default().into_iter();
        for file in files.filter(|file| KeptTail::parse(&file.name).is_some()) {
            let path = dir.join(file.name);
            // After a failure, housekeeping tries again and reports it.
            if self.disk.remove_file(&path).is_ok() {
                warn!(
                    "the disk is full: deleted the kept records in {}",
                    path.display()
                );
            }
        }
    }

    /// A directory that cannot be listed is being deleted, or its failure is reported by its own log.
    pub(super) fn subdirectories(&self) -> Vec<PathBuf> {
        let entries = self.disk.list(&self.dir).unwrap_or_default().into_iter();
        let dirs = entries.filter(|entry| entry.is_dir);
        dirs.map(|entry| self.dir.join(entry.name)).collect()
    }

    fn last_segment(&self, dir: PathBuf) -> Option<LastSegment> {
        let files = self.disk.list(&dir).ok()?.into_iter();
        let segments =
            files.filter_map(|file| Some((file.name.strip_suffix(".log")?.to_owned(), file.len)));
        let (name, len) = segments.max()?;
        Some(LastSegment { dir, name, len })
    }
}

fn is_deleted(dir: &Path) -> bool {
    let name = dir.file_name().and_then(|name| name.to_str());
    matches!(
        name.and_then(parse_directory),
        Some((_, DirectoryKind::Deleted))
    )
}

struct LastSegment {
    dir: PathBuf,
    /// The base offset, as in the names of its files.
    name: String,
    len: u64,
}
