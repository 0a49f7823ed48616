//! The settings of a topic: the value of each key, from the topic, the broker or the default.

use std::collections::BTreeMap;

use crate::alter::AlterError;
use crate::key::{Key, Scope};
use crate::keys;
use crate::mirror::MirrorMark;
use crate::node::NodeConfig;
use crate::typed_key::{TopicKey, ValueType};
use crate::value::{Invalid, Value};

/// `cleanup.policy`. Without both, records stay for ever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanupPolicy {
    pub delete: bool,
    pub compact: bool,
}

/// `compression.type`: the codec of stored batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionType {
    /// The codec of the producer.
    Producer,
    Uncompressed,
    /// Level 1 to 9, or −1 for the default of the codec.
    Gzip {
        level: i32,
    },
    Snappy,
    /// Level 1 to 17.
    Lz4 {
        level: i32,
    },
    /// Level −131072 to 22.
    Zstd {
        level: i32,
    },
}

/// `message.timestamp.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    CreateTime,
    LogAppendTime,
}

/// All settings of a topic. `None` means that there is no limit.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicSettings {
    /// It is not stored with the other configs, so the broker fills it in.
    pub mirror: MirrorMark,
    pub cleanup_policy: CleanupPolicy,
    pub compression_type: CompressionType,
    /// How long a tombstone stays after its first cleaning.
    pub delete_retention_ms: i64,
    /// How long a removed file stays after it was renamed.
    pub file_delete_delay_ms: i64,
    /// Number of records after which a flush is due; `i64::MAX` for never.
    pub flush_messages: i64,
    /// Time after which a flush is due; `i64::MAX` for never.
    pub flush_ms: i64,
    /// Whether each batch of a transaction makes a flush due. It has no key, and the broker fills it in.
    pub flushes_transactions: bool,
    pub follower_replication_throttled_replicas: Vec<String>,
    pub leader_replication_throttled_replicas: Vec<String>,
    pub index_interval_bytes: i32,
    /// Like `segment_bytes`, but also below its lower bound, for Kafka's tests.
    pub internal_segment_bytes: Option<i32>,
    /// Size of the local log if older segments are in remote storage; −2 for `retention.bytes`.
    pub local_retention_bytes: i64,
    /// Age of the local records if older segments are in remote storage; −2 for `retention.ms`.
    pub local_retention_ms: i64,
    pub max_compaction_lag_ms: i64,
    /// The largest size of a batch as it is sent.
    pub max_message_bytes: i32,
    /// The largest size of a batch after decompression.
    pub max_decompressed_message_bytes: i32,
    pub message_timestamp_after_max_ms: i64,
    pub message_timestamp_before_max_ms: i64,
    pub message_timestamp_type: TimestampType,
    pub min_cleanable_dirty_ratio: f64,
    pub min_compaction_lag_ms: i64,
    pub min_insync_replicas: i32,
    pub preallocate: bool,
    pub remote_log_copy_disable: bool,
    pub remote_log_delete_on_disable: bool,
    pub remote_storage_enable: bool,
    pub retention_bytes: Option<i64>,
    pub retention_ms: Option<i64>,
    pub segment_bytes: i32,
    pub segment_index_bytes: i32,
    pub segment_jitter_ms: i64,
    pub segment_ms: i64,
    pub unclean_leader_election_enable: bool,
    pub errors_deadletterqueue_group_enable: bool,
    pub remote_copy_lag_bytes: i64,
    pub remote_copy_lag_ms: i64,
}

/// A value for each topic key, from which [`TopicSettings`] is made.
pub(crate) type TopicValues = BTreeMap<&'static str, Option<Value>>;

impl TopicSettings {
    /// The settings of a topic without values of its own.
    pub fn defaults(config: &NodeConfig) -> TopicSettings {
        TopicSettings::from_values(&broker_values(config))
    }

    /// The settings of a topic with these values of its own, on a broker with this effective configuration.
    ///
    /// # Errors
    /// The first value that cannot be parsed. Unknown keys are ignored, since a newer controller may have written them.
    pub fn resolve(
        config: &NodeConfig,
        overrides: &BTreeMap<String, String>,
    ) -> Result<TopicSettings, Invalid> {
        Ok(TopicSettings::from_values(&resolve_values(
            config, overrides,
        )?))
    }

