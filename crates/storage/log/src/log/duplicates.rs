//! Finds the first copy of a repeated batch that the producer state does not remember. Without it, the sequence number
//! would look out of order, and the client would begin a new epoch and append the batch twice. This happens in two
//! cases:
//! - After a restart, a producer snapshot of Apache Kafka or an older version holds only the last batch.
//! - After a leader change, Java's producer sends new batches to the new leader while five are still in flight to the
//!   old one. Their retries can follow a whole request timeout later.
//!
//! An old sequence number proves nothing, because the batch may never have arrived. Only the batch in the log does.
//! A client can also use a sequence number again for other records, as franz-go does after it has purged a topic. So the
//! base timestamp has to match too. The CRC would not do, because a leader can compress or stamp the batch.

use std::cmp::Ordering;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use milena_base::{Offset, Timestamp, reached};
use milena_records::sequence_distance;

use crate::log::Log;
use crate::producers::{BatchMetadata, ProducerBatch};
use crate::segment::Segment;
use crate::segment::scan::{BatchView, Step};

/// The number of batch headers that one search may read. It holds the partition's lock.
const HEADERS_MAX: usize = 50_000;

impl Log {
    /// The batch in the local log that has the same producer, epoch, sequence numbers and base timestamp, if it precedes
    /// the remembered ones.
    pub(crate) fn find_duplicate(
        &self,
        batch: &ProducerBatch,
        base_timestamp: Timestamp,
    ) -> io::Result<Option<BatchMetadata>> {
        let entry = self.producers.get(batch.producer_id);
        let entry = entry.filter(|entry| entry.producer_epoch == batch.producer_epoch);
        let Some(oldest) = entry.and_then(|entry| entry.batches().first()) else {
            return Ok(None);
        };
        let Some(distance) = sequence_distance(batch.base_sequence, oldest.first_sequence()) else {
            return Ok(None);
        };
        let segments = self.shared.segments.load_full();
        let mut search = Search {
            segments: &segments,
            batch,
            headers_left: HEADERS_MAX,
        };
        // Each record in between has taken an offset.
        let latest_base = Offset(oldest.first_offset().0 - i64::from(distance));
        let found = search.find(self.shared.local_start()..latest_base + 1)?;
        let found = found.filter(|it| it.base_timestamp == base_timestamp);
        Ok(found.map(|found| {
            reached("a repeated batch is found in the log");
            BatchMetadata {
                last_sequence: batch.last_sequence,
                last_offset: found.last_offset,
                offset_delta: (found.last_offset - found.base_offset) as i32,
                timestamp: found.max_timestamp,
            }
        }))
    }
}

struct Search<'a> {
    segments: &'a [Arc<Segment>],
    batch: &'a ProducerBatch,
    headers_left: usize,
}

impl Search<'_> {
    /// A producer's sequence numbers rise with the offsets. So the search goes back in steps that double, and bisects
    /// once it has passed the batch.
    fn find(&mut self, mut bases: Range<Offset>) -> io::Result<Option<BatchView>> {
        let mut step: i64 = 1;
        while bases.start < bases.end && self.headers_left > 0 {
            let half = (bases.end - bases.start + 1) / 2;
            let from = bases.end - step.min(half);
            step = step.saturating_mul(2);
            let Some(found) = self.first_of_producer(from..bases.end)? else {
                bases.end = from;
                continue;
            };
            match self.order_of(&found) {
                Ordering::Less => bases.start = found.last_offset + 1,
                Ordering::Greater => bases.end = from,
                Ordering::Equal => {
                    return Ok(
                        Some(found).filter(|it| it.last_sequence() == self.batch.last_sequence)
                    );
                }
            }
        }
        Ok(None)
    }

    /// Whether the producer sent a stored batch before or after the repeated one.
    fn order_of(&self, stored: &BatchView) -> Ordering {
        let by_sequence = if stored.base_sequence == self.batch.base_sequence {
            Ordering::Equal
        } else if sequence_distance(self.batch.base_sequence, stored.base_sequence).is_some() {
            Ordering::Greater
        } else {
            Ordering::Less
        };
        let by_epoch = stored.producer_epoch.cmp(&self.batch.producer_epoch);
        by_epoch.then(by_sequence)
    }

    /// The producer's first data batch that begins at one of these offsets.
    fn first_of_producer(&mut self, bases: Range<Offset>) -> io::Result<Option<BatchView>> {
        let after = self.segments.partition_point(|it| it.base() <= bases.start);
        let segments = self.segments[after.saturating_sub(1)..].iter();
        for segment in segments.take_while(|it| it.base() < bases.end) {
            let mut scan = segment.scan_from(bases.start)?;
            while let Step::Batch(found) = scan.step()? {
                if found.base_offset >= bases.end || self.headers_left == 0 {
                    return Ok(None);
                }
                self.headers_left -= 1;
                let is_own = found.producer_id == self.batch.producer_id && !found.is_control();
                if is_own && found.base_offset >= bases.start {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }
}
