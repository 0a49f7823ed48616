//! Each partition's log as reconstructed from all clients, and the outcome of every value.

use std::collections::{BTreeMap, BTreeSet};

use super::{Kind, Op, Outcome, Report, Rules, Step};

/// The location of a value: a partition and an offset.
pub(super) type Location = (u32, i64);

/// A value that was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    /// Index of its op.
    pub op: usize,
    pub partition: u32,
    pub offset: Option<i64>,
}

#[derive(Debug, Default)]
pub(super) struct Logs {
    pub sent: BTreeMap<u64, Sent>,
    /// Places where some poll found a value.
    pub read: BTreeMap<Location, BTreeSet<u64>>,
    /// The locations reported by polls and send responses.
    known: BTreeMap<Location, BTreeSet<u64>>,
    locations: BTreeMap<u64, BTreeSet<Location>>,
}

impl Logs {
    pub fn of(ops: &[Op]) -> Logs {
        let mut logs = Logs::default();
        for (op, step) in steps(ops) {
            match step {
                Step::Send {
                    partition,
                    value,
                    offset,
                } => {
                    let sent = Sent {
                        op,
                        partition: *partition,
                        offset: *offset,
                    };
                    let before = logs.sent.insert(*value, sent);
                    assert!(before.is_none(), "the value {value} was sent twice");
                    if let Some(offset) = offset {
                        logs.add_location((*partition, *offset), *value);
                    }
                }
                Step::Poll { partition, records } => {
                    for (offset, value) in records {
                        let location = (*partition, *offset);
                        logs.read.entry(location).or_default().insert(*value);
                        logs.add_location(location, *value);
                    }
                }
                Step::Seek { .. } => {}
            }
        }
        logs
    }

    fn add_location(&mut self, location: Location, value: u64) {
        self.known.entry(location).or_default().insert(value);
        self.locations.entry(value).or_default().insert(location);
    }

    /// The values of a partition in the order of their offsets, as far as they are known.
    pub fn known_values(&self, partition: u32) -> impl Iterator<Item = (i64, u64)> {
        let locations = self.known.range((partition, 0)..=(partition, i64::MAX));
        locations.filter_map(|((_, offset), values)| Some((*offset, *values.first()?)))
    }

    pub fn partitions(&self) -> BTreeSet<u32> {
        self.known.keys().map(|(partition, _)| *partition).collect()
    }

    pub fn check_offsets(&self, report: &mut Report) {
        for ((partition, offset), values) in &self.known {
            if values.len() > 1 {
                let description = format!("{values:?} at offset {offset} of {partition}");
                report.add_anomaly(Kind::InconsistentOffsets, description);
            }
        }
        for (value, locations) in &self.locations {
            if locations.len() > 1 {
                report.add_anomaly(Kind::Duplicate, format!("{value} at {locations:?}"));
            }
        }
    }

    /// Checks the outcome of every sent value.
    pub fn check_outcomes(&self, ops: &[Op], rules: Rules, report: &mut Report) {
        let read: BTreeSet<u64> = self.read.values().flatten().copied().collect();
        let mut furthest = BTreeMap::new();
        for (partition, offset) in self.read.keys() {
            furthest.insert(*partition, *offset);
        }
        // By op: how many of its values were read.
        let mut parts: BTreeMap<usize, (usize, usize)> = BTreeMap::new();
        for (value, sent) in &self.sent {
            let outcome = ops[sent.op].outcome;
            let is_read = read.contains(value);
            let (sent_count, read_count) = parts.entry(sent.op).or_default();
            *sent_count += 1;
            *read_count += usize::from(is_read);
            let end = furthest.get(&sent.partition).copied().unwrap_or(-1);
            let is_passed = sent.offset.is_some_and(|offset| offset <= end);
            let description = || {
                let Sent {
                    op,
                    partition,
                    offset,
                } = sent;
                format!("{value} of op {op} in {partition} at {offset:?}, read up to {end}")
            };
            match (outcome, is_read) {
                (Outcome::Failed, true) => report.add_anomaly(Kind::G1a, description()),
                (Outcome::Ok, false) if is_passed => {
                    report.add_anomaly(Kind::LostWrite, description())
                }
                (Outcome::Ok, false) if rules.read_to_the_end => {
                    report.add_anomaly(Kind::Unseen, description());
                }
                _ => {}
            }
        }
        for (op, (sent, read)) in parts {
            let is_partial = read > 0 && read < sent;
            if is_partial && ops[op].outcome == Outcome::Unknown && rules.read_to_the_end {
                report.add_anomaly(Kind::Torn, format!("{read} of the {sent} of op {op}"));
            }
        }
    }
}

/// Every step with the index of its op.
pub(super) fn steps(ops: &[Op]) -> impl Iterator<Item = (usize, &Step)> {
    let indexed = ops.iter().enumerate();
    indexed.flat_map(|(index, op)| op.steps.iter().map(move |step| (index, step)))
}
