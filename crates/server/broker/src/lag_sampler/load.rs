//! Reads the counters that the load history is sampled from.

use milena_base::Instant;
use milena_metadata::Partition;
use milena_metrics::QUANTILES;

use crate::broker::Broker;
use crate::counters::topics::CounterSelector;
use crate::lag::load::CounterReading;

const BYTE_COUNTERS: [CounterSelector; 2] =
    [|traffic| &traffic.bytes_in, |traffic| &traffic.bytes_out];

pub(super) fn read_counters(broker: &Broker, now: Instant) -> CounterReading {
    let counts = &broker.view.counts;
    let image = broker.view.image();
    let topics = counts.topics.all();
    let totals = topics
        .iter()
        .map(|topic| (topic, BYTE_COUNTERS.map(|field| topic.sum(field))));
    let active_topics = totals.filter(|(_, totals)| *totals != [0; 2]);
    let partitions = image
        .topics
        .by_name()
        .flat_map(|topic| topic.partitions.values());
    let leader_partitions = partitions.filter(|partition| partition.leader == broker.view.node());
    let mut reading = CounterReading {
        broker: BYTE_COUNTERS.map(|field| counts.topics.total(field, &topics)),
        topics: active_topics
            .map(|(topic, totals)| (topic.name().to_owned(), totals))
            .collect(),
        under_replicated: leader_partitions
            .filter(|partition| is_under_replicated(partition))
            .count() as i32,
        ..CounterReading::default()
    };
    let requests = counts.requests.all();
    if let Some((_, produce)) = requests.iter().find(|(name, _)| *name == "Produce") {
        let mut quantiles = QUANTILES.iter().zip(produce.times.total.quantiles(now));
        let p99 = quantiles.find(|((name, _), _)| *name == "0.99");
        reading.produce_requests = produce.times.total.count();
        reading.produce_p99_micros = p99.map_or(-1, |(_, micros)| micros as i64);
    }
    reading
}

/// Replicas that a reassignment is adding are not expected to be in sync.
fn is_under_replicated(partition: &Partition) -> bool {
    let mut replicas = partition.replicas.iter();
    replicas.any(|id| !partition.isr.contains(id) && !partition.adding_replicas.contains(id))
}
