//! Finds the first record at or after a group's offset. Transaction markers, aborted transactions and deleted records
//! occupy offsets, but a group is not behind because of them.

use milena_base::Offset;
use milena_records::{AbortedFilter, BatchHeader};

/// The request that continues the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SearchStep {
    /// Only a read-committed fetch lists the aborted transactions.
    Committed,
    /// The search has reached an open transaction, which a read-committed fetch does not pass.
    Uncommitted,
    /// The offset is no longer in the log.
    LogStart,
}

/// The state of the search for one offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NextRecordSearch {
    /// There is no record between the group's offset and this one.
    pub offset: i64,
    /// Whether there is a record at `offset` that can no longer be aborted.
    pub is_found: bool,
    pub lookup: SearchStep,
    /// The number of lookups so far. A sample that cannot make all lookups prefers those with the fewest.
    pub attempts: u32,
}

/// The result of a read at [`NextRecordSearch::offset`].
pub(crate) struct SearchRead<'a> {
    /// The last batch may be incomplete.
    pub batches: &'a [u8],
    /// The producer id and the first offset of each aborted transaction.
    pub aborted: Vec<(i64, Offset)>,
    pub last_stable: i64,
    pub high_watermark: i64,
}

impl NextRecordSearch {
    pub fn starting_at(offset: i64) -> NextRecordSearch {
        NextRecordSearch {
            offset,
            is_found: false,
            lookup: SearchStep::Committed,
            attempts: 0,
        }
    }

    pub fn skip_to(&mut self, log_start: i64) {
        if log_start > self.offset {
            self.offset = log_start;
            self.is_found = false;
        }
    }

    /// Skips the batches without records. Returns the timestamp of the next record, if the read reaches one.
    pub fn skip_to_next_record(&mut self, read: SearchRead<'_>) -> Option<i64> {
        let is_committed = self.lookup == SearchStep::Committed;
        self.lookup = SearchStep::Committed;
        let mut aborted = AbortedFilter::new(read.aborted);
        for header in headers(read.batches) {
            // Compaction keeps the last batch of a producer even if it is empty.
            let is_empty = !header.is_old() && header.count() == 0;
            if !aborted.skips_header(&header) && !is_empty {
                self.offset = self.offset.max(header.base_offset().0);
                self.is_found |= is_committed || !header.is_transactional();
                return header.first_timestamp().map(|timestamp| timestamp.0);
            }
            self.offset = self.offset.max(header.next_offset().0);
        }
        if is_committed && (read.last_stable..read.high_watermark).contains(&self.offset) {
            self.lookup = SearchStep::Uncommitted;
        }
        None
    }
}

fn headers(mut bytes: &[u8]) -> impl Iterator<Item = BatchHeader> {
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(bytes)?;
        bytes = bytes.get(header.size()?..).unwrap_or_default();
        Some(header)
    })
}
