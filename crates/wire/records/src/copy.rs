//! Copies records from a batch into a builder, in memory that does not depend on their decompressed size.

use crate::scan::{RecordOutline, Scan};
use crate::{Batch, BatchBuilder, BuildError, Limits, RecordError};

/// A larger record is decompressed twice: once for its size, which precedes it in the new batch, and once to copy it.
const BUFFERED_BYTES_MAX: usize = 1024 * 1024;

/// Why a record was not copied.
#[derive(Debug)]
pub(crate) enum CopyError {
    Read(RecordError),
    Build(BuildError),
    /// The new batch has reached this size, which is above the limit.
    TooLarge(usize),
}

pub(crate) struct RecordCopier<'a> {
    batch: &'a Batch,
    limits: Limits,
    /// The limit of the new batch's size.
    bytes_max: usize,
    scan: Scan<'a>,
    /// The number of records that `scan` has read.
    count: usize,
    /// The current record, and the size of its fields. `fields` holds them unless they are large.
    current: (RecordOutline, usize),
    fields: Vec<u8>,
    /// The scan for large records, and the number of records that it has read.
    second_scan: Option<(Scan<'a>, usize)>,
}

impl<'a> RecordCopier<'a> {
    pub(crate) fn new(batch: &'a Batch, limits: Limits, bytes_max: usize) -> RecordCopier<'a> {
        RecordCopier {
            batch,
            limits,
            bytes_max,
            scan: batch.scan(limits),
            count: 0,
            current: Default::default(),
            fields: Vec::new(),
            second_scan: None,
        }
    }

    /// Moves to the next record.
    pub(crate) fn advance(&mut self) -> Result<Option<RecordOutline>, RecordError> {
        let next = self.scan.next_encoded(&mut self.fields, BUFFERED_BYTES_MAX);
        let Some(current) = next.transpose()? else {
            return Ok(None);
        };
        self.current = current;
        self.count += 1;
        Ok(Some(current.0))
    }

    /// Appends the current record at `delta` after the builder's base offset. After an error, the builder is unusable.
    pub(crate) fn copy(&mut self, builder: &mut BatchBuilder, delta: i64) -> Result<(), CopyError> {
        let (outline, bytes) = self.current;
        let is_buffered = bytes <= BUFFERED_BYTES_MAX;
        let appended = builder.append_with(delta, outline.timestamp, bytes, |out| {
            if is_buffered {
                out.extend_from_slice(&self.fields);
            }
        });
        appended.map_err(CopyError::Build)?;
        if !is_buffered {
            self.copy_large(builder).map_err(CopyError::Read)?;
        }
        match builder.written_bytes() {
            written if written > self.bytes_max => Err(CopyError::TooLarge(written)),
            _ => Ok(()),
        }
    }

    fn copy_large(&mut self, builder: &mut BatchBuilder) -> Result<(), RecordError> {
        let (scan, count) = self
            .second_scan
            .get_or_insert_with(|| (self.batch.scan(self.limits), 0));
        for _ in *count + 1..self.count {
            scan.next().transpose()?;
        }
        *count = self.count;
        let copied = scan.next_with(|piece| {
            if builder.written_bytes() <= self.bytes_max {
                self.fields.clear();
                piece.encode(&mut self.fields);
                builder.continue_record(&self.fields);
            }
        });
        copied.unwrap_or(Err(RecordError::Cut)).map(drop)
    }
}
