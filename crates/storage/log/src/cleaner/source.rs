//! Reads whole batches from a segment, one buffer at a time.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use milena_disk::File;
use milena_records::{Batch, BatchPrefix, HEADER_BYTES, batches};

use crate::segment::Segment;
pub(super) use crate::segment::scan::invalid;

/// The position of a cleaning within one segment.
pub(super) struct SegmentReader {
    segment: Arc<Segment>,
    file: Arc<dyn File>,
    position: u32,
    end: u32,
    /// The last chunk. Its memory is reused, so that it does not have to be zeroed again.
    chunk: Bytes,
}

impl SegmentReader {
    pub(super) fn new(segment: &Arc<Segment>, position: u32) -> io::Result<SegmentReader> {
        Ok(SegmentReader {
            segment: Arc::clone(segment),
            file: segment.log_file()?,
            position,
            end: segment.size(),
            chunk: Bytes::new(),
        })
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.position >= self.end
    }

    /// Reads the next batches, about `bytes_max` bytes but at least one batch, and verifies their checksums.
    ///
    /// Errors: `InvalidData` if there is no valid batch.
    pub(super) fn next(&mut self, bytes_max: usize) -> io::Result<Vec<Batch>> {
        self.read_batches(bytes_max)
            .inspect_err(|error| self.segment.suspect_after(error))
    }

    fn read_batches(&mut self, bytes_max: usize) -> io::Result<Vec<Batch>> {
        // At least the header, which has the size of the first batch.
        let mut chunk = self.read(bytes_max.max(HEADER_BYTES))?;
        if let Some(size) = BatchPrefix::parse(&chunk).map(|prefix| prefix.size() as usize)
            && size > chunk.len()
            && size as u64 <= u64::from(self.end - self.position)
        {
            drop(chunk); // so that its memory is reused
            chunk = self.read(size)?;
        }
        let mut found = Vec::new();
        for batch in batches(chunk) {
            let batch = batch.map_err(invalid)?;
            check_crc(&batch)?;
            self.position += batch.bytes().len() as u32;
            found.push(batch);
        }
        if found.is_empty() {
            let text = format!("no whole batch at position {}", self.position);
            return Err(invalid(text));
        }
        Ok(found)
    }

    fn read(&mut self, bytes_max: usize) -> io::Result<Bytes> {
        let remaining = (self.end - self.position) as usize;
        let mut chunk = std::mem::take(&mut self.chunk)
            .try_into_mut()
            .unwrap_or_default();
        chunk.resize(bytes_max.min(remaining), 0);
        self.file
            .read_exact_at(&mut chunk, u64::from(self.position))?;
        self.chunk = chunk.freeze();
        Ok(self.chunk.clone())
    }
}

/// A damaged batch must not get a new, valid checksum.
fn check_crc(batch: &Batch) -> io::Result<()> {
    let offset = batch.header().base_offset();
    batch
        .check_crc()
        .map_err(|error| invalid(format!("offset {offset}: {error}")))
}
