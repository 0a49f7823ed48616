//! Brokers that cannot write their audit log.

use super::Report;
use crate::Snapshot;

/// The error is reported with the log directories, so `disks` names the brokers that could not be checked.
pub(super) fn check(snapshot: &Snapshot, report: &mut Report) {
    for broker in snapshot.live_brokers() {
        if let Some(error) = &broker.audit_log_error {
            report.problem(
                "audit log",
                format!("Broker {} cannot write its audit log, so events are lost: {error}.", broker.id),
                "Let the node's user write to the file of audit.log.path and to its directory, and check the free \
                 space. No restart is needed.",
            );
        }
    }
}
