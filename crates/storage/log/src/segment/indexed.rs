//! Finds the batch that an entry of the offset index stands for. An entry has the position of a batch and an offset,
//! and it depends on who wrote the index which offset that is:
//!
//! - Milena and Apache Kafka: the last offset of the batch.
//! - Apache Kafka 1.0: the first offset of the batch.
//! - Followers of Apache Kafka before 4.0: the last offset of all batches that one fetch brought, beginning with this
//!   one.
//!
//! In each case, the batch is not behind the entry's offset, so a search can begin there.

use std::io;

use milena_base::Offset;
use milena_records::{Batch, Limits};

use super::offset_index::OffsetEntry;
use super::scan::{BatchView, Scan, SmallWindow, Step, read_batch};
use super::{Segment, scan};

/// Batches that one fetch brought. Followers fetch 1 MiB at a time.
const FETCHED_BYTES_MAX: u32 = 1 << 20;

impl Segment {
    /// The scan, if it begins with the batch that the index entry refers to.
    pub(super) fn verify_index_entry(
        &self,
        mut scan: Scan<SmallWindow>,
        entry: OffsetEntry,
    ) -> io::Result<Option<Scan<SmallWindow>>> {
        let indexed_offset = entry.offset(self.base);
        while let Step::Batch(batch) = scan.step()? {
            let is_first = batch.position == entry.position;
            if batch.last_offset == indexed_offset
                || is_first && self.begins_at(&batch, indexed_offset)?
            {
                scan.seek(entry.position);
                return Ok(Some(scan));
            }
            if batch.last_offset > indexed_offset
                || batch.end() - entry.position > FETCHED_BYTES_MAX
            {
                break;
            }
        }
        Ok(None)
    }

    fn begins_at(&self, batch: &BatchView, offset: Offset) -> io::Result<bool> {
        if !batch.is_old_wrapper() || batch.last_offset < offset {
            return Ok(batch.base_offset == offset);
        }
        let bytes = read_batch(&*self.log_file()?, batch)?;
        let batch = Batch::parse(bytes.into()).map_err(scan::invalid)?;
        let first = batch.scan(Limits::default()).next();
        Ok(matches!(first, Some(Ok(record)) if record.offset == offset))
    }
}
