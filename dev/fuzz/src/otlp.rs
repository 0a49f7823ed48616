//! Fuzzes the OTLP metrics that a client pushes, up to the page that a node serves them on.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use milena_base::{Instant, Prng, Timestamp, Uuid};
use milena_metrics::{Family, Kind, Sink, Text};
use milena_telemetry::{Client, ClientMetrics, Export, Push, Resource};

pub fn seeds() -> Vec<Vec<u8>> {
    [Kind::Gauge, Kind::Counter]
        .into_iter()
        .flat_map(export)
        .collect()
}

fn export(kind: Kind) -> Vec<Vec<u8>> {
    let resource = Resource::new([("group_id", "bill\"s"), ("client_id", "forged")]);
    let mut export = Export::new(&resource, Timestamp(0), Timestamp(1));
    for name in ["org.apache.kafka.consumer.a", "org.apache.kafka.consumer.b"] {
        export.family(&Family {
            name,
            kind,
            help: "",
            bean: None,
        });
        export.series(&[("topic", "x\ny".into())], 0.5);
    }
    let (requests, _) = export.end();
    requests
}

pub fn push(input: &[u8]) -> bool {
    let metrics = ClientMetrics::new(1 << 20, Prng::new(1));
    let settings = BTreeMap::from([("metrics".to_owned(), "*".to_owned())]);
    metrics.subscribe([("all", settings)].into_iter());
    let client = Client {
        id: Some("billing"),
        software_name: "apache-kafka-java",
        software_version: "4.4.0",
        address: Ipv4Addr::LOCALHOST.into(),
        port: 40_000,
        connection: 1,
    };
    let subscription = metrics
        .subscription(Uuid::ZERO, &client, Instant::ZERO)
        .expect("the client is new");

    let push = Push {
        instance: subscription.instance,
        subscription: subscription.subscription,
        is_last: false,
        compression: 0,
        metrics: input,
    };
    let is_accepted = metrics.push(&push, &client, Instant::ZERO).is_ok();
    if is_accepted {
        metrics.collect(Instant::ZERO, &mut Text::new(&mut Vec::new()));
    }
    is_accepted
}
