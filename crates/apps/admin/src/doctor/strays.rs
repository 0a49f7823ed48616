//! Logs that brokers have set aside, because the metadata does not assign them.

use std::collections::BTreeSet;

use super::{Report, abbreviated, pluralize};
use crate::Snapshot;

const CHECK: &str = "stray logs";
/// A quorum reaches this epoch only through a recovery or a restore.
const RECOVERED_EPOCH_MIN: i32 = 10_000_000;

pub(super) fn check(snapshot: &Snapshot, report: &mut Report) {
    let mut count = 0;
    let mut locations = BTreeSet::new();
    for broker in snapshot.live_brokers() {
        for dir in broker
            .log_dirs
            .iter()
            .flatten()
            .filter(|dir| dir.strays > 0)
        {
            count += dir.strays;
            locations.insert(format!("{} on broker {}", dir.path, broker.id));
        }
    }
    if count == 0 {
        return;
    }
    let message = format!(
        "No topic claims {} named *-stray, in {}.",
        pluralize(count, "directory", "directories"),
        abbreviated(locations)
    );
    let remedy = "If the topic was deleted or reassigned while the broker was down, remove them. Otherwise, they may be \
                  the only copy of their records: follow \"Serve stray logs again\" in docs/operations/recover-quorum.md.";
    let quorum = snapshot.quorum.as_ref();
    if quorum.is_ok_and(|quorum| quorum.leader_epoch >= RECOVERED_EPOCH_MIN) {
        let cause = "The quorum was recovered, possibly from metadata that lacked their topics.";
        report.problem(CHECK, format!("{message} {cause}"), remedy);
    } else {
        report.advice(CHECK, message, remedy);
    }
}
