//! Applies the *topic policy* to requests. With the `topic.policy.*` keys, an operator restricts the names of topics,
//! sets *bounds* for values such as the replication factor, and *protects* topics against deletion and shorter
//! retention.
//!
//! A topic inherits configs from the cluster and from each broker, so a change can shorten its retention without naming
//! it. The checks therefore compare the effective settings before and after a change. A *mirrored* topic, which copies
//! a topic of another cluster, must match its source, and is exempt from the bounds on partitions and configs.
//!
//! Brokers and the controller both run these checks. So the rules hold if only one of them knows the keys, and for
//! clients that connect to a controller.

use std::collections::{BTreeMap, BTreeSet};

use milena_base::Uuid;
use milena_config::alter::{self, ConfigChanges, ConfigValues};
use milena_config::topic_policy::{BoundedConfigs, Property, TopicPolicy, Violation};
use milena_config::{
    ExtensionKey, Layers, MIRROR_PROMOTED, MIRROR_SOURCE, MIRROR_STARTED, NodeConfig,
    RETENTION_ON_FULL, TopicSettings, switch,
};
use milena_metadata::{ConfigResource, Image};
use milena_protocol::alter_partition_reassignments_request::ReassignablePartition;
use milena_protocol::create_topics_request::CreatableTopic;

use crate::Controller;

/// The prefix of all broker keys that decide which records a topic keeps.
const LOG_PREFIX: &str = "log.";

/// Checks the parts of one request against the rules in an image. A part that names an unknown topic passes.
pub struct PolicyCheck<'a> {
    pub policy: TopicPolicy,
    image: &'a Image,
    layers: &'a Layers,
    /// The configs that earlier parts of the request have changed. Two harmless changes can remove records together.
    changed: BTreeMap<ConfigResource, ConfigValues>,
}

impl Controller {
    pub(crate) fn policy_check(&self) -> PolicyCheck<'_> {
        PolicyCheck::new(&self.state.image, &self.layers)
    }
}

