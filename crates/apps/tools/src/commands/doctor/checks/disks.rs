//! Disks that will be full soon. A broker publishes this forecast after it has observed a disk for six hours.

use milena_admin::doctor::{DISK_REMEDY, Report};

use crate::commands::doctor::cluster::Cluster;
use crate::commands::doctor::metrics::DAYS_LEFT;

const DAYS_LEFT_MIN: f64 = 7.0;

pub fn check(cluster: &Cluster, report: &mut Report) {
    for (id, metrics) in cluster.metrics() {
        for (dir, days) in metrics
            .series_of(DAYS_LEFT)
            .filter(|(_, days)| *days < DAYS_LEFT_MIN)
        {
            let message = format!(
                "At its recent growth rate, {dir} of broker {id} will be full in {days:.1} days."
            );
            report.problem("disks", message, DISK_REMEDY);
        }
    }
}
