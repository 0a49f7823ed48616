//! Checks the copies of mirrors against their sources. It decides what is committed from the markers in the source's
//! log, and so does not depend on the aborted transactions that a fetch lists.

use std::collections::{BTreeMap, BTreeSet};

use milena_records::{Batch, ControlType, Limits};

use super::{Check, CommittedPartition, PartitionChecks, value_of, violation};
use crate::plan::{COPY_PREFIX, INPUT_TOPIC, RESULTS_TOPIC};

/// Values from this one on are written to a copy by an ordinary producer.
pub const FIRST_OWN_VALUE: u64 = 1 << 63;

/// The application's result for the input at this offset. Each attempt to write it has another value.
pub fn result_value(input: i64, attempt: u64) -> u64 {
    1 << 62 | attempt << 32 | input as u64
}

/// What a `read_committed` consumer reads from a partition, as values by offset.
#[derive(Debug, Default)]
pub struct VisibleRecords {
    decided: BTreeMap<i64, u64>,
    /// The records of open transactions, by producer id.
    undecided: BTreeMap<i64, Vec<(i64, u64)>>,
}

impl VisibleRecords {
    /// Takes each batch below the high watermark once, in order.
    pub(super) fn add_batch(&mut self, batch: &Batch) {
        let header = batch.header();
        let mut records = batch.records(Limits::default()).filter_map(Result::ok);
        if header.is_control() {
            let marker = records.next().and_then(|it| ControlType::of_key(&it.key?));
            let ended = self.undecided.remove(&header.producer_id());
            if marker == Some(ControlType::Commit) {
                self.decided.extend(ended.into_iter().flatten());
            }
            return;
        }
        let values = records.filter_map(|it| Some((it.offset.0, value_of(it.value.as_ref())?)));
        if header.is_transactional() {
            let open = self.undecided.entry(header.producer_id()).or_default();
            open.extend(values);
        } else {
            self.decided.extend(values);
        }
    }

    fn first_undecided(&self) -> Option<i64> {
        let firsts = self.undecided.values().filter_map(|open| open.first());
        firsts.map(|(offset, _)| *offset).min()
    }
}

impl CommittedPartition {
    pub fn is_copy(&self) -> bool {
        self.name.starts_with(COPY_PREFIX)
    }

    /// The offset of the first record that an ordinary producer has written to a copy.
    pub fn first_own_offset(&self) -> Option<i64> {
        let mut values = self.visible.decided.iter();
        let first = values.find(|(_, value)| **value >= FIRST_OWN_VALUE);
        first.map(|(offset, _)| *offset)
    }

    /// The offset of the first committed record at or after this one.
    pub fn first_record_from(&self, offset: i64) -> Option<i64> {
        self.visible
            .decided
            .range(offset..)
            .next()
            .map(|(offset, _)| *offset)
    }

    /// The offset up to which mirrors have written a copy.
    fn copied_end(&self) -> i64 {
        self.first_own_offset().unwrap_or(self.exposed)
    }
}

impl PartitionChecks {
    pub fn by_name(&self, name: &str) -> Option<&CommittedPartition> {
        self.partitions.values().find(|known| known.name == name)
    }

    /// The number of committed records that mirrors have copied.
    pub fn copied_records(&self) -> u64 {
        let values = self
            .copies()
            .flat_map(|(copy, _)| copy.visible.decided.values());
        values.filter(|value| **value < FIRST_OWN_VALUE).count() as u64
    }

    /// Each copy with its source.
    pub fn copies(&self) -> impl Iterator<Item = (&CommittedPartition, &CommittedPartition)> {
        let all = self.partitions.values();
        all.filter_map(|copy| Some((copy, self.by_name(copy.name.strip_prefix(COPY_PREFIX)?)?)))
    }

    /// Invariants 62 and 63. Committed records never change, so a violation lasts until the next call.
    pub fn check_copies(&self, may_be_promoted: bool) -> Check {
        self.copies().try_for_each(|(copy, source)| {
            copy_is_a_prefix(copy, source)?;
            promotion_separates_writers(copy, may_be_promoted)
        })
    }

