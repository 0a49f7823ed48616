//! Topic and broker metrics under kafka_exporter's names. Each series comes from one node: a partition's from its
//! leader, a topic's from the leader of its first partition that has one, and anything leaderless from the active
//! broker with the lowest id.

use milena_metadata::{Image, Partition};
use milena_metrics::{Family, Kind, Label, Sink};

use crate::broker::Broker;
use crate::view::settings::ListenerKind;

static BROKERS: Family =
    Family::without_bean(Kind::Gauge, "kafka_brokers", "Brokers that serve clients.");
static BROKER_INFO: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_broker_info",
    "1 for each broker that serves clients, with its first advertised address.",
);
static PARTITIONS: Family = Family::without_bean(
    Kind::Gauge,
    "kafka_topic_partitions",
    "Partitions of a topic.",
);
type PartitionGauge = (Family<'static>, fn(&ExportedPartition<'_>) -> Option<f64>);
static PARTITION_GAUGES: [PartitionGauge; 7] = [
    (
        Family::without_bean(
            Kind::Gauge,
            "kafka_topic_partition_current_offset",
            "End offset of a partition as seen by consumers.",
        ),
        |exported| exported.offsets.map(|(_, end)| end as f64),
    ),
    (
        Family::without_bean(
            Kind::Gauge,
            "kafka_topic_partition_oldest_offset",
            "Log start offset of a partition.",
        ),
        |exported| exported.offsets.map(|(start, _)| start as f64),
    ),
    (
        Family::without_bean(
            Kind::Gauge,
            "kafka_topic_partition_leader",
            "The broker that leads a partition.",
        ),
        |exported| {
            let is_leader = exported.assigned.has_leader();
            is_leader.then_some(exported.assigned.leader.0.into())
        },
    ),
    (
        Family::without_bean(
            Kind::Gauge,
            "kafka_topic_partition_replicas",
            "Replicas of a partition.",
        ),
        |exported| Some(exported.assigned.replicas.len() as f64),
    ),
    (
        Family::without_bean(
            Kind::Gauge,
            "kafka_topic_partition_in_sync_replica",
            "Replicas of a partition that are in sync.",
        ),
        |exported| Some(exported.assigned.isr.len() as f64),
    ),
    (
        Family::without_bean(
            Kind::Gauge,
            "kafka_topic_partition_leader_is_preferred",
            "1 if a partition is led by its preferred replica.",
        ),
        |exported| Some(exported.assigned.has_preferred_leader().into()),
    ),
    (
        Family::without_bean(
            Kind::Gauge,
            "kafka_topic_partition_under_replicated_partition",
            "1 if a partition is under-replicated.",
        ),
        |exported| Some((exported.assigned.isr.len() < exported.assigned.replicas.len()).into()),
    ),
];

/// A partition that this node exports.
struct ExportedPartition<'a> {
    topic: &'a str,
    partition: i32,
    assigned: &'a Partition,
    /// Its start and end offsets, if this broker leads it.
    offsets: Option<(i64, i64)>,
}

pub(super) fn collect(broker: &Broker, sink: &mut dyn Sink) {
    let image = broker.view.image();
    let node_id = broker.view.node();
    let mut serving = image.cluster.brokers.values().filter(|b| !b.fenced);
    let is_lowest_broker = serving.next().is_some_and(|first| first.id == node_id);
    if is_lowest_broker {
        sink.single(&BROKERS, 1.0 + serving.count() as f64);
    }
    collect_broker_info(broker, &image, sink);
    if sink.family(&PARTITIONS) {
        for topic in image.topics.by_name() {
            let mut leaders = topic.partitions.values().map(|p| p.leader);
            let is_exporter = leaders
                .find(|leader| leader.0 >= 0)
                .map_or(is_lowest_broker, |id| id == node_id);
            if is_exporter {
                let labels = [("topic", Label::Text(&topic.name))];
                sink.series(&labels, topic.partitions.len() as f64);
            }
        }
    }
    let all = std::cell::LazyCell::new(|| exported_partitions(broker, &image, is_lowest_broker));
    for (family, value) in &PARTITION_GAUGES {
        if !sink.family(family) {
            continue;
        }
        for exported in all.iter() {
            if let Some(value) = value(exported) {
                let labels = [
                    ("topic", Label::Text(exported.topic)),
                    ("partition", Label::Number(exported.partition.into())),
                ];
                sink.series(&labels, value);
            }
        }
    }
}

fn collect_broker_info(broker: &Broker, image: &Image, sink: &mut dyn Sink) {
    let node_id = broker.view.node();
    let is_serving = image.cluster.broker(node_id).is_some_and(|b| !b.fenced);
    let mut listeners = broker.view.settings.listeners.iter();
    let first = listeners.find(|listener| listener.kind == ListenerKind::Broker);
    if let Some(first) = first.filter(|_| is_serving)
        && sink.family(&BROKER_INFO)
    {
        let address = format!("{}:{}", first.advertised_host, first.advertised_port);
        let labels = [
            ("id", Label::Number(node_id.0.into())),
            ("address", Label::Text(&address)),
        ];
        sink.series(&labels, 1.0);
    }
}

fn exported_partitions<'a>(
    broker: &Broker,
    image: &'a Image,
    is_lowest_broker: bool,
) -> Vec<ExportedPartition<'a>> {
    let node_id = broker.view.node();
    let mut all = Vec::new();
    for topic in image.topics.by_name() {
        for (partition, assigned) in &topic.partitions {
            let is_leader = assigned.leader == node_id;
            if !is_leader && (assigned.has_leader() || !is_lowest_broker) {
                continue;
            }
            let id = milena_base::TopicIdPartition::new(topic.id, *partition);
            let hosted = is_leader.then(|| broker.partitions.hosted(id)).flatten();
            let offsets = hosted.map(|hosted| hosted.partition.offsets());
            all.push(ExportedPartition {
                topic: &topic.name,
                partition: *partition,
                assigned,
                offsets: offsets.map(|o| (o.log_start.0, o.high_watermark.0)),
            });
        }
    }
    all
}
