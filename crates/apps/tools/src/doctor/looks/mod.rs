//! The things that the doctor looks at, one in each file.

pub mod addresses;
pub mod certificates;
pub mod clocks;
pub mod disks;
pub mod files;
pub mod groups;
pub mod ports;
pub mod properties;
pub mod quorum;
pub mod reassignments;
pub mod replication;
pub mod timestamps;
pub mod transactions;

use std::collections::BTreeMap;

use super::cluster::Cluster;
use super::report::{Report, some};

/// Looks at everything that a cluster has told.
pub fn at_cluster(cluster: &Cluster, report: &mut Report) {
    addresses::look(cluster, report);
    quorum::look(cluster, report);
    clocks::look(cluster, report);
    replication::look(cluster, report);
    reassignments::look(cluster, report);
    disks::look(cluster, report);
    certificates::look(cluster, report);
    transactions::look(cluster, report);
    timestamps::look(cluster, report);
    files::look(cluster, report);
    groups::look(cluster, report);
    properties::overruled(cluster, report);
    without_metrics(cluster, report);
}

/// Some things only metrics tell, which Apache Kafka does not show in this form.
fn without_metrics(cluster: &Cluster, report: &mut Report) {
    let mut by_reason: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for (id, why) in cluster.told(|told| told.metrics.as_ref().err().cloned()) {
        if let Some(why) = why {
            by_reason.entry(why).or_default().push(id);
        }
    }
    for (why, brokers) in by_reason {
        let whose = some(&brokers);
        report.unseen(
            "metrics",
            format!("clocks, open files, rates of disks and rebalances of broker {whose}: {why}"),
        );
    }
}

/// What a look finds, for its test.
#[cfg(test)]
fn said(look: fn(&Cluster, &mut Report), cluster: &Cluster) -> Vec<String> {
    let mut report = Report::default();
    look(cluster, &mut report);
    let findings = report.findings.into_iter();
    findings.map(|finding| finding.says).collect()
}