impl<'a> PolicyCheck<'a> {
    /// `layers` is the configuration of this node, which provides the defaults of topics.
    pub fn new(image: &'a Image, layers: &'a Layers) -> PolicyCheck<'a> {
        let cluster = ConfigResource::default_broker();
        PolicyCheck {
            policy: TopicPolicy::read(|key| Some(image.configs.value(&cluster, key)?.as_str())),
            image,
            layers,
            changed: BTreeMap::new(),
        }
    }

    /// `defaults` holds the number of partitions and the replication factor that replace −1, or −1 if they are unknown.
    pub fn creation(&self, topic: &CreatableTopic, defaults: (i32, i16)) -> Result<(), Violation> {
        let name = &topic.name;
        // An existing topic passes, so that the client gets the usual TOPIC_ALREADY_EXISTS.
        if self.policy.is_empty() || topic.is_mirror || self.image.topics.id(name).is_some() {
            return Ok(());
        }
        self.policy.check_name(name)?;

        let or_default = |value: i64, default: i64| if value == -1 { default } else { value };
        let (default_partitions, default_replicas) = defaults;
        let (partitions, replicas) = match topic.assignments.first() {
            Some(first) => (
                topic.assignments.len() as i64,
                first.broker_ids.len() as i64,
            ),
            None => (
                or_default(topic.num_partitions.into(), default_partitions.into()),
                or_default(topic.replication_factor.into(), default_replicas.into()),
            ),
        };
        let mut values = vec![
            (Property::Partitions, partitions),
            (Property::ReplicationFactor, replicas),
        ];
        // An unknown default cannot be checked, and an invalid count gets its own error from the controller.
        values.retain(|(_, value)| *value > 0);

        let configs = topic.configs.iter();
        let overrides =
            configs.filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string())));
        values.extend(bounded_values(self.layers.current(), &overrides.collect()));
        let mut values = values.into_iter();
        values.try_for_each(|(property, value)| self.policy.check(name, property, value))
    }

    pub fn added_partitions(&self, topic: &str, count: i32) -> Result<(), Violation> {
        let current = self.image.topics.named(topic);
        let is_increase = current.is_some_and(|it| i64::from(count) > it.partitions.len() as i64);
        if !is_increase || self.is_mirror(topic) {
            return Ok(());
        }
        self.policy.check(topic, Property::Partitions, count.into())
    }

    /// A reassignment that keeps the replication factor always passes, so the balancer can move every topic.
    pub fn reassignment(
        &self,
        topic: &str,
        target: &ReassignablePartition,
    ) -> Result<(), Violation> {
        let topics = &self.image.topics;
        let partition = topics
            .id(topic)
            .and_then(|id| topics.partition(id, target.partition_index));
        let Some((partition, replicas)) = partition.zip(target.replicas.as_ref().map(Vec::len))
        else {
            return Ok(());
        };

        // During a reassignment, both the original and the target replication factor count as the current one.
        let in_transit = [&partition.adding_replicas, &partition.removing_replicas];
        let factors = in_transit.map(|it| partition.replicas.len().saturating_sub(it.len()));
        if factors.contains(&replicas) {
            return Ok(());
        }
        self.policy
            .check(topic, Property::ReplicationFactor, replicas as i64)
    }

    pub fn deletion(&self, topic: &str) -> Result<(), Violation> {
        match self.image.topics.id(topic) {
            Some(_) => self.policy.check_unprotected(topic, "it cannot be deleted"),
            None => Ok(()),
        }
    }

    /// Checks the changes of one resource. If they pass, later calls take them into account.
    pub fn config_change(
        &mut self,
        resource: &ConfigResource,
        changes: &ConfigChanges,
    ) -> Result<(), Violation> {
        if self.policy.is_empty() {
            return Ok(());
        }

        let before = self.configs(resource);
        let after = alter::apply(&before, changes);
        match resource.kind {
            ConfigResource::TOPIC => self.topic_change(&resource.name, &before, &after)?,
            ConfigResource::BROKER => {
                self.check_retention_on_full(&before, changes)?;
                self.broker_change(resource, &before, &after)?;
            }
            _ => return Ok(()),
        }
        self.changed.insert(resource.clone(), after);
        Ok(())
    }

    /// Only the values that change are compared with the bounds, so a topic outside them can still be managed.
    fn topic_change(
        &self,
        topic: &str,
        before: &ConfigValues,
        after: &ConfigValues,
    ) -> Result<(), Violation> {
        if self.image.topics.id(topic).is_none() {
            return Ok(());
        }

        if self.keeps_retention(topic) {
            let cluster = log_configs(&self.configs(&ConfigResource::default_broker()));
            for broker in self.distinct_broker_configs() {
                let layers = self.layers.with_dynamic(&cluster, &broker).0;
                let config = layers.current();
                self.compare(topic, &settings(config, before), &settings(config, after))?;
            }
        }

        if self.is_mirror(topic) {
            return Ok(());
        }
        let earlier = bounded_values(self.layers.current(), before);
        let values = bounded_values(self.layers.current(), after).into_iter();
        let mut changed = values.filter(|value| !earlier.contains(value));
        changed.try_for_each(|(property, value)| self.policy.check(topic, property, value))
    }

    /// Checks that new defaults, of one broker or of the cluster, do not shorten the retention of a protected topic.
    fn broker_change(
        &self,
        resource: &ConfigResource,
        before: &ConfigValues,
        after: &ConfigValues,
    ) -> Result<(), Violation> {
        let [before, after] = [before, after].map(log_configs);
        if before == after {
            return Ok(());
        }

        let layers = |cluster: &ConfigValues, broker: &ConfigValues| {
            self.layers.with_dynamic(cluster, broker).0
        };
        if !resource.name.is_empty() {
            let cluster = log_configs(&self.configs(&ConfigResource::default_broker()));
            return self.compare_defaults(&layers(&cluster, &before), &layers(&cluster, &after));
        }
        let mut brokers = self.distinct_broker_configs().into_iter();
        brokers.try_for_each(|broker| {
            self.compare_defaults(&layers(&before, &broker), &layers(&after, &broker))
        })
    }

    fn compare_defaults(&self, before: &Layers, after: &Layers) -> Result<(), Violation> {
        // Most topics have the same overrides.
        let mut compared = BTreeSet::new();
        let topics = self.image.topics.by_name();
        for topic in topics.filter(|topic| self.keeps_retention(&topic.name)) {
            let overrides = self.configs(&ConfigResource::topic(&topic.name));
            if !compared.contains(&overrides) {
                let [before, after] = [before, after].map(|it| settings(it.current(), &overrides));
                self.compare(&topic.name, &before, &after)?;
                compared.insert(overrides);
            }
        }
        Ok(())
    }

    fn compare(
        &self,
        topic: &str,
        before: &TopicSettings,
        after: &TopicSettings,
    ) -> Result<(), Violation> {
        match after.sooner_removal(before) {
            Some((key, value)) => self.keep_value(topic, key, &value),
            None => Ok(()),
        }
    }

    /// Fails for a protected topic, whose `key` now has this value.
    pub fn keep_value(&self, topic: &str, key: &str, value: &str) -> Result<(), Violation> {
        let consequence =
            format!("its {key} must stay {value} or change to a value that keeps records longer");
        self.policy.check_unprotected(topic, &consequence)
    }

    /// Refuses to enable [`RETENTION_ON_FULL`] for a protected topic. It is a key of topics, but is stored among the
    /// cluster-wide configs, so it arrives as a change of those.
    fn check_retention_on_full(
        &self,
        before: &ConfigValues,
        changes: &ConfigChanges,
    ) -> Result<(), Violation> {
        let is_on = |value: Option<&String>| value.and_then(|it| switch(it)) == Some(true);
        for (stored, value) in changes {
            if let Some((key, id)) = ExtensionKey::parse_stored(stored)
                && key.name == RETENTION_ON_FULL
                && is_on(value.as_ref())
                && !is_on(before.get(stored))
                && let Some(topic) = id
                    .parse::<Uuid>()
                    .ok()
                    .and_then(|id| self.image.topics.get(id))
            {
                self.keep_value(&topic.name, RETENTION_ON_FULL, "false")?;
            }
        }
        Ok(())
    }

    fn configs(&self, resource: &ConfigResource) -> ConfigValues {
        self.changed.get(resource).cloned().unwrap_or_else(|| {
            let stored = self.image.configs.get(resource);
            stored
                .iter()
                .map(|(key, value)| (key.to_string(), value.to_string()))
                .collect()
        })
    }

    /// The distinct sets of `log.*` overrides among the brokers. The empty set stands for a broker that joins later.
    fn distinct_broker_configs(&self) -> BTreeSet<ConfigValues> {
        let registered = self
            .image
            .cluster
            .brokers
            .keys()
            .map(|id| ConfigResource::broker(*id));
        let configs = registered.map(|resource| log_configs(&self.configs(&resource)));
        configs.chain([ConfigValues::new()]).collect()
    }

    /// Whether the topic's retention may not be shortened. A mirrored topic is exempt until the copying starts, because
    /// it is still empty when it receives the configs of its source.
    fn keeps_retention(&self, topic: &str) -> bool {
        let is_starting = || self.is_mirror(topic) && self.mark(topic, MIRROR_STARTED).is_none();
        self.policy.is_protected(topic) && !is_starting()
    }

    /// Until its *promotion*, which ends the copying, a mirrored topic has the partitions and configs of its source.
    fn is_mirror(&self, topic: &str) -> bool {
        self.mark(topic, MIRROR_SOURCE).is_some() && self.mark(topic, MIRROR_PROMOTED).is_none()
    }

    /// The value of one of the keys that store a topic's mirroring state, unless it is switched off.
    ///
    /// Milena stores its own topic keys among the cluster-wide configs, as `KEY:TOPIC-ID` (`config_links.rs`).
    fn mark(&self, topic: &str, key: &str) -> Option<&str> {
        let stored = format!("{key}:{}", self.image.topics.id(topic)?);
        let value = self
            .image
            .configs
            .value(&ConfigResource::default_broker(), &stored)?;
        Some(value.as_str()).filter(|value| switch(value) != Some(false))
    }
}

fn log_configs(configs: &ConfigValues) -> ConfigValues {
    let configs = configs
        .iter()
        .filter(|(key, _)| key.starts_with(LOG_PREFIX));
    configs
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

fn settings(config: &NodeConfig, overrides: &ConfigValues) -> TopicSettings {
    TopicSettings::resolve_lenient(config, overrides).0
}

/// The effective values of the configs that can have bounds. A retention of −1 is unlimited.
fn bounded_values(config: &NodeConfig, overrides: &ConfigValues) -> Vec<(Property, i64)> {
    let settings = settings(config, overrides);
    let configs = BoundedConfigs {
        min_insync_replicas: settings.min_insync_replicas.into(),
        cleanup_policy: settings.cleanup_policy,
        retention_ms: settings.retention_ms.unwrap_or(-1),
        retention_bytes: settings.retention_bytes.unwrap_or(-1),
    };
    configs.values()
}
