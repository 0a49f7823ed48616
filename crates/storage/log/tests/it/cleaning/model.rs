//! A simple model of a compacted log: it has all records that were ever appended, and says which ones have to stay.

use std::collections::BTreeMap;

use milena_base::{Epoch, Offset, Timestamp};
use milena_log::{Log, LogReader};
use milena_records::{Limits, batches};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
    pub timestamp: i64,
    /// Producer id of a transactional record.
    pub txn: Option<i64>,
}

/// The end of a producer's transaction: committed or aborted, up to an offset.
#[derive(Clone, Copy, Debug)]
pub struct TxnEnd {
    pub producer: i64,
    pub marker: i64,
    pub commit: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Model {
    pub records: BTreeMap<i64, Stored>,
    pub txn_ends: Vec<TxnEnd>,
    /// Producer epoch and last sequence number of each producer.
    pub sequences: BTreeMap<i64, i32>,
    /// The same values at each log end offset.
    pub sequence_history: Vec<(i64, i64, i32)>,
    pub end: i64,
    /// Whether records at the end were lost. A cleaning may have removed records before a producer's last batch.
    has_lost: bool,
    /// Each cleaning: its time, and the offset that it reached.
    pub cleanings: Vec<(i64, i64)>,
    pub cleaned_to: i64,
    /// No cleaning has changed records from this offset on.
    pub dirty_from: i64,
}

/// Number of comparisons, for the report.
#[derive(Debug, Default)]
pub struct ComparisonCounts {
    pub checks: u64,
    pub records: u64,
    pub keys: u64,
    pub dropped: u64,
    pub aborted: u64,
    pub tombstones_kept: u64,
    pub tombstones_removed: u64,
}

impl Model {
    /// Truncates the model to `end`. The ends of transactions stay, since a cleaning may have used one that was lost
    /// afterwards.
    pub fn truncate(&mut self, end: i64) {
        self.has_lost |= end < self.end;
        self.records.split_off(&end);
        self.sequence_history.retain(|(at, _, _)| *at <= end);
        let known = self.sequence_history.iter();
        self.sequences = known.map(|(_, id, last)| (*id, *last)).collect();
        self.end = end;
    }

    fn end_of(&self, offset: i64, producer: i64) -> Option<TxnEnd> {
        let txn_ends = self.txn_ends.iter();
        let mut matching = txn_ends.filter(|end| end.producer == producer && end.marker > offset);
        matching.next().copied()
    }

    fn is_aborted(&self, offset: i64, record: &Stored) -> bool {
        let end = record
            .txn
            .and_then(|producer| self.end_of(offset, producer));
        end.is_some_and(|end| !end.commit)
    }

    fn is_undecided(&self, offset: i64, record: &Stored) -> bool {
        record
            .txn
            .is_some_and(|producer| self.end_of(offset, producer).is_none())
    }

    /// The newest record of each key, without aborted ones.
    fn newest(&self) -> BTreeMap<&[u8], (i64, &Stored)> {
        let mut newest = BTreeMap::new();
        for (offset, record) in &self.records {
            if !self.is_aborted(*offset, record) {
                newest.insert(&record.key[..], (*offset, record));
            }
        }
        newest
    }

    /// The time of the first cleaning that saw this record as the newest of its key.
    fn first_cleaned(&self, offset: i64) -> Option<i64> {
        let mut passed = self.cleanings.iter().filter(|(_, to)| *to > offset);
        passed.next().map(|(at, _)| *at)
    }

