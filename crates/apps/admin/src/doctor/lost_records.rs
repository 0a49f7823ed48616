//! Logs that have lost records which the bucket knew of.

use std::collections::{BTreeMap, BTreeSet};

use super::Report;
use crate::Snapshot;
use crate::snapshot::{Broker, RemoteFailure};

const CHECK: &str = "remote storage";

#[derive(Default)]
struct TopicLosses {
    /// The partition, the first offset and the end offset of each loss.
    ranges: BTreeSet<(i32, i64, i64)>,
    is_problem: bool,
}

/// Whether the broker's failure of remote storage is a loss. It reports one for 15 minutes, unless another
/// failure follows.
pub(super) fn is_failure_a_loss(broker: &Broker) -> bool {
    let is_loss = |it: &RemoteFailure| it.last_error.starts_with("The leader of ");
    !broker.backup.lost_logs.is_empty() && broker.remote_failure.as_ref().is_some_and(is_loss)
}

/// A loss cannot be repaired in place, so it is a problem only while its broker reports a recent one.
pub(super) fn check(snapshot: &Snapshot, report: &mut Report) {
    let mut topics: BTreeMap<&str, TopicLosses> = BTreeMap::new();
    for broker in snapshot.live_brokers() {
        for (name, offsets) in &broker.backup.lost_logs {
            let losses = topics.entry(&name.topic).or_default();
            losses
                .ranges
                .insert((name.partition, offsets.start, offsets.end));
            losses.is_problem |= broker.backup.has_recent_loss || is_failure_a_loss(broker);
        }
    }
    for (topic, losses) in topics {
        let listed = losses.ranges.iter().map(|(partition, first, end)| {
            let last = end.saturating_sub(1);
            if first < end {
                format!("{topic}-{partition} (offsets {first} to {last})")
            } else {
                format!("{topic}-{partition} (after offset {last})")
            }
        });
        let message = format!(
            "Topic {topic} has lost records, because a leader had an empty log or a shorter one: {}.",
            Vec::from_iter(listed).join(", ")
        );
        let remedy = format!(
            "{} The leader's log has the time. See \"If all replicas lose their disks\" in docs/operations/backup.md. \
             A loss is listed for 30 days.",
            consequence(topic)
        );
        if losses.is_problem {
            report.problem(CHECK, message, remedy);
        } else {
            report.advice(CHECK, message, remedy);
        }
    }
}

fn consequence(topic: &str) -> &'static str {
    match topic {
        "__consumer_offsets" | "__share_group_state" => {
            "Groups have lost their offsets. Stop their consumers: `milena restore` recovers the offsets from the previous \
             generation of backups."
        }
        "_schemas" => {
            "The schema registry assigns no id while it has no schemas. `milena restore` recovers them from the previous \
             generation of backups."
        }
        _ => "Records that were written after the last upload or backup are lost too.",
    }
}
