//! A model of a compacted partition: every committed record, and the last one of each key. Compaction must keep those,
//! and may remove any other.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use milena_base::Digest;
use milena_broker::storage::Hosted;
use milena_records::{Batch, ControlType, Limits};

use crate::partition_checks::{Check, Violation, violation, walk};

/// Keys that the workload writes at a time.
const KEYS: u64 = 4;
/// Each key is written this many times and then retired, so some stay deleted.
const WRITES_PER_KEY: u64 = 3;
/// One in this many records is a tombstone.
const TOMBSTONE_ONE_IN: u64 = 5;

/// The key and value of a record of the workload, by its number.
pub fn keyed(number: u64) -> (Bytes, Option<Bytes>) {
    let bytes = |number: u64| Bytes::copy_from_slice(&number.to_be_bytes());
    let key = number / (KEYS * WRITES_PER_KEY) * KEYS + number % KEYS;
    let value = !number.is_multiple_of(TOMBSTONE_ONE_IN);
    (bytes(key), value.then(|| bytes(number)))
}

/// A record, with its value reduced to a digest.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Stored {
    key: Option<Bytes>,
    /// `None` for a tombstone.
    value: Option<u64>,
    /// The producer whose transaction it belongs to, or ends.
    transaction: Option<i64>,
    control: Option<ControlType>,
}

impl Stored {
    fn new(key: Option<Bytes>, value: Option<&Bytes>) -> Stored {
        let digest = |value: &Bytes| {
            let mut digest = Digest::default();
            digest.bytes(value);
            digest.value()
        };
        Stored {
            key,
            value: value.map(digest),
            transaction: None,
            control: None,
        }
    }
}

/// The last record of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastRecord {
    pub offset: i64,
    pub is_tombstone: bool,
}

/// A replica's records, each with its key and whether it is a tombstone.
pub type RetainedRecords = BTreeMap<i64, (Bytes, bool)>;

/// The records currently in a replica's log.
pub fn retained_records(hosted: &Hosted) -> Result<RetainedRecords, Violation> {
    let reader = hosted.partition.reader();
    let mut retained = RetainedRecords::new();
    walk(hosted, reader.log_start(), reader.log_end(), |batch| {
        for record in batch.records(Limits::default()).flatten() {
            if let Some(key) = record.key.filter(|_| !batch.header().is_control()) {
                retained.insert(record.offset.0, (key, record.value.is_none()));
            }
        }
        Ok(())
    })?;
    Ok(retained)
}

/// The committed records of a compacted partition.
#[derive(Debug, Default)]
pub struct Table {
    records: BTreeMap<i64, Stored>,
    /// The offset after the last record.
    pub end: i64,
}

impl Table {
    /// Adds a committed batch of any replica, cleaned or not. Each record must match a known one or extend the log.
    pub fn add_batch(&mut self, batch: &Batch, replica_name: &str) -> Check {
        let header = batch.header();
        let end = header.last_offset().0 + 1;
        for record in batch.records(Limits::default()) {
            let Ok(record) = record else {
                return violation(
                    "batches-are-valid",
                    format!("{replica_name}: a record can't be read"),
                );
            };
            let key = record.key.as_ref();
            let control = key.filter(|_| header.is_control());
            let found = Stored {
                transaction: header.is_transactional().then(|| header.producer_id()),
                control: control.and_then(|key| ControlType::of_key(key)),
                ..Stored::new(record.key.clone(), record.value.as_ref())
            };
            let offset = record.offset.0;
            if offset >= self.end {
                self.records.insert(offset, found);
            } else if self.records.get(&offset) != Some(&found) {
                let known = self.records.get(&offset);
                return violation(
                    "committed-is-for-good",
                    format!("{replica_name}: {found:?} at {offset}, where {known:?} was committed"),
                );
            }
        }
        self.end = self.end.max(end);
        Ok(())
    }

    /// Whether a record of the workload is there.
    pub fn has(&self, offset: i64, number: u64) -> bool {
        let (key, value) = keyed(number);
        self.records.get(&offset) == Some(&Stored::new(Some(key), value.as_ref()))
    }

    /// Records of transactions that were aborted, or are open.
    fn uncommitted(&self) -> BTreeSet<i64> {
        let mut uncommitted = BTreeSet::new();
        let mut open: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
        for (offset, record) in &self.records {
            let Some(id) = record.transaction else {
                continue;
            };
            match record.control {
                None => open.entry(id).or_default().push(*offset),
                Some(ControlType::Abort) => {
                    uncommitted.extend(open.remove(&id).unwrap_or_default())
                }
                Some(_) => drop(open.remove(&id)),
            }
        }
        uncommitted.extend(open.into_values().flatten());
        uncommitted
    }

    /// The last record of each key.
    pub fn last(&self) -> BTreeMap<&Bytes, LastRecord> {
        let uncommitted = self.uncommitted();
        let decided = self
            .records
            .iter()
            .filter(|(offset, record)| record.control.is_none() && !uncommitted.contains(offset));
        let last = decided.filter_map(|(offset, record)| {
            let is_tombstone = record.value.is_none();
            let offset = *offset;
            Some((
                record.key.as_ref()?,
                LastRecord {
                    offset,
                    is_tombstone,
                },
            ))
        });
        last.collect()
    }

    /// \[5\]: a tombstone is removed only after all earlier records of its key. Otherwise the key would reappear.
    pub fn check_cleaned(
        &self,
        before: &RetainedRecords,
        after: &RetainedRecords,
        replica_name: &str,
    ) -> Check {
        for (key, last) in self.last() {
            let is_removed = before.contains_key(&last.offset) && !after.contains_key(&last.offset);
            if !last.is_tombstone || !is_removed {
                continue;
            }
            let mut older = after.range(..last.offset);
            if let Some((offset, _)) = older.find(|(_, (record_key, _))| record_key == key) {
                return violation(
                    "deleted-keys-stay-deleted",
                    format!("{replica_name} has {key:?} at {offset}, and no longer {last:?}"),
                );
            }
        }
        Ok(())
    }

    /// \[5\]: a replica has the last record of every key, unless that is a tombstone.
    pub fn check_replica(&mut self, hosted: &Hosted, replica_name: &str) -> Check {
        let reader = hosted.partition.reader();
        let mut offsets = BTreeSet::new();
        walk(hosted, reader.log_start(), reader.log_end(), |batch| {
            let records = batch.records(Limits::default()).flatten();
            offsets.extend(records.map(|record| record.offset.0));
            self.add_batch(batch, replica_name)
        })?;
        let last = self.last().into_iter();
        let mut missing =
            last.filter(|(_, last)| !last.is_tombstone && !offsets.contains(&last.offset));
        match missing.next() {
            None => Ok(()),
            Some((key, last)) => violation(
                "last-values-stay",
                format!("{replica_name} has not {last:?}, the last record of {key:?}"),
            ),
        }
    }
}
