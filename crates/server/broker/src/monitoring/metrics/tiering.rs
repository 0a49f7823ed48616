//! Uploads, deletions, lag and sizes of tiered storage, and its outages. Sizes and lag come from partition leaders.

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_base::Instant;
use milena_metrics::{Family, Kind, Label, Sink};
use milena_tiered::store::{Operation, OperationCounts, StoreStatus};

use crate::broker::Broker;
use crate::counters::tiering::{TierStats, TieringActivity, TieringTraffic};

type MetricWithGetter<T> = (Family<'static>, fn(&T) -> u64);

static METERS: [MetricWithGetter<TieringTraffic>; 5] = [
    (
        Family::meter(
            "kafka_server_brokertopicmetrics_remotecopybytes_total",
            "kafka.server:type=BrokerTopicMetrics,name=RemoteCopyBytesPerSec",
            "Bytes of segments that were uploaded.",
        ),
        |traffic| traffic.copy_bytes,
    ),
    (
        Family::meter(
            "kafka_server_brokertopicmetrics_remotecopyrequests_total",
            "kafka.server:type=BrokerTopicMetrics,name=RemoteCopyRequestsPerSec",
            "Segment uploads that were started.",
        ),
        |traffic| traffic.copy_requests,
    ),
    (
        Family::meter(
            "kafka_server_brokertopicmetrics_remotecopyerrors_total",
            "kafka.server:type=BrokerTopicMetrics,name=RemoteCopyErrorsPerSec",
            "Segment uploads that failed.",
        ),
        |traffic| traffic.copy_errors,
    ),
    (
        Family::meter(
            "kafka_server_brokertopicmetrics_remotedeleterequests_total",
            "kafka.server:type=BrokerTopicMetrics,name=RemoteDeleteRequestsPerSec",
            "Attempts to delete a remote segment.",
        ),
        |traffic| traffic.delete_requests,
    ),
    (
        Family::meter(
            "kafka_server_brokertopicmetrics_remotedeleteerrors_total",
            "kafka.server:type=BrokerTopicMetrics,name=RemoteDeleteErrorsPerSec",
            "Failed attempts to delete a remote segment.",
        ),
        |traffic| traffic.delete_errors,
    ),
];

static GAUGES: [MetricWithGetter<TierStats>; 7] = [
    (
        Family::gauge(
            "kafka_server_brokertopicmetrics_remotecopylagbytes",
            "kafka.server:type=BrokerTopicMetrics,name=RemoteCopyLagBytes",
            "Bytes of closed segments that are not uploaded yet.",
        ),
        |tier_stats| tier_stats.copy_lag.bytes,
    ),
    (
        Family::gauge(
            "kafka_server_brokertopicmetrics_remotecopylagsegments",
            "kafka.server:type=BrokerTopicMetrics,name=RemoteCopyLagSegments",
            "Closed segments that are not uploaded yet.",
        ),
        |tier_stats| tier_stats.copy_lag.segments,
    ),
    (
        Family::gauge(
            "kafka_server_brokertopicmetrics_remotedeletelagbytes",
            "kafka.server:type=BrokerTopicMetrics,name=RemoteDeleteLagBytes",
            "Bytes of remote segments that await deletion.",
        ),
        |tier_stats| tier_stats.delete_lag.bytes,
    ),
    (
        Family::gauge(
            "kafka_server_brokertopicmetrics_remotedeletelagsegments",
            "kafka.server:type=BrokerTopicMetrics,name=RemoteDeleteLagSegments",
            "Remote segments that await deletion.",
        ),
        |tier_stats| tier_stats.delete_lag.segments,
    ),
    (
        Family::gauge(
            "kafka_server_brokertopicmetrics_remotelogsizebytes",
            "kafka.server:type=BrokerTopicMetrics,name=RemoteLogSizeBytes",
            "Bytes in remote storage, before the store's compression.",
        ),
        |tier_stats| tier_stats.remote.bytes,
    ),
    (
        Family::gauge(
            "kafka_server_brokertopicmetrics_remotelogmetadatacount",
            "kafka.server:type=BrokerTopicMetrics,name=RemoteLogMetadataCount",
            "Remote segments in any state.",
        ),
        |tier_stats| tier_stats.remote.segments,
    ),
    (
        Family::gauge(
            "kafka_server_brokertopicmetrics_remotelogsizecomputationtime",
            "kafka.server:type=BrokerTopicMetrics,name=RemoteLogSizeComputationTime",
            "Milliseconds that the last computation of the remote size and its retention took.",
        ),
        |tier_stats| tier_stats.size_computation_time.as_millis() as u64,
    ),
];

static OBJECT_STORE_METRICS: [MetricWithGetter<OperationCounts>; 4] = [
    (
        Family::without_bean(
            Kind::Counter,
            "milena_remote_storage_requests_total",
            "Calls to the object store. An upload in parts counts once, and retries do not count.",
        ),
        |counts| counts.requests,
    ),
    (
        Family::without_bean(
            Kind::Counter,
            "milena_remote_storage_errors_total",
            "Calls to the object store that failed.",
        ),
        |counts| counts.errors,
    ),
    (
        Family::without_bean(
            Kind::Counter,
            "milena_remote_storage_bytes_total",
            "Bytes sent to or received from the object store.",
        ),
        |counts| counts.bytes,
    ),
    (
        Family::without_bean(
            Kind::Gauge,
            "milena_remote_storage_failing",
            "1 if the last call to the object store failed.",
        ),
        |counts| counts.failure.is_some().into(),
    ),
];

static TASKS_IDLE_RATIO: Family = Family::gauge(
    "kafka_log_remote_remotelogmanager_remotelogmanagertasksavgidlepercent",
    "kafka.log.remote:type=RemoteLogManager,name=RemoteLogManagerTasksAvgIdlePercent",
    "The share of upload and deletion slots that are free, from 0 to 1.",
);
static THROTTLE_AVG: Family = Family::attribute(
    Kind::Gauge,
    "kafka_server_remotelogmanager_remote_copy_throttle_time_avg",
    "kafka.server:type=RemoteLogManager",
    "remote-copy-throttle-time-avg",
    "The average recent wait for the copy quota, in milliseconds.",
);
static THROTTLE_MAX: Family = Family::attribute(
    Kind::Gauge,
    "kafka_server_remotelogmanager_remote_copy_throttle_time_max",
    "kafka.server:type=RemoteLogManager",
    "remote-copy-throttle-time-max",
    "The longest recent wait for the copy quota, in milliseconds.",
);
static OUTAGE_SECONDS: Family = Family::without_bean(
    Kind::Gauge,
    "milena_remote_storage_outage_seconds",
    "How long an activity of tiered storage has been failing; 0 if its last attempt succeeded.",
);
static LOADING_PARTITIONS: Family = Family::without_bean(
    Kind::Gauge,
    "milena_remote_storage_loading_partitions",
    "Tiered partitions that wait for their remote segment metadata.",
);

const ACTIVITIES: [(TieringActivity, &str); 14] = [
    (TieringActivity::Backup, "backup"),
    (TieringActivity::Upload, "upload"),
    (TieringActivity::Delete, "delete"),
    (TieringActivity::ReadMetadata, "read_metadata"),
    (TieringActivity::WriteMetadata, "write_metadata"),
    (TieringActivity::VerifyStore, "verify_store"),
    (TieringActivity::FindSegments, "find_segments"),
    (TieringActivity::Decrypt, "decrypt"),
    (TieringActivity::CleanBackups, "clean_backups"),
    (TieringActivity::VerifyBackup, "verify_backup"),
    (TieringActivity::ResumeLog, "resume_log"),
    (TieringActivity::RecoverRecords, "recover_records"),
    (TieringActivity::FinalUpload, "final_upload"),
    (TieringActivity::CompareLogs, "compare_logs"),
];

pub(super) fn collect(broker: &Broker, now: Instant, sink: &mut dyn Sink) {
    let Some(storage) = &broker.remote.storage else {
        return;
    };
    collect_store(&storage.status(), sink);
    let state = broker.view.counts.tiering.lock();
    let total = state.total;
    let topics = state.topics.clone();
    let partitions: Vec<(Arc<str>, TierStats)> = state.partitions.values().cloned().collect();
    let outages = state.outages.clone();
    let throttled = state.recent_throttle_stats(now);
    let loading = state.loading_partitions;
    let idle_ratio = state.idle_ratio;
    drop(state);
    for (family, value) in &METERS {
        let topics = topics
            .iter()
            .map(|(name, traffic)| (&**name, value(traffic)));
        emit_by_topic(sink, family, value(&total), topics);
    }
    for (family, value) in &GAUGES {
        let mut sums: BTreeMap<&str, u64> = BTreeMap::new();
        for (name, tier_stats) in &partitions {
            *sums.entry(name).or_default() += value(tier_stats);
        }
        emit_by_topic(sink, family, sums.values().sum(), sums.into_iter());
    }
    sink.single(&TASKS_IDLE_RATIO, idle_ratio);
    let average = throttled.total / throttled.count.max(1);
    sink.single(&THROTTLE_AVG, average.as_millis() as f64);
    sink.single(&THROTTLE_MAX, throttled.longest.as_millis() as f64);
    sink.single(&LOADING_PARTITIONS, loading as f64);
    if sink.family(&OUTAGE_SECONDS) {
        for (activity, name) in ACTIVITIES {
            let outage = outages.outage(activity, now);
            let seconds = outage.map_or(0.0, |outage| now.since(outage.since).as_secs_f64());
            sink.series(&[("activity", Label::Text(name))], seconds);
        }
    }
}

fn collect_store(status: &StoreStatus, sink: &mut dyn Sink) {
    for (family, value) in &OBJECT_STORE_METRICS {
        if sink.family(family) {
            for operation in Operation::ALL {
                let labels = [("operation", Label::Text(operation.name()))];
                sink.series(&labels, value(status.of(operation)) as f64);
            }
        }
    }
}

fn emit_by_topic<'a>(
    sink: &mut dyn Sink,
    family: &Family<'_>,
    total: u64,
    topics: impl Iterator<Item = (&'a str, u64)>,
) {
    if sink.family(family) {
        sink.series(&[], total as f64);
        for (name, value) in topics {
            sink.series(&[("topic", Label::Text(name))], value as f64);
        }
    }
}
