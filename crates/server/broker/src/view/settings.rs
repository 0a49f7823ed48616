//! The node's own settings, resolved once at start from its configuration.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use milena_auth::{ForwardingKey, ServerLogins};
use milena_base::BrokerId;
use milena_protocol::ApiKey;
use milena_quota::Windows;
use milena_tiered::RemoteStorage;

use super::cleaner_key::CleanerKey;
use super::loggers::Loggers;
use super::memory::MemoryBudget;
use super::peer_logins::PeerLogins;
use super::threads::Threads;

/// Which kind of listener a connection came in on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerKind {
    Broker,
    Controller,
}

/// One address that the node listens on.
#[derive(Clone, Debug)]
pub struct ListenerSettings {
    pub name: String,
    pub kind: ListenerKind,
    pub bind_host: String,
    pub bind_port: u16,
    pub advertised_host: String,
    pub advertised_port: u16,
    /// True if `advertised.listeners` is unset and `listeners` has 0.0.0.0. A single node then advertises the address
    /// that each client connected to.
    pub advertises_local_address: bool,
    /// Clients in this network receive the address that they connected to.
    pub container_network: Option<milena_config::ContainerNetwork>,
    /// Kafka's security protocol id, where 0 is PLAINTEXT.
    pub security_protocol: i16,
    /// The SASL logins, or `None` if the listener has no SASL.
    pub logins: Option<Arc<ServerLogins>>,
}

/// The node's settings, as its threads use them. Field names follow the keys.
#[derive(Clone, Debug)]
pub struct Settings {
    pub node: BrokerId,
    pub cluster_id: String,
    pub listeners: Vec<ListenerSettings>,
    pub threads: Threads,
    pub memory_budget: MemoryBudget,
    /// Set if clients can read and change the log levels of this process.
    pub loggers: Option<Loggers>,
    /// `inter.broker.listener.name`, or the listener of the inter-broker security protocol.
    pub inter_broker_listener: String,
    pub peer_logins: Arc<PeerLogins>,
    /// Signs the browser addresses that this node's console forwards.
    pub forwarding_key: Arc<ForwardingKey>,
    pub cleaner_key: CleanerKey,
    /// The object store, if tiered storage is enabled.
    pub remote_storage: Option<Arc<RemoteStorage>>,
    /// `broker.session.timeout.ms`.
    pub broker_session_timeout: Duration,
    /// `request.timeout.ms`.
    pub request_timeout: Duration,
    /// `replica.fetch.backoff.ms`.
    pub replica_fetch_backoff: Duration,
    /// `replica.socket.timeout.ms`.
    pub replica_socket_timeout: Duration,
    /// `replica.fetch.max.bytes`.
    pub replica_fetch_bytes_max: i32,
    /// `replica.fetch.response.max.bytes`.
    pub replica_fetch_response_bytes_max: i32,
    /// `replica.fetch.min.bytes`.
    pub replica_fetch_min_bytes: i32,
    /// `replica.fetch.wait.max.ms`.
    pub replica_fetch_wait_max_ms: i32,
    /// `replica.lag.time.max.ms`.
    pub replica_lag_time_max: Duration,
    /// `quota.window.num` and `quota.window.size.seconds`.
    pub client_quota_windows: Windows,
    /// `controller.quota.window.num` and `controller.quota.window.size.seconds`.
    pub mutation_windows: Windows,
    /// `replication.quota.window.num` and `replication.quota.window.size.seconds`.
    pub replication_windows: Windows,
    /// `alter.log.dirs.replication.quota.window.num` and `alter.log.dirs.replication.quota.window.size.seconds`.
    pub dir_move_windows: Windows,
    /// `num.replica.alter.log.dirs.threads`. The default is one per log directory.
    pub concurrent_dir_moves: usize,
    /// Whether `replica.selector.class` is Kafka's rack-aware selector.
    pub is_rack_aware_fetch: bool,
    /// `fetch.max.bytes`.
    pub fetch_bytes_max: usize,
    /// `max.incremental.fetch.session.cache.slots`.
    pub fetch_sessions_max: usize,
    /// `max.request.partition.size.limit`.
    pub partitions_per_page_max: i32,
    /// `unstable.api.versions.enable`.
    pub unstable_apis: bool,
    /// `auto.create.topics.enable`.
    pub auto_create_topics: bool,
    /// `num.partitions`, if it is set on this node. Otherwise the controller's value applies.
    pub auto_create_partitions: Option<i32>,
    /// `default.replication.factor`, if it is set on this node. Otherwise the controller's value applies.
    pub auto_create_replication: Option<i16>,
    /// `offsets.topic.num.partitions`.
    pub offsets_topic_partitions: i32,
    /// `offsets.topic.replication.factor`.
    pub offsets_topic_replication: i16,
    /// `offsets.topic.segment.bytes`.
    pub offsets_topic_segment_bytes: i32,
    /// `transaction.state.log.num.partitions`.
    pub transaction_topic_partitions: i32,
    /// `transaction.state.log.replication.factor`.
    pub transaction_topic_replication: i16,
    /// `transaction.state.log.segment.bytes`.
    pub transaction_topic_segment_bytes: i32,
    /// `transaction.state.log.min.isr`.
    pub transaction_topic_min_isr: i32,
    /// `share.coordinator.state.topic.num.partitions`.
    pub share_topic_partitions: i32,
    /// `share.coordinator.state.topic.replication.factor`.
    pub share_topic_replication: i16,
    /// `share.coordinator.state.topic.segment.bytes`.
    pub share_topic_segment_bytes: i32,
    /// `share.coordinator.state.topic.min.isr`.
    pub share_topic_min_isr: i32,
    /// Directory of `__cluster_metadata-0`.
    pub metadata_dir: PathBuf,
    /// `log.retention.check.interval.ms`.
    pub retention_check_interval: Duration,
    /// The time before the first retention check (`log.initial.task.delay.ms`).
    pub initial_task_delay: Duration,
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub high_watermark_checkpoint_interval: Duration,
    /// `log.flush.offset.checkpoint.interval.ms`.
    pub recovery_point_checkpoint_interval: Duration,
    /// `log.flush.start.offset.checkpoint.interval.ms`.
    pub log_start_checkpoint_interval: Duration,
    /// `producer.id.expiration.check.interval.ms`.
    pub producer_expiry_interval: Duration,
    /// `log.flush.scheduler.interval.ms`.
    pub flush_check_interval: Duration,
}

impl Settings {
    /// The timeout of a call whose receiver waits up to `request.timeout.ms` for replication. It is longer, so that one
    /// slow partition does not fail the other entries of the connection.
    pub(crate) fn call_timeout(&self) -> Duration {
        self.request_timeout * 7 / 6
    }

    /// The same for a share coordinator, which waits up to `write_timeout`. A client waits for the call, so a long
    /// `request.timeout.ms` would leave no time for a retry.
    pub(crate) fn share_call_timeout(&self, write_timeout: Duration) -> Duration {
        self.call_timeout()
            .clamp(write_timeout * 7 / 6, write_timeout * 2)
    }

    /// Highest version of an API that is served.
    pub(crate) fn max_version(&self, api: ApiKey) -> i16 {
        if self.unstable_apis {
            api.max_version_unstable()
        } else {
            api.max_version()
        }
    }
}
