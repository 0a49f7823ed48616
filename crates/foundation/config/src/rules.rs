//! Rules between keys, which a node checks before it starts. They are those of Kafka 4.4's `KafkaConfig`. The texts are
//! our own, with the key, its value and what would be right.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::authorizer;
use crate::java::split_list;
use crate::node::{NodeConfig, Problem, Role, Warning};
use crate::persister;
use crate::{reporters, sasl, topic};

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
    fn require(&mut self, condition: bool, key: &str, message: impl Into<String>) {
        if !condition {
            self.problems.push(self.config.problem(key, message.into()));
        }
    }

    fn warn(&mut self, message: String) {
        self.warnings.push(Warning(message));
    }

    fn identity(&mut self) {
        let same = self.config.int("node.id") == self.config.int("broker.id");
        self.require(
            same,
            "broker.id",
            "is the old name of node.id and must have the same value",
        );
    }

    fn log(&mut self) {
        let config = self.config;
        let positive = |key: &str| config.long_option(key).is_none_or(|value| value >= 1);
        self.require(positive("log.roll.ms"), "log.roll.ms", "must be at least 1");
        let jitter = config
            .long_option("log.roll.jitter.ms")
            .is_none_or(|value| value >= 0);
        self.require(jitter, "log.roll.jitter.ms", "must be at least 0");
        for key in [
            "log.retention.ms",
            "log.retention.minutes",
            "log.retention.hours",
        ] {
            if let Some(value) = config.long_option(key) {
                self.require(value != 0, key, "must be -1 (unlimited) or at least 1");
                break;
            }
        }
        let threads = config.long("log.cleaner.threads").max(1);
        let buffer = config.long("log.cleaner.dedupe.buffer.size") / threads;
        self.require(
            buffer > 1024 * 1024,
            "log.cleaner.dedupe.buffer.size",
            format!("must be more than 1048576 for each of log.cleaner.threads={threads}"),
        );
        let lag = topic::TopicSettings::defaults(config);
        self.require(
            lag.min_compaction_lag_ms <= lag.max_compaction_lag_ms,
            "log.cleaner.min.compaction.lag.ms",
            format!(
                "must be at most log.cleaner.max.compaction.lag.ms={}",
                lag.max_compaction_lag_ms
            ),
        );
    }

    fn replication(&mut self) {
        let config = self.config;
        let wait = config.long("replica.fetch.wait.max.ms");
        for key in ["replica.socket.timeout.ms", "replica.lag.time.max.ms"] {
            let limit = config.long(key);
            self.require(
                wait <= limit,
                "replica.fetch.wait.max.ms",
                format!("must be at most {key}={limit}"),
            );
        }
        let session = config.long("broker.session.timeout.ms");
        let heartbeat = config.long("broker.heartbeat.interval.ms");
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
            "controller.quorum.bootstrap.servers",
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
        self.require(!self.is_voter(), "node.id", message);
        let listeners: BTreeSet<&str> = config.listener_names();
        for name in config.controller_listener_names() {
            self.require(
                !listeners.contains(name.as_str()),
                "controller.listener.names",
                format!("{name} must not be among listeners when process.roles is broker only"),
            );
            self.require(
                config.security_protocols().contains_key(name),
                "controller.listener.names",
                format!("{name} needs a protocol in listener.security.protocol.map"),
            );
        }
        self.require(
            !config.boolean("controller.quorum.auto.join.enable"),
            "controller.quorum.auto.join.enable",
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
        for key in ["num.partitions", "default.replication.factor"] {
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
            "listeners",
            "a controller-only node may have only the listeners in controller.listener.names",
        );
        if config.is_set("inter.broker.listener.name") {
            self.require(
                !is_in(
                    config.controller_listener_names(),
                    config.inter_broker_listener(),
                ),
                "inter.broker.listener.name",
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
            "node.id",
            message,
        );
        let listeners = config.listener_names();
        for name in config.controller_listener_names() {
            let message = format!("{name} is not among listeners, and this node is a controller");
            self.require(
                listeners.contains(name.as_str()),
                "controller.listener.names",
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
            "advertised.listeners",
            "a broker needs a listener that is not among controller.listener.names",
        );
        self.require(
            names.is_empty() || names.contains(&config.inter_broker_listener()),
            "inter.broker.listener.name",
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
                "advertised.listeners",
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
        for name in config.list("early.start.listeners") {
            self.require(
                known.contains(name.as_str()),
                "early.start.listeners",
                format!("{name} is not among listeners"),
            );
        }
    }

    fn cordoned(&mut self) {
        let config = self.config;
        let cordoned = config.list("cordoned.log.dirs");
        if cordoned.iter().any(|dir| dir == "*") {
            let is_only_entry = cordoned.len() == 1;
            self.require(
                is_only_entry,
                "cordoned.log.dirs",
                "* means all directories and cannot be combined with other entries",
            );
            return;
        }
        for dir in cordoned {
            let known = config
                .log_dirs()
                .iter()
                .any(|known| known.as_os_str() == dir.as_str());
            self.require(
                known,
                "cordoned.log.dirs",
                format!("{dir} is not among log.dirs"),
            );
        }
    }

    fn advertised(&mut self) {
        let config = self.config;
        let network = config.text("advertised.container.network");
        self.require(
            network.is_none_or(str::is_empty) || config.container_network().is_some(),
            "advertised.container.network",
            "must be an IPv4 gateway and a prefix length, such as 172.18.0.1/16",
        );
        self.require(
            !config.boolean(crate::DYNAMIC_ADDRESS) || config.is_single_node(),
            crate::DYNAMIC_ADDRESS,
            "requires a single node that is both broker and controller",
        );
        let brokers = config.advertised_broker_listeners();
        let controllers = config.advertised_controller_listeners();
        for endpoint in brokers.iter().chain(&controllers) {
            let is_good = endpoint.host != "0.0.0.0" || config.advertises_local_address(endpoint);
            self.require(
                is_good,
                "advertised.listeners",
                format!("clients cannot connect to {endpoint}; use a routable address"),
            );
        }
    }

    fn connections(&mut self) {
        let config = self.config;
        let queued = config.long("queued.max.request.bytes");
        let request = i64::from(config.int("socket.request.max.bytes"));
        self.require(
            queued <= 0 || queued >= request,
            "queued.max.request.bytes",
            format!("must be 0 or less (no limit) or at least socket.request.max.bytes={request}"),
        );
        let overrides = split_list(
            config
                .text("max.connections.per.ip.overrides")
                .unwrap_or(""),
        );
        self.require(
            config.int("max.connections.per.ip") != 0 || !overrides.is_empty(),
            "max.connections.per.ip",
            "may be 0 only with max.connections.per.ip.overrides",
        );
        for entry in &overrides {
            self.require(
                is_override(entry),
                "max.connections.per.ip.overrides",
                format!("{entry} is not address:number"),
            );
        }
        let idle = config.long("connections.max.idle.ms");
        let delay = config.long("connection.failed.authentication.delay.ms");
        self.require(
            idle < 0 || delay < idle,
            "connection.failed.authentication.delay.ms",
            format!("must be less than connections.max.idle.ms={idle}"),
        );
    }

    /// Checks the bounds, defaults and timeouts of groups, and the codec of the offsets topic.
    fn groups(&mut self) {
        let config = self.config;
        self.require(
            (0..=4).contains(&config.int("offsets.topic.compression.codec")),
            "offsets.topic.compression.codec",
            "must be 0 (none), 1 (gzip), 2 (snappy), 3 (lz4) or 4 (zstd)",
        );
        let state = config.int("share.coordinator.state.topic.compression.codec");
        self.require(
            (0..=4).contains(&state),
            "share.coordinator.state.topic.compression.codec",
            "must be 0 (none), 1 (gzip), 2 (snappy), 3 (lz4) or 4 (zstd)",
        );
        for kind in ["consumer", "share", "streams"] {
            for suffix in [
                "heartbeat.interval.ms",
                "session.timeout.ms",
                "assignment.interval.ms",
            ] {
                let key = |bound: &str| format!("group.{kind}.{bound}{suffix}");
                self.bounded(&key("min."), &key(""), &key("max."));
            }
            let heartbeat = format!("group.{kind}.heartbeat.interval.ms");
            let session = format!("group.{kind}.session.timeout.ms");
            let value = config.long(&session);
            let less = config.long(&heartbeat) < value;
            self.require(
                less,
                &heartbeat,
                format!("must be less than {session}={value}"),
            );
        }
        for suffix in [
            "delivery.count.limit",
            "partition.max.record.locks",
            "record.lock.duration.ms",
        ] {
            let key = |bound: &str| format!("group.share.{bound}{suffix}");
            self.bounded(&key("min."), &key(""), &key("max."));
        }
        self.at_most("group.share.max.size", "group.share.max.share.sessions");
        self.at_most(
            "group.streams.num.standby.replicas",
            "group.streams.max.standby.replicas",
        );
        self.at_most(
            "group.streams.num.warmup.replicas",
            "group.streams.max.warmup.replicas",
        );
        self.at_most(
            "group.streams.min.task.offset.interval.ms",
            "group.streams.task.offset.interval.ms",
        );
        self.assignors();
        let protocols = config.list("group.coordinator.rebalance.protocols");
        self.require(
            is_in(protocols, "classic"),
            "group.coordinator.rebalance.protocols",
            "must include classic",
        );
    }

    fn bounded(&mut self, low: &str, value: &str, high: &str) {
        self.at_most(low, high);
        self.at_most(low, value);
        self.at_most(value, high);
    }

    fn at_most(&mut self, low: &str, high: &str) {
        let (low_value, high_value) = (self.config.long(low), self.config.long(high));
        self.require(
            low_value <= high_value,
            low,
            format!("must be at most {high}={high_value}"),
        );
    }

    /// Refuses assignors that are Java classes, since they cannot be loaded.
    fn assignors(&mut self) {
        let config = self.config;
        let share = config.list("group.share.assignors").len();
        self.require(
            share == 1,
            "group.share.assignors",
            "must name one assignor",
        );
        for (key, known) in [
            ("group.consumer.assignors", &["uniform", "range"][..]),
            ("group.share.assignors", &["simple"]),
            ("group.streams.assignors", &["sticky"]),
        ] {
            for name in config.list(key) {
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
        let names = self.list("group.consumer.assignors").iter();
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
