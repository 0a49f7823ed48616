//! Compares the local log of an in-sync replica with the history of its leader.

use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use milena_base::Offset;
use milena_broker::storage::Hosted;
use milena_records::ControlType;

use super::TopicRules;
use super::history::{History, Record, Table, Written};
use super::partition::MixedPartition;
use crate::partition_checks::{Check, Violation, violation, walk};

/// The committed part of a replica's log.
pub struct Content<'a> {
    hosted: &'a Hosted,
    node: usize,
    partition: &'a MixedPartition,
    history: &'a History,
    offsets: Range<i64>,
    batches: Vec<Written>,
}

impl<'a> Content<'a> {
    /// Returns `None` if the replica's leader is unknown.
    pub fn read(
        hosted: &'a Hosted,
        node: usize,
        partition: &'a MixedPartition,
    ) -> Result<Option<Content<'a>>, Violation> {
        let Some(term) = partition.terms.get(&hosted.partition.role().leader_epoch) else {
            return Ok(None);
        };
        let mut from = hosted.partition.reader().local_start().0;
        if partition.has_lost_records {
            // Below the leader's log, no truncation can remove another branch.
            from = from.max(term.log_start);
        }
        let high_watermark = hosted.partition.high_watermark().0;
        // A checkpoint from before a loss of records can lie within a batch that was appended since.
        let upto = term
            .history
            .batch_boundary(high_watermark.min(term.history.committed));

