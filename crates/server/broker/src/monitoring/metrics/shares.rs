//! Share group metrics on partition leaders: sessions, acknowledgements and dead letters.

use milena_metrics::{Family, Label, Sink};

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
static DEAD_LETTERS: Family = Family::meter(
    "kafka_server_sharegroupmetrics_deadletterqueuerecordcount_count",
    "kafka.server:type=ShareGroupMetrics,name=DeadLetterQueueRecordCount",
    "Dead letters that were written for a share group.",
);
static DEAD_LETTER_WRITES: Family = Family::meter(
    "kafka_server_sharegroupmetrics_deadletterqueuetotalproducerequests_total",
    "kafka.server:type=ShareGroupMetrics,name=DeadLetterQueueTotalProduceRequestsPerSec",
    "Attempts to write a batch of dead letters.",
);
static FAILED_DEAD_LETTER_WRITES: Family = Family::meter(
    "kafka_server_sharegroupmetrics_deadletterqueuefailedproducerequests_total",
    "kafka.server:type=ShareGroupMetrics,name=DeadLetterQueueFailedProduceRequestsPerSec",
    "Failed attempts to write a batch of dead letters, including those that are retried.",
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
    collect_dead_letters(broker, sink);
}

fn collect_dead_letters(broker: &Broker, sink: &mut dyn Sink) {
    let counts = &broker.view.counts.dead_letters;
    for (family, by_group) in [
        (&DEAD_LETTERS, counts.written_records.all()),
        (&DEAD_LETTER_WRITES, counts.writes.all()),
        (&FAILED_DEAD_LETTER_WRITES, counts.failed_writes.all()),
    ] {
        if !by_group.is_empty() && sink.family(family) {
            for (group, count) in by_group {
                sink.series(&[("group", Label::Text(&group))], count as f64);
            }
        }
    }
}