    /// Compares a log with the model. `now` is the time of the last cleaning.
    pub fn check(&self, log: &Log, delete_retention_ms: i64, compared: &mut ComparisonCounts) {
        let reader = log.reader();
        crate::damage::assert_sound(&reader, "compacted");
        let found = read_all(&reader, log.log_end());
        compared.checks += 1;
        compared.records += found.len() as u64;
        compared.dropped += (self.records.len() - found.len()) as u64;
        for (offset, record) in &found {
            assert_eq!(Some(record), self.records.get(offset), "offset {offset}");
        }
        for (offset, record) in self.records.range(self.dirty_from..) {
            // Aborted records may be missing from the segment in which the cleaning ended.
            if !self.is_aborted(*offset, record) {
                assert!(found.contains_key(offset), "offset {offset} is dirty");
            }
        }
        for (offset, record) in &self.records {
            if self.is_undecided(*offset, record) {
                assert!(found.contains_key(offset), "offset {offset} is undecided");
            }
        }
        let last_cleaning = self.cleanings.last().map_or(i64::MIN, |(at, _)| *at);
        for (key, (offset, record)) in self.newest() {
            compared.keys += 1;
            let is_present = found.contains_key(&offset);
            let first = self.first_cleaned(offset).unwrap_or(i64::MAX);
            let may_be_removed = record.value.is_none()
                && first.saturating_add(delete_retention_ms) <= last_cleaning;
            assert!(
                is_present || may_be_removed,
                "the newest of {key:?}, at {offset}"
            );
            match (&record.value, is_present) {
                (None, true) => compared.tombstones_kept += 1,
                (None, false) => {
                    compared.tombstones_removed += 1;
                    // No older record of a deleted key may be left.
                    let older = found.iter().find(|(older, record)| {
                        record.key == key && !self.is_aborted(**older, record)
                    });
                    assert_eq!(older, None, "{key:?} was deleted at {offset}");
                }
                _ => {}
            }
        }
        self.check_committed(&reader, &found, log, compared);
        self.check_producers(log);
    }

    /// A `read_committed` consumer gets all records that were not aborted.
    fn check_committed(
        &self,
        reader: &LogReader,
        found: &BTreeMap<i64, Stored>,
        log: &Log,
        compared: &mut ComparisonCounts,
    ) {
        let stable = reader.last_stable_offset(log.log_end());
        let mut seen = Vec::new();
        let mut offset = log.log_start();
        while offset < stable {
            let slice = reader.read(offset, 900, stable, true).expect("in range");
            let mut aborted = reader.aborted_in_slice(offset, &slice).expect("an index");
            aborted.sort_by_key(|txn| txn.first_offset);
            let mut aborting: Vec<i64> = Vec::new();
            let Some(file) = slice.file else { break };
            let bytes = file.read().expect("readable");
            for batch in batches(bytes.into()) {
                let batch = batch.expect("a batch");
                let header = *batch.header();
                offset = header.next_offset();
                aborted.retain(|txn| {
                    let begins = txn.first_offset <= header.last_offset();
                    if begins {
                        aborting.push(txn.producer_id);
                    }
                    !begins
                });
                if header.is_control() {
                    aborting.retain(|id| *id != header.producer_id());
                    continue;
                }
                if header.is_transactional() && aborting.contains(&header.producer_id()) {
                    continue;
                }
                for record in batch.records(Limits::default()) {
                    seen.push(record.expect("a record").offset.0);
                }
            }
        }
        let all = found.range(..stable.0);
        let expected: Vec<i64> = all
            .filter(|(offset, record)| !self.is_aborted(**offset, record))
            .map(|(offset, _)| *offset)
            .collect();
        compared.aborted += (found.len() - expected.len()) as u64;
        assert_eq!(seen, expected, "what a consumer of committed records sees");
    }

    fn check_producers(&self, log: &Log) {
        let known: BTreeMap<i64, i32> = log
            .active_producers()
            .map(|entry| (entry.producer_id, entry.last_sequence()))
            .collect();
        if self.has_lost && !self.cleanings.is_empty() {
            return;
        }
        assert_eq!(known, self.sequences, "the last sequences");
    }
}

/// Reads all records except control records, and checks what holds for every log (invariant 2).
pub fn read_all(reader: &LogReader, end: Offset) -> BTreeMap<i64, Stored> {
    let mut found = BTreeMap::new();
    let mut offset = reader.log_start();
    let (mut next, mut epoch) = (Offset::ZERO, Epoch::NONE);
    while offset < end {
        let slice = reader.read(offset, 4_000, end, true).expect("in range");
        let Some(file) = slice.file else { break };
        let bytes = file.read().expect("readable");
        for batch in batches(bytes.into()) {
            let batch = batch.expect("a batch");
            batch.check_crc().expect("intact");
            let header = *batch.header();
            assert!(header.base_offset() >= next && header.leader_epoch() >= epoch);
            (next, epoch) = (header.next_offset(), header.leader_epoch());
            offset = next;
            if header.is_control() {
                continue;
            }
            for record in batch.records(Limits::default()) {
                let record = record.expect("a record");
                let Timestamp(timestamp) = record.timestamp;
                let stored = Stored {
                    key: record.key.expect("a key").to_vec(),
                    value: record.value.map(|value| value.to_vec()),
                    timestamp,
                    txn: header.is_transactional().then(|| header.producer_id()),
                };
                found.insert(record.offset.0, stored);
            }
        }
    }
    found
}
