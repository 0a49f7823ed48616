//! Metrics of requests that wait for remote storage, and of the remote fetch quota.

use milena_base::Instant;
use milena_metrics::{Family, Kind, Sink};

use crate::broker::Broker;

const REMOTE_LOG_MANAGER_MBEAN: &str = "kafka.server:type=RemoteLogManager";

static EXPIRED_FETCHES: Family<'static> = Family::meter(
    "kafka_server_delayedremotefetchmetrics_expires_total",
    "kafka.server:type=DelayedRemoteFetchMetrics,name=ExpiresPerSec",
    "Fetch requests that expired while a remote read was pending or had failed.",
);
static EXPIRED_LOOKUPS: Family<'static> = Family::meter(
    "kafka_server_delayedremotelistoffsetsmetrics_expires_total",
    "kafka.server:type=DelayedRemoteListOffsetsMetrics,name=ExpiresPerSec",
    "ListOffsets requests that expired during a search in remote storage.",
);
static THROTTLE_TIME_AVG: Family<'static> = Family::attribute(
    Kind::Gauge,
    "kafka_server_remotelogmanager_remote_fetch_throttle_time_avg",
    REMOTE_LOG_MANAGER_MBEAN,
    "remote-fetch-throttle-time-avg",
    "Average time in milliseconds for which remote reads were recently throttled.",
);
static THROTTLE_TIME_MAX: Family<'static> = Family::attribute(
    Kind::Gauge,
    "kafka_server_remotelogmanager_remote_fetch_throttle_time_max",
    REMOTE_LOG_MANAGER_MBEAN,
    "remote-fetch-throttle-time-max",
    "Maximum time in milliseconds for which remote reads were recently throttled.",
);

pub(super) fn collect(broker: &Broker, now: Instant, sink: &mut dyn Sink) {
    if broker.remote.storage.is_none() {
        return;
    }
    let waits = &broker.view.counts.waits;
    sink.single(&EXPIRED_FETCHES, waits.expired_remote_fetches.get() as f64);
    sink.single(&EXPIRED_LOOKUPS, waits.expired_remote_lookups.get() as f64);
    let throttled = &broker.remote_reads.throttle_time_ms;
    sink.single(&THROTTLE_TIME_AVG, throttled.average(now).unwrap_or(0.0));
    sink.single(&THROTTLE_TIME_MAX, throttled.max(now).unwrap_or(0.0));
}
