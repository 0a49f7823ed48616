//! `kafka.controller`: the cluster as the active controller has it. Every controller of Apache Kafka shows this, so that a sum over the cluster is
//! a multiple of the truth; here it is the active one alone.

use milena_base::Now;
use milena_metadata::Image;
use milena_metrics::{Family, Label, Sink};

use crate::broker::Broker;

static ACTIVE: Family = Family::gauge(
    "kafka_controller_kafkacontroller_activecontrollercount",
    "kafka.controller:type=KafkaController,name=ActiveControllerCount",
    "1 on the active controller, 0 on the others.",
);
static CONTROLLERS: Family = Family::gauge(
    "kafka_controller_kafkacontroller_newactivecontrollerscount",
    "kafka.controller:type=KafkaController,name=NewActiveControllersCount",
    "How often this node has learned of a new active controller.",
);
static COMMITTED: Family = Family::gauge(
    "kafka_controller_kafkacontroller_lastcommittedrecordoffset",
    "kafka.controller:type=KafkaController,name=LastCommittedRecordOffset",
    "The last metadata record that is committed, as this controller knows.",
);
static APPLIED: Family = Family::gauge(
    "kafka_controller_kafkacontroller_lastappliedrecordoffset",
    "kafka.controller:type=KafkaController,name=LastAppliedRecordOffset",
    "The last metadata record that this controller works with.",
);
static APPLIED_TIMESTAMP: Family = Family::gauge(
    "kafka_controller_kafkacontroller_lastappliedrecordtimestamp",
    "kafka.controller:type=KafkaController,name=LastAppliedRecordTimestamp",
    "When that record was written, in milliseconds since 1970.",
);
static APPLIED_LAG: Family = Family::gauge(
    "kafka_controller_kafkacontroller_lastappliedrecordlagms",
    "kafka.controller:type=KafkaController,name=LastAppliedRecordLagMs",
    "How long ago that record was written.",
);
type OfCluster = (Family<'static>, fn(&Image) -> usize);
/// Numbers of the cluster.
static OF_CLUSTER: [OfCluster; 7] = [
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
            "Brokers that are registered and fenced: they serve nobody.",
        ),
        |image| image.cluster.brokers.values().filter(|b| b.fenced).count(),
    ),
    (
        Family::gauge(
            "kafka_controller_kafkacontroller_controlledshutdownbrokercount",
            "kafka.controller:type=KafkaController,name=ControlledShutdownBrokerCount",
            "Brokers that are about to stop.",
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
            "Partitions without a leader: nobody can read or write them.",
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
            "Partitions that are not led by their first replica.",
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
static REGISTRATION: Family = Family::gauge(
    "kafka_controller_kafkacontroller_brokerregistrationstate",
    "kafka.controller:type=KafkaController,name=BrokerRegistrationState",
    "10 for a broker that is fenced, 20 for one that is about to stop, 30 for one that serves.",
);
static HEARTBEAT: Family = Family::gauge(
    "kafka_controller_kafkacontroller_timesincelastheartbeatreceivedms",
    "kafka.controller:type=KafkaController,name=TimeSinceLastHeartbeatReceivedMs",
    "Milliseconds since a broker was heard of last.",
);
static UNCLEAN: Family = Family::meter(
    "kafka_controller_controllerstats_uncleanleaderelections_total",
    "kafka.controller:type=ControllerStats,name=UncleanLeaderElectionsPerSec",
    "Leaders that were not in sync, so that records may be lost.",
);
static ELIGIBLE: Family = Family::meter(
    "kafka_controller_controllerstats_electionfromeligibleleaderreplicas_total",
    "kafka.controller:type=ControllerStats,name=ElectionFromEligibleLeaderReplicasPerSec",
    "Leaders that were not in sync, but had all that was acknowledged.",
);

pub(super) fn collect(broker: &Broker, now: Now, sink: &mut dyn Sink) {
    let view = &broker.view;
    if !view.layers().current().is_controller() {
        return;
    }
    let counts = &view.counts;
    let is_active = view.active_controller() == view.node().0;
    sink.one(&ACTIVE, is_active.into());
    sink.one(&CONTROLLERS, counts.quorum.controllers.get() as f64);
    // The high watermark is behind the last record.
    sink.one(&COMMITTED, (counts.quorum.high_watermark.get() - 1) as f64);
    sink.one(&APPLIED, view.published().0 as f64);
    let written = counts.quorum.committed_at.get();
    sink.one(&APPLIED_TIMESTAMP, written as f64);
    sink.one(&APPLIED_LAG, (now.wall.0 - written).max(0) as f64);
    // These count what this node has done: their sum is right whoever is active.
    sink.one(&UNCLEAN, counts.elections.unclean.get() as f64);
    sink.one(&ELIGIBLE, counts.elections.eligible.get() as f64);
    if !is_active {
        return;
    }
    let image = view.image();
    for (family, value) in &OF_CLUSTER {
        sink.one(family, value(&image) as f64);
    }
    if sink.family(&HEARTBEAT) {
        let heartbeats = counts.quorum.heartbeats.lock();
        for (id, at) in heartbeats.expect("no panic while held").iter() {
            let millis = now.mono.since(*at).as_millis() as f64;
            sink.series(&[("broker", Label::Number((*id).into()))], millis);
        }
    }
    if sink.family(&REGISTRATION) {
        for registered in image.cluster.brokers.values() {
            let state = match (registered.fenced, registered.in_controlled_shutdown) {
                (true, _) => 10.0,
                (false, true) => 20.0,
                (false, false) => 30.0,
            };
            sink.series(&[("broker", Label::Number(registered.id.into()))], state);
        }
    }
}
