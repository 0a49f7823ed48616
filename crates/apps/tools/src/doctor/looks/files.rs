//! Files and connections that a broker has open. Beyond its limit, clients are refused.

use crate::doctor::cluster::Cluster;
use crate::doctor::metrics::{OPEN_FILES, OPEN_FILES_MAX};
use crate::doctor::report::Report;

const ABOUT: &str = "files";
const NEARLY_ALL: f64 = 0.8;

pub fn look(cluster: &Cluster, report: &mut Report) {
    let told = cluster.told(|told| {
        let metrics = told.metrics.as_ref().ok()?;
        metrics.value(OPEN_FILES).zip(metrics.value(OPEN_FILES_MAX))
    });
    for (id, files) in told {
        if let Some((open, max)) = files.filter(|(open, max)| *open > NEARLY_ALL * max) {
            report.problem(
                ABOUT,
                format!("Broker {id} has {open} of {max} files and connections open: new clients are about to be refused."),
                "Raise its limit (LimitNOFILE= in the unit of systemd, ulimits: nofile: in a compose file), or look for clients that open connections and leave them.",
            );
        }
    }
}
