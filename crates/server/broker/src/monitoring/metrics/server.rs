//! `kafka.server:type=KafkaServer`: the broker's lifecycle state.

use milena_base::{BrokerId, Offset};
use milena_metrics::{Family, Sink};

use crate::broker::Broker;

static BROKER_STATE: Family<'static> = Family::gauge(
    "kafka_server_kafkaserver_brokerstate",
    "kafka.server:type=KafkaServer,name=BrokerState",
    "Broker state: 1 while starting, 3 while running, 6 in controlled shutdown.",
);

/// Whether clients are served: the broker is registered and unfenced, its logs are open, and its peers reach
/// it. A controller-only node must have the cluster metadata.
pub fn is_ready(broker: &Broker) -> bool {
    if !broker.view.layers().current().is_broker() {
        return broker.view.published_offset() >= Offset::ZERO;
    }
    broker_state(broker) == 3
        && !broker.partitions.unopened.has_any()
        && !broker.partitions.is_stopping()
        && !broker.partitions.is_leadership_in_doubt()
        && !broker.view.awaits_peers()
}

/// Whether this broker is missing from an ISR, or is isolated and cannot know, so that stopping another broker could stop
/// writes.
///
/// A partition without a leader does not count, and neither does a replica that a reassignment is adding. If all running
/// brokers lag, the first one does not count either, so that a load balancer keeps one of them.
pub fn is_lagging(broker: &Broker) -> bool {
    let (image, node) = (broker.view.image(), broker.view.node());
    let mut lagging = std::collections::BTreeSet::new();
    for topic in image.topics.by_name() {
        for partition in topic.partitions.values().filter(|it| it.has_leader()) {
            let is_behind = |id: &BrokerId| {
                !partition.isr.contains(id) && !partition.adding_replicas.contains(id)
            };
            lagging.extend(partition.replicas.iter().copied().filter(is_behind));
        }
    }
    let brokers = image.cluster.brokers.values();
    let running = brokers.filter(|it| !it.fenced).map(|it| it.id);
    let running: Vec<BrokerId> = running.collect();
    let is_spared =
        running.iter().min() == Some(&node) && running.iter().all(|id| lagging.contains(id));
    broker.view.is_isolated() || lagging.contains(&node) && !is_spared
}

/// The value of Kafka's `BrokerState`.
fn broker_state(broker: &Broker) -> i32 {
    let image = broker.view.image();
    let registration = image.cluster.broker(broker.view.node());
    match registration.filter(|registration| {
        registration.epoch == broker.view.broker_epoch() && !registration.fenced
    }) {
        None => 1,
        Some(registration) if registration.in_controlled_shutdown => 6,
        Some(_) => 3,
    }
}

pub(super) fn collect(broker: &Broker, sink: &mut dyn Sink) {
    if broker.view.layers().current().is_broker() {
        sink.single(&BROKER_STATE, broker_state(broker).into());
    }
}
