//! The registry's metrics.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use milena_metrics::{Counter, Family, Kind, Sink};

use super::Service;

static REQUESTS: Family = Family::without_bean(
    Kind::Counter,
    "milena_schema_registry_requests_total",
    "HTTP requests to the schema registry, by method and status.",
);
static REQUEST_SECONDS: Family = Family::without_bean(
    Kind::Counter,
    "milena_schema_registry_request_seconds_total",
    "Time spent on HTTP requests to the schema registry, by method and status.",
);
static SUBJECTS: Family = Family::without_bean(
    Kind::Gauge,
    "milena_schema_registry_subjects",
    "Subjects that are not deleted.",
);
static VERSIONS: Family = Family::without_bean(
    Kind::Gauge,
    "milena_schema_registry_versions",
    "Versions that are not deleted.",
);
static WRITER: Family = Family::without_bean(
    Kind::Gauge,
    "milena_schema_registry_writer",
    "1 if this node is the schema registry's writer.",
);
static TAKEOVERS: Family = Family::without_bean(
    Kind::Counter,
    "milena_schema_registry_writer_takeovers_total",
    "Times that this node became the schema registry's writer.",
);
static FORWARDED: Family = Family::without_bean(
    Kind::Counter,
    "milena_schema_registry_forwarded_requests_total",
    "Changes that this node forwarded to the schema registry's writer.",
);

/// Other methods share one label, so that clients cannot create series.
const METHODS: [&str; 5] = ["GET", "HEAD", "POST", "PUT", "DELETE"];

#[derive(Clone, Copy, Default)]
struct Total {
    count: u64,
    time: Duration,
}

#[derive(Default)]
pub struct Counters {
    /// By method and status.
    requests: Mutex<BTreeMap<(&'static str, u16), Total>>,
    pub takeovers: Counter,
    pub forwarded: Counter,
}

impl Counters {
    pub fn record_request(&self, method: &str, status: u16, time: Duration) {
        let method = METHODS
            .into_iter()
            .find(|it| *it == method)
            .unwrap_or("other");
        let mut requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        let total = requests.entry((method, status)).or_default();
        total.count += 1;
        total.time += time;
    }

    fn export_requests(&self, sink: &mut dyn Sink, family: &Family, value: fn(Total) -> f64) {
        let requests = self
            .requests
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        if sink.family(family) {
            for ((method, status), total) in requests {
                sink.series(
                    &[
                        ("method", method.into()),
                        ("status", i32::from(status).into()),
                    ],
                    value(total),
                );
            }
        }
    }
}

impl Service {
    pub(super) fn export_metrics(&self, sink: &mut dyn Sink) {
        let counters = &self.counters;
        let snapshot = self.store.current();
        counters.export_requests(sink, &REQUESTS, |it| it.count as f64);
        counters.export_requests(sink, &REQUEST_SECONDS, |it| it.time.as_secs_f64());
        let (subjects, versions) = snapshot.state.counts();
        sink.single(&SUBJECTS, subjects as f64);
        sink.single(&VERSIONS, versions as f64);
        sink.single(
            &WRITER,
            f64::from(snapshot.writer.as_ref() == Some(&self.identity)),
        );
        sink.single(&TAKEOVERS, counters.takeovers.get() as f64);
        sink.single(&FORWARDED, counters.forwarded.get() as f64);
    }
}
