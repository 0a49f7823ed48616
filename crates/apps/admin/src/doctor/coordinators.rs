//! Partitions of internal topics that their coordinator cannot load.

use super::Report;
use crate::Snapshot;

/// They are reported with the log directories, so `disks` names the brokers that could not be checked.
pub(super) fn check(snapshot: &Snapshot, report: &mut Report) {
    for (broker, _, replica) in snapshot.stored_replicas() {
        let Some(failure) = &replica.load_failure else {
            continue;
        };
        report.problem(
            "coordinators",
            format!(
                "Broker {broker} cannot load {}, whose clients have no coordinator while that broker leads it: {}.",
                replica.partition, failure.cause
            ),
            &failure.remedy,
        );
    }
}
