//! Metrics of parked requests (Kafka's purgatories) and fetch sessions.

use milena_metrics::{Family, Label, Sink};

use crate::broker::Broker;
use crate::waiting::parked::{DelayedCounts, DelayedOperation};

static DELAYED_OPERATIONS: Family<'static> = Family::gauge(
    "kafka_server_delayedoperationpurgatory_numdelayedoperations",
    "kafka.server:type=DelayedOperationPurgatory,name=NumDelayedOperations",
    "Delayed requests.",
);
static WATCH_ENTRIES: Family<'static> = Family::gauge(
    "kafka_server_delayedoperationpurgatory_purgatorysize",
    "kafka.server:type=DelayedOperationPurgatory,name=PurgatorySize",
    "Watch entries of delayed requests. A request that waits for two partitions counts twice.",
);
static EXPIRED_FETCHES: Family<'static> = Family::meter(
    "kafka_server_delayedfetchmetrics_expires_total",
    "kafka.server:type=DelayedFetchMetrics,name=ExpiresPerSec",
    "Fetch requests that expired before enough data arrived.",
);
static EXPIRED_PRODUCES: Family<'static> = Family::meter(
    "kafka_server_delayedproducemetrics_expires_total",
    "kafka.server:type=DelayedProduceMetrics,name=ExpiresPerSec",
    "Produce requests that expired before all in-sync replicas had the records.",
);
static SESSIONS: Family<'static> = Family::gauge(
    "kafka_server_fetchsessioncache_numincrementalfetchsessions",
    "kafka.server:type=FetchSessionCache,name=NumIncrementalFetchSessions",
    "Fetch sessions.",
);
static SESSION_PARTITIONS: Family<'static> = Family::gauge(
    "kafka_server_fetchsessioncache_numincrementalfetchpartitionscached",
    "kafka.server:type=FetchSessionCache,name=NumIncrementalFetchPartitionsCached",
    "Partitions in all fetch sessions.",
);
static SESSIONS_EVICTED: Family<'static> = Family::meter(
    "kafka_server_fetchsessioncache_incrementalfetchsessionevictions_total",
    "kafka.server:type=FetchSessionCache,name=IncrementalFetchSessionEvictionsPerSec",
    "Fetch sessions that were closed to make room for others.",
);

fn operation_label(operation: DelayedOperation) -> Label<'static> {
    Label::Text(match operation {
        DelayedOperation::Produce => "Produce",
        DelayedOperation::Fetch => "Fetch",
        DelayedOperation::ShareFetch => "ShareFetch",
    })
}

pub(super) fn collect(broker: &Broker, sink: &mut dyn Sink) {
    let delayed = broker.waiting.delayed_counts();
    let mut emit = |family, value: fn(&DelayedCounts) -> usize| {
        if sink.family(family) {
            for (operation, delayed) in &delayed {
                let labels = [("delayedOperation", operation_label(*operation))];
                sink.series(&labels, value(delayed) as f64);
            }
        }
    };
    emit(&DELAYED_OPERATIONS, |delayed| delayed.operations);
    emit(&WATCH_ENTRIES, |delayed| delayed.watch_keys);
    let waits = &broker.view.counts.waits;
    if sink.family(&EXPIRED_FETCHES) {
        for (fetcher, count) in [
            ("consumer", &waits.expired_consumer_fetches),
            ("follower", &waits.expired_follower_fetches),
        ] {
            sink.series(&[("fetcherType", Label::Text(fetcher))], count.get() as f64);
        }
    }
    sink.single(&EXPIRED_PRODUCES, waits.expired_produces.get() as f64);
    let sessions = broker.waiting.sessions.stats();
    sink.single(&SESSIONS, sessions.sessions as f64);
    sink.single(&SESSION_PARTITIONS, sessions.partitions as f64);
    sink.single(&SESSIONS_EVICTED, sessions.evicted as f64);
}
