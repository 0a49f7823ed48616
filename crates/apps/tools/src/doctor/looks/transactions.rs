//! Transactions that hang: open in a partition, and no coordinator will ever end them. Readers of committed records stop there.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::TopicPartition;
use milena_protocol::{DescribeTransactionsRequest, ListTransactionsRequest};
use tokio::time::Instant;

use crate::doctor::broker::Broker;
use crate::doctor::cluster::{Cluster, Seen, ask};
use crate::doctor::report::{Report, counted, some};
use crate::transactions::hanging::{Open, hanging};
use crate::transactions::partitions_of;

const ABOUT: &str = "transactions";

/// Asks the coordinators which of the old transactions they still know.
pub async fn confirm(brokers: &[Broker], deadline: Instant) -> Seen<Vec<Open>> {
    let mut open = Vec::new();
    for told in brokers
        .iter()
        .filter_map(|broker| broker.told.as_ref().ok())
    {
        open.extend(told.open.clone()?);
    }
    let producers: BTreeSet<i64> = open.iter().map(|open| open.producer.producer_id).collect();
    if producers.is_empty() {
        return Ok(open);
    }
    let request = ListTransactionsRequest {
        duration_filter: -1,
        producer_id_filters: producers.into_iter().collect(),
        ..Default::default()
    };
    let mut expected: BTreeMap<i64, BTreeSet<TopicPartition>> = BTreeMap::new();
    for connection in brokers
        .iter()
        .filter_map(|broker| broker.connection.as_ref())
    {
        let listed = ask(connection, &request, deadline)
            .await?
            .transaction_states;
        if listed.is_empty() {
            continue;
        }
        let request = DescribeTransactionsRequest {
            transactional_ids: listed.into_iter().map(|one| one.transactional_id).collect(),
        };
        let described = ask(connection, &request, deadline).await?;
        for state in described.transaction_states {
            expected
                .entry(state.producer_id)
                .or_default()
                .extend(partitions_of(&state));
        }
    }
    Ok(hanging(open, &expected))
}

pub fn look(cluster: &Cluster, report: &mut Report) {
    let hanging = match &cluster.hanging {
        Ok(hanging) => hanging,
        Err(why) => return report.unseen(ABOUT, why.as_str()),
    };
    let Some(first) = hanging.first() else {
        return;
    };
    let TopicPartition { topic, partition } = &first.at;
    let (start, tool) = (
        first.producer.current_txn_start_offset,
        crate::say::command("kafka-transactions"),
    );
    report.problem(
        ABOUT,
        format!(
            "{} that no coordinator will end ({}): readers of committed records stop there.",
            counted(hanging.len(), "partition has a transaction", "partitions have a transaction"),
            some(hanging.iter().map(|open| &open.at))
        ),
        format!("End it by `{tool} --bootstrap-server {} abort --topic {topic} --partition {partition} --start-offset {start}`.", cluster.entrance),
    );
}