    /// Like [`TopicSettings::resolve`], but ignores invalid values. The messages name them.
    pub fn resolve_lenient(
        config: &NodeConfig,
        overrides: &BTreeMap<String, String>,
    ) -> (TopicSettings, Vec<Invalid>) {
        let mut values = broker_values(config);
        let mut errors = Vec::new();
        for (name, text) in overrides {
            let Some(key) = keys(Scope::Topic).get(name) else {
                continue;
            };
            match key.parse(text) {
                Ok(value) => drop(values.insert(key.name, Some(value))),
                Err(invalid) => errors.push(invalid),
            }
        }
        (TopicSettings::from_values(&values), errors)
    }

    /// The age at which a segment is closed: `segment.ms`, or less if compaction needs it earlier.
    pub fn segment_ms_max(&self) -> i64 {
        if self.cleanup_policy.compact && self.max_compaction_lag_ms > 0 {
            self.segment_ms.min(self.max_compaction_lag_ms)
        } else {
            self.segment_ms
        }
    }

    /// The size at which a segment is closed.
    pub fn segment_size(&self) -> i32 {
        self.internal_segment_bytes.unwrap_or(self.segment_bytes)
    }

    pub(crate) fn from_values(values: &TopicValues) -> TopicSettings {
        let reader = Reader(values);
        TopicSettings {
            mirror: MirrorMark::default(),
            cleanup_policy: CleanupPolicy {
                delete: reader
                    .get(keys::topic::CLEANUP_POLICY)
                    .iter()
                    .any(|policy| policy == "delete"),
                compact: reader
                    .get(keys::topic::CLEANUP_POLICY)
                    .iter()
                    .any(|policy| policy == "compact"),
            },
            compression_type: reader.compression(),
            delete_retention_ms: reader.get(keys::topic::DELETE_RETENTION_MS),
            file_delete_delay_ms: reader.get(keys::topic::FILE_DELETE_DELAY_MS),
            flush_messages: reader.get(keys::topic::FLUSH_MESSAGES),
            flush_ms: reader.get(keys::topic::FLUSH_MS),
            flushes_transactions: false,
            follower_replication_throttled_replicas: reader
                .get(keys::topic::FOLLOWER_REPLICATION_THROTTLED_REPLICAS)
                .to_vec(),
            leader_replication_throttled_replicas: reader
                .get(keys::topic::LEADER_REPLICATION_THROTTLED_REPLICAS)
                .to_vec(),
            index_interval_bytes: reader.get(keys::topic::INDEX_INTERVAL_BYTES),
            internal_segment_bytes: reader.get(keys::topic::INTERNAL_SEGMENT_BYTES),
            local_retention_bytes: reader.get(keys::topic::LOCAL_RETENTION_BYTES),
            local_retention_ms: reader.get(keys::topic::LOCAL_RETENTION_MS),
            max_compaction_lag_ms: reader.get(keys::topic::MAX_COMPACTION_LAG_MS),
            max_message_bytes: reader.get(keys::topic::MAX_MESSAGE_BYTES),
            max_decompressed_message_bytes: reader.get(keys::topic::MAX_DECOMPRESSED_MESSAGE_BYTES),
            message_timestamp_after_max_ms: reader.get(keys::topic::MESSAGE_TIMESTAMP_AFTER_MAX_MS),
            message_timestamp_before_max_ms: reader
                .get(keys::topic::MESSAGE_TIMESTAMP_BEFORE_MAX_MS),
            message_timestamp_type: match reader.get(keys::topic::MESSAGE_TIMESTAMP_TYPE) {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            min_cleanable_dirty_ratio: reader.get(keys::topic::MIN_CLEANABLE_DIRTY_RATIO),
            min_compaction_lag_ms: reader.get(keys::topic::MIN_COMPACTION_LAG_MS),
            min_insync_replicas: reader.get(keys::topic::MIN_INSYNC_REPLICAS),
            preallocate: reader.get(keys::topic::PREALLOCATE),
            remote_log_copy_disable: reader.get(keys::topic::REMOTE_LOG_COPY_DISABLE),
            remote_log_delete_on_disable: reader.get(keys::topic::REMOTE_LOG_DELETE_ON_DISABLE),
            remote_storage_enable: reader.get(keys::topic::REMOTE_STORAGE_ENABLE),
            retention_bytes: reader.limit(keys::topic::RETENTION_BYTES),
            retention_ms: reader.limit(keys::topic::RETENTION_MS),
            segment_bytes: reader.get(keys::topic::SEGMENT_BYTES),
            segment_index_bytes: reader.get(keys::topic::SEGMENT_INDEX_BYTES),
            segment_jitter_ms: reader.get(keys::topic::SEGMENT_JITTER_MS),
            segment_ms: reader.get(keys::topic::SEGMENT_MS),
            unclean_leader_election_enable: reader.get(keys::topic::UNCLEAN_LEADER_ELECTION_ENABLE),
            errors_deadletterqueue_group_enable: reader
                .get(keys::topic::ERRORS_DEADLETTERQUEUE_GROUP_ENABLE),
            remote_copy_lag_bytes: reader.get(keys::topic::REMOTE_COPY_LAG_BYTES),
            remote_copy_lag_ms: reader.get(keys::topic::REMOTE_COPY_LAG_MS),
        }
    }
}

/// Typed access to the values. The table guarantees that each one exists and has its type.
struct Reader<'a>(&'a TopicValues);

