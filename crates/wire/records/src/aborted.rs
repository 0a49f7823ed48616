//! Finds the batches that a `read_committed` reader skips.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use milena_base::Offset;

use crate::{Batch, BatchHeader, ControlType, Limits};

/// Follows the aborted transactions of one read. Such a transaction has its producer's transactional batches from its
/// first offset to its abort marker. Every batch of the read must be passed once, in order.
#[derive(Debug)]
pub struct AbortedFilter {
    /// The transactions that have not begun yet. The next one is last.
    upcoming: Vec<(i64, Offset)>,
    /// The producers of those that have begun and not ended.
    aborting: BTreeSet<i64>,
}

impl AbortedFilter {
    /// Takes the producer id and the first offset of each aborted transaction, in any order.
    pub fn new(mut aborted: Vec<(i64, Offset)>) -> AbortedFilter {
        aborted.sort_unstable_by_key(|(_, first)| Reverse(*first));
        AbortedFilter {
            upcoming: aborted,
            aborting: BTreeSet::new(),
        }
    }

    /// Whether the batch is a control batch or aborted. As in Kafka's consumer, only an abort marker ends a transaction.
    pub fn skips(&mut self, batch: &Batch) -> bool {
        let header = batch.header();
        if header.is_control() && !is_abort_marker(batch) {
            return true;
        }
        self.skips_header(header)
    }

    /// Like [`AbortedFilter::skips`], for a broker that reads only the headers of a log. Any control batch ends the
    /// transaction of its producer, because a log has no other one between a transaction's first batch and its marker.
    pub fn skips_header(&mut self, header: &BatchHeader) -> bool {
        let last = header.last_offset();
        while let Some((producer, _)) = self.upcoming.pop_if(|(_, first)| *first <= last) {
            self.aborting.insert(producer);
        }
        if header.is_control() {
            self.aborting.remove(&header.producer_id());
            return true;
        }
        header.is_transactional() && self.aborting.contains(&header.producer_id())
    }
}

fn is_abort_marker(batch: &Batch) -> bool {
    let record = batch.records(Limits::default()).next().and_then(Result::ok);
    record.and_then(|record| ControlType::of_key(&record.key?)) == Some(ControlType::Abort)
}
