//! Compares what a transactional producer was told with the markers in the mixed topics.

use milena_base::TopicIdPartition;
use milena_records::ControlType;
use milena_testkit::history::Outcome;

use super::{MixedChecks, has_records, key_and_value};
use crate::partition_checks::{Check, violation};

#[derive(Debug)]
pub struct SentTransaction {
    /// The partition and the records of each batch.
    pub writes: Vec<(TopicIdPartition, Vec<u64>)>,
    /// `Failed` until its commit is requested, and `Unknown` until that is acknowledged.
    pub outcome: Outcome,
}

impl MixedChecks {
    /// \[85\]: a transaction's batches are committed once each, or not at all, as its producer was told.
    pub fn check_transaction(&self, sent: &SentTransaction) -> Check {
        let counts = sent
            .writes
            .iter()
            .filter_map(|(id, records)| self.committed_copies(*id, records));
        let counts = Vec::from_iter(counts);
        let is_committed = counts.iter().all(|count| *count == 1);
        let is_aborted = counts.iter().all(|count| *count == 0);
        let is_as_told = match sent.outcome {
            Outcome::Ok => is_committed,
            Outcome::Failed => is_aborted,
            Outcome::Unknown => is_committed || is_aborted,
        };
        if is_as_told {
            return Ok(());
        }
        violation(
            "transactions-are-atomic",
            format!("{sent:?} is committed {counts:?} times"),
        )
    }

    /// Returns `None` if the batch has no value that identifies it, if its partition may have lost it, or if its
    /// marker is still due. The check of convergence reports a transaction that hangs.
    fn committed_copies(&self, id: TopicIdPartition, records: &[u64]) -> Option<usize> {
        records.iter().find_map(|it| key_and_value(*it).1)?;
        let partition = self.partitions.get(&id).filter(|it| !it.has_lost_records)?;
        let history = &partition.terms.last_key_value()?.1.history;
        let copies = history
            .batches
            .iter()
            .filter(|batch| batch.transaction.is_some() && has_records(batch, records));
        copies
            .map(|batch| Some(usize::from(history.outcome(batch)? == ControlType::Commit)))
            .sum()
    }
}
