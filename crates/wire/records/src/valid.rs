//! A batch that a log can append.

use bytes::Bytes;
use milena_base::{Epoch, Offset, Timestamp};

use crate::{
    Batch, BatchError, BatchHeader, HEADER_BYTES, Limits, Records, TimestampType, batches,
};

/// A batch that was checked by [`check`](crate::check) (from a producer) or [`check_replicated`] (from a leader), or
/// was made by a [`BatchBuilder`](crate::BatchBuilder). Its header can be changed. The records are still the bytes that
/// came in.
#[derive(Clone, Debug)]
pub struct ValidBatch {
    header: BatchHeader,
    /// The whole batch as it came. `header` replaces its first 61 bytes.
    bytes: Bytes,
}

impl ValidBatch {
    /// The caller has checked that the bytes are one batch.
    pub(crate) fn new(header: BatchHeader, bytes: Bytes) -> ValidBatch {
        debug_assert_eq!(header.size(), Some(bytes.len()));
        ValidBatch { header, bytes }
    }

    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Size of the batch.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Always `false`, since a batch has a header.
    pub fn is_empty(&self) -> bool {
        false
    }

    /// Sets the offsets and the leader epoch of the batch. With a log-append time, the timestamps are set, too, and the
    /// CRC is corrected without reading the records. The CRC does not cover the other fields.
    pub fn stamp(
        &mut self,
        base_offset: Offset,
        leader_epoch: Epoch,
        log_append_time: Option<Timestamp>,
    ) {
        debug_assert!(!self.header.is_old(), "leaders write format 2 only");
        self.header.set_base_offset_raw(base_offset.0);
        self.header.set_leader_epoch_raw(leader_epoch.0);
        if let Some(time) = log_append_time {
            let records_bytes = self.bytes.len() - HEADER_BYTES;
            self.header
                .set_max_timestamp(TimestampType::LogAppendTime, time, records_bytes);
        }
    }

    /// Sets another producer id, epoch and first sequence number, for a producer that sends the batch again with a new
    /// id. The CRC is corrected without reading the records.
    pub fn stamp_producer(&mut self, id: i64, epoch: i16, sequence: i32) {
        let records_bytes = self.bytes.len() - HEADER_BYTES;
        self.header.set_producer(id, epoch, sequence, records_bytes);
    }

    /// The header and the records, which are written one after the other. A message of format 0 or 1 is one part, and
    /// the other is empty.
    pub fn parts(&self) -> [&[u8]; 2] {
        if self.header.is_old() {
            return [&self.bytes, &[]];
        }
        [self.header.as_bytes(), &self.bytes[HEADER_BYTES..]]
    }

    /// The largest timestamp, for the time index and the answer to the producer.
    pub fn max_timestamp(&self) -> Timestamp {
        self.header.max_timestamp()
    }

    /// The whole batch in one piece. It is copied only if its header has changed.
    pub fn to_bytes(&self) -> Bytes {
        if self.header.is_old() || self.bytes[..HEADER_BYTES] == self.header.as_bytes()[..] {
            self.bytes.clone()
        } else {
            self.parts().concat().into()
        }
    }

    /// The records, with the offsets and timestamps of the current header.
    pub fn records(&self, limits: Limits) -> Records<'_> {
        Records::new(self.header, &self.bytes, limits)
    }
}

/// Checks the bytes that a leader has sent to a follower: batches of any message format with valid checksums and
/// increasing offsets. An incomplete batch at the end is ignored. The leader has checked the records, so they are not
/// read here.
pub fn check_replicated(records: Bytes) -> Result<Vec<ValidBatch>, BatchError> {
    let mut valid = Vec::new();
    let mut last = -1;
    for batch in batches(records) {
        let batch = batch?;
        batch.check_crc()?;
        check_order(&batch, last)?;
        last = batch.header().last_offset().0;
        valid.push(ValidBatch::new(*batch.header(), batch.into_bytes()));
    }
    Ok(valid)
}

fn check_order(batch: &Batch, last: i64) -> Result<(), BatchError> {
    let header = batch.header();
    let base = header.base_offset().0;
    let end = header.last_offset().0;
    if base > last && end >= base {
        Ok(())
    } else {
        Err(BatchError::OffsetOrder { last, next: base })
    }
}