    /// The application's first input at or after this offset.
    pub fn first_input_from(&self, offset: i64) -> Option<i64> {
        self.by_name(&format!("{INPUT_TOPIC}-0"))?
            .first_record_from(offset)
    }

    /// Invariant 65. An application that resumes in the target at this offset has the results of all earlier inputs there.
    pub fn check_no_input_is_skipped(&self, resumes_at: i64) -> Check {
        let first = |prefix: &str, topic: &str| self.by_name(&format!("{prefix}{topic}-0"));
        let end = first(COPY_PREFIX, INPUT_TOPIC).map_or(0, CommittedPartition::copied_end);
        if resumes_at > end {
            return violation(
                "no-input-is-skipped",
                format!("it resumes at {resumes_at}, and the copy ends at {end}"),
            );
        }
        let results = first(COPY_PREFIX, RESULTS_TOPIC)
            .into_iter()
            .flat_map(|it| it.visible.decided.values());
        let results = results.filter(|value| **value < FIRST_OWN_VALUE);
        let processed: BTreeSet<i64> = results.map(|value| i64::from(*value as u32)).collect();
        let mut inputs = first("", INPUT_TOPIC)
            .into_iter()
            .flat_map(|it| it.visible.decided.range(..resumes_at));
        match inputs.find(|(offset, _)| !processed.contains(offset)) {
            None => Ok(()),
            Some((offset, _)) => {
                let details = format!(
                    "it resumes at {resumes_at}, and the target has no result for input {offset}"
                );
                violation("no-input-is-skipped", details)
            }
        }
    }

    /// Invariant 65. `required` has the sources' end offsets. Invariant 62 bounds the first own offset from above, so
    /// it is exactly the end offset of a source that has not grown since.
    pub fn check_planned_promotion(&self, required: &BTreeMap<String, i64>) -> Check {
        for (copy, source) in self.copies() {
            let (end, expected) = (copy.copied_end(), required[&source.name]);
            if end < expected {
                let details = format!("{} is promoted at {end}, not at {expected}", copy.name);
                return violation("planned-promotion-is-complete", details);
            }
        }
        Ok(())
    }
}

fn copy_is_a_prefix(copy: &CommittedPartition, source: &CommittedPartition) -> Check {
    let end = copy.copied_end();
    let stable = source.visible.first_undecided().unwrap_or(source.exposed);
    if end > stable {
        let details = format!(
            "{} ends at {end}, its source is stable to {stable}",
            copy.name
        );
        return violation("copy-is-a-prefix", details);
    }
    let (copied, original) = (&copy.visible.decided, &source.visible.decided);
    let mut all = copied.range(..end).chain(original.range(..end));
    match all.find(|(offset, _)| copied.get(offset) != original.get(offset)) {
        None => Ok(()),
        Some((offset, _)) => {
            let (found, expected) = (copied.get(offset), original.get(offset));
            let details = format!("{} has {found:?} at {offset}, not {expected:?}", copy.name);
            violation("copy-is-a-prefix", details)
        }
    }
}

fn promotion_separates_writers(copy: &CommittedPartition, may_be_promoted: bool) -> Check {
    let Some(first) = copy.first_own_offset() else {
        return Ok(());
    };
    if !may_be_promoted {
        let details = format!("{} accepted a producer's record at {first}", copy.name);
        return violation("copy-is-read-only", details);
    }
    let is_own = |offset: &i64| copy.visible.decided.get(offset) >= Some(&FIRST_OWN_VALUE);
    match (first..copy.exposed).find(|offset| !is_own(offset)) {
        None => Ok(()),
        Some(offset) => {
            let details = format!(
                "{} is writable from {first}, but {offset} was copied",
                copy.name
            );
            violation("promotion-is-final", details)
        }
    }
}
