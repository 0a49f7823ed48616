//! The age of the cluster's backups. Every broker that writes backups reports it.

use milena_base::Instant;
use milena_metrics::{Family, Kind, Sink};

use crate::broker::Broker;

static BACKUP_AGE: Family = Family::without_bean(
    Kind::Gauge,
    "milena_backup_age_seconds",
    "The age of the last backup that has the metadata and the part of every partition leader.",
);
static BACKUP_INTERVAL_SECONDS: Family = Family::without_bean(
    Kind::Gauge,
    "milena_backup_interval_seconds",
    "How often this broker writes its part of a backup.",
);
static SECOND_WRITER: Family = Family::without_bean(
    Kind::Gauge,
    "milena_backup_second_writer",
    "1 if another cluster with this cluster's id writes to the remote storage.",
);

pub(super) fn collect(broker: &Broker, now: Instant, sink: &mut dyn Sink) {
    let Some(state) = broker.view.counts.backup.get() else {
        return;
    };
    sink.single(&BACKUP_AGE, state.age_ms(now) as f64 / 1000.0);
    sink.single(&BACKUP_INTERVAL_SECONDS, state.interval.as_secs_f64());
    let has_second_writer = u8::from(state.second_writer.is_some());
    sink.single(&SECOND_WRITER, f64::from(has_second_writer));
}
