//! `kafka.server:type=BrokerTopicMetrics`: traffic by topic and in total.

use milena_metrics::{Family, Label, Sink};

use crate::broker::Broker;
use crate::counters::topics::CounterSelector;

macro_rules! meter {
    ($name:literal, $bean:literal, $help:literal) => {
        Family::meter(
            concat!("kafka_server_brokertopicmetrics_", $name, "_total"),
            concat!(
                "kafka.server:type=BrokerTopicMetrics,name=",
                $bean,
                "PerSec"
            ),
            $help,
        )
    };
}

/// The series without a topic label is the total, which includes topics that are no longer hosted here.
static FAMILIES: [(Family<'static>, CounterSelector); 8] = [
    (
        meter!("bytesin", "BytesIn", "Bytes of records that were appended."),
        |traffic| &traffic.bytes_in,
    ),
    (
        meter!(
            "bytesout",
            "BytesOut",
            "Bytes of records sent to consumers."
        ),
        |traffic| &traffic.bytes_out,
    ),
    (
        meter!("messagesin", "MessagesIn", "Records that were appended."),
        |traffic| &traffic.messages_in,
    ),
    (
        meter!(
            "bytesrejected",
            "BytesRejected",
            "Bytes of batches that were larger than max.message.bytes."
        ),
        |traffic| &traffic.bytes_rejected,
    ),
    (
        meter!(
            "totalproducerequests",
            "TotalProduceRequests",
            "Partition appends, including rejected ones."
        ),
        |traffic| &traffic.produces,
    ),
    (
        meter!(
            "failedproducerequests",
            "FailedProduceRequests",
            "Appends that failed."
        ),
        |traffic| &traffic.failed_produces,
    ),
    (
        meter!(
            "totalfetchrequests",
            "TotalFetchRequests",
            "Partition fetches, including those of followers."
        ),
        |traffic| &traffic.fetches,
    ),
    (
        meter!(
            "failedfetchrequests",
            "FailedFetchRequests",
            "Fetches of a partition that failed."
        ),
        |traffic| &traffic.failed_fetches,
    ),
];

/// These are exported only if tiered storage is enabled.
static REMOTE_FAMILIES: [(Family<'static>, CounterSelector); 5] = [
    (
        meter!(
            "remotefetchbytes",
            "RemoteFetchBytes",
            "Bytes of records from remote storage that were sent to consumers."
        ),
        |traffic| &traffic.remote_bytes,
    ),
    (
        meter!(
            "remotefetchrequests",
            "RemoteFetchRequests",
            "Reads from remote storage, including failed ones."
        ),
        |traffic| &traffic.remote_fetches,
    ),
    (
        meter!(
            "remotefetcherrors",
            "RemoteFetchErrors",
            "Reads from remote storage that failed."
        ),
        |traffic| &traffic.failed_remote_fetches,
    ),
    (
        meter!(
            "buildremotelogauxstaterequests",
            "BuildRemoteLogAuxStateRequests",
            "Attempts to start a follower from remote storage."
        ),
        |traffic| &traffic.aux_state_builds,
    ),
    (
        meter!(
            "buildremotelogauxstateerrors",
            "BuildRemoteLogAuxStateErrors",
            "Attempts to start a follower from remote storage that failed."
        ),
        |traffic| &traffic.failed_aux_state_builds,
    ),
];

static REPLICATED_IN: Family<'static> = meter!(
    "replicationbytesin",
    "ReplicationBytesIn",
    "Bytes of records that this broker replicated from leaders."
);
static REPLICATED_OUT: Family<'static> = meter!(
    "replicationbytesout",
    "ReplicationBytesOut",
    "Bytes of records that followers replicated from this broker."
);

pub(super) fn collect(broker: &Broker, sink: &mut dyn Sink) {
    let counts = &broker.view.counts.topics;
    let topics = counts.all();
    let remote = broker.remote.storage.iter().flat_map(|_| &REMOTE_FAMILIES);
    for (family, field) in FAMILIES.iter().chain(remote) {
        if !sink.family(family) {
            continue;
        }
        sink.series(&[], counts.total(*field, &topics) as f64);
        // As in Kafka, a topic gets a series only once its count is nonzero.
        let totals = topics.iter().map(|topic| (topic, topic.sum(*field)));
        for (topic, count) in totals.filter(|(_, count)| *count > 0) {
            sink.series(&[("topic", Label::Text(topic.name()))], count as f64);
        }
    }
    let replicated_in = counts.total(|traffic| &traffic.replicated_in, &topics);
    sink.single(&REPLICATED_IN, replicated_in as f64);
    let replicated_out = counts.total(|traffic| &traffic.replicated_out, &topics);
    sink.single(&REPLICATED_OUT, replicated_out as f64);
}
