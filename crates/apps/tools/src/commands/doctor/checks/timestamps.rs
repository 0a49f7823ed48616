//! Records with future timestamps. Lookups by time skip the records after them, and Apache Kafka retains their segments
//! until that time.

use milena_admin::doctor::{Report, abbreviated, pluralize};
use milena_cli::output::timestamp;

use crate::commands::doctor::cluster::Cluster;

const SUBJECT: &str = "timestamps";
/// Allows for clock skew.
const TOLERANCE_MS: i64 = 3_600_000;

pub fn check(cluster: &Cluster, report: &mut Report) {
    let mut future = Vec::new();
    for probe in cluster.probes.values() {
        future.extend(super::successes(SUBJECT, &probe.max_timestamps, report));
    }
    future.retain(|(_, time)| *time > cluster.snapshot.taken_ms + TOLERANCE_MS);
    future.sort_by_key(|(_, time)| -time);
    let Some((_, latest)) = future.first() else {
        return;
    };
    report.problem(
        SUBJECT,
        format!(
            "{} records with future timestamps ({}), up to {} UTC. Lookups by time return wrong offsets, and \
             retention.ms may keep the records until then.",
            pluralize(future.len(), "partition has", "partitions have"),
            abbreviated(future.iter().map(|(partition, _)| partition)),
            timestamp(*latest)
        ),
        "Look for producers that send microseconds instead of milliseconds, or whose clock is wrong. \
         message.timestamp.after.max.ms=3600000 rejects such records.",
    );
}
