//! Large requests that wait for a broker's memory.

use super::Report;
use crate::Snapshot;

/// A third of the clients' default request timeout.
const PROBLEM_WAIT_MS: i64 = 10_000;
const REMEDY: &str = "Check for slow disks, busy cores and clients that send slowly. Otherwise, give the broker more \
                      memory, or raise queued.max.request.bytes. Its log names the pool.";

/// Waits are reported with the log directories, so `disks` names the brokers that could not be checked.
pub(super) fn check(snapshot: &Snapshot, report: &mut Report) {
    for broker in snapshot.live_brokers().filter(|it| it.memory_wait_ms > 0) {
        let id = broker.id;
        let seconds = broker.memory_wait_ms / 1000;
        let message = format!(
            "Large requests to broker {id} have recently waited for memory, for up to {seconds} s."
        );
        if broker.memory_wait_ms >= PROBLEM_WAIT_MS {
            report.problem("memory", message, REMEDY);
        } else {
            report.advice("memory", message, REMEDY);
        }
    }
}
