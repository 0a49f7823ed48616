//! Histories of client operations on partitioned logs, and a checker that finds anomalies in them.
//!
//! Every value is sent once, so a read identifies its writer. An [`Op`] is an atomic unit: a batch, a transaction, or a
//! poll. The checker is based on Jepsen's queue and log checkers and on Adya's cycle classes.

mod cycles;
mod logs;
mod report;
#[cfg(test)]
mod tests;
mod walk;

pub use report::{Anomaly, Kind, Report};

/// The outcome of an [`Op`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Acknowledged, or committed.
    Ok,
    /// It did not happen: refused, or aborted.
    Failed,
    /// The response was lost: the operation took effect entirely or not at all.
    Unknown,
}

/// One atomic operation of a client.
#[derive(Clone, Debug)]
pub struct Op {
    /// The client process. The operations of one process are sequential.
    pub process: u32,
    /// The invocation and completion times, on a clock shared by all processes.
    pub started_at: u64,
    pub ended_at: u64,
    pub outcome: Outcome,
    pub steps: Vec<Step>,
}

/// A part of an [`Op`], in the order in which they were done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// `offset` is taken from the response, if there was one.
    Send {
        partition: u32,
        value: u64,
        offset: Option<i64>,
    },
    /// Records that a poll gave, each an offset and a value.
    Poll {
        partition: u32,
        records: Vec<(i64, u64)>,
    },
    /// A seek: the next poll may continue at any offset.
    Seek { partition: u32 },
}

/// The assumptions under which a history is checked.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// After the last send, readers continued to the end of every partition.
    pub read_to_the_end: bool,
    /// Positions can change without a seek, as in a consumer group, so skips and rewinds between polls are allowed.
    pub moving_positions: bool,
}

/// Checks a history; the ops of each process are in their order.
pub fn check(ops: &[Op], rules: Rules) -> Report {
    let mut report = Report::of(ops);
    let logs = logs::Logs::of(ops);
    logs.check_offsets(&mut report);
    logs.check_outcomes(ops, rules, &mut report);
    walk::check_order(ops, &logs, rules, &mut report);
    cycles::check(ops, &logs, &mut report);
    report
}
