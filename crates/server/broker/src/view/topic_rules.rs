//! Derives log options and request-time rules from a topic's configuration.

use std::time::Duration;

use milena_base::{BrokerId, Prng, TopicIdPartition};
use milena_config::{
    CompressionType, MirrorSource, TimestampType as ConfiguredTimestamp, TopicSettings,
};
use milena_log::{Cleanup, LogOptions, Tiering};
use milena_records::{CheckOptions, Codec, Compression, Limits, TimestampType};

/// The part of a topic's configuration that a request needs.
#[derive(Clone, Debug)]
pub struct TopicRules {
    pub check: CheckOptions,
    /// `cleanup.policy` contains `delete`.
    pub has_delete_policy: bool,
    /// `min.insync.replicas`.
    pub min_isr: i32,
    /// `retention.bytes`, if it limits anything.
    pub retention_bytes: Option<u64>,
    /// This replica is in `leader.replication.throttled.replicas`.
    pub is_leader_throttled: bool,
    /// This replica is in `follower.replication.throttled.replicas`.
    pub is_follower_throttled: bool,
    /// `mirror.source`.
    pub mirror_source: Option<MirrorSource>,
}

/// The options of one partition's log. Each partition rolls its segments up to `segment.jitter.ms` early, by a
/// different amount, so that logs do not all roll together.
pub(crate) fn log_options(
    settings: &TopicSettings,
    id: TopicIdPartition,
    producer_id_expiration_ms: i64,
) -> LogOptions {
    let as_limit = |bytes: Option<i64>| bytes.filter(|b| *b >= 0);
    LogOptions {
        segment_bytes: settings.segment_size().max(1) as u32,
        segment_ms: settings.segment_ms_max(),
        segment_jitter_ms: jitter_ms(settings, id),
        preallocate: settings.preallocate,
        segment_index_bytes: settings.segment_index_bytes.max(1) as u32,
        index_interval_bytes: settings.index_interval_bytes.max(0) as u32,
        flush_messages: settings.flush_messages,
        flushes_transactions: settings.flushes_transactions,
        flush_ms: (settings.flush_ms != i64::MAX).then_some(settings.flush_ms as u64),
        retention_ms: as_limit(settings.retention_ms),
        retention_bytes: as_limit(settings.retention_bytes).map(|bytes| bytes as u64),
        log_append_time: settings.message_timestamp_type == ConfiguredTimestamp::LogAppendTime,
        cleanup: Cleanup {
            delete: settings.cleanup_policy.delete,
            compact: settings.cleanup_policy.compact,
        },
        min_cleanable_dirty_ratio: settings.min_cleanable_dirty_ratio,
        min_compaction_lag_ms: settings.min_compaction_lag_ms,
        max_compaction_lag_ms: settings.max_compaction_lag_ms,
        delete_retention_ms: settings.delete_retention_ms,
        file_delete_delay: Duration::from_millis(settings.file_delete_delay_ms.max(0) as u64),
        producer_id_expiration_ms,
        is_mirror: settings.mirror.state.is_read_only(),
        tiering: settings.remote_storage_enable.then(|| tiering(settings)),
        may_be_tiered: false,
        retention_permit: None,
    }
}

fn tiering(settings: &TopicSettings) -> Tiering {
    let local_limit = |local_limit: i64, total: Option<i64>| match local_limit {
        -2 => total,
        _ => Some(local_limit).filter(|limit| *limit >= 0),
    };
    let bytes = local_limit(settings.local_retention_bytes, settings.retention_bytes);
    Tiering {
        local_retention_ms: local_limit(settings.local_retention_ms, settings.retention_ms),
        local_retention_bytes: bytes.map(|bytes| bytes as u64),
        is_copy_disabled: settings.remote_log_copy_disable,
    }
}

fn jitter_ms(settings: &TopicSettings, id: TopicIdPartition) -> i64 {
    let max = settings.segment_jitter_ms.min(settings.segment_ms);
    if max <= 0 {
        return 0;
    }
    let (high, low) = id.topic_id.0.split_at(8);
    let to_u64 = |bytes: &[u8]| bytes.iter().fold(0, |n, b| (n << 8) | u64::from(*b));
    let seed = to_u64(high) ^ to_u64(low) ^ (id.partition as u64).rotate_left(32);
    Prng::new(seed).below(max as u64) as i64
}

