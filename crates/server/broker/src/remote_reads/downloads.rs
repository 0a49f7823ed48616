//! The remote reads that are in progress or whose result was not sent yet. Readers of one offset share an entry, so a
//! client that repeats its fetch starts no further task, and gets the result even if the cache has evicted it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use milena_base::{ErrorCode, Instant, Offset, TopicIdPartition, Uuid};
use milena_tiered::Slices;

/// How long a failed read is not repeated.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);
/// While memory is short, a result that no request has claimed for this long is dropped.
const UNCLAIMED_RESULT_TIMEOUT: Duration = Duration::from_secs(5);
/// The limits of the results that are kept. The newest one is kept whatever its size.
const RETAINED_BYTES_MAX: usize = 16 << 20;
const RETAINED_RESULTS_MAX: usize = 1024;
/// The maximum number of reads in progress.
const PENDING_READS_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReadKey {
    pub partition: TopicIdPartition,
    pub offset: Offset,
    pub segment: Uuid,
    /// Where the segment stops being part of the log. An unclean election can lower it while a result is kept.
    pub end: Offset,
    pub is_read_committed: bool,
}

/// Whole batches, and their aborted transactions for a read-committed reader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Download {
    pub batches: Slices,
    pub aborted: Vec<(i64, Offset)>,
}

pub(super) type DownloadResult = Result<Download, ErrorCode>;

#[derive(Debug)]
struct FinishedDownload {
    result: DownloadResult,
    finished_at: Instant,
}

impl FinishedDownload {
    fn bytes(&self) -> usize {
        self.result
            .as_ref()
            .map_or(0, |download| download.batches.len())
    }

    fn is_reusable(&self, now: Instant) -> bool {
        self.result.is_ok() || now < self.finished_at + FAILURE_BACKOFF
    }
}

#[derive(Debug, Default)]
pub(super) struct Downloads {
    pending: BTreeSet<ReadKey>,
    finished: BTreeMap<ReadKey, FinishedDownload>,
    bytes: usize,
}

impl Downloads {
    /// The result of a read, unless it is a failure whose backoff has passed.
    pub fn result(&self, key: ReadKey, now: Instant) -> Option<DownloadResult> {
        let finished = self.finished.get(&key)?;
        finished.is_reusable(now).then(|| finished.result.clone())
    }

    /// The error of a read of this partition that has just failed.
    pub fn recent_failure(&self, partition: TopicIdPartition, now: Instant) -> Option<ErrorCode> {
        let all = self.finished.iter();
        let mut recent =
            all.filter(|(key, finished)| key.partition == partition && finished.is_reusable(now));
        recent.find_map(|(_, finished)| finished.result.as_ref().err().copied())
    }

    pub fn is_pending(&self, key: ReadKey) -> bool {
        self.pending.contains(&key)
    }

    /// Returns whether the caller must start the read.
    pub fn try_begin(&mut self, key: ReadKey) -> bool {
        self.pending.len() < PENDING_READS_MAX && self.pending.insert(key)
    }

    /// Keeps a result, and evicts the oldest ones beyond the limits.
    pub fn finish(&mut self, key: ReadKey, result: DownloadResult, now: Instant) {
        self.pending.remove(&key);
        self.remove(key);
        let finished = FinishedDownload {
            result,
            finished_at: now,
        };
        while self.bytes + finished.bytes() > RETAINED_BYTES_MAX
            || self.finished.len() >= RETAINED_RESULTS_MAX
        {
            let oldest = self
                .finished
                .iter()
                .min_by_key(|(_, finished)| finished.finished_at);
            let Some(oldest) = oldest.map(|(key, _)| *key) else {
                break;
            };
            self.remove(oldest);
        }
        self.bytes += finished.bytes();
        self.finished.insert(key, finished);
    }

    pub fn evict_unclaimed(&mut self, now: Instant) {
        let is_old = |_: &ReadKey, finished: &mut FinishedDownload| {
            now.since(finished.finished_at) >= UNCLAIMED_RESULT_TIMEOUT
        };
        for (_, finished) in self.finished.extract_if(.., is_old) {
            self.bytes -= finished.bytes();
        }
    }

    pub fn remove(&mut self, key: ReadKey) {
        self.bytes -= self
            .finished
            .remove(&key)
            .map_or(0, |finished| finished.bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(offset: i64) -> ReadKey {
        ReadKey {
            partition: TopicIdPartition::new(Uuid::ONE, 0),
            offset: Offset(offset),
            segment: Uuid::ONE,
            end: Offset(100),
            is_read_committed: false,
        }
    }

    #[test]
    fn a_read_runs_once_and_is_repeated_only_after_a_backoff() {
        let mut downloads = Downloads::default();
        let at = Instant::from_millis;
        assert!(downloads.try_begin(key(0)) && !downloads.try_begin(key(0)));
        downloads.finish(key(0), Err(ErrorCode::UnknownServerError), at(10));
        assert_eq!(
            downloads.result(key(0), at(500)),
            Some(Err(ErrorCode::UnknownServerError))
        );
        assert_eq!(downloads.result(key(0), at(1_010)), None);
        assert!(downloads.try_begin(key(0)));
    }

    #[test]
    fn unsent_results_are_bounded_but_the_newest_is_kept() {
        let mut downloads = Downloads::default();
        let at = Instant::from_millis;
        for (offset, mebibytes) in [(0, 6), (1, 6), (2, 6), (3, 20)] {
            let batches = Slices::from_iter([vec![0; mebibytes << 20].into()]);
            let download = Download {
                batches,
                aborted: Vec::new(),
            };
            downloads.finish(key(offset), Ok(download), at(offset as u64));
            assert!(downloads.result(key(offset), at(9)).is_some());
            assert_eq!(downloads.result(key(0), at(9)).is_some(), offset < 2);
        }
        downloads.remove(key(3));
        assert_eq!((downloads.bytes, downloads.finished.len()), (0, 0));
    }
}
