//! The checker's findings.

use std::collections::BTreeMap;
use std::fmt;

use super::{Op, Outcome, Step};

/// The kinds of anomalies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Two values at one offset of one partition.
    InconsistentOffsets,
    /// One value at two places.
    Duplicate,
    /// Acknowledged, but skipped by all readers.
    LostWrite,
    /// Acknowledged, and not read though readers went on to the end.
    Unseen,
    /// Read, although its operation failed.
    G1a,
    /// Read by the transaction that sent it.
    PrecommittedRead,
    /// A part of an op was read, and another part never.
    Torn,
    /// A reader skipped records that others read.
    PollSkip,
    /// A reader went back.
    NonmonotonicPoll,
    /// The same anomalies within one operation.
    InternalPollSkip,
    InternalNonmonotonicPoll,
    /// A later send of one process got a lower offset.
    NonmonotonicSend,
    InternalNonmonotonicSend,
    /// Ops that have each read what the other wrote.
    G1c,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::InconsistentOffsets => "inconsistent-offsets",
            Kind::Duplicate => "duplicate",
            Kind::LostWrite => "lost-write",
            Kind::Unseen => "unseen",
            Kind::G1a => "G1a",
            Kind::PrecommittedRead => "precommitted-read",
            Kind::Torn => "torn",
            Kind::PollSkip => "poll-skip",
            Kind::NonmonotonicPoll => "nonmonotonic-poll",
            Kind::InternalPollSkip => "int-poll-skip",
            Kind::InternalNonmonotonicPoll => "int-nonmonotonic-poll",
            Kind::NonmonotonicSend => "nonmonotonic-send",
            Kind::InternalNonmonotonicSend => "int-nonmonotonic-send",
            Kind::G1c => "G1c",
        })
    }
}

/// An anomaly and its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Anomaly {
    pub kind: Kind,
    pub description: String,
}

/// See [`super::check`].
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub anomalies: Vec<Anomaly>,
    /// Cycles that Kafka allows, by kind: G0, since writes are not isolated, and G-single and G2, since a poll of several
    /// partitions is no snapshot.
    pub allowed: BTreeMap<&'static str, u64>,
    pub ops: u64,
    pub ok: u64,
    pub failed: u64,
    pub unknown: u64,
    pub sent: u64,
    pub polled: u64,
    /// The greatest age, in clock units, of a record that was acknowledged before a poll but not yet returned by it.
    pub worst_realtime_lag: u64,
}

impl Report {
    pub(super) fn of(ops: &[Op]) -> Report {
        let mut report = Report {
            ops: ops.len() as u64,
            ..Report::default()
        };
        for op in ops {
            match op.outcome {
                Outcome::Ok => report.ok += 1,
                Outcome::Failed => report.failed += 1,
                Outcome::Unknown => report.unknown += 1,
            }
            for step in &op.steps {
                match step {
                    Step::Send { .. } => report.sent += 1,
                    Step::Poll { records, .. } => report.polled += records.len() as u64,
                    Step::Seek { .. } => {}
                }
            }
        }
        report
    }

    pub(super) fn add_anomaly(&mut self, kind: Kind, description: impl Into<String>) {
        let description = description.into();
        self.anomalies.push(Anomaly { kind, description });
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} ops ({} ok, {} failed, {} unknown), {} sends, {} records polled, worst lag {}, allowed {:?}, {} anomalies",
            self.ops,
            self.ok,
            self.failed,
            self.unknown,
            self.sent,
            self.polled,
            self.worst_realtime_lag,
            self.allowed,
            self.anomalies.len()
        )?;
        for Anomaly { kind, description } in self.anomalies.iter().take(20) {
            write!(f, "\n  {kind}: {description}")?;
        }
        Ok(())
    }
}