impl Reader<'_> {
    fn get<T: ValueType>(&self, key: TopicKey<T>) -> T::Borrowed<'_> {
        key.read(self.0.get(key.name()).and_then(Option::as_ref))
    }

    /// A number, or `None` for a negative one, which means that there is no limit.
    fn limit(&self, key: TopicKey<i64>) -> Option<i64> {
        Some(self.get(key)).filter(|limit| *limit >= 0)
    }

    fn compression(&self) -> CompressionType {
        match self.get(keys::topic::COMPRESSION_TYPE) {
            "uncompressed" => CompressionType::Uncompressed,
            "gzip" => CompressionType::Gzip {
                level: self.get(keys::topic::COMPRESSION_GZIP_LEVEL),
            },
            "snappy" => CompressionType::Snappy,
            "lz4" => CompressionType::Lz4 {
                level: self.get(keys::topic::COMPRESSION_LZ4_LEVEL),
            },
            "zstd" => CompressionType::Zstd {
                level: self.get(keys::topic::COMPRESSION_ZSTD_LEVEL),
            },
            _ => CompressionType::Producer,
        }
    }
}

/// The value of each topic key that follows from the broker's configuration.
pub(crate) fn broker_values(config: &NodeConfig) -> TopicValues {
    keys(Scope::Topic)
        .iter()
        .map(|key| (key.name, broker_value(config, key)))
        .collect()
}

/// The value of the first broker key that has one, or the default of the topic key.
fn broker_value(config: &NodeConfig, key: &Key) -> Option<Value> {
    for synonym in &key.synonyms {
        let Some(value) = config.value(synonym.name) else {
            continue;
        };
        let Some(number) = value
            .integer()
            .filter(|_| key.kind == crate::key::Type::Long)
        else {
            return Some(value.clone());
        };
        let number = number.saturating_mul(synonym.factor);
        // Kafka takes each negative retention of the broker as unlimited.
        let number = if key.name == "retention.ms" {
            number.max(-1)
        } else {
            number
        };
        return Some(Value::Long(number));
    }
    key.default.clone()
}

/// A value for DescribeConfigs. The topic's own value is shown as it is, even if only an older version allowed it.
pub(crate) fn described_value(
    config: &NodeConfig,
    overrides: &BTreeMap<String, String>,
    key: &Key,
) -> Option<Value> {
    let Some(text) = overrides.get(key.name) else {
        return broker_value(config, key);
    };
    let value = key.parse(text);
    Some(value.unwrap_or_else(|_| Value::String(text.clone())))
}

/// The broker's values, replaced by the topic's own ones.
pub(crate) fn resolve_values(
    config: &NodeConfig,
    overrides: &BTreeMap<String, String>,
) -> Result<TopicValues, Invalid> {
    let mut values = broker_values(config);
    for (name, text) in overrides {
        if let Some(key) = keys(Scope::Topic).get(name) {
            values.insert(key.name, Some(key.parse(text)?));
        }
    }
    Ok(values)
}

