//! The broker's group coordinator configuration.

use milena_base::BytePool;
use milena_coordinator::Options;
use milena_protocol::Str;

use crate::assignor::Assignor;
use crate::memory::GroupRefusals;

/// Defaults are Kafka's.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// `group.min.session.timeout.ms`.
    pub session_timeout_ms_min: i32,
    /// `group.max.session.timeout.ms`.
    pub session_timeout_ms_max: i32,
    /// `group.max.size`: members of one classic group.
    pub members_max: i32,
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: i32,
    /// How long a member that has no id yet may wait in its first JoinGroup (no key; five minutes, as in Kafka).
    pub new_member_join_timeout_ms: i32,
    /// `offset.metadata.max.bytes`; counted in UTF-16 units, as Kafka does.
    pub offset_metadata_max: usize,
    /// `offsets.retention.minutes`, in milliseconds.
    pub offsets_retention_ms: i64,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval_ms: u64,
    /// `offsets.commit.timeout.ms`.
    pub offsets_commit_timeout_ms: u64,
    /// Consumer groups (KIP-848).
    pub consumer: ConsumerGroupConfig,
    /// Share groups (KIP-932).
    pub share: ShareGroupConfig,
    /// Streams groups (KIP-1071).
    pub streams: StreamsGroupConfig,
    /// The maximum size of a batch of tombstones for many groups. It is below the topic's `max.message.bytes`.
    pub batch_bytes_max: usize,
    pub memory: GroupMemory,
}

/// The parts of the node's memory budget that all groups share. By default, there is no budget.
#[derive(Clone, Debug)]
pub struct GroupMemory {
    /// The members and pending member ids of classic groups.
    pub classic_members: BytePool,
    /// The members of consumer, share and streams groups, with their subscriptions, topologies and assignments.
    pub members: BytePool,
    /// The task offsets that the members of streams groups report.
    pub task_offsets: BytePool,
    /// The memory for computing the assignment of one group.
    pub assignment_bytes_max: usize,
    /// The members that were refused because their group's subscriptions with a regular expression exceed that.
    pub regex_refusals: GroupRefusals,
    /// The members that were refused because the tasks of their streams group exceed it.
    pub task_refusals: GroupRefusals,
    /// The size of the encoded records of one request.
    pub write_bytes_max: usize,
}

impl Default for GroupMemory {
    fn default() -> GroupMemory {
        GroupMemory {
            classic_members: BytePool::new(u64::MAX),
            members: BytePool::new(u64::MAX),
            task_offsets: BytePool::new(u64::MAX),
            assignment_bytes_max: usize::MAX,
            regex_refusals: GroupRefusals::default(),
            task_refusals: GroupRefusals::default(),
            write_bytes_max: Options::default().atomic_batch_bytes_max,
        }
    }
}

impl Default for GroupConfig {
    fn default() -> GroupConfig {
        GroupConfig {
            session_timeout_ms_min: 6_000,
            session_timeout_ms_max: 1_800_000,
            members_max: i32::MAX,
            initial_rebalance_delay_ms: 3_000,
            new_member_join_timeout_ms: 300_000,
            offset_metadata_max: 4_096,
            offsets_retention_ms: 7 * 24 * 60 * 60 * 1_000,
            offsets_retention_check_interval_ms: 600_000,
            offsets_commit_timeout_ms: 5_000,
            consumer: ConsumerGroupConfig::default(),
            share: ShareGroupConfig::default(),
            streams: StreamsGroupConfig::default(),
            batch_bytes_max: 512 * 1024,
            memory: GroupMemory::default(),
        }
    }
}

/// `group.consumer.*`. Defaults are Kafka's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroupConfig {
    /// `group.consumer.max.size`: members of one group.
    pub members_max: i32,
    /// `group.consumer.assignors`: the first is the default for groups whose members request none.
    pub assignors: Vec<Assignor>,
    /// `group.consumer.migration.policy`.
    pub migration: MigrationPolicy,
    /// `group.consumer.regex.refresh.interval.ms`.
    pub regex_refresh_interval_ms: i32,
    /// The default settings of groups without config overrides.
    pub defaults: ConsumerGroupSettings,
}

