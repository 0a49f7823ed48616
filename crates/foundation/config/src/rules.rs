//! Rules between keys, which a node checks before it starts. They are those of Kafka 4.4's `KafkaConfig`. The texts are
//! our own, with the key, its value and what would be right.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::authorizer;
use crate::java::split_map;
use crate::keys;
use crate::node::{NodeConfig, Problem, Role, Warning, names_log_dir};
use crate::persister;
use crate::typed_key::BrokerKey;
use crate::{reporters, sasl, topic};

/// The keys of a lower bound, a value and an upper bound.
type Bounded = [BrokerKey<i32>; 3];

/// The heartbeat interval, session timeout and assignment interval of each group type.
const GROUP_TIMINGS: [[Bounded; 3]; 3] = [
    [
        [
            keys::GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS,
        ],
        [
            keys::GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS,
            keys::GROUP_CONSUMER_SESSION_TIMEOUT_MS,
            keys::GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS,
        ],
        [
            keys::GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS,
            keys::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS,
            keys::GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS,
        ],
    ],
    [
        [
            keys::GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_SHARE_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS,
        ],
        [
            keys::GROUP_SHARE_MIN_SESSION_TIMEOUT_MS,
            keys::GROUP_SHARE_SESSION_TIMEOUT_MS,
            keys::GROUP_SHARE_MAX_SESSION_TIMEOUT_MS,
        ],
        [
            keys::GROUP_SHARE_MIN_ASSIGNMENT_INTERVAL_MS,
            keys::GROUP_SHARE_ASSIGNMENT_INTERVAL_MS,
            keys::GROUP_SHARE_MAX_ASSIGNMENT_INTERVAL_MS,
        ],
    ],
    [
        [
            keys::GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_STREAMS_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS,
        ],
        [
            keys::GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS,
            keys::GROUP_STREAMS_SESSION_TIMEOUT_MS,
            keys::GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS,
        ],
        [
            keys::GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS,
            keys::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS,
            keys::GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS,
        ],
    ],
];

const SHARE_LIMITS: [Bounded; 3] = [
    [
        keys::GROUP_SHARE_MIN_DELIVERY_COUNT_LIMIT,
        keys::GROUP_SHARE_DELIVERY_COUNT_LIMIT,
        keys::GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT,
    ],
    [
        keys::GROUP_SHARE_MIN_PARTITION_MAX_RECORD_LOCKS,
        keys::GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS,
        keys::GROUP_SHARE_MAX_PARTITION_MAX_RECORD_LOCKS,
    ],
    [
        keys::GROUP_SHARE_MIN_RECORD_LOCK_DURATION_MS,
        keys::GROUP_SHARE_RECORD_LOCK_DURATION_MS,
        keys::GROUP_SHARE_MAX_RECORD_LOCK_DURATION_MS,
    ],
];

/// Checks a configuration whose single values are valid.
pub(crate) fn check(config: &NodeConfig, warnings: &mut Vec<Warning>, problems: &mut Vec<Problem>) {
    let mut rules = RuleCheck {
        config,
        warnings,
        problems,
    };
    rules.identity();
    rules.log();
    rules.replication();
    rules.quorum();
    match (config.is_broker(), config.is_controller()) {
        (true, false) => rules.broker_only(),
        (false, true) => rules.controller_only(),
        _ => rules.controller(),
    }
    if config.is_broker() {
        rules.broker();
        rules.cordoned();
    }
    rules.early_start();
    rules.advertised();
    rules.connections();
    rules.groups();
    sasl::check(config, warnings, problems);
    persister::check(config, warnings, problems);
    problems.extend(authorizer::check(config));
    warnings.extend(reporters::warnings(config));
}

struct RuleCheck<'a> {
    config: &'a NodeConfig,
    warnings: &'a mut Vec<Warning>,
    problems: &'a mut Vec<Problem>,
}

