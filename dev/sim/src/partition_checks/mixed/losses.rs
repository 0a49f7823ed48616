//! Finds what a partition has lost by the end of a run. It reads the files, because a broker refuses damaged batches.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::Epoch;
use milena_broker::storage::Hosted;
use milena_records::{Batch, batches};

use super::TopicRules;
use super::history::Written;
use super::partition::MixedPartition;
use crate::node::Node;

#[derive(Debug, Default)]
pub struct Losses {
    /// Committed records that no replica has intact, although neither compaction nor retention may remove them.
    records: BTreeSet<(i64, Epoch)>,
    /// Keys whose last intact record is an outdated value on an in-sync replica.
    outdated_keys: BTreeSet<u64>,
    /// Keys whose last record was in a damaged segment, and is not intact on an in-sync replica.
    damaged_keys: BTreeSet<u64>,
}

impl Losses {
    /// A repair can restore an old value whose successor stays damaged. That key is lost in both runs.
    pub fn is_subset(&self, other: &Losses) -> bool {
        let is_lost = |key| other.outdated_keys.contains(key) || other.damaged_keys.contains(key);
        self.records.is_subset(&other.records) && self.outdated_keys.iter().all(is_lost)
    }
}

/// The intact batches of one replica.
pub struct IntactLog {
    start: i64,
    is_in_sync: bool,
    batches: Vec<Written>,
}

impl IntactLog {
    pub fn read(hosted: &Hosted, node: &Node, is_in_sync: bool) -> IntactLog {
        let files = node.disk.files(&node.folder_of(hosted)).into_iter();
        let segments = files.filter(|(name, _)| name.ends_with(".log"));
        let stored = segments.flat_map(|(_, bytes)| batches(bytes.into()).map_while(Result::ok));
        let intact = stored.filter(|batch: &Batch| batch.check_crc().is_ok());
        IntactLog {
            start: hosted.partition.reader().local_start().0,
            is_in_sync,
            batches: intact.map(|batch| Written::of(&batch)).collect(),
        }
    }
}

impl MixedPartition {
    pub(super) fn losses(&self, logs: &[IntactLog], rules: &TopicRules) -> Losses {
        let start = logs.iter().map(|log| log.start).max().unwrap_or(0);
        let mut lost = self
            .required_records(rules)
            .split_off(&(start, Epoch::NONE));
        for batch in logs.iter().flat_map(|log| &log.batches) {
            for record in &batch.records {
                lost.remove(&(record.offset, batch.epoch));
            }
        }

        let in_sync = || logs.iter().filter(|log| log.is_in_sync);
        Losses {
            records: lost,
            outdated_keys: in_sync().flat_map(|log| self.outdated_keys(log)).collect(),
            damaged_keys: in_sync().flat_map(|log| self.damaged_keys(log)).collect(),
        }
    }

    /// The offsets and epochs of the records that any leader has committed, unless compaction may remove them.
    fn required_records(&self, rules: &TopicRules) -> BTreeSet<(i64, Epoch)> {
        let mut is_required = BTreeMap::new();
        for history in self.terms.values().map(|term| &term.history) {
            let table = history.table();
            for batch in history.below(history.committed) {
                for record in &batch.records {
                    let is_removable =
                        record.value.is_none() || history.is_obsolete(&table, batch, record);
                    *is_required
                        .entry((record.offset, batch.epoch))
                        .or_insert(true) &= !(rules.compacts && is_removable);
                }
            }
        }
        is_required.retain(|_, is_required| *is_required);
        is_required.into_keys().collect()
    }

    fn damaged_keys(&self, log: &IntactLog) -> BTreeSet<u64> {
        let Some((_, term)) = self.terms.last_key_value() else {
            return BTreeSet::new();
        };
        let found = term.history.table_of(log.batches.iter());
        let current = term.history.table().into_values();
        current
            .filter(|it| it.offset >= log.start && found.get(&it.key) != Some(it))
            .filter(|it| self.damaged_offsets.contains(&it.offset))
            .map(|it| it.key)
            .collect()
    }

    fn outdated_keys(&self, log: &IntactLog) -> BTreeSet<u64> {
        let Some((_, term)) = self.terms.last_key_value() else {
            return BTreeSet::new();
        };
        let table = term.history.table();
        let found = term.history.table_of(log.batches.iter()).into_values();
        found
            .filter(|it| it.value.is_some() && it.offset >= log.start)
            .filter(|it| {
                table
                    .get(&it.key)
                    .is_some_and(|last| last.offset > it.offset)
            })
            .map(|it| it.key)
            .collect()
    }
}
