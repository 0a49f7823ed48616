//! Metrics of the local metadata quorum replica and of the applied metadata.

use milena_base::Now;
use milena_metadata::FEATURES;
use milena_metrics::{Family, Kind, Label, Sink, TEXT_LABEL};

use crate::broker::Broker;
use crate::counters::quorum::{QuorumCounts, ROLES};

const RAFT_MBEAN: &str = "kafka.server:type=raft-metrics";
const RAFT_CHANNEL_MBEAN: &str = "kafka.server:type=raft-channel-metrics";
const BROKER_METADATA_MBEAN: &str = "kafka.server:type=broker-metadata-metrics";

type QuorumGauge = (Family<'static>, fn(&QuorumCounts) -> i64);
type QuorumCounter = (Family<'static>, fn(&QuorumCounts) -> u64);

const fn gauge(
    name: &'static str,
    bean: &'static str,
    attribute: &'static str,
    help: &'static str,
) -> Family<'static> {
    Family::attribute(Kind::Gauge, name, bean, attribute, help)
}

const fn channel_counter(
    name: &'static str,
    attribute: &'static str,
    help: &'static str,
) -> Family<'static> {
    Family::attribute(Kind::Counter, name, RAFT_CHANNEL_MBEAN, attribute, help)
}

static CURRENT_STATE: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_server_raftmetrics_current_state",
    "The role of this node in the quorum, as a label.",
);
static CURRENT_STATE_ATTRIBUTE: Family = gauge(
    CURRENT_STATE.name,
    RAFT_MBEAN,
    "current-state",
    "The role of this node in the quorum.",
);
/// The gauges of every quorum replica.
static REPLICA_GAUGES: [QuorumGauge; 7] = [
    (
        gauge(
            "kafka_server_raftmetrics_current_leader",
            RAFT_MBEAN,
            "current-leader",
            "The quorum leader, or -1 if unknown.",
        ),
        |counts| counts.leader.get(),
    ),
    (
        gauge(
            "kafka_server_raftmetrics_current_vote",
            RAFT_MBEAN,
            "current-vote",
            "The node that this node voted for, or -1.",
        ),
        |counts| counts.voted_for.get(),
    ),
    (
        gauge(
            "kafka_server_raftmetrics_current_epoch",
            RAFT_MBEAN,
            "current-epoch",
            "The quorum's epoch.",
        ),
        |counts| counts.epoch.get(),
    ),
    (
        gauge(
            "kafka_server_raftmetrics_high_watermark",
            RAFT_MBEAN,
            "high-watermark",
            "High watermark of the metadata log, or -1 if unknown.",
        ),
        |counts| counts.high_watermark.get(),
    ),
    (
        gauge(
            "kafka_server_raftmetrics_log_end_offset",
            RAFT_MBEAN,
            "log-end-offset",
            "End offset of the metadata log on this node.",
        ),
        |counts| counts.log_end.get(),
    ),
    (
        gauge(
            "kafka_server_raftmetrics_log_end_epoch",
            RAFT_MBEAN,
            "log-end-epoch",
            "The epoch of the last record of the metadata log on this node.",
        ),
        |counts| counts.log_end_epoch.get(),
    ),
    (
        gauge(
            "kafka_server_raftmetrics_number_of_voters",
            RAFT_MBEAN,
            "number-of-voters",
            "Voters of the quorum.",
        ),
        |counts| counts.voters.get(),
    ),
];
/// The gauges that only the leader has.
static LEADER_GAUGES: [QuorumGauge; 2] = [
    (
        gauge(
            "kafka_server_raftmetrics_number_of_observers",
            RAFT_MBEAN,
            "number-of-observers",
            "Observers, which fetch the metadata log but do not vote.",
        ),
        |counts| counts.observers.get(),
    ),
    (
        gauge(
            "kafka_server_raftmetrics_uncommitted_voter_change",
            RAFT_MBEAN,
            "uncommitted-voter-change",
            "1 while a change of the voters is not committed.",
        ),
        |counts| counts.uncommitted_voter_change.get(),
    ),
];
static APPEND_RATE: Family = gauge(
    "kafka_server_raftmetrics_append_records_rate",
    RAFT_MBEAN,
    "append-records-rate",
    "Metadata records per second that this node appended as leader.",
);
static FETCH_RATE: Family = gauge(
    "kafka_server_raftmetrics_fetch_records_rate",
    RAFT_MBEAN,
    "fetch-records-rate",
    "Metadata records per second that this node fetched from the leader.",
);
static COMMIT_LATENCY: [Family; 2] = [
    gauge(
        "kafka_server_raftmetrics_commit_latency_avg",
        RAFT_MBEAN,
        "commit-latency-avg",
        "Milliseconds until a metadata batch was committed, on average.",
    ),
    gauge(
        "kafka_server_raftmetrics_commit_latency_max",
        RAFT_MBEAN,
        "commit-latency-max",
        "Milliseconds until a metadata batch was committed, at most.",
    ),
];
static ELECTION_LATENCY: [Family; 2] = [
    gauge(
        "kafka_server_raftmetrics_election_latency_avg",
        RAFT_MBEAN,
        "election-latency-avg",
        "Milliseconds that an election took, on average.",
    ),
    gauge(
        "kafka_server_raftmetrics_election_latency_max",
        RAFT_MBEAN,
        "election-latency-max",
        "Milliseconds that an election took, at most.",
    ),
];
static CONNECTIONS: Family = gauge(
    "kafka_server_raftchannelmetrics_connection_count",
    RAFT_CHANNEL_MBEAN,
    "connection-count",
    "Open connections from this node to other quorum nodes.",
);
static CHANNEL_COUNTERS: [QuorumCounter; 6] = [
    (
        channel_counter(
            "kafka_server_raftchannelmetrics_connection_creation_total",
            "connection-creation-total",
            "Connections that this node opened to other quorum nodes.",
        ),
        |counts| counts.channel.connections_opened.get(),
    ),
    (
        channel_counter(
            "kafka_server_raftchannelmetrics_connection_close_total",
            "connection-close-total",
            "Connections to other quorum nodes that were closed.",
        ),
        |counts| counts.channel.connections_closed.get(),
    ),
    (
        channel_counter(
            "kafka_server_raftchannelmetrics_request_total",
            "request-total",
            "Requests sent to other quorum nodes.",
        ),
        |counts| counts.channel.requests.get(),
    ),
    (
        channel_counter(
            "kafka_server_raftchannelmetrics_response_total",
            "response-total",
            "Responses received from other quorum nodes.",
        ),
        |counts| counts.channel.responses.get(),
    ),
    (
        channel_counter(
            "kafka_server_raftchannelmetrics_incoming_byte_total",
            "incoming-byte-total",
            "Bytes received from other quorum nodes.",
        ),
        |counts| counts.channel.bytes_in.get(),
    ),
    (
        channel_counter(
            "kafka_server_raftchannelmetrics_outgoing_byte_total",
            "outgoing-byte-total",
            "Bytes sent to other quorum nodes.",
        ),
        |counts| counts.channel.bytes_out.get(),
    ),
];
static APPLIED_OFFSET: Family = gauge(
    "kafka_server_brokermetadatametrics_last_applied_record_offset",
    BROKER_METADATA_MBEAN,
    "last-applied-record-offset",
    "Offset of the last metadata record applied by this node.",
);
static APPLIED_TIMESTAMP: Family = gauge(
    "kafka_server_brokermetadatametrics_last_applied_record_timestamp",
    BROKER_METADATA_MBEAN,
    "last-applied-record-timestamp",
    "Timestamp of the last applied metadata record, in milliseconds since the Unix epoch.",
);
static APPLIED_LAG: Family = gauge(
    "kafka_server_brokermetadatametrics_last_applied_record_lag_ms",
    BROKER_METADATA_MBEAN,
    "last-applied-record-lag-ms",
    "Age of the last applied metadata record.",
);
static METADATA_VERSION: Family = Family::gauge(
    "kafka_server_metadataloader_currentmetadataversion",
    "kafka.server:type=MetadataLoader,name=CurrentMetadataVersion",
    "The level of metadata.version.",
);
static CURRENT_CONTROLLER_ID: Family = Family::gauge(
    "kafka_server_metadataloader_currentcontrollerid",
    "kafka.server:type=MetadataLoader,name=CurrentControllerId",
    "The active controller, or -1 if unknown.",
);
static SNAPSHOTS_LOADED: Family = Family::gauge(
    "kafka_server_metadataloader_handleloadsnapshotcount",
    "kafka.server:type=MetadataLoader,name=HandleLoadSnapshotCount",
    "Metadata snapshots that this node has loaded since its start.",
);
static FINALIZED_LEVEL: Family = Family::gauge(
    "kafka_server_metadataloader_finalizedlevel",
    "kafka.server:type=MetadataLoader,name=FinalizedLevel",
    "The level of a feature.",
);
static SNAPSHOT_BYTES: Family = Family::gauge(
    "kafka_server_snapshotemitter_latestsnapshotgeneratedbytes",
    "kafka.server:type=SnapshotEmitter,name=LatestSnapshotGeneratedBytes",
    "Bytes of the last metadata snapshot that this node wrote since its start.",
);
static SNAPSHOT_AGE: Family = Family::gauge(
    "kafka_server_snapshotemitter_latestsnapshotgeneratedagems",
    "kafka.server:type=SnapshotEmitter,name=LatestSnapshotGeneratedAgeMs",
    "Age of the last snapshot that this node wrote, or the time since startup if there is none.",
);