/// The rules of one partition on this broker.
pub(crate) fn rules(settings: &TopicSettings, partition: i32, node_id: BrokerId) -> TopicRules {
    let throttled = |list: &[String]| is_replica_listed(list, partition, node_id);
    TopicRules {
        is_leader_throttled: throttled(&settings.leader_replication_throttled_replicas),
        is_follower_throttled: throttled(&settings.follower_replication_throttled_replicas),
        check: CheckOptions {
            message_bytes_max: settings.max_message_bytes.max(0) as usize,
            compacted: settings.cleanup_policy.compact,
            timestamp_type: match settings.message_timestamp_type {
                ConfiguredTimestamp::CreateTime => TimestampType::CreateTime,
                ConfiguredTimestamp::LogAppendTime => TimestampType::LogAppendTime,
            },
            timestamp_before_ms_max: settings.message_timestamp_before_max_ms,
            timestamp_after_ms_max: settings.message_timestamp_after_max_ms,
            compression: codec(settings.compression_type),
            limits: Limits {
                record_bytes_max: settings.max_decompressed_message_bytes.max(0) as u32,
                ..Limits::default()
            },
            ..CheckOptions::default()
        },
        mirror_source: settings.mirror.source.clone(),
        has_delete_policy: settings.cleanup_policy.delete,
        min_isr: settings.min_insync_replicas,
        retention_bytes: settings
            .retention_bytes
            .and_then(|bytes| u64::try_from(bytes).ok()),
    }
}

/// Whether a topic's list of throttled replicas names this one: `partition:broker`, or `*` for all.
fn is_replica_listed(list: &[String], partition: i32, broker: BrokerId) -> bool {
    // Kafka compares numbers, so `07:1` is the same replica as `7:1`.
    let is_match = |(p, b): (&str, &str)| p.parse() == Ok(partition) && b.parse() == Ok(broker);
    list.iter()
        .any(|item| item == "*" || item.split_once(':').is_some_and(is_match))
}

