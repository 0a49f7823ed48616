//! Stuck transactional ids: the outcome of their transaction is decided, but its markers are not written. Their
//! producers receive CONCURRENT_TRANSACTIONS until then.

use std::collections::BTreeMap;

use milena_admin::Snapshot;
use milena_admin::doctor::{CommandLine, Report, abbreviated, pluralize};
use milena_base::BrokerId;
use milena_cli::output::printable_shell_word;
use milena_cli::transactions::partitions_of;
use milena_protocol::ListTransactionsRequest;
use milena_protocol::describe_transactions_response::TransactionState;
use tokio::time::{Duration, Instant, sleep};

use crate::commands::doctor::cluster::{Cluster, Probed, describe_transactions};
use crate::commands::doctor::probe::Probe;

const SUBJECT: &str = "transactions";
const PREPARED: [&str; 2] = ["PrepareCommit", "PrepareAbort"];
/// A younger transaction is not reported, unless its timeout has passed.
const AGE_MS_MIN: i32 = 60_000;
/// Markers usually take milliseconds, so a transaction that is merely ending has changed after this time.
const RECHECK_DELAY: Duration = Duration::from_millis(300);

/// Returns the old transactions that stay in a prepared state.
pub async fn find(
    snapshot: &Snapshot,
    probes: &BTreeMap<BrokerId, Probe>,
    deadline: Instant,
) -> Probed<Vec<TransactionState>> {
    if !snapshot.topics.contains_key("__transaction_state") {
        return Ok(Vec::new());
    }
    let mut stuck = prepared(probes, deadline).await?;
    stuck.retain(|state| is_old(state, snapshot.taken_ms));
    if !stuck.is_empty() {
        sleep(RECHECK_DELAY).await;
        let later = prepared(probes, deadline).await?;
        stuck.retain(|state| later.contains(state));
    }
    Ok(stuck)
}

fn is_old(state: &TransactionState, now_ms: i64) -> bool {
    let age_ms = now_ms.saturating_sub(state.transaction_start_time_ms);
    age_ms > i64::from(state.transaction_timeout_ms.min(AGE_MS_MIN))
}

/// Other checks report the brokers that have no connection.
async fn prepared(
    probes: &BTreeMap<BrokerId, Probe>,
    deadline: Instant,
) -> Probed<Vec<TransactionState>> {
    let request = ListTransactionsRequest {
        duration_filter: -1,
        state_filters: PREPARED.map(Into::into).into(),
        ..Default::default()
    };
    let mut found = Vec::new();
    for connection in probes.values().filter_map(|it| it.connection.as_ref()) {
        found.extend(describe_transactions(connection, &request, deadline).await?);
    }
    found.retain(|state| PREPARED.contains(&state.transaction_state.as_str()));
    Ok(found)
}

pub fn check(cluster: &Cluster, command: CommandLine<'_>, report: &mut Report) {
    let stuck = match &cluster.stuck_transactions {
        Ok(stuck) => stuck,
        Err(reason) => return report.not_checked(SUBJECT, reason),
    };
    let Some(first) = stuck.first() else {
        return;
    };
    let ids = stuck.iter().map(|state| {
        let id = &state.transactional_id;
        let state = &state.transaction_state;
        format!("{id} in {state}")
    });
    let partitions = stuck.iter().flat_map(partitions_of);
    let describe = format!(
        "describe --transactional-id {}",
        printable_shell_word(&first.transactional_id)
    );
    report.problem(
        SUBJECT,
        format!(
            "{} stuck ({}): the markers for {} are not written, so no new transaction can begin.",
            pluralize(stuck.len(), "transactional id is", "transactional ids are"),
            abbreviated(ids),
            abbreviated(partitions)
        ),
        format!(
            "Give these partitions a leader and enough in-sync replicas; `{}` lists them. If the coordinator is an \
             Apache Kafka broker that logs fenced markers, use another transactional id.",
            command("kafka-transactions", &describe)
        ),
    );
}

#[cfg(test)]
mod tests {
    use milena_protocol::describe_transactions_response::TopicData;

    use super::*;

    #[test]
    fn an_old_prepared_transaction_is_reported_with_its_partitions() {
        let state = TransactionState {
            transactional_id: "app".into(),
            transaction_state: "PrepareAbort".into(),
            transaction_timeout_ms: 900_000,
            transaction_start_time_ms: 1000,
            topics: vec![TopicData {
                topic: "payments".into(),
                partitions: vec![3],
            }],
            ..Default::default()
        };
        assert!(!is_old(&state, 61_000) && is_old(&state, 61_001));
        let mut cluster = Cluster::healthy(1);
        let mut report = Report::default();
        cluster.stuck_transactions = Ok(vec![state]);
        check(&cluster, &|tool, _| tool.to_owned(), &mut report);
        let expected =
            "1 transactional id is stuck (app in PrepareAbort): the markers for payments-3 are not";
        assert!(report.findings[0].message.starts_with(expected));
    }
}
