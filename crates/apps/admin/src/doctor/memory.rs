//! A broker's memory: its use of the budget, the clients that wait for it or are refused, and the metrics of very many
//! groups.

use milena_base::{counted, one_line};

use super::Report;
use crate::Snapshot;
use crate::snapshot::Broker;

const CHECK: &str = "memory";

/// A third of the clients' default request timeout.
const PROBLEM_WAIT_MS: i64 = 10_000;
const WAIT_REMEDY: &str = "Check for slow disks, busy cores and clients that send slowly. Otherwise, give the broker \
                           more memory, or raise queued.max.request.bytes. Its log names the pool.";

/// A client that one of these refuses reads nothing. The other pools delay a client, or omit something optional.
const BLOCKING_POOLS: [&str; 5] = [
    "classic_members",
    "group_members",
    "regex_subscriptions",
    "streams_tasks",
    "share_sessions",
];
const REFUSAL_REMEDY: &str = "Give the broker more memory, because the pool is a part of its budget, or stop the \
                              application that fills the pool. `milena clients` lists the busiest ones.";

const PROBLEM_BUDGET_PERCENT: i64 = 90;
const BUDGET_REMEDY: &str = "Give the broker more memory, because a restart frees none of these. If a count keeps \
                             growing, fix the application that creates them. Then delete unused groups and schemas, \
                             or lower offsets.retention.minutes, transactional.id.expiration.ms or \
                             producer.id.expiration.ms. The broker's log names the largest holder.";

/// The series of a group that reads one topic, besides those of its offsets.
const SERIES_PER_GROUP: i64 = 7;
const SERIES_PER_OFFSET: i64 = 3;
/// So many series make a page of about 10 MB.
const GROUP_SERIES_MAX: i64 = 100_000;
const SERIES_REMEDY: &str = "Delete the unused groups. Otherwise, set metrics.exclude=kafka_consumergroup_* and \
                             restart the broker, which also disables the alerts on consumer lag.";

/// Memory is reported with the log directories, so `disks` names the brokers that could not be checked.
pub(super) fn check(snapshot: &Snapshot, report: &mut Report) {
    for broker in snapshot.live_brokers() {
        check_budget(broker, report);
        check_waits(broker, report);
        check_refusals(broker, report);
        check_group_series(broker, report);
    }
}

fn check_budget(broker: &Broker, report: &mut Report) {
    let memory = &broker.memory;
    if !memory.is_near_budget {
        return;
    }

    let message = format!(
        "Broker {} uses {} MiB of its memory budget of {} MiB. It holds {} with {}, {}, {} and {}.",
        broker.id,
        memory.resident_bytes >> 20,
        memory.budget_bytes >> 20,
        counted(memory.groups as usize, "group"),
        counted(memory.offsets as usize, "offset"),
        counted(memory.transactional_ids as usize, "transactional id"),
        counted(memory.producer_ids as usize, "producer id"),
        counted(memory.schemas as usize, "schema"),
    );
    if memory.resident_bytes >= memory.budget_bytes / 100 * PROBLEM_BUDGET_PERCENT {
        report.problem(CHECK, message, BUDGET_REMEDY);
    } else {
        report.advice(CHECK, message, BUDGET_REMEDY);
    }
}

fn check_waits(broker: &Broker, report: &mut Report) {
    if broker.memory_wait_ms <= 0 {
        return;
    }

    let id = broker.id;
    let seconds = broker.memory_wait_ms / 1000;
    let message = format!(
        "Large requests to broker {id} have recently waited for memory, for up to {seconds} s."
    );
    if broker.memory_wait_ms >= PROBLEM_WAIT_MS {
        report.problem(CHECK, message, WAIT_REMEDY);
    } else {
        report.advice(CHECK, message, WAIT_REMEDY);
    }
}

fn check_refusals(broker: &Broker, report: &mut Report) {
    for pool in &broker.refusing_pools {
        let mut message = format!(
            "Broker {} has recently refused {}, because its memory pool {} held {} of {} MiB.",
            broker.id,
            counted(pool.refusals as usize, "request"),
            one_line(&pool.name),
            pool.used_bytes >> 20,
            pool.limit_bytes >> 20,
        );
        if let Some(holder) = &pool.largest_holder {
            let kib = pool.largest_holder_bytes >> 10;
            message += &format!(
                " Its largest holder was the {} '{}' with {kib} KiB.",
                one_line(&pool.holder_kind),
                one_line(holder)
            );
        }
        if BLOCKING_POOLS.contains(&pool.name.as_str()) {
            report.problem(CHECK, message, REFUSAL_REMEDY);
        } else {
            report.advice(CHECK, message, REFUSAL_REMEDY);
        }
    }
}

fn check_group_series(broker: &Broker, report: &mut Report) {
    let memory = &broker.memory;
    let series = memory.groups * SERIES_PER_GROUP + memory.offsets * SERIES_PER_OFFSET;
    if memory.exports_groups && series > GROUP_SERIES_MAX {
        let id = broker.id;
        let groups = counted(memory.groups as usize, "group");
        let message =
            format!("The metrics of broker {id} have about {series} series for {groups}.");
        report.advice(CHECK, message, SERIES_REMEDY);
    }
}
