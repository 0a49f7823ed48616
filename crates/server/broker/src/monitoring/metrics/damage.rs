//! Damaged replicas, and the progress of the background scan.

use milena_metrics::{Counter, Family, Kind, Label, Sink};

use super::log_dirs::quoted_path;
use crate::broker::Broker;
use crate::damage::{DamagedReplica, ScanStats};

/// A failing disk can damage every file.
const FILE_SERIES_MAX: usize = 100;

static DAMAGED_REPLICAS: Family = Family::without_bean(
    Kind::Gauge,
    "milena_log_damaged_replicas",
    "Replicas on this broker that have a damaged file.",
);
static DAMAGED_FILE: Family = Family::without_bean(
    Kind::Gauge,
    "milena_log_damaged_file",
    "1 for each of up to 100 findings, with the offsets that may be affected.",
);
static SCANNED_BYTES: Family = Family::without_bean(
    Kind::Counter,
    "milena_log_scan_bytes_total",
    "Bytes of segments and indexes that the background scan has verified.",
);
static PASSES: Family = Family::without_bean(
    Kind::Counter,
    "milena_log_scan_passes_total",
    "Completed passes of the background scan over all closed segments of a log directory.",
);
static REBUILT_INDEXES: Family = Family::without_bean(
    Kind::Counter,
    "milena_log_rebuilt_indexes_total",
    "Damaged indexes that the background scan has rebuilt from their segments.",
);
static REPAIRED_SEGMENTS: Family = Family::without_bean(
    Kind::Counter,
    "milena_log_segment_repairs_total",
    "Damaged segments that were repaired in place.",
);

pub(super) fn collect(broker: &Broker, sink: &mut dyn Sink) {
    let replicas = broker.damage.damaged_replicas();
    sink.single(&DAMAGED_REPLICAS, replicas.len() as f64);
    if !replicas.is_empty() && sink.family(&DAMAGED_FILE) {
        collect_files(&replicas, sink);
    }

    sink.single(&REPAIRED_SEGMENTS, broker.damage.repaired_segments() as f64);
    collect_by_dir(broker, &SCANNED_BYTES, |stats| &stats.bytes, sink);
    collect_by_dir(broker, &PASSES, |stats| &stats.passes, sink);
    collect_by_dir(
        broker,
        &REBUILT_INDEXES,
        |stats| &stats.rebuilt_indexes,
        sink,
    );
}

fn collect_files(replicas: &[DamagedReplica], sink: &mut dyn Sink) {
    let files_per_replica = (FILE_SERIES_MAX / replicas.len()).max(1);
    for replica in replicas.iter().take(FILE_SERIES_MAX) {
        let name = &replica.hosted.partition.name;
        for damage in replica.findings.iter().take(files_per_replica) {
            let file = damage.file.display().to_string();
            let labels = [
                ("topic", Label::Text(&name.topic)),
                ("partition", Label::Number(name.partition.into())),
                ("file", Label::Text(&file)),
                ("kind", Label::Text(damage.kind.name())),
                ("first_offset", Label::Number(damage.offsets.start.0)),
                ("last_offset", Label::Number(damage.offsets.end.0 - 1)),
            ];
            sink.series(&labels, 1.0);
        }
    }
}

fn collect_by_dir(
    broker: &Broker,
    family: &Family<'_>,
    counter: fn(&ScanStats) -> &Counter,
    sink: &mut dyn Sink,
) {
    if !sink.family(family) {
        return;
    }
    for (index, dir) in broker.partitions.dirs.indexed() {
        let count = counter(broker.damage.stats(index)).get();
        sink.series(
            &[("logDirectory", Label::Text(&quoted_path(dir)))],
            count as f64,
        );
    }
}
