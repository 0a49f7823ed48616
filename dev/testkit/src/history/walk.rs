//! Checks the order of each process's sends and polls, and measures its lag.

use std::collections::BTreeMap;

use super::logs::Logs;
use super::{Kind, Op, Outcome, Report, Rules, Step};

/// Where one process is in one partition; `op` is the one that brought it there.
#[derive(Clone, Copy)]
struct Position {
    offset: i64,
    op: usize,
}

#[derive(Default)]
struct Process {
    sent: BTreeMap<u32, Position>,
    polled: BTreeMap<u32, Position>,
    /// The highest offset that it has had, also before it was set back.
    furthest: BTreeMap<u32, i64>,
}

pub(super) fn check_order(ops: &[Op], logs: &Logs, rules: Rules, report: &mut Report) {
    let mut processes: BTreeMap<u32, Process> = BTreeMap::new();
    let acknowledged = Acknowledged::of(ops, logs);
    for (index, op) in ops.iter().enumerate() {
        let process = processes.entry(op.process).or_default();
        for step in &op.steps {
            match step {
                Step::Send {
                    partition, offset, ..
                } => {
                    if let Some(offset) = *offset {
                        let at = Position { offset, op: index };
                        check_send(process, *partition, at, report);
                    }
                }
                Step::Poll { partition, records } => {
                    check_precommitted(ops, logs, index, records, report);
                    for (offset, _) in records {
                        let at = Position {
                            offset: *offset,
                            op: index,
                        };
                        check_poll(process, logs, *partition, at, rules, report);
                    }
                    let furthest = process.furthest.entry(*partition).or_insert(-1);
                    let last = records.last().map_or(-1, |(offset, _)| *offset);
                    *furthest = last.max(*furthest);
                    let lag = acknowledged.lag(*partition, *furthest, op.started_at);
                    report.worst_realtime_lag = report.worst_realtime_lag.max(lag);
                }
                Step::Seek { partition } => drop(process.polled.remove(partition)),
            }
        }
    }
}

fn check_send(process: &mut Process, partition: u32, at: Position, report: &mut Report) {
    let Some(before) = process.sent.insert(partition, at) else {
        return;
    };
    if before.offset < at.offset {
        return;
    }
    let kind = if before.op == at.op {
        Kind::InternalNonmonotonicSend
    } else {
        Kind::NonmonotonicSend
    };
    report.add_anomaly(kind, describe_order(partition, before, at));
}

fn check_poll(
    process: &mut Process,
    logs: &Logs,
    partition: u32,
    at: Position,
    rules: Rules,
    report: &mut Report,
) {
    let Some(before) = process.polled.insert(partition, at) else {
        return;
    };
    let is_internal = before.op == at.op;
    if rules.moving_positions && !is_internal {
        return;
    }
    if at.offset <= before.offset {
        let kind = if is_internal {
            Kind::InternalNonmonotonicPoll
        } else {
            Kind::NonmonotonicPoll
        };
        return report.add_anomaly(kind, describe_order(partition, before, at));
    }
    let between = (partition, before.offset + 1)..(partition, at.offset);
    if let Some(((_, skipped), _)) = logs.read.range(between).next() {
        let kind = if is_internal {
            Kind::InternalPollSkip
        } else {
            Kind::PollSkip
        };
        let description = describe_order(partition, before, at);
        report.add_anomaly(kind, format!("{description}: {skipped} is left out"));
    }
}

fn describe_order(partition: u32, before: Position, at: Position) -> String {
    format!(
        "{partition}: {} (op {}) after {} (op {})",
        at.offset, at.op, before.offset, before.op
    )
}

fn check_precommitted(
    ops: &[Op],
    logs: &Logs,
    index: usize,
    records: &[(i64, u64)],
    report: &mut Report,
) {
    for (offset, value) in records {
        let is_own_write = logs.sent.get(value).is_some_and(|sent| sent.op == index);
        if is_own_write {
            let process = ops[index].process;
            let description = format!("{value} at {offset} by op {index} of process {process}");
            report.add_anomaly(Kind::PrecommittedRead, description);
        }
    }
}

/// For every acknowledged location, the earliest time at which it or a later one was acknowledged.
struct Acknowledged(BTreeMap<(u32, i64), u64>);

impl Acknowledged {
    fn of(ops: &[Op], logs: &Logs) -> Acknowledged {
        let mut first: BTreeMap<(u32, i64), u64> = BTreeMap::new();
        for sent in logs.sent.values() {
            let op = &ops[sent.op];
            if let (Some(offset), Outcome::Ok) = (sent.offset, op.outcome) {
                first.insert((sent.partition, offset), op.ended_at);
            }
        }
        let mut earliest: Option<(u32, u64)> = None;
        for ((partition, _), ended) in first.iter_mut().rev() {
            let later = earliest.filter(|(later_partition, _)| later_partition == partition);
            *ended = later.map_or(*ended, |(_, later)| later.min(*ended));
            earliest = Some((*partition, *ended));
        }
        Acknowledged(first)
    }

    /// How long ago, at `now`, the first record beyond `position` was acknowledged.
    fn lag(&self, partition: u32, position: i64, now: u64) -> u64 {
        let beyond = (partition, position + 1)..=(partition, i64::MAX);
        let first = self.0.range(beyond).next();
        first.map_or(0, |(_, ended)| now.saturating_sub(*ended))
    }
}