fn codec(configured: CompressionType) -> Option<Codec> {
    let codec = |compression, level| Some(Codec { compression, level });
    match configured {
        CompressionType::Producer => None,
        CompressionType::Uncompressed => Some(Codec::NONE),
        CompressionType::Gzip { level } => codec(Compression::Gzip, level),
        CompressionType::Snappy => Some(Codec::of(Compression::Snappy)),
        CompressionType::Lz4 { level } => codec(Compression::Lz4, level),
        CompressionType::Zstd { level } => codec(Compression::Zstd, level),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;
    use std::sync::Arc;

    use milena_base::{Epoch, Now, TopicPartition, Uuid};
    use milena_config::{NodeConfig, Properties};
    use milena_disk::SimDisk;
    use milena_log::{AppendOrigin, Log, OpenHints};
    use milena_records::{BatchBuilder, NewRecord};

    use super::*;

    fn settings(node: &[(&str, &str)], topic: &[(&str, &str)]) -> TopicSettings {
        let mut properties = Properties::from_iter([
            ("process.roles", "broker,controller"),
            ("node.id", "1"),
            ("controller.listener.names", "CONTROLLER"),
            (
                "listeners",
                "PLAINTEXT://localhost:0,CONTROLLER://localhost:0",
            ),
            ("controller.quorum.bootstrap.servers", "localhost:9093"),
        ]);
        for (key, value) in node {
            properties.set(*key, *value);
        }
        let overrides = topic
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
        let overrides: BTreeMap<String, String> = overrides.collect();
        let (config, _) = NodeConfig::from_properties(&properties).expect("good");
        TopicSettings::resolve(&config, &overrides).expect("good")
    }

    fn jitters(node: &[(&str, &str)], topic: &[(&str, &str)]) -> Vec<i64> {
        let settings = settings(node, topic);
        let ids = (0..8).map(|partition| TopicIdPartition::new(Uuid([9; 16]), partition));
        ids.map(|id| log_options(&settings, id, 0).segment_jitter_ms)
            .collect()
    }

    #[test]
    fn only_a_stored_key_proves_that_tiering_was_disabled() {
        let enable = "remote.storage.enable";
        let delete = "remote.log.delete.on.disable";
        for (stored, deletes, expected) in [
            (None, "false", false),
            (Some("invalid"), "false", false),
            (Some("true"), "true", false),
            (Some("false"), "false", true),
            (None, "true", true),
        ] {
            let is_enabled = (stored == Some("true")).to_string();
            let settings = settings(&[], &[(enable, &is_enabled), (delete, deletes)]);
            let proof = milena_tiered::disabled::TieringDisabled::prove(&settings, stored);
            assert_eq!(proof.is_some(), expected, "{stored:?} {deletes}");
        }
    }

    // Sees: log.roll.jitter.ms, log.roll.jitter.hours, topic:segment.jitter.ms
    #[test]
    fn partitions_roll_at_different_times() {
        assert!(jitters(&[], &[]).iter().all(|ms| *ms == 0));
        for (node, max) in [
            (("log.roll.jitter.ms", "60000"), 60_000),
            (("log.roll.jitter.hours", "1"), 3_600_000),
        ] {
            let jitters_ms = jitters(&[node], &[]);
            assert!(
                jitters_ms.iter().all(|ms| (0..max).contains(ms)),
                "{jitters_ms:?}"
            );
            assert!(
                jitters_ms.windows(2).all(|pair| pair[0] != pair[1]),
                "{jitters_ms:?}"
            );
        }
        let overrides = [("segment.jitter.ms", "5000"), ("segment.ms", "1000")];
        let jitters_ms = jitters(&[], &overrides);
        assert!(jitters_ms.iter().any(|ms| *ms > 0), "{jitters_ms:?}");
        assert!(
            jitters_ms.iter().all(|ms| (0..1_000).contains(ms)),
            "{jitters_ms:?}"
        );
        assert_eq!(
            jitters_ms,
            jitters(&[], &overrides),
            "the same after a restart"
        );
    }
    /// Whether a flush is due after two records: immediately by count, and one second later by age.
    fn is_flush_due(node: &[(&str, &str)], topic: &[(&str, &str)]) -> [bool; 2] {
        let id = TopicIdPartition::new(Uuid([9; 16]), 0);
        let options = log_options(&settings(node, topic), id, 0);
        let disk = Arc::new(SimDisk::new(1));
        let dir = Path::new("/t-0");
        let name = TopicPartition::new("t", 0);
        let start = Now::from_millis(0, 1_000_000);
        let opened = Log::open(disk, dir, name, options, OpenHints::NEW, start);
        let mut log = opened.expect("it opens").0;
        let mut append = || {
            let mut batch = BatchBuilder::new(Codec::NONE);
            batch.append(NewRecord::default()).expect("it fits");
            let client = AppendOrigin::Client;
            let appended = log.append_as_leader(batch.build(), Epoch(0), client, start);
            appended.expect("it is taken").flush_due
        };
        append();
        let by_count = append();
        let later = Now::from_millis(1_000, 1_001_000);
        [by_count, log.is_flush_due_by_time(later.mono)]
    }

    // Sees: log.flush.interval.messages, log.flush.interval.ms, topic:flush.ms
    #[test]
    fn logs_are_flushed_by_count_and_by_age() {
        assert_eq!(is_flush_due(&[], &[]), [false, false]);
        let by_messages = [("log.flush.interval.messages", "2")];
        assert_eq!(is_flush_due(&by_messages, &[]), [true, false]);
        let overrides = [("flush.messages", "3")];
        assert_eq!(is_flush_due(&by_messages, &overrides), [false, false]);
        let age = [("log.flush.interval.ms", "1000")];
        assert_eq!(is_flush_due(&age, &[]), [false, true]);
        let overrides = [("flush.ms", "1001")];
        assert_eq!(is_flush_due(&age, &overrides), [false, false]);
    }

    #[test]
    fn a_list_names_partition_and_broker() {
        let list = ["0:1".to_owned(), "1:12".to_owned()];
        assert!(
            is_replica_listed(&list, 0, BrokerId(1)) && !is_replica_listed(&list, 1, BrokerId(1))
        );
        assert!(is_replica_listed(&["*".to_owned()], 7, BrokerId(3)));
        assert!(is_replica_listed(&["007:03".to_owned()], 7, BrokerId(3)));
    }
}
