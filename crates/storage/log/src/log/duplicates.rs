//! Finds batches that a producer sends again after a restart. For example, a producer has three batches in flight, and
//! all three are in the log when the broker restarts. The producer snapshot holds only the last one, as in Kafka. If
//! the producer sends the first one again, its sequence number would look out of order. The client would then begin a
//! new epoch, and append the batch twice. So the batch is looked up in the log.

use std::io;

use milena_base::{Offset, reached};

use crate::log::Log;
use crate::producers::{BATCHES_REMEMBERED, BatchMetadata, ProducerBatch};
use crate::segment::scan::Step;

/// The number of offsets to search, back from the first batch that is known from memory.
const SEARCHED_OFFSETS_MAX: i64 = 10_000;

impl Log {
    /// The batch in the log that has the same sequence numbers, if the state may lack some of the producer's last
    /// batches.
    pub(crate) fn find_duplicate(
        &self,
        batch: &ProducerBatch,
    ) -> io::Result<Option<BatchMetadata>> {
        let entry = self.producers.get(batch.producer_id).filter(|entry| {
            entry.producer_epoch == batch.producer_epoch
                && entry.batches().len() < BATCHES_REMEMBERED
        });
        let first = entry.and_then(|entry| entry.batches().first());
        let Some(first) = first.filter(|first| batch.last_sequence < first.first_sequence()) else {
            return Ok(None);
        };
        let end = first.first_offset();
        let from = Offset(end.0 - SEARCHED_OFFSETS_MAX).max(self.log_start());
        let segments = self.shared.segments.load_full();
        let begin = segments.partition_point(|segment| segment.base() <= from);
        for segment in &segments[begin.saturating_sub(1)..] {
            let mut scan = segment.bulk_scan_from(from, segment.size())?;
            while let Step::Batch(found) = scan.step()? {
                if found.base_offset >= end {
                    return Ok(None);
                }
                let is_duplicate = found.producer_id == batch.producer_id
                    && found.producer_epoch == batch.producer_epoch
                    && found.base_sequence == batch.base_sequence
                    && found.last_sequence() == batch.last_sequence
                    && !found.is_control();
                if is_duplicate {
                    reached("a repeated batch is found in the log");
                    return Ok(Some(BatchMetadata {
                        last_sequence: batch.last_sequence,
                        last_offset: found.last_offset,
                        offset_delta: (found.last_offset - found.base_offset) as i32,
                        timestamp: found.max_timestamp,
                    }));
                }
            }
        }
        Ok(None)
    }
}
