//! Repairs a log directory after a failed sync.
//!
//! Linux marks the pages that it could not write as clean, and keeps them in its cache. The next process reads them
//! without an error, and its syncs succeed without writing them. Recovery would accept those records, and a later power
//! failure would leave a hole that ends the log. Evicting the pages would discard records that may have been
//! acknowledged, so they are written again instead.
//!
//! That is too expensive for every start after a crash, so a failed sync leaves an empty file. The file does not have
//! to be durable, because it is needed only as long as the page cache exists.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use milena_base::{Offset, reached};
use milena_disk::{Disk, File, OpenMode};

use crate::names::FileKind;
use crate::segment::scan::{Scan, Step};

/// The name of the file in a log directory.
pub const FAILED_SYNC_FILE: &str = "sync-failed";
const CHUNK_BYTES: u64 = 1 << 20;

/// Records that a sync in this log directory has failed.
pub fn record_failed_sync(disk: &dyn Disk, log_dir: &Path) -> io::Result<()> {
    let path = log_dir.join(FAILED_SYNC_FILE);
    disk.open(&path, OpenMode::Create).map(drop)
}

/// Writes and syncs the batches of a partition from the recovery point on, with the other files of their segments.
pub(crate) fn rewrite_from(disk: &dyn Disk, dir: &Path, recovery_point: Offset) -> io::Result<()> {
    let entries = disk.list(dir)?;
    let files = entries.iter().filter_map(|it| FileKind::parse(&it.name));
    let segments = files.clone().filter(|(kind, _)| *kind == FileKind::Log);
    let bases = segments.map(|(_, base)| base);
    let first = bases.filter(|base| *base <= recovery_point).max();
    for (kind, base) in files.filter(|(_, base)| Some(*base) >= first) {
        let file = disk.open(&kind.path(dir, base), OpenMode::ReadWrite)?;
        let range = match kind {
            FileKind::Log => batches_from(&file, recovery_point)?,
            _ => 0..file.len()?,
        };
        rewrite(&*file, range)?;
    }
    Ok(())
}

/// The positions of the batches from this offset on. Recovery truncates what follows them, which takes no space if the
/// segment is preallocated.
fn batches_from(file: &Arc<dyn File>, offset: Offset) -> io::Result<Range<u64>> {
    let len = file.len()?.min(i32::MAX as u64) as u32;
    let mut scan = Scan::large(Arc::clone(file), 0, len);
    let mut start = None;
    while let Step::Batch(batch) = scan.step()? {
        if batch.last_offset >= offset {
            start.get_or_insert(batch.position);
        }
    }
    let end = scan.position();
    Ok(u64::from(start.unwrap_or(end))..u64::from(end))
}

fn rewrite(file: &dyn File, range: Range<u64>) -> io::Result<()> {
    if range.is_empty() {
        return Ok(());
    }
    reached("a file is written again after a failed sync");
    // This reports an earlier failure that no process has seen, which would otherwise fail the second sync.
    let _ = file.sync_data();
    let end = range.end;
    let mut buffer = vec![0; (end - range.start).min(CHUNK_BYTES) as usize];
    for position in range.step_by(CHUNK_BYTES as usize) {
        let chunk = &mut buffer[..(end - position).min(CHUNK_BYTES) as usize];
        file.read_exact_at(chunk, position)?;
        file.write_all_at(&[chunk], position)?;
    }
    file.sync_data()
}
