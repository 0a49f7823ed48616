//! The lag of this broker's follower replicas.

use std::collections::BTreeMap;

use milena_metrics::{Family, Label, Sink};

use crate::broker::Broker;

static LAG: Family = Family::gauge(
    "kafka_server_fetcherlagmetrics_consumerlag",
    "kafka.server:type=FetcherLagMetrics,name=ConsumerLag",
    "Committed records that a local follower has not replicated yet.",
);
static MAX_LAG: Family = Family::gauge(
    "kafka_server_replicafetchermanager_maxlag",
    "kafka.server:type=ReplicaFetcherManager,name=MaxLag",
    "Maximum lag of any local follower.",
);

pub(super) fn collect(broker: &Broker, sink: &mut dyn Sink) {
    let mut lags = BTreeMap::new();
    for (_, hosted) in broker.partitions.all_open() {
        let role = hosted.partition.role();
        if !role.is_leader && role.leader.0 >= 0 {
            lags.insert(hosted.partition.name.clone(), (role.leader, hosted.lag()));
        }
    }
    let max = lags.values().map(|(_, lag)| *lag).max();
    if sink.family(&MAX_LAG) {
        let labels = [("clientId", Label::Text("Replica"))];
        sink.series(&labels, max.unwrap_or(0) as f64);
    }
    if sink.family(&LAG) {
        for (name, (leader, lag)) in lags {
            let client = format!("ReplicaFetcherThread-0-{leader}");
            let labels = [
                ("clientId", Label::Text(&client)),
                ("topic", Label::Text(&name.topic)),
                ("partition", Label::Number(name.partition.into())),
            ];
            sink.series(&labels, lag as f64);
        }
    }
}
