//! Protects the rebuild of a flushed segment's indexes against a crash.
//!
//! The recovery after a crash trusts the indexes of such a segment if they exist. A half-written transaction index would
//! make aborted records look committed. The offset index therefore has a temporary name until all indexes are durable,
//! since Milena and Apache Kafka both rebuild the indexes of a segment that lacks it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use super::{Segment, deleted_name, remove_files, suffixed};
use crate::names::FileKind;

/// The temporary name of an index. After a crash, every release of Milena and Apache Kafka removes such a file.
pub(crate) fn staged_name(path: &Path) -> PathBuf {
    deleted_name(&suffixed(path, ".rebuilt"))
}

impl Segment {
    /// Removes the offset index. Its replacement has a temporary name until [`Segment::finish_rebuild`].
    pub(crate) fn begin_rebuild(&self) -> io::Result<()> {
        self.offsets_file.close();
        remove_files(&*self.env.disk, &[self.path(FileKind::OffsetIndex)])?;
        self.is_rebuilding.store(true, Ordering::Release);
        self.env.disk.sync_dir(&self.env.dir())
    }

    pub(crate) fn finish_rebuild(&self) -> io::Result<()> {
        self.sync()?;
        // The other indexes may be new files.
        self.env.disk.sync_dir(&self.env.dir())?;

        let staged = self.path(FileKind::OffsetIndex);
        self.is_rebuilding.store(false, Ordering::Release);
        let path = self.path(FileKind::OffsetIndex);
        self.env.disk.rename(&staged, &path)
    }
}
