//! The steps and queues of all mailboxes. Also the utilization of the quorum mailbox, which includes the controller,
//! and of the metadata publisher.

use milena_base::Instant;
use milena_metrics::{Distribution, Family, Kind, Label, Sink, distribution};

use crate::broker::Broker;
use crate::counters::activity::ActivityReport;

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
        "Fraction of time that the controller is idle.",
    ),
    Family::attribute(
        Kind::Gauge,
        "kafka_server_raftmetrics_poll_idle_ratio_avg",
        "kafka.server:type=raft-metrics",
        "poll-idle-ratio-avg",
        "Fraction of time that this quorum replica is idle.",
    ),
];
static METADATA_TIMES: Distribution = distribution!(
    "kafka_server_brokermetadatalistener_metadatabatchprocessingtimeus",
    "kafka.server:type=BrokerMetadataListener,name=MetadataBatchProcessingTimeUs",
    1,
    "Microseconds spent applying committed metadata."
);
static METADATA_IDLE: Family = Family::gauge(
    "kafka_server_metadataloader_avgidleratio",
    "kafka.server:type=MetadataLoader,name=AvgIdleRatio",
    "Fraction of time that the metadata publisher is idle.",
);

type MailboxValue = fn(&ActivityReport) -> f64;

static PER_MAILBOX: [(Family, MailboxValue); 4] = [
    (
        Family::without_bean(
            Kind::Gauge,
            "kafka_server_mailbox_step_max_seconds",
            "The longest step of the last minute, including the one in progress.",
        ),
        |report| report.step_max.as_secs_f64(),
    ),
    (
        Family::without_bean(
            Kind::Gauge,
            "kafka_server_mailbox_queue_delay_max_seconds",
            "The longest time that an event has waited in the last minute.",
        ),
        |report| report.queue_delay_max.as_secs_f64(),
    ),
    (
        Family::without_bean(
            Kind::Gauge,
            "kafka_server_mailbox_queue_size",
            "Events that wait for the mailbox.",
        ),
        |report| report.queued as f64,
    ),
    (
        Family::without_bean(
            Kind::Gauge,
            "kafka_server_mailbox_stuck",
            "1 for a mailbox that has work, but has made no progress for 30 seconds.",
        ),
        |report| report.is_stuck().into(),
    ),
];

pub(super) fn collect(broker: &Broker, now: Instant, sink: &mut dyn Sink) {
    let counts = &broker.view.counts;
    let reports = counts.activities.permanent_reports(now);
    for (family, value) in &PER_MAILBOX {
        if !reports.is_empty() && sink.family(family) {
            for report in &reports {
                sink.series(&[("mailbox", Label::Text(&report.name))], value(report));
            }
        }
    }
    QUORUM_TIMES.report(sink, &counts.quorum_mailbox.event_time_micros, now);
    for family in &QUORUM_IDLE {
        sink.single(family, counts.quorum_mailbox.idle_ratio(now));
    }
    METADATA_TIMES.report(sink, &counts.metadata_mailbox.event_time_micros, now);
    sink.single(&METADATA_IDLE, counts.metadata_mailbox.idle_ratio(now));
}
