//! How busy this node is with metadata: its replica of the quorum with the controller, and what becomes of committed records.

use milena_base::Instant;
use milena_metrics::{Distribution, Family, Kind, Sink, distribution};

use crate::broker::Broker;

static QUORUM_TIMES: Distribution = distribution!(
    "kafka_controller_controllereventmanager_eventqueueprocessingtimems",
    "kafka.controller:type=ControllerEventManager,name=EventQueueProcessingTimeMs",
    1_000,
    "Milliseconds that an event of the quorum or the controller took."
);
static QUORUM_IDLE: [Family; 2] = [
    Family::gauge(
        "kafka_controller_controllereventmanager_avgidleratio",
        "kafka.controller:type=ControllerEventManager,name=AvgIdleRatio",
        "The part of its time in which the controller has nothing to do.",
    ),
    Family::attribute(
        Kind::Gauge,
        "kafka_server_raftmetrics_poll_idle_ratio_avg",
        "kafka.server:type=raft-metrics",
        "poll-idle-ratio-avg",
        "The part of its time in which this replica of the quorum has nothing to do.",
    ),
];
static METADATA_TIMES: Distribution = distribution!(
    "kafka_server_brokermetadatalistener_metadatabatchprocessingtimeus",
    "kafka.server:type=BrokerMetadataListener,name=MetadataBatchProcessingTimeUs",
    1,
    "Microseconds that it took to act upon committed metadata."
);
static METADATA_IDLE: Family = Family::gauge(
    "kafka_server_metadataloader_avgidleratio",
    "kafka.server:type=MetadataLoader,name=AvgIdleRatio",
    "The part of the time in which there is no new metadata to act upon.",
);

pub(super) fn collect(broker: &Broker, now: Instant, sink: &mut dyn Sink) {
    let counts = &broker.view.counts;
    QUORUM_TIMES.one(sink, &counts.quorum_mailbox.events, now);
    for family in &QUORUM_IDLE {
        sink.one(family, counts.quorum_mailbox.idle(now));
    }
    METADATA_TIMES.one(sink, &counts.metadata_mailbox.events, now);
    sink.one(&METADATA_IDLE, counts.metadata_mailbox.idle(now));
}
