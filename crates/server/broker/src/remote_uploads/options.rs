//! The broker configuration of uploads, deletions and the metadata topic.

use std::ops::RangeInclusive;
use std::time::Duration;

use milena_base::{Instant, Prng, exponential_backoff};
use milena_config::{BrokerKey, NodeConfig, keys};
use milena_metadata::Image;
use milena_quota::Windows;
use tracing::warn;

const METADATA_MANAGER_CLASS: &str =
    "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager";
const PARTITIONS_KEY: &str = "remote.log.metadata.topic.num.partitions";
const REPLICATION_KEY: &str = "remote.log.metadata.topic.replication.factor";
const RETENTION_KEY: &str = "remote.log.metadata.topic.retention.ms";
const MIN_ISR_KEY: &str = "remote.log.metadata.topic.min.isr";
const CONSUME_WAIT_KEY: &str = "remote.log.metadata.consume.wait.ms";
const REPLICATION_DEFAULT: i16 = 3;

/// Rejects an invalid configuration at startup, and warns about keys that have no effect.
pub(crate) fn check(config: &NodeConfig) -> Result<(), String> {
    if !config.has_remote_storage() || !config.is_broker() {
        return Ok(());
    }
    let class = config.get(keys::REMOTE_LOG_METADATA_MANAGER_CLASS_NAME);
    if class != METADATA_MANAGER_CLASS {
        return Err(format!(
            "remote.log.metadata.manager.class.name is {class}, but only {METADATA_MANAGER_CLASS} is supported"
        ));
    }

    let prefix = config_prefix(config);
    let supported_keys = [
        PARTITIONS_KEY,
        REPLICATION_KEY,
        RETENTION_KEY,
        MIN_ISR_KEY,
        CONSUME_WAIT_KEY,
    ];
    let is_unused = |key: &str| {
        key.strip_prefix(prefix)
            .is_some_and(|k| !supported_keys.contains(&k))
    };
    let mut ignored: Vec<&str> = config.originals().keys().map(String::as_str).collect();
    ignored.retain(|key| is_unused(key));
    let listener = config.get(keys::REMOTE_LOG_METADATA_MANAGER_LISTENER_NAME);
    if listener.is_some_and(|name| !name.eq_ignore_ascii_case(config.inter_broker_listener())) {
        ignored.push("remote.log.metadata.manager.listener.name");
    }

    if !ignored.is_empty() {
        warn!(
            "Ignoring {}: brokers access __remote_log_metadata through the inter-broker listener with their own \
             credentials, and retry indefinitely.",
            ignored.join(", ")
        );
    }
    TopicOptions::parse(config).map(drop)
}

fn config_prefix(config: &NodeConfig) -> &str {
    config.get(keys::REMOTE_LOG_METADATA_MANAGER_IMPL_PREFIX)
}

/// The `rlmm.config.` keys.
#[derive(Clone, Debug, Default)]
pub(super) struct TopicOptions {
    pub partitions: usize,
    pub retention_ms: i64,
    /// How long a write may take until it is read back.
    pub consume_wait: Duration,
    /// The full name of the key of `replication`.
    pub replication_key: String,
    replication: Option<i16>,
    min_isr: Option<i16>,
}

impl TopicOptions {
    pub fn parse(config: &NodeConfig) -> Result<TopicOptions, String> {
        let parse_number = |name: &str, range: RangeInclusive<i64>| {
            let key = format!("{}{name}", config_prefix(config));
            let parse = |text: &String| {
                let min = range.start();
                let max = range.end();
                let value = text.trim().parse().ok().filter(|v| range.contains(v));
                value.ok_or_else(|| format!("{key} must be from {min} to {max}, but is {text}"))
            };
            config.originals().get(&key).map(parse).transpose()
        };
        let replicas = |name| parse_number(name, 1..=i16::MAX.into()).map(|n| n.map(|n| n as i16));
        let consume_wait_ms =
            parse_number(CONSUME_WAIT_KEY, 1..=i32::MAX.into())?.unwrap_or(120_000);

        Ok(TopicOptions {
            partitions: parse_number(PARTITIONS_KEY, 1..=10_000)?.unwrap_or(50) as usize,
            retention_ms: parse_number(RETENTION_KEY, -1..=i64::MAX)?.unwrap_or(-1),
            consume_wait: Duration::from_millis(consume_wait_ms as u64),
            replication_key: format!("{}{REPLICATION_KEY}", config_prefix(config)),
            replication: replicas(REPLICATION_KEY)?,
            min_isr: replicas(MIN_ISR_KEY)?,
        })
    }

