//! The file `flushed-offset`, which distinguishes a torn tail of the metadata log from damage to flushed records.
//!
//! It is overwritten after each flush and never synced for that, so it adds no wait to a commit. After a power failure
//! it may be out of date, but it never claims too much: it is emptied durably before the log is truncated below it.
//!
//! The content is one line: the version, the offset, the latest leader epoch, and the CRC-32C of these.

use std::io;
use std::path::Path;
use std::sync::Arc;

use milena_base::Offset;
use milena_disk::{Disk, File, OpenMode, is_full};
use milena_raft::OffsetAndEpoch;

const FILE: &str = "flushed-offset";
const VERSION: u32 = 0;

#[derive(Debug)]
pub(super) struct FlushedOffset {
    /// `None` if there was no space to create it.
    file: Option<Arc<dyn File>>,
    /// The highest offset that the file may have.
    end: OffsetAndEpoch,
}

impl FlushedOffset {
    /// A missing or invalid file stands for offset 0.
    pub fn open(disk: &dyn Disk, dir: &Path) -> io::Result<FlushedOffset> {
        let file = match disk.open(&dir.join(FILE), OpenMode::Create) {
            Err(error) if is_full(&error) => None,
            opened => Some(opened?),
        };
        let end = file.as_deref().map(read).transpose()?.unwrap_or_default();
        Ok(FlushedOffset { file, end })
    }

    /// The records below this offset are known to have been flushed, and none has a later epoch.
    pub fn get(&self) -> OffsetAndEpoch {
        self.end
    }

    /// Records a completed flush.
    pub fn raise_to(&mut self, end: OffsetAndEpoch) {
        if let Some(file) = self.file.as_ref().filter(|_| end.offset > self.end.offset) {
            self.end = end;
            // After a failure, the file has the previous offset or none, and both are true.
            let _ = file.write_all_at(&[format(end).as_bytes()], 0);
        }
    }

    /// Prepares a truncation of the log to `end`. This needs no free space.
    pub fn limit_to(&mut self, end: Offset) -> io::Result<()> {
        if let Some(file) = self.file.as_ref().filter(|_| end < self.end.offset) {
            file.set_len(0)?;
            file.sync_data()?;
            self.end = OffsetAndEpoch::default();
        }
        Ok(())
    }
}

/// Like [`FlushedOffset::get`], without creating the file.
pub(crate) fn read_flushed_offset(disk: &dyn Disk, dir: &Path) -> io::Result<OffsetAndEpoch> {
    match disk.open(&dir.join(FILE), OpenMode::Read) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(OffsetAndEpoch::default()),
        opened => read(&*opened?),
    }
}

fn read(file: &dyn File) -> io::Result<OffsetAndEpoch> {
    let mut bytes = format(OffsetAndEpoch::default()).into_bytes();
    let len = file.read_at(&mut bytes, 0)?;
    Ok(parse(&bytes[..len]).unwrap_or_default())
}

/// All lines have the same length.
fn format(end: OffsetAndEpoch) -> String {
    let text = format!("{VERSION} {:020} {:010}", end.offset.0, end.epoch.0);
    let crc = milena_records::crc32c_append(0, text.as_bytes());
    format!("{text} {crc:08x}\n")
}

fn parse(bytes: &[u8]) -> Option<OffsetAndEpoch> {
    let text = std::str::from_utf8(bytes).ok()?;
    let mut fields = text.split(' ').skip(1);
    let end = OffsetAndEpoch::new(fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    (format(end) == text).then_some(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_with_any_flipped_bit_is_invalid() {
        let end = OffsetAndEpoch::new(1234, 5);
        let line = format(end).into_bytes();
        assert_eq!(parse(&line), Some(end));
        for bit in 0..8 * line.len() {
            let mut damaged = line.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(parse(&damaged), None, "{bit}");
        }
    }
}
