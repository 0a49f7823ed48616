//! The log of one leader as it would be without compaction and retention.

use std::collections::BTreeMap;
use std::rc::Rc;

use milena_base::Epoch;
use milena_records::{Batch, ControlType, Limits};

use crate::partition_checks::value_of;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub offset: i64,
    pub key: u64,
    /// `None` for a tombstone.
    pub value: Option<u64>,
}

/// The content of a batch. Its last offset and its epoch identify it, also after compaction.
#[derive(Debug)]
pub struct Written {
    pub last: i64,
    pub epoch: Epoch,
    /// The producer whose transaction it belongs to, or ends.
    pub transaction: Option<i64>,
    pub marker: Option<ControlType>,
    pub records: Vec<Record>,
}

impl Written {
    pub fn of(batch: &Batch) -> Written {
        let header = batch.header();
        let mut written = Written {
            last: header.last_offset().0,
            epoch: header.leader_epoch(),
            transaction: header.is_transactional().then(|| header.producer_id()),
            marker: None,
            records: Vec::new(),
        };
        for record in batch.records(Limits::default()).flatten() {
            if header.is_control() {
                written.marker = record.key.and_then(|key| ControlType::of_key(&key));
            } else {
                written.records.push(Record {
                    offset: record.offset.0,
                    key: value_of(record.key.as_ref()).unwrap_or(u64::MAX),
                    value: value_of(record.value.as_ref()),
                });
            }
        }
        written
    }
}

#[derive(Debug, Default)]
pub struct History {
    pub batches: Vec<Rc<Written>>,
    /// The highest high watermark of this leader, or of an earlier one with the same records.
    pub committed: i64,
}

impl History {
    pub fn end(&self) -> i64 {
        self.batches.last().map_or(0, |batch| batch.last + 1)
    }

    /// The batches that end before `offset`.
    pub fn below(&self, offset: i64) -> &[Rc<Written>] {
        &self.batches[..self.batches.partition_point(|batch| batch.last < offset)]
    }

    pub fn prefix(&self, end: i64) -> History {
        History {
            batches: self.below(end).to_vec(),
            committed: self.committed.min(end),
        }
    }

    pub fn batch_at(&self, offset: i64) -> Option<&Written> {
        Some(self.batches.get(self.below(offset).len())?)
    }

    /// The offset itself, or the start of the batch that it would split.
    pub fn batch_boundary(&self, offset: i64) -> i64 {
        let first = self.batch_at(offset).and_then(|it| it.records.first());
        first.map_or(offset, |it| it.offset.min(offset))
    }

    /// The original of a batch.
    pub fn find(&self, batch: &Written) -> Option<&Written> {
        self.batch_at(batch.last)
            .filter(|it| it.last == batch.last && it.epoch == batch.epoch)
    }

    /// The first committed marker of a producer from `offset` on.
    pub fn marker_after(&self, producer: i64, offset: i64) -> Option<&Written> {
        let later = self.below(self.committed).get(self.below(offset).len()..)?;
        let is_marker = |it: &&Rc<Written>| it.marker.is_some() && it.transaction == Some(producer);
        Some(later.iter().find(is_marker)?)
    }

    /// How the batch's transaction has ended. A batch without a transaction counts as committed.
    pub fn outcome(&self, batch: &Written) -> Option<ControlType> {
        match batch.transaction {
            Some(producer) => self.marker_after(producer, batch.last)?.marker,
            None => Some(ControlType::Commit),
        }
    }

    /// The last record of each key for a `read_committed` consumer of these batches.
    pub fn table_of<'a>(&self, batches: impl Iterator<Item = &'a Written>) -> Table {
        let visible = batches.filter(|batch| self.outcome(batch) == Some(ControlType::Commit));
        let mut table = Table::new();
        table.extend(
            visible
                .flat_map(|batch| &batch.records)
                .map(|record| (record.key, *record)),
        );
        table
    }

    pub fn table(&self) -> Table {
        self.table_of(self.below(self.committed).iter().map(Rc::as_ref))
    }

    /// Whether a record is aborted or has a successor in `table`, which is that of this history.
    pub fn is_obsolete(&self, table: &Table, batch: &Written, record: &Record) -> bool {
        table
            .get(&record.key)
            .is_some_and(|last| last.offset > record.offset)
            || self.outcome(batch) == Some(ControlType::Abort)
    }

    /// Like [`History::is_obsolete`], if markers count before they are committed. A restarted replica treats them so.
    /// That is safe, because the coordinator writes a lost marker again, with the same decision.
    pub fn is_decided_obsolete(&self, batch: &Written, record: &Record) -> bool {
        let decided = History {
            batches: self.batches.clone(),
            committed: self.end(),
        };
        let table = decided.table_of(self.below(self.committed).iter().map(Rc::as_ref));
        decided.is_obsolete(&table, batch, record)
    }
}

pub type Table = BTreeMap<u64, Record>;
