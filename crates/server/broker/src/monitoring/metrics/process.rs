//! Process metrics, under the names used by the Prometheus client libraries and, as far as they apply, by the JVM.

use milena_metrics::{Family, Kind, Label, Sink};

use crate::counters::machine::ProcessStats;

type ProcessGetter = fn(&ProcessStats) -> Option<f64>;

fn as_f64(number: Option<u64>) -> Option<f64> {
    number.map(|number| number as f64)
}

static FAMILIES: [(Family<'static>, ProcessGetter); 9] = [
    (
        Family::without_bean(
            Kind::Gauge,
            "process_start_time_seconds",
            "When the node started, in seconds since 1970.",
        ),
        |process| Some(process.started_at.0 as f64 / 1000.0),
    ),
    (
        Family::without_bean(
            Kind::Counter,
            "process_cpu_seconds_total",
            "CPU time used by the process, in seconds.",
        ),
        |process| process.cpu_seconds,
    ),
    (
        Family::without_bean(Kind::Gauge, "process_open_fds", "Open files and sockets."),
        |process| as_f64(process.open_files),
    ),
    (
        Family::without_bean(
            Kind::Gauge,
            "process_max_fds",
            "Maximum number of open files and sockets.",
        ),
        |process| as_f64(process.open_files_max),
    ),
    (
        Family::without_bean(
            Kind::Gauge,
            "process_virtual_memory_bytes",
            "Virtual memory of the process.",
        ),
        |process| as_f64(process.virtual_bytes),
    ),
    (
        Family::without_bean(
            Kind::Gauge,
            "process_resident_memory_bytes",
            "Resident memory of the process.",
        ),
        |process| as_f64(process.resident_bytes),
    ),
    (
        Family::without_bean(
            Kind::Gauge,
            "jvm_threads_current",
            "Threads. There is no JVM.",
        ),
        |process| as_f64(process.threads),
    ),
    (
        Family::gauge(
            "kafka_server_kafkaserver_linux_disk_read_bytes",
            "kafka.server:type=KafkaServer,name=linux-disk-read-bytes",
            "Bytes that the process has read from disks.",
        ),
        |process| as_f64(process.disk_read_bytes),
    ),
    (
        Family::gauge(
            "kafka_server_kafkaserver_linux_disk_write_bytes",
            "kafka.server:type=KafkaServer,name=linux-disk-write-bytes",
            "Bytes that the process has written to disks.",
        ),
        |process| as_f64(process.disk_written_bytes),
    ),
];

static MEMORY_USED: Family<'static> = Family::without_bean(
    Kind::Gauge,
    "jvm_memory_used_bytes",
    "Resident memory of the process. There is no JVM: heap is anonymous memory, and nonheap is file-backed memory.",
);

pub(super) fn collect(process: &ProcessStats, sink: &mut dyn Sink) {
    for (family, value) in &FAMILIES {
        if let Some(value) = value(process) {
            sink.single(family, value);
        }
    }
    if let (Some(resident), Some(anonymous)) = (process.resident_bytes, process.anonymous_bytes)
        && sink.family(&MEMORY_USED)
    {
        let areas = [
            ("heap", anonymous),
            ("nonheap", resident.saturating_sub(anonymous)),
        ];
        for (area, bytes) in areas {
            sink.series(&[("area", Label::Text(area))], bytes as f64);
        }
    }
}
