//! Threads of a broker that have work, but make no progress.

use super::Report;
use crate::Snapshot;

/// They are reported with the log directories, so `disks` names the brokers that could not be checked.
pub(super) fn check(snapshot: &Snapshot, report: &mut Report) {
    for broker in snapshot.live_brokers() {
        if let Some(stuck) = &broker.stuck_threads {
            report.problem(
                "threads",
                format!("Broker {} has threads that make no progress ({stuck}).", broker.id),
                "Check its disks, and whether it is recovering logs. Otherwise, run `kill -3` on its process, which \
                 logs what each thread is doing, and restart it.",
            );
        }
    }
}
