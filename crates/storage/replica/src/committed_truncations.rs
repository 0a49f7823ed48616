//! Decides whether a truncation below the high watermark has lost committed records, which raises a critical alert.
//!
//! A follower normally truncates only uncommitted records. If it must go below its high watermark, it may hold the last
//! copy of committed ones, so it *keeps* them: the log saves them in separate files before it truncates.
//!
//! In a compacted log, such a truncation can also be harmless:
//! - A crash can lose the first batch after a gap in the offsets. The log then ends after the gap, and the truncation
//!   removes only offsets without records.
//! - A leader that copied a compacted log lacks the epochs of which no batch was left. A follower whose log ends in
//!   such an epoch truncates it, although later records have replaced all of it.
//!
//! The decision therefore has two steps. `check_truncation` reports a loss if the leader's end offset is below the high
//! watermark. Otherwise `check_replacement` reports one if the leader later sends other batches for the removed
//! offsets.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use milena_base::{Epoch, Offset, reached};
use milena_log::RemovedRecords;
use milena_records::ValidBatch;

use crate::Partition;
use crate::partition::Inner;

static COMMITTED_TRUNCATIONS: AtomicU64 = AtomicU64::new(0);

/// The number of truncations in this process that have lost committed records.
pub fn committed_truncations() -> u64 {
    COMMITTED_TRUNCATIONS.load(Ordering::Relaxed)
}

impl Inner {
    /// Returns `Delete` instead of `records` if a truncation in this leader epoch has already kept the records from
    /// `to` on. The present ones were fetched since then, so the leader still has them. If the leader's epoch
    /// checkpoint is wrong, every fetch ends in a truncation, and a copy for each would fill the disk.
    pub(crate) fn keep_once(
        &mut self,
        records: RemovedRecords,
        leader_epoch: Epoch,
        to: Offset,
    ) -> RemovedRecords {
        if self
            .kept_from
            .is_some_and(|(epoch, offset)| epoch == leader_epoch && offset <= to)
        {
            return RemovedRecords::Delete;
        }
        if records == RemovedRecords::Keep {
            self.kept_from = Some((leader_epoch, to));
        }
        records
    }
}

impl Partition {
    /// Decides, before a truncation to `to`, whether to keep the removed records. The leader's log reaches at least
    /// `leader_end`. Committed records are kept even if the loss is not certain yet, because afterwards they are gone.
    pub(crate) fn check_truncation(
        &self,
        inner: &mut Inner,
        to: Offset,
        leader_end: Offset,
    ) -> RemovedRecords {
        let removed = to..self.high_watermark();
        if removed.is_empty() {
            return RemovedRecords::Delete;
        }
        let first_batch = self.reader().read(to, 1, removed.end, true);
        if first_batch.is_ok_and(|slice| slice.is_empty()) {
            return RemovedRecords::Delete;
        }

        if leader_end < removed.end {
            inner.truncated = None;
            self.report_loss(removed);
            return RemovedRecords::Keep;
        }

        let end = inner
            .truncated
            .as_ref()
            .map_or(removed.end, |earlier| earlier.end);
        inner.truncated = Some(to..end.max(removed.end));
        RemovedRecords::Keep
    }

    /// Reports an earlier truncation as a loss if the leader's `batches` occupy the removed offsets. If they skip those
    /// offsets, compaction has removed them from the leader's log too.
    pub(crate) fn check_replacement(&self, inner: &mut Inner, batches: &[ValidBatch]) {
        let Some(removed) = inner.truncated.clone() else {
            return;
        };
        let mut headers = batches.iter().map(ValidBatch::header);
        let Some(next) = headers.find(|header| header.last_offset() >= removed.start) else {
            return;
        };

        inner.truncated = None;
        if next.base_offset() < removed.end {
            self.report_loss(removed);
        }
    }

