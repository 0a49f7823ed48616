//! A broker's open files and connections. At its limit, it refuses clients.

use milena_admin::health::Report;

use crate::commands::doctor::cluster::Cluster;
use crate::commands::doctor::metrics::{OPEN_FILES, OPEN_FILES_MAX};

const USED_FRACTION_MAX: f64 = 0.8;

pub fn check(cluster: &Cluster, report: &mut Report) {
    for (id, metrics) in cluster.metrics() {
        match metrics.value(OPEN_FILES).zip(metrics.value(OPEN_FILES_MAX)) {
            Some((open, max)) if open > USED_FRACTION_MAX * max => report.problem(
                "files",
                format!("Broker {id} uses {open} of {max} file descriptors and will soon refuse new clients."),
                "Raise its limit (LimitNOFILE in systemd, ulimits.nofile in Compose), or look for clients that leak \
                 connections.",
            ),
            Some(_) => {}
            None => report.not_checked("files", format!("the metrics of broker {id} omit {OPEN_FILES}")),
        }
    }
}
