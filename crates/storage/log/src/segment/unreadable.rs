//! Indexes that cannot be read.
//!
//! A failed read usually takes its log directory offline. For a bad sector in an index, that would happen again after
//! every start, although the batches hold the same information. So such an error becomes a finding, and lookups use the
//! batches until the index is rebuilt. Appends cannot avoid the indexes of the active segment, so those are rebuilt when
//! the log is opened.

use std::io;

use milena_disk::is_unreadable;

use super::Segment;
use super::time_index::TimeIndex;
use crate::damage::DamageKind;
use crate::names::FileKind;

impl Segment {
    /// Ignores an entry that cannot be read, or that is missing because the index has become shorter.
    pub(super) fn index_entry<T>(
        &self,
        index: DamageKind,
        entry: io::Result<Option<T>>,
    ) -> io::Result<Option<T>> {
        match entry {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => self.suspect(),
            Err(error) if is_unreadable(&error) => {
                self.report_index(index);
            }
            other => return other,
        }
        Ok(None)
    }

    /// Loads the last entry of the time index. Without it, the segment's date comes from the batches.
    pub(super) fn load_times(&self, times: &mut TimeIndex) -> io::Result<()> {
        let Err(error) = times.load(&*self.times_file()?) else {
            return Ok(());
        };
        // The index of a segment that was just deleted is empty, and that is no damage.
        let is_short = error.kind() == io::ErrorKind::UnexpectedEof;
        if is_short && self.stat(FileKind::Log)?.is_none() {
            return Err(error);
        }

        self.index_entry::<()>(DamageKind::TimeIndex, Err(error))?;
        times.skip_load();
        Ok(())
    }

    /// Nothing replaces the transaction index during a read. So the read fails, with the finding as its inner error.
    pub(crate) fn txn_index_error(&self, error: io::Error) -> io::Error {
        if is_unreadable(&error) {
            return io::Error::new(
                io::ErrorKind::InvalidData,
                self.report_index(DamageKind::TxnIndex),
            );
        }
        self.suspect_after(&error);
        error
    }

    /// Whether the last `bytes_max` bytes of each index can be read.
    pub(crate) fn are_indexes_readable(&self, bytes_max: u64) -> io::Result<bool> {
        for index in DamageKind::INDEXES {
            let kind = index.file();
            let length = self.index_len(kind);
            if length == 0 {
                continue;
            }

            let start = length.saturating_sub(bytes_max);
            let mut bytes = vec![0; (length - start) as usize];
            match self
                .get_or_open(kind, || self.open(kind))?
                .read_at(&mut bytes, start)
            {
                Ok(_) => {}
                Err(error) if is_unreadable(&error) => {
                    self.report_index(index);
                    return Ok(false);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}
