//! The settings of a topic: the value of each key, from the topic, the broker or the default.

use std::collections::BTreeMap;

use crate::alter::AlterError;
use crate::key::{Key, Scope, keys};
use crate::node::NodeConfig;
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
            cleanup_policy: CleanupPolicy {
                delete: reader
                    .list("cleanup.policy")
                    .iter()
                    .any(|policy| policy == "delete"),
                compact: reader
                    .list("cleanup.policy")
                    .iter()
                    .any(|policy| policy == "compact"),
            },
            compression_type: reader.compression(),
            delete_retention_ms: reader.long("delete.retention.ms"),
            file_delete_delay_ms: reader.long("file.delete.delay.ms"),
            flush_messages: reader.long("flush.messages"),
            flush_ms: reader.long("flush.ms"),
            follower_replication_throttled_replicas: reader
                .list("follower.replication.throttled.replicas"),
            leader_replication_throttled_replicas: reader
                .list("leader.replication.throttled.replicas"),
            index_interval_bytes: reader.int("index.interval.bytes"),
            internal_segment_bytes: reader.int_option("internal.segment.bytes"),
            local_retention_bytes: reader.long("local.retention.bytes"),
            local_retention_ms: reader.long("local.retention.ms"),
            max_compaction_lag_ms: reader.long("max.compaction.lag.ms"),
            max_message_bytes: reader.int("max.message.bytes"),
            max_decompressed_message_bytes: reader.int("max.decompressed.message.bytes"),
            message_timestamp_after_max_ms: reader.long("message.timestamp.after.max.ms"),
            message_timestamp_before_max_ms: reader.long("message.timestamp.before.max.ms"),
            message_timestamp_type: match reader.text("message.timestamp.type") {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            min_cleanable_dirty_ratio: reader.double("min.cleanable.dirty.ratio"),
            min_compaction_lag_ms: reader.long("min.compaction.lag.ms"),
            min_insync_replicas: reader.int("min.insync.replicas"),
            preallocate: reader.boolean("preallocate"),
            remote_log_copy_disable: reader.boolean("remote.log.copy.disable"),
            remote_log_delete_on_disable: reader.boolean("remote.log.delete.on.disable"),
            remote_storage_enable: reader.boolean("remote.storage.enable"),
            retention_bytes: reader.limit("retention.bytes"),
            retention_ms: reader.limit("retention.ms"),
            segment_bytes: reader.int("segment.bytes"),
            segment_index_bytes: reader.int("segment.index.bytes"),
            segment_jitter_ms: reader.long("segment.jitter.ms"),
            segment_ms: reader.long("segment.ms"),
            unclean_leader_election_enable: reader.boolean("unclean.leader.election.enable"),
            errors_deadletterqueue_group_enable: reader
                .boolean("errors.deadletterqueue.group.enable"),
            remote_copy_lag_bytes: reader.long("remote.copy.lag.bytes"),
            remote_copy_lag_ms: reader.long("remote.copy.lag.ms"),
        }
    }
}

/// Typed access to the values. The table guarantees that each one exists and has its type.
struct Reader<'a>(&'a TopicValues);

impl Reader<'_> {
    fn value(&self, key: &str) -> Option<&Value> {
        self.0
            .get(key)
            .unwrap_or_else(|| panic!("no topic key {key}"))
            .as_ref()
    }

    fn long(&self, key: &str) -> i64 {
        let value = self.value(key);
        value
            .and_then(Value::integer)
            .unwrap_or_else(|| panic!("{key} is not a number: {value:?}"))
    }

    fn int_option(&self, key: &str) -> Option<i32> {
        match self.value(key)? {
            Value::Int(value) => Some(*value),
            other => panic!("{key} is not an INT: {other:?}"),
        }
    }

    fn int(&self, key: &str) -> i32 {
        self.int_option(key)
            .unwrap_or_else(|| panic!("{key} is null"))
    }

    /// A number, or `None` for a negative one, which means that there is no limit.
    fn limit(&self, key: &str) -> Option<i64> {
        Some(self.long(key)).filter(|limit| *limit >= 0)
    }

    fn double(&self, key: &str) -> f64 {
        match self.value(key) {
            Some(Value::Double(value)) => *value,
            other => panic!("{key} is not a DOUBLE: {other:?}"),
        }
    }

    fn boolean(&self, key: &str) -> bool {
        match self.value(key) {
            Some(Value::Boolean(value)) => *value,
            other => panic!("{key} is not a BOOLEAN: {other:?}"),
        }
    }

    fn text(&self, key: &str) -> &str {
        match self.value(key) {
            Some(Value::String(text)) => text,
            other => panic!("{key} is not a STRING: {other:?}"),
        }
    }

    fn list(&self, key: &str) -> Vec<String> {
        match self.value(key) {
            Some(Value::List(items)) => items.clone(),
            other => panic!("{key} is not a LIST: {other:?}"),
        }
    }

    fn compression(&self) -> CompressionType {
        match self.text("compression.type") {
            "uncompressed" => CompressionType::Uncompressed,
            "gzip" => CompressionType::Gzip {
                level: self.int("compression.gzip.level"),
            },
            "snappy" => CompressionType::Snappy,
            "lz4" => CompressionType::Lz4 {
                level: self.int("compression.lz4.level"),
            },
            "zstd" => CompressionType::Zstd {
                level: self.int("compression.zstd.level"),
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

/// The values for DescribeConfigs. The topic's own values are shown as they are, even if only an older version allowed
/// them.
pub(crate) fn described_values(
    config: &NodeConfig,
    overrides: &BTreeMap<String, String>,
) -> TopicValues {
    let mut values = broker_values(config);
    for (name, text) in overrides {
        if let Some(key) = keys(Scope::Topic).get(name) {
            let value = key.parse(text);
            let value = value.unwrap_or_else(|_| Value::String(text.clone()));
            values.insert(key.name, Some(value));
        }
    }
    values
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
    let (min, max) = (new.min_compaction_lag_ms, new.max_compaction_lag_ms);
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
