//! Transactions that have been open for long, usually because their producer was killed. Their coordinator aborts them
//! only after their timeout, which is an hour by default in Flink. Until then they block `read_committed` consumers.

use std::collections::{BTreeMap, BTreeSet};

use milena_admin::Snapshot;
use milena_admin::doctor::{CommandLine, Report, abbreviated, pluralize};
use milena_base::BrokerId;
use milena_cli::output::printable_shell_word;
use milena_cli::transactions::partitions_of;
use milena_protocol::describe_transactions_response::TransactionState;
use milena_protocol::{ApiKey, ListTransactionsRequest};
use tokio::time::Instant;

use crate::commands::doctor::cluster::{Cluster, Probed, describe_transactions};
use crate::commands::doctor::probe::Probe;

const SUBJECT: &str = "transactions";
const ONGOING: &str = "Ongoing";
const MINUTE_MS: i64 = 60_000;
/// A running job can keep a transaction open for minutes, until its next checkpoint.
const ADVICE_MS: i64 = 5 * MINUTE_MS;
/// Kafka's default for `transaction.max.timeout.ms`.
const PROBLEM_MS: i64 = 15 * MINUTE_MS;
/// The first version of ListTransactions that filters by duration.
const DURATION_FILTER_SINCE: i16 = 1;

/// Returns the long transactions, the oldest first. The age comes from the coordinator, because producers choose the
/// timestamps of records. Other checks report the brokers that have no connection.
pub async fn find(
    snapshot: &Snapshot,
    probes: &BTreeMap<BrokerId, Probe>,
    deadline: Instant,
) -> Probed<Vec<TransactionState>> {
    let mut found = Vec::new();
    if !snapshot.topics.contains_key("__transaction_state") {
        return Ok(found);
    }
    for connection in probes.values().filter_map(|it| it.connection.as_ref()) {
        let version = connection.version(ApiKey::ListTransactions);
        let has_filter = version >= Some(DURATION_FILTER_SINCE);
        let request = ListTransactionsRequest {
            duration_filter: if has_filter { ADVICE_MS } else { -1 },
            state_filters: vec![ONGOING.into()],
            ..Default::default()
        };
        found.extend(describe_transactions(connection, &request, deadline).await?);
    }
    found.retain(|state| is_long(state, snapshot.taken_ms));
    found.sort_by_key(|state| state.transaction_start_time_ms);
    Ok(found)
}

fn age_ms(state: &TransactionState, now_ms: i64) -> i64 {
    now_ms.saturating_sub(state.transaction_start_time_ms)
}

fn is_long(state: &TransactionState, now_ms: i64) -> bool {
    state.transaction_state == ONGOING && age_ms(state, now_ms) >= ADVICE_MS
}

pub fn check(cluster: &Cluster, command: CommandLine<'_>, report: &mut Report) {
    let long = match &cluster.long_transactions {
        Ok(long) => long,
        Err(reason) => return report.not_checked(SUBJECT, reason),
    };
    let Some(oldest) = long.first() else {
        return;
    };
    let age_ms = age_ms(oldest, cluster.snapshot.taken_ms);
    let partitions: BTreeSet<_> = long.iter().flat_map(partitions_of).collect();
    let message = format!(
        "{} been open for up to {} minutes ({}), which blocks the read_committed consumers of {}.",
        pluralize(long.len(), "transaction has", "transactions have"),
        age_ms / MINUTE_MS,
        abbreviated(long.iter().map(|state| &state.transactional_id)),
        abbreviated(partitions)
    );
    let id = printable_shell_word(&oldest.transactional_id);
    let terminate = format!("forceTerminateTransaction --transactionalId {id}");
    let remedy = format!(
        "If its application has stopped, restore it first, before the transaction times out in {} min: a job such as \
         Flink's then commits its prepared transaction, whose records an abort would lose. Only if the application \
         will not return, run `{}`.",
        (i64::from(oldest.transaction_timeout_ms) - age_ms).max(0) / MINUTE_MS,
        command("kafka-transactions", &terminate)
    );
    if age_ms >= PROBLEM_MS {
        report.problem(SUBJECT, message, remedy);
    } else {
        report.advice(SUBJECT, message, remedy);
    }
}

#[cfg(test)]
mod tests {
    use milena_admin::doctor::{Finding, Level};
    use milena_admin::fixtures::NOW_MS;
    use milena_protocol::describe_transactions_response::TopicData;

    use super::*;

    fn open_for(minutes: i64) -> TransactionState {
        TransactionState {
            transactional_id: "job 7".into(),
            transaction_state: ONGOING.into(),
            transaction_timeout_ms: 3_600_000,
            transaction_start_time_ms: NOW_MS - minutes * MINUTE_MS,
            topics: vec![TopicData {
                topic: "out".into(),
                partitions: vec![0],
            }],
            ..Default::default()
        }
    }

    fn finding(state: TransactionState) -> Finding {
        let mut cluster = Cluster::healthy(1);
        cluster.long_transactions = Ok(vec![state]);
        let mut report = Report::default();
        check(&cluster, &|_, arguments| arguments.to_owned(), &mut report);
        report.findings.remove(0)
    }

    #[test]
    fn the_level_depends_on_the_age() {
        assert!(!is_long(&open_for(4), NOW_MS) && is_long(&open_for(5), NOW_MS));
        assert_eq!(finding(open_for(14)).level, Level::Advice);
        assert_eq!(finding(open_for(15)).level, Level::Problem);
        let mut ended = open_for(40);
        ended.transaction_state = "CompleteCommit".into();
        assert!(!is_long(&ended, NOW_MS));
    }

    #[test]
    fn restoring_the_job_is_advised_before_an_abort() {
        let Finding {
            message, remedy, ..
        } = finding(open_for(40));
        assert_eq!(
            message,
            "1 transaction has been open for up to 40 minutes (job 7), which blocks the read_committed consumers of out-0."
        );
        let (first, abort) = remedy.split_once("Only if").unwrap();
        assert!(first.contains("restore it first") && first.contains("in 20 min"));
        assert!(abort.ends_with("`forceTerminateTransaction --transactionalId 'job 7'`."));
    }
}
