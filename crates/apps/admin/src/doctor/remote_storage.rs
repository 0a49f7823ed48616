//! Remote storage or backups that fail, uploads that lag, and settings that stop uploads or deletions.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::TopicPartition;

use super::lost_records::is_failure_a_loss;
use super::report::partitions_have;
use super::{CommandLine, Report, abbreviated, set_key_command};
use crate::Snapshot;
use crate::configs::Configs;
use crate::snapshot::Broker;

const CHECK: &str = "remote storage";
const DELETION: &str = "remote.storage.deletion.enable";
const READ_ONLY: &str = "remote.storage.read.only";
/// Uploads lag if more than this many segments, and more than [`LAG_BYTES_MIN`], are waiting.
const LAG_SEGMENTS: u64 = 3;
const LAG_BYTES_MIN: u64 = 64 << 20;

pub(super) fn check(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    failures(snapshot, report);
    uploads(snapshot, report);
    disabled_deletion(snapshot, command, report);
}

fn setting(broker: &Broker, key: &str) -> Option<bool> {
    broker.configs.as_ref().ok()?.boolean(key)
}

fn has_remote_storage(broker: &Broker) -> bool {
    let has_url = |configs: &Configs| configs.value("remote.storage.url").is_some();
    broker.configs.as_ref().is_ok_and(has_url)
        || setting(broker, "remote.log.storage.system.enable") == Some(true)
}

/// Brokers usually fail for one reason, so only the longest failure is quoted. Losses have their own check.
fn failures(snapshot: &Snapshot, report: &mut Report) {
    let failing: BTreeMap<_, _> = snapshot
        .live_brokers()
        .filter(|broker| !is_failure_a_loss(broker))
        .filter_map(|broker| Some((broker.id, broker.remote_failure.as_ref()?)))
        .collect();
    let Some(longest) = failing.values().max_by_key(|failure| failure.duration_ms) else {
        return;
    };
    report.problem(
        CHECK,
        format!(
            "Remote storage has been failing on broker {} for {} s. {}.",
            abbreviated(failing.keys()),
            longest.duration_ms / 1000,
            longest.last_error.trim_end_matches('.')
        ),
        remedy(&longest.last_error),
    );
}

/// A broker reports its failure as text, which is all that tells the causes apart.
fn remedy(error: &str) -> &'static str {
    if error.contains("cannot read the local segment") {
        "The store is not at fault: check that broker's disk. Move the partition's leadership to another replica, which \
         uploads its own copy. Without one, delete the damaged records with kafka-delete-records. See \
         docs/operations/damaged-files.md."
    } else if error.contains("cannot list all lost records") {
        "The store is not at fault, but the losses of the last 30 days may be listed incompletely. Read that file, and \
         search the broker's log for \"are lost\". Then remove the file, which ends this report within a minute."
    } else if error.contains("had an empty log") {
        "The replica that was elected had lost its disk. See \"If all replicas lose their disks\" in \
         docs/operations/backup.md. This is reported for 15 minutes."
    } else if error.contains("cannot continue an empty log") {
        "The partition is served again as soon as the store shows where its log ended. See \"If all replicas lose their \
         disks\" in docs/operations/backup.md."
    } else if error.contains("needs the key pair") {
        "Add that pair to rsm.config.encryption.key.pairs again, and restart the brokers. `milena restore --dry-run` \
         lists the pairs that are still needed."
    } else if error.contains("no recorded segment holds") {
        "The leader looks for these segments in the store, and records them again if they are intact. If the problem \
         remains, `milena adopt-store --dry-run` shows what the store lacks. If the leader has lost a segment before \
         its upload, move the leadership to another replica, which uploads its own copy."
    } else if error.contains("cannot find remote records") {
        "Put the objects back, for example from older versions in the bucket. If they are lost, `milena adopt-store \
         --accept-lost-segments` removes them from their logs. Until then, consumers cannot read past these offsets."
    } else if error.contains("not the cluster's store") {
        "Nothing is uploaded, backed up or deleted until the broker finds its store, so tiered topics can fill the local \
         disks. See docs/tiered-storage.md."
    } else {
        "Check the bucket, the credentials and the network, and that __remote_log_metadata is available. Brokers retry \
         automatically. Until they succeed, tiered topics can fill the local disks and backups are not current."
    }
}