    fn report_loss(&self, removed: Range<Offset>) {
        reached("a truncation loses committed records");
        COMMITTED_TRUNCATIONS.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(
            partition = %self.name,
            high_watermark = removed.end.0,
            offset = removed.start.0,
            "truncating below the high watermark, because the leader lacks committed records"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use milena_base::{BrokerId, Now, TopicIdPartition, TopicPartition, Uuid};
    use milena_disk::SimDisk;
    use milena_log::{Log, LogOptions, OpenHints};
    use milena_records::{BatchBuilder, Codec, NewRecord, check_replicated};

    use super::*;
    use crate::fetcher::FetchPosition;
    use crate::{Assignment, Divergence};

    const EPOCH: Epoch = Epoch(9);

    fn now() -> Now {
        Now::from_millis(0, 0)
    }

    /// Appends one committed record.
    fn replicate(partition: &Partition, offset: i64, epoch: i32) {
        let mut builder = BatchBuilder::new(Codec::NONE);
        builder.append(NewRecord::default()).unwrap();
        let mut batch = builder.build();
        batch.stamp(Offset(offset), Epoch(epoch), None);
        let batches = check_replicated(batch.to_bytes()).unwrap();
        let from = partition.reader().log_end();
        let committed = Offset(offset + 1);
        partition
            .append_as_follower(EPOCH, from, &batches, committed, Offset::ZERO, now())
            .unwrap();
    }

    /// A follower with offset 0 in epoch 1 and offset 10 in epoch 2.
    fn follower() -> Partition {
        let name = TopicPartition::new("t", 0);
        let disk = Arc::new(SimDisk::new(1));
        let opened = Log::open(
            disk,
            Path::new("/t-0"),
            name.clone(),
            LogOptions::default(),
            OpenHints::NEW,
            now(),
        );
        let id = TopicIdPartition::new(Uuid([7; 16]), 0);
        let partition = Partition::new(id, name, BrokerId(1), opened.unwrap().0, Offset::ZERO);
        partition.follow(&Assignment {
            leader: BrokerId(2),
            leader_epoch: EPOCH,
            partition_epoch: 0,
            replicas: vec![BrokerId(1), BrokerId(2)],
            isr: vec![BrokerId(2)],
            recovering: false,
        });
        replicate(&partition, 0, 1);
        replicate(&partition, 10, 2);
        partition
    }

    /// The leader lacks epoch 2, and its epoch 1 ends at this offset.
    fn diverge(partition: &Partition, end_offset: i64) {
        let position = FetchPosition::from_log(&partition.reader(), EPOCH);
        let divergence = Divergence {
            epoch: Epoch(1),
            end_offset: Offset(end_offset),
        };
        partition
            .truncate_to_divergence(position, divergence, Offset::ZERO, now())
            .unwrap();
    }

    fn take_tails(partition: &Partition) -> usize {
        partition.with_log(Log::take_all_tails).unwrap().len()
    }

    // This is one test because the counter belongs to the process.
    #[test]
    fn only_a_loss_of_records_is_counted() {
        let compacted = follower();
        diverge(&compacted, 20);
        assert_eq!(compacted.high_watermark(), Offset(10));
        assert_eq!(take_tails(&compacted), 1, "a suspicion is enough");
        // The log now ends after a gap, as it does after a crash.
        diverge(&compacted, 5);
        assert_eq!(compacted.high_watermark(), Offset(5));
        assert_eq!(take_tails(&compacted), 0);
        replicate(&compacted, 7, 1);
        replicate(&compacted, 20, 3);
        assert_eq!(committed_truncations(), 0);

        let replaced = follower();
        diverge(&replaced, 20);
        diverge(&replaced, 5);
        replicate(&replaced, 7, 1);
        assert_eq!(committed_truncations(), 0);
        replicate(&replaced, 10, 3);
        replicate(&replaced, 11, 3);
        assert_eq!(committed_truncations(), 1);

        let lost = follower();
        diverge(&lost, 1);
        assert_eq!(take_tails(&lost), 1);
        assert_eq!(committed_truncations(), 2);

        replicate(&lost, 1, 1);
        diverge(&lost, 1);
        assert_eq!(take_tails(&lost), 0, "this leader has sent the record");
        diverge(&lost, 0);
        assert_eq!(take_tails(&lost), 1);
    }
}
