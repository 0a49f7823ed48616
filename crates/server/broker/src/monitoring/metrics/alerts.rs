//! Early warnings that Apache Kafka does not export: expiring certificates, filling disks, waiting and lost dead
//! letters, and tombstones that wait for a replica.

use milena_metrics::{Family, Kind, Label, Sink};

use crate::broker::Broker;
use crate::partitions::hosted::Hosted;

static CERTIFICATE_EXPIRY: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_certificate_expiry_timestamp_seconds",
    "Expiry time of a certificate that this node presents, in seconds since the Unix epoch.",
);
static DAYS_UNTIL_FULL: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_log_directory_full_in_days",
    "Days until the disk of a log directory is full, at the rate of the last day. Infinite if it is not filling.",
);
static DEAD_LETTERS_WAITING: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_consumergroup_dead_letters_waiting",
    "Dead letters that wait because their topic is missing, is not enabled or rejects them. The doctor gives the reason.",
);
static DEAD_LETTERS_LOST: Family = Family::without_bean(
    Kind::Counter,
    "kafka_consumergroup_dead_letters_lost_total",
    "Dead letters that were still waiting when their group's topic name was removed. The server log identifies them.",
);
static INVARIANT_VIOLATIONS: Family = Family::without_bean(
    Kind::Counter,
    "milena_invariant_violations_total",
    "Failed checks of this node's own state. Each is a bug, which the server log describes.",
);
static COMMITTED_TRUNCATIONS: Family = Family::without_bean(
    Kind::Counter,
    "milena_truncations_below_high_watermark_total",
    "Truncations that removed committed records from a replica. The server log names the partitions.",
);
static HELD_TOMBSTONES: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_log_held_tombstones",
    "Expired tombstones and transaction markers that compaction keeps until this replica is in sync again.",
);

/// One series for each replica that a partition waits for.
fn collect_held_tombstones(broker: &Broker, sink: &mut dyn Sink) {
    let image = broker.view.image();
    let mut series = Vec::new();
    for (id, hosted) in broker
        .partitions
        .open_partitions_where(Hosted::is_compacted)
    {
        let count = hosted.held_tombstones().count();
        let assigned = image.topics.partition(id.topic_id, id.partition);
        if let Some(assigned) = assigned.filter(|_| count > 0) {
            let absent = assigned
                .replicas
                .iter()
                .filter(|id| !assigned.isr.contains(id));
            series.extend(absent.map(|replica| (hosted.partition.name.clone(), *replica, count)));
        }
    }
    if !series.is_empty() && sink.family(&HELD_TOMBSTONES) {
        for (name, replica, count) in series {
            let labels = [
                ("topic", Label::Text(&name.topic)),
                ("partition", Label::Number(name.partition.into())),
                ("replica", Label::Number(replica.0.into())),
            ];
            sink.series(&labels, count as f64);
        }
    }
}

pub(super) fn collect(broker: &Broker, sink: &mut dyn Sink) {
    collect_held_tombstones(broker, sink);
    sink.single(
        &INVARIANT_VIOLATIONS,
        milena_base::invariant_violations() as f64,
    );
    sink.single(
        &COMMITTED_TRUNCATIONS,
        milena_replica::committed_truncations() as f64,
    );
    let counts = &broker.view.counts;
    let certificates = counts.certificates.all();
    if !certificates.is_empty() && sink.family(&CERTIFICATE_EXPIRY) {
        for certificate in certificates {
            let labels = [
                ("listener", Label::Text(&certificate.listener)),
                ("subject", Label::Text(&certificate.subject)),
            ];
            sink.series(&labels, certificate.expires_at as f64);
        }
    }
    if sink.family(&DAYS_UNTIL_FULL) {
        for (index, dir) in broker.partitions.dirs.indexed() {
            if let Some(days) = counts
                .disks
                .days_until_full(index)
                .filter(|_| !dir.is_offline())
            {
                let path = super::log_dirs::quoted_path(dir);
                sink.series(&[("logDirectory", Label::Text(&path))], days);
            }
        }
    }
    let dead_letters = &counts.dead_letters;
    for (family, by_group) in [
        (&DEAD_LETTERS_WAITING, dead_letters.waiting_records.all()),
        (&DEAD_LETTERS_LOST, dead_letters.lost_records.all()),
    ] {
        if !by_group.is_empty() && sink.family(family) {
            for (group, records) in by_group {
                sink.series(&[("consumergroup", Label::Text(&group))], records as f64);
            }
        }
    }
}