pub(super) fn collect(broker: &Broker, now: Now, sink: &mut dyn Sink) {
    let counts = &broker.view.counts.quorum;
    let role = ROLES.get(counts.role.get() as usize).copied();
    if let Some(role) = role {
        if sink.family(&CURRENT_STATE) {
            sink.series(&[("current_state", role.into())], 1.0);
        }
        if sink.bean_family(&CURRENT_STATE_ATTRIBUTE) {
            sink.series(&[(TEXT_LABEL, role.into())], 1.0);
        }
    }
    for (family, value) in &REPLICA_GAUGES {
        sink.single(family, value(counts) as f64);
    }
    if role == Some("leader") {
        for (family, value) in &LEADER_GAUGES {
            sink.single(family, value(counts) as f64);
        }
    }
    sink.single(&APPEND_RATE, counts.appended_records.per_second(now.mono));
    sink.single(&FETCH_RATE, counts.fetched_records.per_second(now.mono));
    for ([average, max], recent) in [
        (&COMMIT_LATENCY, &counts.commit_latency),
        (&ELECTION_LATENCY, &counts.election_latency),
    ] {
        if let (Some(mean), Some(peak)) = (recent.average(now.mono), recent.max(now.mono)) {
            sink.single(average, mean);
            sink.single(max, peak);
        }
    }
    sink.single(&CONNECTIONS, counts.channel.connections.get() as f64);
    for (family, value) in &CHANNEL_COUNTERS {
        sink.single(family, value(counts) as f64);
    }
    collect_metadata(broker, now, sink);
}