    /// The replication factor and `min.insync.replicas` of a new metadata topic.
    pub fn replication_and_min_isr(&self, config: &NodeConfig, image: &Image) -> (i16, i16) {
        let default = || match config.get(keys::REMOTE_STORAGE_URL) {
            Some(_) => {
                expected_broker_count(config, image).min(REPLICATION_DEFAULT as usize) as i16
            }
            None => REPLICATION_DEFAULT,
        };
        let replication = self.replication.unwrap_or_else(default);
        let min_isr = self.min_isr.unwrap_or((replication - 1).clamp(1, 2));
        (replication, min_isr)
    }
}

/// The number of brokers that the cluster is meant to have. The registered ones are only a lower bound, because others
/// may not have started yet.
fn expected_broker_count(config: &NodeConfig, image: &Image) -> usize {
    const OFFSETS_REPLICATION_KEY: BrokerKey<i16> = keys::OFFSETS_TOPIC_REPLICATION_FACTOR;
    let may_grow = config.get(keys::CONTROLLER_QUORUM_AUTO_JOIN_ENABLE);
    let configured = if config.is_set(OFFSETS_REPLICATION_KEY) {
        config.get(OFFSETS_REPLICATION_KEY).into()
    } else if config.is_controller() && !may_grow {
        config.get(keys::DEFAULT_REPLICATION_FACTOR)
    } else {
        REPLICATION_DEFAULT.into()
    };
    // The peers of a combined node are usually brokers too.
    let controllers = [
        config.voters().len(),
        config.bootstrap_servers().len(),
        image.cluster.controllers.len(),
    ];
    let peers = controllers.into_iter().filter(|_| config.is_controller());
    let registered = image.cluster.brokers.len();
    peers.fold(registered.max(configured.max(1) as usize), usize::max)
}

/// The `remote.*` keys of the broker, some of which are dynamic.
#[derive(Clone, Copy, Debug)]
pub(super) struct TieringOptions {
    pub interval: Duration,
    pub uploads_max: usize,
    pub deletions_max: usize,
    pub copy_bytes_per_second_max: i64,
    pub copy_windows: Windows,
    pub custom_metadata_bytes_max: usize,
    pub upload_age_ms_max: Option<i64>,
    pub may_upload: bool,
    pub deletion_delay_ms: i64,
    pub retry: RetryPolicy,
}

impl TieringOptions {
    pub fn from_config(config: &NodeConfig) -> TieringOptions {
        let count = |key: BrokerKey<i32>| config.get(key).max(0) as usize;
        let window_seconds = count(keys::REMOTE_LOG_MANAGER_COPY_QUOTA_WINDOW_SIZE_SECONDS);
        let upload_age_ms = config.get(keys::REMOTE_STORAGE_UPLOAD_MAX_AGE_MS);
        TieringOptions {
            interval: config.millis(keys::REMOTE_LOG_MANAGER_TASK_INTERVAL_MS),
            uploads_max: count(keys::REMOTE_LOG_MANAGER_COPIER_THREAD_POOL_SIZE),
            deletions_max: count(keys::REMOTE_LOG_MANAGER_EXPIRATION_THREAD_POOL_SIZE),
            copy_bytes_per_second_max: config
                .get(keys::REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND),
            copy_windows: Windows {
                count: count(keys::REMOTE_LOG_MANAGER_COPY_QUOTA_WINDOW_NUM),
                size: Duration::from_secs(window_seconds as u64),
            },
            custom_metadata_bytes_max: count(keys::REMOTE_LOG_METADATA_CUSTOM_METADATA_MAX_BYTES),
            upload_age_ms_max: (upload_age_ms >= 0).then_some(upload_age_ms),
            may_upload: !config.get(keys::REMOTE_STORAGE_READ_ONLY),
            deletion_delay_ms: config.deletion_delay_ms(),
            retry: RetryPolicy {
                initial_backoff: config.millis(keys::REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MS),
                max_backoff: config.millis(keys::REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MAX_MS),
                jitter: config.get(keys::REMOTE_LOG_MANAGER_TASK_RETRY_JITTER),
            },
        }
    }
}

