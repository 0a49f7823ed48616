//! The checks that only the doctor runs, one per file. They need more than a snapshot: a properties file, the local
//! machine, or a probe of each broker. The others are in [`milena_admin::doctor`].

pub mod addresses;
pub mod certificates;
mod changed_defaults;
mod clocks;
mod disks;
mod files;
mod groups;
pub mod long_transactions;
pub mod overridden;
pub mod ports;
pub mod properties;
pub mod quorums;
mod rebalances;
pub mod remote_storage;
pub mod services;
pub mod shared_cluster;
mod stored_configs;
pub mod stored_metadata;
pub mod stuck_transactions;
mod timestamps;
pub mod transactions;
mod undo;

use std::collections::BTreeMap;

use milena_admin::doctor::{self, CommandLine, Report, abbreviated};
use milena_base::BrokerId;

use super::cluster::Cluster;
use super::probe::Partial;

/// Runs all checks of a running cluster.
pub fn check_cluster(cluster: &Cluster, command: CommandLine<'_>, report: &mut Report) {
    doctor::check(&cluster.snapshot, command, report);
    quorums::check(cluster, report);
    addresses::check(cluster, report);
    clocks::check(cluster, report);
    disks::check(cluster, report);
    certificates::check(cluster, report);
    transactions::check(cluster, command, report);
    long_transactions::check(cluster, command, report);
    stuck_transactions::check(cluster, command, report);
    undo::check(cluster, report);
    timestamps::check(cluster, report);
    cluster.unread_deletions.report(report);
    files::check(cluster, report);
    groups::check(cluster, report);
    groups::check_late(cluster, command, report);
    rebalances::check(cluster, report);
    overridden::check(cluster, command, report);
    properties::check_ineffective_dynamic_configs(cluster, command, report);
    shared_cluster::check(cluster, command, report);
    services::check(cluster, report);
    report_missing_metrics(cluster, report);
}

/// Some checks need Milena's metrics endpoint, which Apache Kafka does not have.
fn report_missing_metrics(cluster: &Cluster, report: &mut Report) {
    let mut by_reason: BTreeMap<&str, Vec<BrokerId>> = BTreeMap::new();
    for (id, probe) in &cluster.probes {
        if let Err(reason) = &probe.metrics {
            by_reason.entry(reason).or_default().push(*id);
        }
    }
    for (reason, brokers) in by_reason {
        let brokers = abbreviated(brokers);
        report.not_checked(
            "metrics",
            format!("clock, open files, disk growth and rebalances of broker {brokers}: {reason}"),
        );
    }
}

/// Returns the results that succeeded, and reports the others as not checked.
fn successes<'a, T>(
    subject: &'static str,
    results: &'a Partial<T>,
    report: &mut Report,
) -> Vec<&'a T> {
    let errors = results
        .iter()
        .flatten()
        .filter_map(|result| result.as_ref().err());
    for reason in errors.chain(results.as_ref().err()) {
        report.not_checked(subject, reason);
    }
    results.iter().flatten().flatten().collect()
}

/// The messages of a check's findings.
#[cfg(test)]
fn messages(check: fn(&Cluster, &mut Report), cluster: &Cluster) -> Vec<String> {
    let mut report = Report::default();
    check(cluster, &mut report);
    report
        .findings
        .into_iter()
        .map(|finding| finding.message)
        .collect()
}
