//! Backups that are old or incomplete, and a second cluster that writes to the same store.

use super::{Report, abbreviated};
use crate::Snapshot;
use crate::snapshot::Broker;

const CHECK: &str = "backups";
const INTERVAL: &str = "remote.storage.backup.interval.ms";
/// The parts of a backup are written independently, so a complete one can be two intervals old.
const INTERVALS_MAX: u64 = 3;
/// Allows for the time that a backup takes.
const MARGIN_MS: u64 = 30_000;

pub(super) fn check(snapshot: &Snapshot, report: &mut Report) {
    let mut second_writers = snapshot
        .live_brokers()
        .flat_map(|it| &it.backup.second_writer);
    if let Some(found) = second_writers.next() {
        report.problem(
            CHECK,
            format!("Remote storage has a second writer: {found}. Nothing is deleted from the store."),
            "Stop the cluster that is not meant to run, and follow \"Two clusters write to one store\" in \
             docs/operations/backup.md. Start every copy with remote.storage.read.only=true.",
        );
    }
    let writers = Vec::from_iter(
        snapshot
            .live_brokers()
            .filter(|it| interval_ms(it).is_some()),
    );
    let Some(longest) = writers.iter().filter_map(|it| interval_ms(it)).max() else {
        return;
    };
    let mut others = Vec::from_iter(snapshot.live_brokers());
    others.retain(|it| it.configs.is_ok() && interval_ms(it).is_none());
    if !others.is_empty() {
        let ids = abbreviated(others.iter().map(|broker| broker.id));
        return report.problem(
            CHECK,
            format!("Broker {ids} writes no backups although others do, so the backups can lack its partitions and the metadata."),
            format!("Set {INTERVAL} on every broker, or as a cluster-wide dynamic config. All brokers must run Milena."),
        );
    }
    if let backlog @ 1.. = writers.iter().map(|it| it.backup.backlog).sum::<i64>() {
        report.advice(
            CHECK,
            format!("A backup is still copying {backlog} offsets, which a restore would lack."),
            "Wait until that number reaches 0. remote.log.manager.copy.max.bytes.per.second limits the rate, and \
             remote.storage.backup.exclude.pattern leaves topics out.",
        );
    }
    match writers.iter().filter_map(|it| it.backup.age_ms).min() {
        Some(age_ms)
            if age_ms
                > longest
                    .saturating_mul(INTERVALS_MAX)
                    .saturating_add(MARGIN_MS) =>
        {
            report.problem(
                CHECK,
                format!(
                    "There has been no complete backup for {} s, although one is due every {} s.",
                    age_ms / 1000,
                    longest.div_ceil(1000)
                ),
                "Check the logs of the brokers. A backup is complete when the broker with the lowest id has written the \
                 metadata, and every partition leader its part.",
            );
        }
        Some(_) => {}
        None => report.not_checked(CHECK, "no broker has reported the age of the last backup"),
    }
}

/// `None` unless the broker is known to write backups.
fn interval_ms(broker: &Broker) -> Option<u64> {
    let configs = broker.configs.as_ref().ok()?;
    let interval = configs.number(INTERVAL)?.try_into().ok();
    interval.filter(|_| configs.boolean("remote.storage.read.only") != Some(true))
}