/// The rules between the keys of a topic, which the controller checks.
pub(crate) fn check_rules(
    config: &NodeConfig,
    old: &BTreeMap<String, String>,
    new: &TopicSettings,
) -> Result<(), AlterError> {
    let min = new.min_compaction_lag_ms;
    let max = new.max_compaction_lag_ms;
    if min > max {
        return Err(AlterError::config(format!(
            "conflict topic config setting min.compaction.lag.ms ({min}) > \
             max.compaction.lag.ms ({max})"
        )));
    }
    if new.remote_storage_enable {
        return check_remote(config, new);
    }
    let was_remote = old
        .get("remote.storage.enable")
        .is_some_and(|v| v.eq_ignore_ascii_case("true"));
    if was_remote && !new.remote_log_delete_on_disable {
        return Err(AlterError::config(
            "It is invalid to disable remote storage without deleting remote data. If you want to \
             keep the remote data and turn to read only, please set \
             `remote.storage.enable=true,remote.log.copy.disable=true`. If you want to disable \
             remote storage and delete all remote data, please set \
             `remote.storage.enable=false,remote.log.delete.on.disable=true`.",
        ));
    }
    Ok(())
}

fn check_remote(config: &NodeConfig, new: &TopicSettings) -> Result<(), AlterError> {
    if !config.has_remote_storage() {
        return Err(AlterError::config(
            "Tiered Storage functionality is disabled in the broker. Topic cannot be configured \
             with remote log storage.",
        ));
    }
    if new.cleanup_policy.compact {
        return Err(AlterError::config(
            "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy \
             being an empty list.",
        ));
    }
    for unit in ["bytes", "ms"] {
        check_local_retention(new, unit)?;
    }
    for unit in ["bytes", "ms"] {
        check_copy_lag(new, unit)?;
    }
    for unit in ["bytes", "ms"] {
        check_copy_disabled(new, unit)?;
    }
    Ok(())
}

/// The retention and the local retention in one unit. −1 means no limit, and −2 the same as the retention.
fn retentions(new: &TopicSettings, unit: &str) -> (i64, i64) {
    match unit {
        "bytes" => (new.retention_bytes.unwrap_or(-1), new.local_retention_bytes),
        _ => (new.retention_ms.unwrap_or(-1), new.local_retention_ms),
    }
}

fn check_local_retention(new: &TopicSettings, unit: &str) -> Result<(), AlterError> {
    let (retention, local) = retentions(new, unit);
    let reason = match local {
        _ if retention == -1 || local == -2 => return Ok(()),
        -1 => format!("Value must not be -1 as retention.{unit} value is set as {retention}."),
        _ if local > retention => {
            format!("Value must not be more than retention.{unit} property value: {retention}")
        }
        _ => return Ok(()),
    };
    Err(Invalid::value(
        &format!("local.retention.{unit}"),
        &local.to_string(),
        &reason,
    )
    .into())
}

fn check_copy_lag(new: &TopicSettings, unit: &str) -> Result<(), AlterError> {
    let (retention, local) = retentions(new, unit);
    let effective = if local == -2 { retention } else { local };
    let lag = if unit == "bytes" {
        new.remote_copy_lag_bytes
    } else {
        new.remote_copy_lag_ms
    };
    if lag <= 0 || effective < 0 || lag <= effective {
        return Ok(());
    }
    let reason =
        format!("Value must not exceed local.retention.{unit} (effective value: {effective})");
    Err(Invalid::value(
        &format!("remote.copy.lag.{unit}"),
        &lag.to_string(),
        &reason,
    )
    .into())
}

fn check_copy_disabled(new: &TopicSettings, unit: &str) -> Result<(), AlterError> {
    let (retention, local) = retentions(new, unit);
    if !new.remote_log_copy_disable || local == -2 || local == retention {
        return Ok(());
    }
    Err(AlterError::config(format!(
        "When `remote.log.copy.disable` is set to true, the `local.retention.{unit}` and \
         `retention.{unit}` must be set to the identical value because there will be no more logs \
         copied to the remote storage."
    )))
}