fn collect_metadata(broker: &Broker, now: Now, sink: &mut dyn Sink) {
    let view = &broker.view;
    let counts = &broker.view.counts.quorum;
    let committed_at = counts.committed_at.get();
    sink.single(&APPLIED_OFFSET, view.published_offset().0 as f64);
    sink.single(&APPLIED_TIMESTAMP, committed_at as f64);
    sink.single(&APPLIED_LAG, (now.wall.0 - committed_at).max(0) as f64);
    let features = &view.image().features;
    let version = features.level("metadata.version");
    sink.single(&METADATA_VERSION, version.into());
    sink.single(&CURRENT_CONTROLLER_ID, view.active_controller().0.into());
    sink.single(&SNAPSHOTS_LOADED, counts.snapshots_loaded.get() as f64);
    if sink.family(&FINALIZED_LEVEL) {
        let other_features = FEATURES.iter().filter(|f| f.name != "kraft.version");
        let names = other_features.map(|feature| feature.name);
        for name in std::iter::once("metadata.version").chain(names) {
            let label = camel_case(name);
            let labels = [("featureName", Label::Text(&label))];
            sink.series(&labels, features.level(name).into());
        }
    }
    sink.single(&SNAPSHOT_BYTES, counts.snapshot_bytes.get() as f64);
    let age = now.mono.as_millis() as i64 - counts.snapshot_at.get();
    sink.single(&SNAPSHOT_AGE, age as f64);
}

/// Converts a feature name to the camel case of Kafka's MBeans, such as `metadataVersion`.
fn camel_case(name: &str) -> String {
    let mut word = String::new();
    let mut capitalize = false;
    for letter in name.chars() {
        match letter {
            '.' => capitalize = true,
            letter if std::mem::take(&mut capitalize) => word.extend(letter.to_uppercase()),
            letter => word.push(letter),
        }
    }
    word
}
