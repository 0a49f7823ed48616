//! Share group metrics on partition leaders: sessions and acknowledgements.

use milena_metrics::{Family, Sink};

use crate::broker::Broker;
use crate::counters::shares::ACK_TYPES;

static SESSIONS: Family = Family::gauge(
    "kafka_server_sharesessioncache_sharesessionscount",
    "kafka.server:type=ShareSessionCache,name=ShareSessionsCount",
    "Members of share groups that fetch from this broker.",
);
static PARTITIONS: Family = Family::gauge(
    "kafka_server_sharesessioncache_sharepartitionscount",
    "kafka.server:type=ShareSessionCache,name=SharePartitionsCount",
    "Partitions in all share sessions, counted once per member.",
);
static RECORD_ACKNOWLEDGEMENTS: Family = Family::meter(
    "kafka_server_sharegroupmetrics_recordacknowledgements_total",
    "kafka.server:type=ShareGroupMetrics,name=RecordAcknowledgementsPerSec",
    "Records that members of share groups acknowledged, by acknowledgement type.",
);

pub(super) fn collect(broker: &Broker, sink: &mut dyn Sink) {
    let (sessions, partitions) = broker.shares.sessions.counts();
    sink.single(&SESSIONS, sessions as f64);
    sink.single(&PARTITIONS, partitions as f64);
    if sink.family(&RECORD_ACKNOWLEDGEMENTS) {
        let counters = &broker.view.counts.shares.0;
        for (ack_type, counter) in ACK_TYPES.iter().zip(counters) {
            sink.series(&[("ackType", (*ack_type).into())], counter.get() as f64);
        }
    }
}
