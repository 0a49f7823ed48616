//! Hanging transactions: open in a partition, but unknown to every coordinator. They block `read_committed` consumers.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::Snapshot;
use milena_admin::health::{CommandLine, Report, abbreviated, pluralize};
use milena_base::{BrokerId, TopicPartition};
use milena_cli::transactions::{OpenTransaction, hanging, partitions_of};
use milena_protocol::ListTransactionsRequest;
use tokio::time::Instant;

use crate::commands::doctor::cluster::{Cluster, Probed, describe_transactions};
use crate::commands::doctor::probe::Probe;

const SUBJECT: &str = "transactions";

/// Returns the old transactions that no coordinator knows. It fails unless every coordinator responds, because
/// aborting a transaction that is still alive would break its atomicity.
pub async fn confirm(
    snapshot: &Snapshot,
    probes: &BTreeMap<BrokerId, Probe>,
    deadline: Instant,
) -> Probed<Vec<OpenTransaction>> {
    let found = probes.values().flat_map(|probe| &probe.open_transactions);
    let open: Vec<OpenTransaction> = found.flatten().flatten().cloned().collect();
    let producers: BTreeSet<i64> = open.iter().map(|open| open.producer.producer_id).collect();
    if producers.is_empty() {
        return Ok(open);
    }
    if snapshot
        .partitions()
        .any(|(topic, _, partition)| topic == "__transaction_state" && partition.leader.is_none())
    {
        return Err("a transaction coordinator is offline".into());
    }
    let request = ListTransactionsRequest {
        duration_filter: -1,
        producer_id_filters: producers.into_iter().collect(),
        ..Default::default()
    };
    let mut expected: BTreeMap<i64, BTreeSet<TopicPartition>> = BTreeMap::new();
    for broker in snapshot.live_brokers() {
        let connection = probes
            .get(&broker.id)
            .and_then(|probe| probe.connection.as_ref());
        let connection =
            connection.ok_or_else(|| format!("broker {} is unreachable", broker.id))?;
        for state in describe_transactions(connection, &request, deadline).await? {
            expected
                .entry(state.producer_id)
                .or_default()
                .extend(partitions_of(&state));
        }
    }
    Ok(hanging(open, &expected))
}

pub fn check(cluster: &Cluster, command: CommandLine<'_>, report: &mut Report) {
    for probe in cluster.probes.values() {
        super::successes(SUBJECT, &probe.open_transactions, report);
    }
    let hanging = match &cluster.hanging {
        Ok(hanging) => hanging,
        Err(reason) => return report.not_checked(SUBJECT, reason),
    };
    let Some(first) = hanging.first() else {
        return;
    };
    let TopicPartition { topic, partition } = &first.topic_partition;
    let start = first.producer.current_txn_start_offset;
    let abort = format!("abort --topic {topic} --partition {partition} --start-offset {start}");
    report.problem(
        SUBJECT,
        format!(
            "{} a hanging transaction ({}), which blocks read_committed consumers.",
            pluralize(hanging.len(), "partition has", "partitions have"),
            abbreviated(hanging.iter().map(|open| &open.topic_partition))
        ),
        format!("Abort it with `{}`.", command("kafka-transactions", &abort)),
    );
}
