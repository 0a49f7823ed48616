//! The process, under the names of Prometheus' own libraries, and those of the JVM that have a meaning here.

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
            "Seconds of a core that the process has used.",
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
            "How many files and sockets may be open.",
        ),
        |process| whole(process.open_files_max),
    ),
    (
        Family::own(
            Kind::Gauge,
            "process_virtual_memory_bytes",
            "Address space that the process has taken.",
        ),
        |process| whole(process.virtual_bytes),
    ),
    (
        Family::own(
            Kind::Gauge,
            "process_resident_memory_bytes",
            "Memory that the process has.",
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
    "Memory that the process has. There is no JVM: heap is its own, nonheap what it shares with files.",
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