        let mut batches = Vec::new();
        walk(hosted, Offset(from), Offset(upto), |batch| {
            batches.push(Written::of(batch));
            Ok(())
        })?;
        Ok(Some(Content {
            hosted,
            node,
            partition,
            history: &term.history,
            offsets: from..upto,
            batches,
        }))
    }

    pub fn check(&self, rules: &TopicRules) -> Check {
        let table = self.history.table();
        self.has_only_written_records()?;
        self.has_all_records(rules, &table)?;
        self.has_same_epochs()?;
        self.revives_no_key(&table)?;
        self.has_same_open_transactions()?;
        self.has_same_outcomes()
    }

    fn fail(&self, invariant: &'static str, details: String) -> Check {
        let name = &self.hosted.partition.name;
        violation(
            invariant,
            format!(
                "{name} on n{} with {:?} {details}",
                self.node + 1,
                self.offsets
            ),
        )
    }

    fn stored(&self, original: &Written) -> Option<&Written> {
        let index = self
            .batches
            .binary_search_by_key(&original.last, |it| it.last);
        Some(&self.batches[index.ok()?])
    }

    /// [74]: the replica has the leader's records at the leader's offsets.
    fn has_only_written_records(&self) -> Check {
        for batch in &self.batches {
            let original = self.history.find(batch);
            if !original.is_some_and(|it| {
                batch
                    .records
                    .iter()
                    .all(|record| it.records.contains(record))
            }) {
                let expected = self.history.batch_at(batch.last);
                return self.fail(
                    "in-sync-replicas-agree",
                    format!("has {batch:?}, not {expected:?}"),
                );
            }
        }
        Ok(())
    }

    /// [74]: only compaction removes records, and never the last value of a key.
    fn has_all_records(&self, rules: &TopicRules, table: &Table) -> Check {
        let is_local = |batch: &Written| {
            batch
                .records
                .first()
                .is_some_and(|it| it.offset >= self.offsets.start)
        };
        for batch in self
            .history
            .below(self.offsets.end)
            .iter()
            .filter(|it| is_local(it))
        {
            let stored = self.stored(batch).map_or(&[][..], |it| &it.records);
            for record in batch.records.iter().filter(|it| !stored.contains(it)) {
                let is_removable = record.value.is_none()
                    || self.history.is_obsolete(table, batch, record)
                    || self.is_decided_obsolete(batch, record)
                    || self.was_obsolete(record);
                if !(rules.compacts && is_removable) {
                    return self.fail("last-values-stay", format!("lacks {record:?}"));
                }
            }
        }
        Ok(())
    }

    /// [74]: the replica knows the epoch of each offset, by which others would truncate their logs if it led.
    fn has_same_epochs(&self) -> Check {
        let epochs = self.hosted.partition.reader().epochs();
        for batch in self
            .history
            .batches
            .iter()
            .filter(|it| self.offsets.contains(&it.last))
        {
            let found = epochs.epoch_for(Offset(batch.last));
            if found.is_some_and(|epoch| epoch != batch.epoch) {
                return self.fail("epochs-agree", format!("has {found:?} for {batch:?}"));
            }
        }
        Ok(())
    }

    /// The marker that decides it may since have been truncated, so every history with the batch counts.
    fn is_decided_obsolete(&self, batch: &Written, record: &Record) -> bool {
        let mut histories = self.partition.terms.values().map(|term| &term.history);
        histories.any(|it| it.find(batch).is_some() && it.is_decided_obsolete(batch, record))
    }

    /// Whether compaction may have removed a record because of another one that was then lost. No replica fetches it
    /// again (`docs/operations/truncated-records.md`).
    fn was_obsolete(&self, record: &Record) -> bool {
        let batch = self
            .history
            .batch_at(record.offset)
            .expect("the record is from this history");
        // An uncleanly elected leader commits its whole log, even if it is replaced before it serves.
        let terms = &self.partition.terms;
        let mut unclean_epochs = self.partition.unclean_epochs.iter();
        let has_unseen_commits = unclean_epochs.any(|epoch| !terms.contains_key(epoch));
        let table = |history: &History| {
            let end = if has_unseen_commits {
                history.end()
            } else {
                history.committed
            };
            history.table_of(history.below(end).iter().map(Rc::as_ref))
        };

        let mut histories = terms.values().map(|term| &term.history);
        (self.partition.has_lost_records || has_unseen_commits)
            && histories
                .any(|it| it.find(batch).is_some() && it.is_obsolete(&table(it), batch, record))
    }

    /// [75]: a tombstone outlasts the earlier values of its key.
    fn revives_no_key(&self, table: &Table) -> Check {
        for (key, found) in self.history.table_of(self.batches.iter()) {
            let last = &table[&key];
            if last.offset < self.offsets.end
                && found.value.is_some()
                && found != *last
                && !self.was_obsolete(last)
            {
                return self.fail(
                    "deleted-keys-stay-deleted",
                    format!("has {found:?} without {last:?}"),
                );
            }
        }
        Ok(())
    }

    /// [75]: a transaction is open until its marker, and no longer.
    fn has_same_open_transactions(&self) -> Check {
        let open = self.hosted.partition.with_log(|log| {
            let producers = log.active_producers();
            Vec::from_iter(producers.filter_map(|it| Some((it.producer_id, it.txn_first_offset?))))
        });
        for (producer, first) in open.unwrap_or_default() {
            let marker = self.history.marker_after(producer, first.0);
            if let Some(marker) = marker.filter(|it| self.offsets.contains(&it.last)) {
                return self.fail(
                    "ended-transactions-stay-ended",
                    format!("is open from {first} despite {marker:?}"),
                );
            }
        }

        // A restarted replica considers a transaction stable as soon as its log has the marker.
        let offsets = self.hosted.partition.offsets();
        let is_undecided =
            |it: &&Written| !it.records.is_empty() && self.history.outcome(it).is_none();
        match self.batches.iter().find(is_undecided) {
            Some(batch)
                if batch.last < offsets.last_stable.0 && offsets.log_end.0 == self.offsets.end =>
            {
                self.fail(
                    "open-transactions-stay-open",
                    format!("is stable beyond {batch:?}"),
                )
            }
            _ => Ok(()),
        }
    }

    /// [75]: a transaction keeps its marker while it has records, and the index lists it if it was aborted.
    fn has_same_outcomes(&self) -> Check {
        let reader = self.hosted.partition.reader();
        for batch in self.batches.iter().filter(|it| !it.records.is_empty()) {
            let marker = batch
                .transaction
                .and_then(|it| self.history.marker_after(it, batch.last));
            let Some(marker) = marker.filter(|it| it.last < self.offsets.end) else {
                continue;
            };
            if self
                .stored(marker)
                .is_none_or(|it| it.marker != marker.marker)
            {
                return self.fail("outcomes-stay", format!("has {batch:?} without {marker:?}"));
            }

            let last = Offset(batch.last);
            let entries = reader
                .aborted_transactions(last, last + 1)
                .unwrap_or_default();
            let is_listed = entries
                .iter()
                .any(|it| Some(it.producer_id) == batch.transaction);
            if is_listed != (marker.marker == Some(ControlType::Abort)) {
                return self.fail(
                    "outcomes-stay",
                    format!("has {entries:?} for {batch:?} and {marker:?}"),
                );
            }
        }
        Ok(())
    }

    /// [76]: returns a record whose key has an earlier one, among the segments that compaction may clean.
    pub fn uncompacted(&self) -> Option<Record> {
        let reader = self.hosted.partition.reader();
        let end = reader.segment_base_of(
            self.hosted
                .partition
                .last_stable()
                .min(reader.recovery_point()),
        );
        let is_cleanable = |it: &&Written| {
            it.last < end.0 && self.history.outcome(it) == Some(ControlType::Commit)
        };
        let mut records = self
            .batches
            .iter()
            .filter(is_cleanable)
            .flat_map(|it| &it.records);
        let mut keys = BTreeSet::new();
        records.find(|record| !keys.insert(record.key)).copied()
    }
}
