//! Checks that a transaction coordinator's state matches its log, so that a successor would behave identically.
//!
//! Numbers in brackets refer to INVARIANTS.md.

use std::collections::BTreeMap;

use milena_base::TopicIdPartition;
use milena_broker::storage::Hosted;
use milena_coordinator::{KeyValue, Shard};
use milena_protocol::Str;
use milena_records::Limits;
use milena_txn::{State, Transaction, Transactions, TxnShard};

use crate::node::{Corruption, Node};
use crate::partition_checks::{Check, Violation, violation, walk};

const TOPIC: &str = "__transaction_state";

/// The version of the last record of each transactional id.
type RecordVersions = BTreeMap<Str, i16>;

/// [42]: checks all transactions that a node coordinates.
pub fn check_matches_log(node: &Node) -> Check {
    let readable = node.corruption != Corruption::Corrupt && node.bad_dir_until == 0;
    let Some(live) = node.live.as_ref().filter(|_| readable) else {
        return Ok(());
    };
    let Some(topic) = live.broker.view.image().topics.id(TOPIC) else {
        return Ok(());
    };
    let partitions = live.transactions().flat_map(|mailbox| {
        let active = mailbox.coordinator().runtime().active_shards();
        active.map(move |index| (mailbox, index))
    });
    for (mailbox, index) in partitions {
        let coordinator = mailbox.coordinator();
        let Some(hosted) = live
            .broker
            .partitions
            .hosted(TopicIdPartition::new(topic, index))
        else {
            continue;
        };
        let role = hosted.partition.role();
        let is_leader = role.is_leader && !role.offline;
        let is_behind = mailbox.has_pending_append(index);
        if !is_leader || is_behind || coordinator.epoch(index) != Some(role.leader_epoch) {
            continue;
        }
        let (shard, _) = coordinator
            .runtime()
            .loaded_shard(index)
            .expect("it is active");
        let (logged, versions) = logged(&hosted)?;
        let in_memory = comparable(shard.transactions(), &versions);
        let logged = comparable(&logged, &versions);
        if in_memory != logged {
            let replica_name = format!("{} on n{}", hosted.partition.name, node.id());
            return violation(
                "coordinators-keep-to-their-logs",
                format!("{replica_name}: {in_memory:?}, where {logged:?} was written"),
            );
        }
    }
    Ok(())
}

fn logged(hosted: &Hosted) -> Result<(Transactions, RecordVersions), Violation> {
    let mut versions = RecordVersions::new();
    let mut logged = Transactions::new();
    let reader = hosted.partition.reader();
    walk(hosted, reader.log_start(), reader.log_end(), |batch| {
        for record in batch.records(Limits::default()).flatten() {
            let data = KeyValue {
                key: record.key.unwrap_or_default(),
                value: record.value,
            };
            let Ok(Some(record)) = TxnShard::decode(data) else {
                return violation("log-is-readable", TOPIC);
            };
            let Some(transaction) = record.transaction else {
                logged.remove(&record.transactional_id);
                continue;
            };
            let before = logged.get(&record.transactional_id);
            // A coordinator confirms its leadership by writing a state again, before it refuses an EndTxn.
            let is_repeated = before == Some(&transaction);
            if !is_repeated && !may_follow(before.map(|before| before.state), transaction.state) {
                let name = &hosted.partition.name;
                let details = format!("{name}: {transaction:?} after {before:?}");
                return violation("decisions-are-completed-once", details);
            }
            versions.insert(record.transactional_id.clone(), record.version);
            logged.insert(record.transactional_id, transaction);
        }
        Ok(())
    })?;
    Ok((logged, versions))
}

/// [39], [42]: a prepare state is followed by its complete state, which follows no other state.
fn may_follow(before: Option<State>, next: State) -> bool {
    match before {
        Some(State::PrepareCommit) => next == State::CompleteCommit,
        Some(State::PrepareAbort) => next == State::CompleteAbort,
        // What came before it may have been compacted away.
        None => true,
        Some(_) => !matches!(next, State::CompleteCommit | State::CompleteAbort),
    }
}

/// Clears the fields that records of version 0 do not store.
fn comparable(transactions: &Transactions, versions: &RecordVersions) -> Transactions {
    let cleared = |id: &Str, transaction: &Transaction| {
        let mut transaction = transaction.clone();
        transaction.last_producer_epoch = -1;
        if versions.get(id) == Some(&0) {
            transaction.previous_producer_id = -1;
        }
        transaction
    };
    let entries = transactions.iter();
    entries
        .map(|(id, t)| (id.clone(), cleared(id, t)))
        .collect()
}