impl RuleCheck<'_> {
    fn require<T>(&mut self, condition: bool, key: BrokerKey<T>, message: impl Into<String>) {
        if !condition {
            self.problems.push(self.config.problem(key, message.into()));
        }
    }

    fn warn(&mut self, message: String) {
        self.warnings.push(Warning(message));
    }

    fn identity(&mut self) {
        let same = self.config.get(keys::NODE_ID) == self.config.get(keys::BROKER_ID);
        self.require(
            same,
            keys::BROKER_ID,
            "is the old name of node.id and must have the same value",
        );
    }

    fn log(&mut self) {
        let config = self.config;
        let is_positive = config.get(keys::LOG_ROLL_MS).is_none_or(|value| value >= 1);
        self.require(is_positive, keys::LOG_ROLL_MS, "must be at least 1");
        let jitter = config
            .get(keys::LOG_ROLL_JITTER_MS)
            .is_none_or(|value| value >= 0);
        self.require(jitter, keys::LOG_ROLL_JITTER_MS, "must be at least 0");
        self.retention();
        let threads = i64::from(config.get(keys::LOG_CLEANER_THREADS)).max(1);
        let buffer = config.get(keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE) / threads;
        self.require(
            buffer > 1024 * 1024,
            keys::LOG_CLEANER_DEDUPE_BUFFER_SIZE,
            format!("must be more than 1048576 for each of log.cleaner.threads={threads}"),
        );
        let lag = topic::TopicSettings::defaults(config);
        self.require(
            lag.min_compaction_lag_ms <= lag.max_compaction_lag_ms,
            keys::LOG_CLEANER_MIN_COMPACTION_LAG_MS,
            format!(
                "must be at most log.cleaner.max.compaction.lag.ms={}",
                lag.max_compaction_lag_ms
            ),
        );
    }

    /// Only the key that takes precedence is checked.
    fn retention(&mut self) {
        const MESSAGE: &str = "must be -1 (unlimited) or at least 1";
        if let Some(ms) = self.config.get(keys::LOG_RETENTION_MS) {
            self.require(ms != 0, keys::LOG_RETENTION_MS, MESSAGE);
        } else if let Some(minutes) = self.config.get(keys::LOG_RETENTION_MINUTES) {
            self.require(minutes != 0, keys::LOG_RETENTION_MINUTES, MESSAGE);
        } else {
            let hours = self.config.get(keys::LOG_RETENTION_HOURS);
            self.require(hours != 0, keys::LOG_RETENTION_HOURS, MESSAGE);
        }
    }

    fn replication(&mut self) {
        let config = self.config;
        let wait = i64::from(config.get(keys::REPLICA_FETCH_WAIT_MAX_MS));
        let timeout = keys::REPLICA_SOCKET_TIMEOUT_MS;
        let lag = keys::REPLICA_LAG_TIME_MAX_MS;
        for (key, limit) in [
            (timeout.name(), config.get(timeout).into()),
            (lag.name(), config.get(lag)),
        ] {
            self.require(
                wait <= limit,
                keys::REPLICA_FETCH_WAIT_MAX_MS,
                format!("must be at most {key}={limit}"),
            );
        }
        let session = i64::from(config.get(keys::BROKER_SESSION_TIMEOUT_MS));
        let heartbeat = i64::from(config.get(keys::BROKER_HEARTBEAT_INTERVAL_MS));
        if heartbeat * 2 > session {
            self.warn(format!(
                "broker.heartbeat.interval.ms={heartbeat} should be at most half of \
                 broker.session.timeout.ms={session}, or one lost heartbeat fences a broker"
            ));
        }
    }

    fn quorum(&mut self) {
        let config = self.config;
        self.require(
            !config.voters().is_empty() || !config.bootstrap_servers().is_empty(),
            keys::CONTROLLER_QUORUM_BOOTSTRAP_SERVERS,
            "with process.roles, set this to the controllers' host:port, or controller.quorum.voters \
             to their id@host:port",
        );
    }

    fn voter_list(&self) -> String {
        let voters: Vec<String> = self
            .config
            .voters()
            .iter()
            .map(ToString::to_string)
            .collect();
        voters.join(",")
    }

    fn is_voter(&self) -> bool {
        self.config
            .voters()
            .iter()
            .any(|voter| voter.id == self.config.node_id())
    }

    fn broker_only(&mut self) {
        let config = self.config;
        let message = format!(
            "a broker-only node must not be in controller.quorum.voters={}",
            self.voter_list()
        );
        self.require(!self.is_voter(), keys::NODE_ID, message);
        let listeners: BTreeSet<&str> = config.listener_names();
        for name in config.controller_listener_names() {
            self.require(
                !listeners.contains(name.as_str()),
                keys::CONTROLLER_LISTENER_NAMES,
                format!("{name} must not be among listeners when process.roles is broker only"),
            );
            self.require(
                config.security_protocols().contains_key(name),
                keys::CONTROLLER_LISTENER_NAMES,
                format!("{name} needs a protocol in listener.security.protocol.map"),
            );
        }
        self.require(
            !config.get(keys::CONTROLLER_QUORUM_AUTO_JOIN_ENABLE),
            keys::CONTROLLER_QUORUM_AUTO_JOIN_ENABLE,
            "needs the controller role in process.roles",
        );
        if config.controller_listener_names().len() > 1 {
            let names = config.controller_listener_names().join(",");
            self.warn(format!(
                "controller.listener.names={names}: a broker-only node uses only the first"
            ));
        }
        self.ignored_by_brokers();
    }

    fn ignored_by_brokers(&mut self) {
        for key in [keys::NUM_PARTITIONS, keys::DEFAULT_REPLICATION_FACTOR] {
            if self.config.is_set(key) {
                self.warn(format!(
                    "{key} is set on a broker; from Kafka 5.0 only controllers read it"
                ));
            }
        }
    }

    fn controller_only(&mut self) {
        let config = self.config;
        let listeners = config.listener_names();
        let has_only_controllers = listeners
            .iter()
            .all(|name| is_in(config.controller_listener_names(), name));
        self.require(
            has_only_controllers,
            keys::LISTENERS,
            "a controller-only node may have only the listeners in controller.listener.names",
        );
        if config.is_set(keys::INTER_BROKER_LISTENER_NAME) {
            self.require(
                !is_in(
                    config.controller_listener_names(),
                    config.inter_broker_listener(),
                ),
                keys::INTER_BROKER_LISTENER_NAME,
                "must not be one of controller.listener.names",
            );
        }
        self.controller();
    }

    fn controller(&mut self) {
        let config = self.config;
        let message = format!(
            "a controller must be among controller.quorum.voters={}",
            self.voter_list()
        );
        self.require(
            config.voters().is_empty() || self.is_voter(),
            keys::NODE_ID,
            message,
        );
        let listeners = config.listener_names();
        for name in config.controller_listener_names() {
            let message = format!("{name} is not among listeners, and this node is a controller");
            self.require(
                listeners.contains(name.as_str()),
                keys::CONTROLLER_LISTENER_NAMES,
                message,
            );
        }
    }

    fn broker(&mut self) {
        let config = self.config;
        let advertised = config.advertised_broker_listeners();
        let names: Vec<&str> = advertised.iter().map(|e| e.listener.as_str()).collect();
        self.require(
            !names.is_empty(),
            keys::ADVERTISED_LISTENERS,
            "a broker needs a listener that is not among controller.listener.names",
        );
        self.require(
            names.is_empty() || names.contains(&config.inter_broker_listener()),
            keys::INTER_BROKER_LISTENER_NAME,
            format!(
                "the inter-broker listener {} is not advertised; the advertised listeners are {}",
                config.inter_broker_listener(),
                names.join(", ")
            ),
        );
        let listeners = config.listener_names();
        for name in &names {
            let known: Vec<&str> = listeners.iter().copied().collect();
            self.require(
                listeners.contains(name),
                keys::ADVERTISED_LISTENERS,
                format!(
                    "{name} is not among listeners, which has {}",
                    known.join(", ")
                ),
            );
        }
    }

    fn early_start(&mut self) {
        let config = self.config;
        let known = config.listener_names();
        for name in config.get(keys::EARLY_START_LISTENERS).unwrap_or_default() {
            self.require(
                known.contains(name.as_str()),
                keys::EARLY_START_LISTENERS,
                format!("{name} is not among listeners"),
            );
        }
    }

    fn cordoned(&mut self) {
        let config = self.config;
        let cordoned = config.get(keys::CORDONED_LOG_DIRS);
        if cordoned.iter().any(|dir| dir == "*") {
            let is_only_entry = cordoned.len() == 1;
            self.require(
                is_only_entry,
                keys::CORDONED_LOG_DIRS,
                "* means all directories and cannot be combined with other entries",
            );
            return;
        }
        for dir in cordoned {
            let known = config.log_dirs().iter().any(|it| names_log_dir(dir, it));
            self.require(
                known,
                keys::CORDONED_LOG_DIRS,
                format!("{dir} is not among log.dirs"),
            );
        }
    }

    fn advertised(&mut self) {
        let config = self.config;
        let network = config.get(keys::ADVERTISED_CONTAINER_NETWORK);
        self.require(
            network.is_none_or(str::is_empty) || config.container_network().is_some(),
            keys::ADVERTISED_CONTAINER_NETWORK,
            "must be an IPv4 gateway and a prefix length, such as 172.18.0.1/16",
        );
        self.require(
            !config.get(keys::ADVERTISED_LISTENERS_DYNAMIC) || config.is_single_node(),
            keys::ADVERTISED_LISTENERS_DYNAMIC,
            "requires a single node that is both broker and controller",
        );
        let brokers = config.advertised_broker_listeners();
        let controllers = config.advertised_controller_listeners();
        for endpoint in brokers.iter().chain(&controllers) {
            let is_good = endpoint.host != "0.0.0.0" || config.advertises_local_address(endpoint);
            self.require(
                is_good,
                keys::ADVERTISED_LISTENERS,
                format!("clients cannot connect to {endpoint}; use a routable address"),
            );
        }
    }

    fn connections(&mut self) {
        let config = self.config;
        let queued = config.get(keys::QUEUED_MAX_REQUEST_BYTES);
        let request = i64::from(config.get(keys::SOCKET_REQUEST_MAX_BYTES));
        self.require(
            queued <= 0 || queued >= request,
            keys::QUEUED_MAX_REQUEST_BYTES,
            format!("must be 0 or less (no limit) or at least socket.request.max.bytes={request}"),
        );
        let overrides = split_map(config.get(keys::MAX_CONNECTIONS_PER_IP_OVERRIDES));
        self.require(
            config.get(keys::MAX_CONNECTIONS_PER_IP) != 0 || !overrides.is_empty(),
            keys::MAX_CONNECTIONS_PER_IP,
            "may be 0 only with max.connections.per.ip.overrides",
        );
        for entry in &overrides {
            self.require(
                is_override(entry),
                keys::MAX_CONNECTIONS_PER_IP_OVERRIDES,
                format!("{entry} is not address:number"),
            );
        }
        let idle = config.get(keys::CONNECTIONS_MAX_IDLE_MS);
        let delay = i64::from(config.get(keys::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS));
        self.require(
            idle < 0 || delay < idle,
            keys::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS,
            format!("must be less than connections.max.idle.ms={idle}"),
        );
    }

    /// Checks the bounds, defaults and timeouts of groups, and the codec of the offsets topic.
    fn groups(&mut self) {
        let config = self.config;
        self.require(
            (0..=4).contains(&config.get(keys::OFFSETS_TOPIC_COMPRESSION_CODEC)),
            keys::OFFSETS_TOPIC_COMPRESSION_CODEC,
            "must be 0 (none), 1 (gzip), 2 (snappy), 3 (lz4) or 4 (zstd)",
        );
        let state = config.get(keys::SHARE_COORDINATOR_STATE_TOPIC_COMPRESSION_CODEC);
        self.require(
            (0..=4).contains(&state),
            keys::SHARE_COORDINATOR_STATE_TOPIC_COMPRESSION_CODEC,
            "must be 0 (none), 1 (gzip), 2 (snappy), 3 (lz4) or 4 (zstd)",
        );
        for [heartbeat, session, assignment] in GROUP_TIMINGS {
            for bounded in [heartbeat, session, assignment] {
                self.bounded(bounded);
            }
            let [_, heartbeat, _] = heartbeat;
            let [_, session, _] = session;
            let value = config.get(session);
            self.require(
                config.get(heartbeat) < value,
                heartbeat,
                format!("must be less than {session}={value}"),
            );
        }
        for bounded in SHARE_LIMITS {
            self.bounded(bounded);
        }
        self.at_most(
            keys::GROUP_SHARE_MAX_SIZE,
            keys::GROUP_SHARE_MAX_SHARE_SESSIONS,
        );
        self.at_most(
            keys::GROUP_STREAMS_NUM_STANDBY_REPLICAS,
            keys::GROUP_STREAMS_MAX_STANDBY_REPLICAS,
        );
        self.at_most(
            keys::GROUP_STREAMS_NUM_WARMUP_REPLICAS,
            keys::GROUP_STREAMS_MAX_WARMUP_REPLICAS,
        );
        self.at_most(
            keys::GROUP_STREAMS_MIN_TASK_OFFSET_INTERVAL_MS,
            keys::GROUP_STREAMS_TASK_OFFSET_INTERVAL_MS,
        );
        self.assignors();
        let protocols = config.get(keys::GROUP_COORDINATOR_REBALANCE_PROTOCOLS);
        self.require(
            is_in(protocols, "classic"),
            keys::GROUP_COORDINATOR_REBALANCE_PROTOCOLS,
            "must include classic",
        );
    }

    fn bounded(&mut self, [low, value, high]: Bounded) {
        self.at_most(low, high);
        self.at_most(low, value);
        self.at_most(value, high);
    }

    fn at_most(&mut self, low: BrokerKey<i32>, high: BrokerKey<i32>) {
        let low_value = self.config.get(low);
        let high_value = self.config.get(high);
        self.require(
            low_value <= high_value,
            low,
            format!("must be at most {high}={high_value}"),
        );
    }

    /// Refuses assignors that are Java classes, since they cannot be loaded.
    fn assignors(&mut self) {
        let config = self.config;
        let share = config.get(keys::GROUP_SHARE_ASSIGNORS).len();
        self.require(
            share == 1,
            keys::GROUP_SHARE_ASSIGNORS,
            "must name one assignor",
        );
        for (key, known) in [
            (keys::GROUP_CONSUMER_ASSIGNORS, &["uniform", "range"][..]),
            (keys::GROUP_SHARE_ASSIGNORS, &["simple"]),
            (keys::GROUP_STREAMS_ASSIGNORS, &["sticky"]),
        ] {
            for name in config.get(key) {
                let message = format!("{name} is not one of {}", known.join(", "));
                self.require(known.contains(&&*assignor_name(name)), key, message);
            }
        }
    }
}

