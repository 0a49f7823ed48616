//! Process metrics, under the names used by the Prometheus client libraries and, as far as they apply, by the JVM.

use milena_metrics::{Family, Kind, Label, Sink};

use crate::counts::machine::Process;

type Value = fn(&Process) -> Option<f64>;

fn whole(number: Option<u64>) -> Option<f64> {
    number.map(|number| number as f64)
}

static FAMILIES: [(Family<'static>, Value); 9] = [
    (
        Family::own(
            Kind::Gauge,
            "process_start_time_seconds",
            "When the node started, in seconds since 1970.",
        ),
        |process| Some(process.started.0 as f64 / 1000.0),
    ),
    (
        Family::own(
            Kind::Counter,
            "process_cpu_seconds_total",
            "CPU time used by the process, in seconds.",
        ),
        |process| process.cpu_seconds,
    ),
    (
        Family::own(Kind::Gauge, "process_open_fds", "Open files and sockets."),
        |process| whole(process.open_files),
    ),
    (
        Family::own(
            Kind::Gauge,
            "process_max_fds",
            "Maximum number of open files and sockets.",
        ),
        |process| whole(process.open_files_max),
    ),
    (
        Family::own(
            Kind::Gauge,
            "process_virtual_memory_bytes",
            "Virtual memory of the process.",
        ),
        |process| whole(process.virtual_bytes),
    ),
    (
        Family::own(
            Kind::Gauge,
            "process_resident_memory_bytes",
            "Resident memory of the process.",
        ),
        |process| whole(process.resident_bytes),
    ),
    (
        Family::own(
            Kind::Gauge,
            "jvm_threads_current",
            "Threads. There is no JVM.",
        ),
        |process| whole(process.threads),
    ),
    (
        Family::gauge(
            "kafka_server_kafkaserver_linux_disk_read_bytes",
            "kafka.server:type=KafkaServer,name=linux-disk-read-bytes",
            "Bytes that the process has read from disks.",
        ),
        |process| whole(process.disk_read_bytes),
    ),
    (
        Family::gauge(
            "kafka_server_kafkaserver_linux_disk_write_bytes",
            "kafka.server:type=KafkaServer,name=linux-disk-write-bytes",
            "Bytes that the process has written to disks.",
        ),
        |process| whole(process.disk_written_bytes),
    ),
];

static MEMORY_USED: Family<'static> = Family::own(
    Kind::Gauge,
    "jvm_memory_used_bytes",
    "Resident memory of the process. There is no JVM: heap is anonymous memory, and nonheap is file-backed memory.",
);

pub(super) fn collect(process: &Process, sink: &mut dyn Sink) {
    for (family, value) in &FAMILIES {
        if let Some(value) = value(process) {
            sink.one(family, value);
        }
    }
    if let (Some(all), Some(own)) = (process.resident_bytes, process.own_bytes)
        && sink.family(&MEMORY_USED)
    {
        let areas = [("heap", own), ("nonheap", all.saturating_sub(own))];
        for (area, bytes) in areas {
            sink.series(&[("area", Label::Text(area))], bytes as f64);
        }
    }
}
