//! The Prometheus metrics of a running mirror. A value that is unknown is omitted.

use std::fmt::Write;
use std::sync::{Arc, Mutex};

use milena_cli::output::log;
use milena_mirror::Report;
use milena_mirror::replicator::{Progress, State};
use milena_web::{Address, Options, Request, Response, ResponseFuture, Server};

pub(super) type LatestReport = Arc<Mutex<Report>>;

type Gauge = fn(&Progress, &Report) -> Option<f64>;

/// Combines the values of two partitions if their names are hidden.
type Combine = fn(f64, f64) -> f64;

const PARTITION_GAUGES: [(&str, &str, Gauge, Option<Combine>); 5] = [
    (
        "lag_records",
        "Offsets below the source's high watermark that are not copied.",
        |partition, _| Some(partition.lag_records()? as f64),
        Some(|a, b| a + b),
    ),
    (
        "lag_seconds",
        "The age of the oldest record that is not copied.",
        |partition, report| Some(partition.lag_ms(report.time)? as f64 / 1000.0),
        Some(f64::max),
    ),
    (
        "copied_offset",
        "The position in the source below which everything is copied.",
        |partition, _| Some(partition.copied? as f64),
        None,
    ),
    (
        "copying",
        "1 if the source was reached and matches the copy.",
        |partition, _| Some((partition.state == State::Copying).into()),
        Some(f64::min),
    ),
    (
        "stopped",
        "1 if the partition has stopped and needs an operator.",
        |partition, _| Some(matches!(partition.state, State::Stopped(_)).into()),
        Some(f64::max),
    ),
];

pub(super) fn serve(
    address: &str,
    hides_names: bool,
    latest: LatestReport,
) -> Result<Server, String> {
    let failed = |reason: String| format!("--metrics: {reason}");
    let address: Address = address.parse().map_err(failed)?;
    if address.tls {
        return Err(failed("https is not supported".into()));
    }
    let handler = move |request: Request| -> ResponseFuture {
        let response = match request.path() {
            "/metrics" => {
                let report = latest.lock().expect("the lock is not poisoned");
                let text = text(&report) + &partition_gauges(&report, hides_names);
                Response::new(200, "text/plain; version=0.0.4; charset=utf-8", text)
            }
            _ => Response::text(404, "The metrics are at /metrics."),
        };
        Box::pin(async move { response })
    };
    let server = address.bind().and_then(|socket| {
        let mut options = Options::named("metrics");
        if !socket.local_addr()?.ip().to_canonical().is_loopback() {
            // Prometheus scrapes under any name that resolves to this host.
            options.checks_host = |_| false;
        }
        Server::start(socket, options, Arc::new(handler))
    });
    let server = server.map_err(|error| failed(format!("cannot listen on {address}: {error}")))?;
    log(
        "INFO",
        format_args!("Metrics are at http://{}/metrics", server.address()),
        "milena.mirror",
    );
    Ok(server)
}

fn head(name: &str, kind: &str, help: &str) -> String {
    format!("# HELP milena_mirror_{name} {help}\n# TYPE milena_mirror_{name} {kind}\n")
}

fn text(report: &Report) -> String {
    let mut text = String::new();
    for (name, kind, help, value) in [
        (
            "copied_bytes_total",
            "counter",
            "Bytes of batches sent to the target.",
            report.copied_bytes,
        ),
        (
            "blocked_topics",
            "gauge",
            "Selected topics that are not copied.",
            report.blocked_topics.len() as u64,
        ),
        (
            "errors",
            "gauge",
            "Current failures that concern no single partition.",
            report.errors.len() as u64,
        ),
        (
            "gaps",
            "gauge",
            "Ranges of offsets that the source deleted before they were copied.",
            report.gaps.len() as u64,
        ),
    ] {
        writeln!(
            text,
            "{}milena_mirror_{name} {value}",
            head(name, kind, help)
        )
        .ok();
    }
    text += &head(
        "cut_age_seconds",
        "gauge",
        "The age of the group offsets in the target.",
    );
    if let Some(age_ms) = report.cut_age_ms() {
        writeln!(
            text,
            "milena_mirror_cut_age_seconds {}",
            age_ms as f64 / 1000.0
        )
        .ok();
    }
    text
}

fn partition_gauges(report: &Report, hides_names: bool) -> String {
    let mut text = String::new();
    for (name, help, gauge, combine) in PARTITION_GAUGES {
        text += &head(name, "gauge", help);
        if hides_names {
            let active = report
                .partitions
                .iter()
                .filter(|it| it.state != State::Promoted);
            let values = active.filter_map(|partition| gauge(partition, report));
            text.extend(
                combine
                    .and_then(|it| values.reduce(it))
                    .map(|it| format!("milena_mirror_{name} {it}\n")),
            );
            continue;
        }
        for partition in &report.partitions {
            // The target accepts only topic names that need no escaping.
            let topic = &partition.topic;
            let index = partition.partition;
            if let Some(value) = gauge(partition, report) {
                writeln!(
                    text,
                    "milena_mirror_{name}{{topic=\"{topic}\",partition=\"{index}\"}} {value}"
                )
                .ok();
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_partitions_are_combined() {
        let partition = |index| Progress {
            source_end: Some(5),
            copied: Some(2),
            ..Progress::new("secret".into(), index)
        };
        let report = Report {
            partitions: vec![partition(0), partition(1)],
            ..Report::default()
        };
        let text = partition_gauges(&report, true);
        assert!(
            text.contains("milena_mirror_lag_records 6\n") && !text.contains("secret"),
            "{text}"
        );
    }
}