/// The directions in which a non-empty group may migrate between the classic and consumer protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationPolicy {
    Disabled,
    Upgrade,
    Downgrade,
    Bidirectional,
}

impl MigrationPolicy {
    /// Parses the name, ignoring case.
    pub fn from_name(name: &str) -> Option<MigrationPolicy> {
        match name.to_ascii_lowercase().as_str() {
            "disabled" => Some(MigrationPolicy::Disabled),
            "upgrade" => Some(MigrationPolicy::Upgrade),
            "downgrade" => Some(MigrationPolicy::Downgrade),
            "bidirectional" => Some(MigrationPolicy::Bidirectional),
            _ => None,
        }
    }

    /// From the classic protocol to the consumer protocol.
    pub fn allows_upgrade(self) -> bool {
        matches!(
            self,
            MigrationPolicy::Upgrade | MigrationPolicy::Bidirectional
        )
    }

    /// From the consumer protocol to the classic protocol.
    pub fn allows_downgrade(self) -> bool {
        matches!(
            self,
            MigrationPolicy::Downgrade | MigrationPolicy::Bidirectional
        )
    }
}

/// The membership settings of `group.share.*`. Defaults are Kafka's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareGroupConfig {
    /// `group.share.max.size`: members of one group.
    pub members_max: i32,
    /// The default settings of groups without config overrides.
    pub defaults: ConsumerGroupSettings,
}

impl Default for ShareGroupConfig {
    fn default() -> ShareGroupConfig {
        ShareGroupConfig {
            members_max: 200,
            defaults: ConsumerGroupConfig::default().defaults,
        }
    }
}

/// `group.streams.*`. Defaults are Kafka's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsGroupConfig {
    /// `group.streams.max.size`: members of one group.
    pub members_max: i32,
    /// The default settings of groups without config overrides.
    pub defaults: StreamsGroupSettings,
}

/// The settings that a streams group can override with group configs, under `streams.`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsGroupSettings {
    pub session_timeout_ms: i32,
    pub heartbeat_interval_ms: i32,
    pub assignment_interval_ms: i32,
    pub initial_rebalance_delay_ms: i32,
    /// `num.standby.replicas`.
    pub standby_replicas: i32,
    pub task_offset_interval_ms: i32,
    pub acceptable_recovery_lag: i64,
    /// `rack.aware.assignment.tags`: the client tags that every member should have.
    pub rack_tags: Vec<Str>,
    /// `assignor.name`.
    pub assignor: Str,
}

impl StreamsGroupSettings {
    pub(crate) fn standby_count(&self) -> usize {
        usize::try_from(self.standby_replicas).unwrap_or(0)
    }
}

impl Default for StreamsGroupConfig {
    fn default() -> StreamsGroupConfig {
        StreamsGroupConfig {
            members_max: i32::MAX,
            defaults: StreamsGroupSettings {
                session_timeout_ms: 45_000,
                heartbeat_interval_ms: 5_000,
                assignment_interval_ms: 1_000,
                initial_rebalance_delay_ms: 3_000,
                standby_replicas: 0,
                task_offset_interval_ms: 60_000,
                acceptable_recovery_lag: 10_000,
                rack_tags: Vec::new(),
                assignor: "sticky".into(),
            },
        }
    }
}

/// The settings that a consumer group can override with group configs. A share group has the same under `share.`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConsumerGroupSettings {
    /// `consumer.session.timeout.ms`, or `group.consumer.session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `consumer.heartbeat.interval.ms`, or `group.consumer.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `consumer.assignment.interval.ms`, or `group.consumer.assignment.interval.ms`.
    pub assignment_interval_ms: i32,
}

impl Default for ConsumerGroupConfig {
    fn default() -> ConsumerGroupConfig {
        ConsumerGroupConfig {
            members_max: i32::MAX,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            migration: MigrationPolicy::Bidirectional,
            regex_refresh_interval_ms: 600_000,
            defaults: ConsumerGroupSettings {
                session_timeout_ms: 45_000,
                heartbeat_interval_ms: 5_000,
                assignment_interval_ms: 1_000,
            },
        }
    }
}
