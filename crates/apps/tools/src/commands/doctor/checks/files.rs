//! A broker's open files and connections. At its limit, it refuses clients, and well before that, it keeps closing and
//! reopening the files of its logs.

use milena_admin::doctor::Report;

use crate::commands::doctor::cluster::Cluster;
use crate::commands::doctor::metrics::{OPEN_FILES, OPEN_FILES_MAX, REPLICAS};

const USED_FRACTION_MAX: f64 = 0.8;
/// A replica in use has up to three open files, and logs get about two thirds of the limit.
const FILES_PER_REPLICA: f64 = 5.0;
const RAISE: &str = "LimitNOFILE in systemd, ulimits.nofile in Compose";

pub fn check(cluster: &Cluster, report: &mut Report) {
    for (id, metrics) in cluster.metrics() {
        let replicas = metrics.value(REPLICAS).unwrap_or(0.0);
        let needed = FILES_PER_REPLICA * replicas;
        match metrics.value(OPEN_FILES).zip(metrics.value(OPEN_FILES_MAX)) {
            Some((open, max)) if open > USED_FRACTION_MAX * max => report.problem(
                "files",
                format!("Broker {id} uses {open} of {max} file descriptors and will soon refuse new clients."),
                format!("Raise its limit ({RAISE}), or look for clients that leak connections."),
            ),
            Some((_, max)) if max < needed => report.advice(
                "files",
                format!(
                    "Broker {id} may open {max} files for {replicas} replicas. If most are in use, it must sync and \
                     reopen their files, which slows down writes."
                ),
                format!("Raise its limit ({RAISE}) to {needed}, plus the number of its connections."),
            ),
            Some(_) => {}
            None => report.not_checked("files", format!("the metrics of broker {id} omit {OPEN_FILES}")),
        }
    }
}