fn uploads(snapshot: &Snapshot, report: &mut Report) {
    let pending: BTreeMap<_, _> = snapshot
        .stored_replicas()
        .filter_map(|(broker, _, replica)| {
            let TopicPartition { topic, partition } = &replica.partition;
            let key = (broker, topic.as_str(), *partition);
            Some((key, replica.pending_upload_bytes?))
        })
        .collect();
    let is_used = snapshot.live_brokers().any(has_remote_storage);
    let mut lagging = Vec::new();
    let mut unreported = BTreeSet::new();
    for (topic, index, partition) in snapshot.partitions() {
        let configs = match &snapshot.topics[topic].configs {
            Ok(configs) if configs.boolean("remote.storage.enable") == Some(true) => configs,
            Err(error) if is_used => {
                report.not_checked(CHECK, error);
                continue;
            }
            _ => continue,
        };
        // The check of replication reports a partition without a leader.
        let Some(leader) = partition.leader else {
            continue;
        };
        let is_read_only = snapshot
            .brokers
            .get(&leader)
            .and_then(|broker| setting(broker, READ_ONLY))
            == Some(true);
        match pending.get(&(leader, topic, index)) {
            _ if is_read_only => {}
            Some(bytes) if is_lagging(configs, *bytes) => lagging.push(format!("{topic}-{index}")),
            Some(_) => {}
            None => {
                unreported.insert(leader);
            }
        }
    }
    if !unreported.is_empty() {
        let brokers = abbreviated(unreported);
        report.not_checked(
            CHECK,
            format!("broker {brokers} did not report its uploads, which only Milena does after it has loaded their metadata"),
        );
    }
    if !lagging.is_empty() {
        report.advice(
            CHECK,
            format!(
                "{} more than {LAG_SEGMENTS} segments that wait to be uploaded, and that stay on the local disks until then.",
                partitions_have(&lagging)
            ),
            "This is normal just after tiering is enabled. Otherwise, raise remote.log.manager.copy.max.bytes.per.second \
             if it is set, check the bandwidth to the store, and look for a hanging transaction.",
        );
    }
}

/// A topic may disable or delay its uploads on purpose.
fn is_lagging(configs: &Configs, pending_bytes: u64) -> bool {
    let segment_bytes = configs.number("segment.bytes").unwrap_or(0).max(0) as u64;
    configs.boolean("remote.log.copy.disable") != Some(true)
        && configs.number("remote.copy.lag.ms").unwrap_or(0) == 0
        && pending_bytes
            > segment_bytes
                .saturating_mul(LAG_SEGMENTS)
                .max(LAG_BYTES_MIN)
}

fn disabled_deletion(snapshot: &Snapshot, command: CommandLine<'_>, report: &mut Report) {
    let brokers_with = |key: &str, value: bool| -> Vec<&Broker> {
        let brokers = snapshot.live_brokers();
        brokers
            .filter(|broker| setting(broker, key) == Some(value))
            .collect()
    };
    let ids = |brokers: &[&Broker]| abbreviated(brokers.iter().map(|broker| broker.id));
    let read_only = brokers_with(READ_ONLY, true);
    if !read_only.is_empty() {
        report.advice(
            CHECK,
            format!("{READ_ONLY} is true on broker {}: nothing is uploaded, deleted or backed up.", ids(&read_only)),
            "Keep this setting if the cluster is a copy of another one. Two clusters must never write to one location.",
        );
    }
    let mut disabled = brokers_with(DELETION, false);
    disabled
        .retain(|broker| has_remote_storage(broker) && setting(broker, READ_ONLY) != Some(true));
    let Some(first) = disabled.first() else {
        return;
    };
    report.advice(
        CHECK,
        format!(
            "{DELETION} is false on broker {}: expired segments, deleted topics and outdated backups stay in the bucket.",
            ids(&disabled)
        ),
        format!(
            "A restore or a quorum recovery sets this. After you have checked the topics and their retention, run `{}`.",
            set_key_command(command, first, DELETION, "true")
        ),
    );
}