/// The bounds of an exponential backoff.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetryPolicy {
    pub initial_backoff: Duration,
    pub max_backoff: Duration,
    pub jitter: f64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backoff {
    pub failures: u32,
    /// The earliest time of the next attempt.
    pub until: Instant,
}

impl Backoff {
    pub fn record_failure(&mut self, retry: RetryPolicy, prng: &mut Prng, now: Instant) {
        let wait = exponential_backoff(
            retry.initial_backoff,
            self.failures.min(20),
            retry.max_backoff,
        );
        let jitter_factor = prng.below(2001) as f64 / 1000.0 - 1.0;
        self.until = now + wait.mul_f64(1.0 + retry.jitter * jitter_factor);
        self.failures = self.failures.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use milena_config::Properties;

    use super::*;

    const COMBINED_NODE: &str =
        "process.roles=broker,controller\nlisteners=PLAINTEXT://n1:1,CONTROLLER://n1:2\n";
    const BROKER_NODE: &str = "process.roles=broker\nlisteners=PLAINTEXT://n1:1\nnode.id=9\n";
    const ONE_VOTER: &str = "controller.quorum.voters=1@n1:2\n";
    const THREE_VOTERS: &str = "controller.quorum.voters=1@n1:2,2@n2:2,3@n3:2\n";

    fn config(lines: &[&str]) -> NodeConfig {
        let common =
            "node.id=1\ncontroller.listener.names=CONTROLLER\nremote.storage.url=file:///bucket\n";
        let text = [common, &lines.concat()].concat();
        let properties = Properties::parse(text.as_bytes()).unwrap();
        NodeConfig::from_properties(&properties).unwrap().0
    }

    #[test]
    fn the_first_broker_of_a_larger_cluster_does_not_choose_one_replica() {
        let replicas = |lines: &[&str]| {
            let config = config(lines);
            let options = TopicOptions::parse(&config).unwrap();
            options.replication_and_min_isr(&config, &Image::default())
        };
        let one_replica = "offsets.topic.replication.factor=1\n";
        assert_eq!(replicas(&[COMBINED_NODE, ONE_VOTER]), (1, 1));
        assert_eq!(replicas(&[COMBINED_NODE, THREE_VOTERS]), (3, 2));
        assert_eq!(
            replicas(&[COMBINED_NODE, THREE_VOTERS, one_replica]),
            (3, 2)
        );
        assert_eq!(replicas(&[BROKER_NODE, ONE_VOTER]), (3, 2));
        assert_eq!(replicas(&[BROKER_NODE, ONE_VOTER, one_replica]), (1, 1));
        let two_replicas = format!("rlmm.config.{REPLICATION_KEY}=2\n");
        assert_eq!(
            replicas(&[COMBINED_NODE, THREE_VOTERS, &two_replicas]),
            (2, 1)
        );
    }

    #[test]
    fn an_invalid_value_names_its_key() {
        let line = format!("rlmm.config.{PARTITIONS_KEY}=0\n");
        let error = check(&config(&[COMBINED_NODE, ONE_VOTER, &line])).unwrap_err();
        assert!(error.starts_with(&format!("rlmm.config.{PARTITIONS_KEY} must")));
    }
}