/// The name of an assignor. Kafka's own assignors can also be given by their class, as in the default of 3.x.
fn assignor_name(text: &str) -> Cow<'_, str> {
    let class = text.strip_prefix("org.apache.kafka.coordinator.group.assignor.");
    match class.and_then(|class| class.strip_suffix("Assignor")) {
        Some(name) => name.to_lowercase().into(),
        None => text.into(),
    }
}

fn is_in(names: &[String], name: &str) -> bool {
    names.iter().any(|known| known == name)
}

/// Whether the text has an address or host name, and a number of connections.
fn is_override(entry: &str) -> bool {
    let Some((host, count)) = entry.rsplit_once(':') else {
        return false;
    };
    let host = host.trim();
    let named = !host.is_empty()
        && host
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    (host.parse::<IpAddr>().is_ok() || named) && count.trim().parse::<i32>().is_ok()
}

impl NodeConfig {
    /// The names of `group.consumer.assignors`, even if the list has classes.
    pub fn consumer_assignors(&self) -> Vec<Cow<'_, str>> {
        let names = self.get(keys::GROUP_CONSUMER_ASSIGNORS).iter();
        names.map(|name| assignor_name(name)).collect()
    }

    fn listener_names(&self) -> BTreeSet<&str> {
        self.listeners()
            .iter()
            .map(|listener| listener.endpoint.listener.as_str())
            .collect()
    }

    /// Whether this node is both broker and controller.
    pub fn is_combined(&self) -> bool {
        self.roles().contains(&Role::Broker) && self.roles().contains(&Role::Controller)
    }
}
