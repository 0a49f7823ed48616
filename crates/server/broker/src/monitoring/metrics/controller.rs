//! `kafka.controller`: cluster state according to the active controller. In Apache Kafka every controller exports these
//! metrics, so a sum over the cluster overcounts. Here only the active controller does.

use milena_base::Now;
use milena_metadata::Image;
use milena_metrics::{Family, Label, Sink};

use crate::broker::Broker;

static ACTIVE_CONTROLLER_COUNT: Family = Family::gauge(
    "kafka_controller_kafkacontroller_activecontrollercount",
    "kafka.controller:type=KafkaController,name=ActiveControllerCount",
    "1 on the active controller, 0 on the others.",
);
static NEW_ACTIVE_CONTROLLERS: Family = Family::gauge(
    "kafka_controller_kafkacontroller_newactivecontrollerscount",
    "kafka.controller:type=KafkaController,name=NewActiveControllersCount",
    "Changes of the active controller that this node has seen.",
);
static LAST_COMMITTED_OFFSET: Family = Family::gauge(
    "kafka_controller_kafkacontroller_lastcommittedrecordoffset",
    "kafka.controller:type=KafkaController,name=LastCommittedRecordOffset",
    "Offset of the last committed metadata record known to this controller.",
);
static LAST_APPLIED_OFFSET: Family = Family::gauge(
    "kafka_controller_kafkacontroller_lastappliedrecordoffset",
    "kafka.controller:type=KafkaController,name=LastAppliedRecordOffset",
    "Offset of the last metadata record applied by this controller.",
);
static APPLIED_TIMESTAMP: Family = Family::gauge(
    "kafka_controller_kafkacontroller_lastappliedrecordtimestamp",
    "kafka.controller:type=KafkaController,name=LastAppliedRecordTimestamp",
    "Timestamp of the last applied metadata record, in milliseconds since the Unix epoch.",
);
static APPLIED_LAG: Family = Family::gauge(
    "kafka_controller_kafkacontroller_lastappliedrecordlagms",
    "kafka.controller:type=KafkaController,name=LastAppliedRecordLagMs",
    "Age of the last applied metadata record.",
);
type ClusterGauge = (Family<'static>, fn(&Image) -> usize);
static CLUSTER_GAUGES: [ClusterGauge; 7] = [
    (
        Family::gauge(
            "kafka_controller_kafkacontroller_activebrokercount",
            "kafka.controller:type=KafkaController,name=ActiveBrokerCount",
            "Brokers that are registered and not fenced.",
        ),
        |image| image.cluster.brokers.values().filter(|b| !b.fenced).count(),
    ),
    (
        Family::gauge(
            "kafka_controller_kafkacontroller_fencedbrokercount",
            "kafka.controller:type=KafkaController,name=FencedBrokerCount",
            "Brokers that are registered but fenced, and so serve no clients.",
        ),
        |image| image.cluster.brokers.values().filter(|b| b.fenced).count(),
    ),
    (
        Family::gauge(
            "kafka_controller_kafkacontroller_controlledshutdownbrokercount",
            "kafka.controller:type=KafkaController,name=ControlledShutdownBrokerCount",
            "Brokers in controlled shutdown.",
        ),
        |image| {
            let brokers = image.cluster.brokers.values();
            brokers.filter(|b| b.in_controlled_shutdown).count()
        },
    ),
    (
        Family::gauge(
            "kafka_controller_kafkacontroller_globaltopiccount",
            "kafka.controller:type=KafkaController,name=GlobalTopicCount",
            "Topics of the cluster.",
        ),
        |image| image.topics.len(),
    ),
    (
        Family::gauge(
            "kafka_controller_kafkacontroller_globalpartitioncount",
            "kafka.controller:type=KafkaController,name=GlobalPartitionCount",
            "Partitions of the cluster.",
        ),
        |image| {
            image
                .topics
                .iter()
                .map(|topic| topic.partitions.len())
                .sum()
        },
    ),
    (
        Family::gauge(
            "kafka_controller_kafkacontroller_offlinepartitionscount",
            "kafka.controller:type=KafkaController,name=OfflinePartitionsCount",
            "Partitions without a leader, which cannot be read or written.",
        ),
        |image| {
            let all = image
                .topics
                .iter()
                .flat_map(|topic| topic.partitions.values());
            all.filter(|partition| !partition.has_leader()).count()
        },
    ),
    (
        Family::gauge(
            "kafka_controller_kafkacontroller_preferredreplicaimbalancecount",
            "kafka.controller:type=KafkaController,name=PreferredReplicaImbalanceCount",
            "Partitions that are not led by their preferred replica.",
        ),
        |image| {
            let all = image
                .topics
                .iter()
                .flat_map(|topic| topic.partitions.values());
            all.filter(|partition| !partition.has_preferred_leader())
                .count()
        },
    ),
];
static REGISTRATION_STATE: Family = Family::gauge(
    "kafka_controller_kafkacontroller_brokerregistrationstate",
    "kafka.controller:type=KafkaController,name=BrokerRegistrationState",
    "Broker state: 10 if fenced, 20 in controlled shutdown, 30 if active.",
);
static TIME_SINCE_HEARTBEAT: Family = Family::gauge(
    "kafka_controller_kafkacontroller_timesincelastheartbeatreceivedms",
    "kafka.controller:type=KafkaController,name=TimeSinceLastHeartbeatReceivedMs",
    "Milliseconds since a broker's last heartbeat.",
);
static UNCLEAN_ELECTIONS: Family = Family::meter(
    "kafka_controller_controllerstats_uncleanleaderelections_total",
    "kafka.controller:type=ControllerStats,name=UncleanLeaderElectionsPerSec",
    "Unclean leader elections, which may have lost records.",
);
static ELR_ELECTIONS: Family = Family::meter(
    "kafka_controller_controllerstats_electionfromeligibleleaderreplicas_total",
    "kafka.controller:type=ControllerStats,name=ElectionFromEligibleLeaderReplicasPerSec",
    "Elections of eligible leader replicas, which were out of sync but had all acknowledged records.",
);

pub(super) fn collect(broker: &Broker, now: Now, sink: &mut dyn Sink) {
    let view = &broker.view;
    if !view.layers().current().is_controller() {
        return;
    }
    let counts = &view.counts;
    let is_active = view.active_controller() == view.node();
    sink.single(&ACTIVE_CONTROLLER_COUNT, is_active.into());
    sink.single(
        &NEW_ACTIVE_CONTROLLERS,
        counts.quorum.controller_changes.get() as f64,
    );
    // The high watermark is the offset after the last committed record.
    sink.single(
        &LAST_COMMITTED_OFFSET,
        (counts.quorum.high_watermark.get() - 1) as f64,
    );
    sink.single(&LAST_APPLIED_OFFSET, view.published_offset().0 as f64);
    let committed_at = counts.quorum.committed_at.get();
    sink.single(&APPLIED_TIMESTAMP, committed_at as f64);
    sink.single(&APPLIED_LAG, (now.wall.0 - committed_at).max(0) as f64);
    // These count this node's own elections, so their sum is correct whichever controller is active.
    sink.single(&UNCLEAN_ELECTIONS, counts.elections.unclean.get() as f64);
    sink.single(&ELR_ELECTIONS, counts.elections.from_elr.get() as f64);
    if !is_active {
        return;
    }
    let image = view.image();
    for (family, value) in &CLUSTER_GAUGES {
        sink.single(family, value(&image) as f64);
    }
    if sink.family(&TIME_SINCE_HEARTBEAT) {
        let heartbeats = counts.quorum.heartbeats.lock();
        for (id, at) in heartbeats.expect("no panic while held").iter() {
            let millis = now.mono.since(*at).as_millis() as f64;
            sink.series(&[("broker", Label::Number(id.0.into()))], millis);
        }
    }
    if sink.family(&REGISTRATION_STATE) {
        for registered in image.cluster.brokers.values() {
            let state = match (registered.fenced, registered.in_controlled_shutdown) {
                (true, _) => 10.0,
                (false, true) => 20.0,
                (false, false) => 30.0,
            };
            sink.series(&[("broker", Label::Number(registered.id.0.into()))], state);
        }
    }
}
