//! The values of a broker's configuration from several sources, and the answer of DescribeConfigs. For each key, it has
//! the effective value, its source, and all values that the effective one hides.
//!
//! The value of a broker key comes from the first of these sources that has one: the dynamic configuration of the
//! broker, the dynamic configuration of all brokers, the properties file, the default. Within each source, the synonyms
//! of the key count, too. For a topic or a group, its own configuration comes first, and then the broker keys that give
//! its default.

use std::collections::{BTreeMap, BTreeSet};

use crate::authorizer;
use crate::client_metrics;
use crate::dynamic_values::IgnoredValue;
use crate::group::GroupSettings;
use crate::key::{Key, Scope, Type, keys};
use crate::node::NodeConfig;
use crate::topic::described_value;
use crate::value::{Invalid, Value};

/// The source of a value, with the numbers of DescribeConfigs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum ConfigSource {
    Unknown = 0,
    DynamicTopic = 1,
    DynamicBroker = 2,
    DynamicDefaultBroker = 3,
    StaticBroker = 4,
    Default = 5,
    DynamicBrokerLogger = 6,
    ClientMetrics = 7,
    Group = 8,
}

impl ConfigSource {
    /// The number in the answer.
    pub fn id(self) -> i8 {
        self as i8
    }
}

/// A value that a key would have without the stronger ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntrySynonym {
    pub name: String,
    /// `None` for a sensitive value.
    pub value: Option<String>,
    pub source: ConfigSource,
}

/// A key in the answer of DescribeConfigs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: String,
    /// `None` for a null or sensitive value.
    pub value: Option<String>,
    pub source: ConfigSource,
    pub read_only: bool,
    pub sensitive: bool,
    pub synonyms: Vec<EntrySynonym>,
    /// `None` if the table does not have the key.
    pub kind: Option<Type>,
    pub documentation: Option<&'static str>,
}

/// The keys that a request names. Only their entries are built. A request that names none gets all.
#[derive(Debug)]
pub struct RequestedKeys<'a>(pub BTreeSet<&'a str>);

impl RequestedKeys<'_> {
    pub const ALL: Self = RequestedKeys(BTreeSet::new());

    pub fn contains(&self, name: &str) -> bool {
        self.0.is_empty() || self.0.contains(name)
    }
}

/// A broker's configuration with its dynamic values, and the effective configuration.
#[derive(Clone, Debug)]
pub struct Layers {
    /// The configuration at the start of the node.
    pub(crate) fixed: NodeConfig,
    /// The dynamic values of all brokers from the metadata, without invalid ones. Those with a conflict stay, so that
    /// they can be described and deleted.
    pub(crate) dynamic_default: BTreeMap<String, String>,
    /// The dynamic values of this broker, without invalid ones.
    pub(crate) dynamic_broker: BTreeMap<String, String>,
    pub(crate) current: NodeConfig,
    pub(crate) ignored: Vec<IgnoredValue>,
}

impl Layers {
    /// A configuration without dynamic values.
    pub fn new(fixed: NodeConfig) -> Layers {
        let current = fixed.clone();
        Layers {
            fixed,
            dynamic_default: BTreeMap::new(),
            dynamic_broker: BTreeMap::new(),
            current,
            ignored: Vec::new(),
        }
    }

    /// The configuration at the start of the node.
    pub fn fixed(&self) -> &NodeConfig {
        &self.fixed
    }

    /// The effective configuration.
    pub fn current(&self) -> &NodeConfig {
        &self.current
    }

    /// The keys of this broker. Internal and unknown keys are included if they are set.
    pub fn describe_broker(&self, requested: &RequestedKeys<'_>) -> Vec<ConfigEntry> {
        let table = keys(Scope::Broker);
        let originals = &self.current.originals;
        let known = table
            .iter()
            .filter(|key| requested.contains(key.name))
            .filter(|key| key.update != crate::key::Update::DynamicOnly)
            .filter(|key| !key.internal || originals.contains_key(key.name))
            .map(|key| {
                let value = self.current.value(key.name).map(Value::to_text);
                self.broker_entry(key.name, value, true)
            });
        let others = originals
            .iter()
            .filter(|(name, _)| requested.contains(name))
            .filter(|(name, _)| {
                table
                    .get(name)
                    .is_none_or(|key| key.update == crate::key::Update::DynamicOnly)
            })
            .map(|(name, value)| self.broker_entry(name, Some(value.clone()), true));
        known.chain(others).collect()
    }

    /// Only the dynamic values of all brokers.
    pub fn describe_broker_defaults(&self) -> Vec<ConfigEntry> {
        let entry =
            |(name, value): (&String, &String)| self.broker_entry(name, Some(value.clone()), false);
        self.dynamic_default.iter().map(entry).collect()
    }

    /// The `topic.policy.*` keys that are set.
    pub fn describe_policy(&self) -> Vec<ConfigEntry> {
        let defaults = self.dynamic_default.iter();
        let rules = defaults.filter(|(name, _)| name.starts_with(crate::topic_policy::PREFIX));
        rules
            .map(|(name, value)| self.broker_entry(name, Some(value.clone()), false))
            .collect()
    }

    fn broker_entry(&self, name: &str, value: Option<String>, per_broker: bool) -> ConfigEntry {
        let key = broker_key(name);
        let sensitive = key.is_none_or(Key::is_sensitive) || self.fixed.secret_keys.contains(name);
        let mut synonyms = self.broker_synonyms(name, sensitive);
        if !per_broker {
            synonyms.retain(|synonym| synonym.source == ConfigSource::DynamicDefaultBroker);
        }
        ConfigEntry {
            name: name.to_owned(),
            value: value.filter(|_| !sensitive),
            source: synonyms
                .first()
                .map_or(ConfigSource::Default, |first| first.source),
            read_only: !keys(Scope::Broker).get(name).is_some_and(Key::is_dynamic),
            sensitive,
            synonyms,
            kind: key.map(|key| key.kind),
            documentation: keys(Scope::Broker)
                .get(name)
                .and_then(|key| key.documentation),
        }
    }

    /// The values of a broker key and its synonyms, the strongest first. The list begins with the first value of the
    /// key itself.
    fn broker_synonyms(&self, name: &str, sensitive: bool) -> Vec<EntrySynonym> {
        let names = synonym_names(name);
        let mut found = Vec::new();
        let layers = [
            (&self.dynamic_broker, ConfigSource::DynamicBroker),
            (&self.dynamic_default, ConfigSource::DynamicDefaultBroker),
            (&self.fixed.originals, ConfigSource::StaticBroker),
        ];
        let mut add = |name: &str, value: String, source| {
            let is_hidden = sensitive || self.fixed.secret_keys.contains(name);
            let value = (!is_hidden).then_some(value);
            found.push(EntrySynonym {
                name: name.to_owned(),
                value,
                source,
            });
        };
        for (layer, source) in layers {
            for name in &names {
                if let Some(value) = layer.get(*name) {
                    add(name, value.clone(), source);
                }
            }
        }
        for name in &names {
            let key = keys(Scope::Broker).get(name);
            let key = key.filter(|key| key.update != crate::key::Update::DynamicOnly);
            if let Some(default) = key.and_then(Key::default_text) {
                add(name, default, ConfigSource::Default);
            }
        }
        let start = found
            .iter()
            .position(|synonym| synonym.name == name)
            .unwrap_or(found.len());
        found.split_off(start)
    }

    /// The keys of a topic with these values of its own.
    pub fn describe_topic(
        &self,
        overrides: &BTreeMap<String, String>,
        requested: &RequestedKeys<'_>,
    ) -> Vec<ConfigEntry> {
        let value_of = |key: &Key| described_value(&self.current, overrides, key);
        self.resource_entries(
            Scope::Topic,
            ConfigSource::DynamicTopic,
            overrides,
            requested,
            value_of,
        )
    }

    /// The keys of a group with these values of its own.
    ///
    /// # Errors
    /// A value of the group that cannot be parsed.
    pub fn describe_group(
        &self,
        overrides: &BTreeMap<String, String>,
        requested: &RequestedKeys<'_>,
    ) -> Result<Vec<ConfigEntry>, Invalid> {
        let mut values = GroupSettings::resolve(&self.current, overrides)?.into_values();
        let value_of = |key: &Key| values.remove(key.name).flatten();
        Ok(self.resource_entries(
            Scope::Group,
            ConfigSource::Group,
            overrides,
            requested,
            value_of,
        ))
    }

    /// The keys of a client metrics subscription with these values.
    ///
    /// # Errors
    /// A value that cannot be parsed.
    pub fn describe_client_metrics(
        &self,
        overrides: &BTreeMap<String, String>,
    ) -> Result<Vec<ConfigEntry>, Invalid> {
        let mut values = client_metrics::resolve_values(overrides)?;
        let value_of = |key: &Key| values.remove(key.name).flatten();
        Ok(self.resource_entries(
            Scope::ClientMetrics,
            ConfigSource::ClientMetrics,
            overrides,
            &RequestedKeys::ALL,
            value_of,
        ))
    }

    fn resource_entries(
        &self,
        scope: Scope,
        source: ConfigSource,
        overrides: &BTreeMap<String, String>,
        requested: &RequestedKeys<'_>,
        mut value_of: impl FnMut(&Key) -> Option<Value>,
    ) -> Vec<ConfigEntry> {
        keys(scope)
            .iter()
            .filter(|key| requested.contains(key.name))
            .filter(|key| {
                let is_set = |synonym: &EntrySynonym| synonym.source != ConfigSource::Default;
                !key.internal
                    || overrides.contains_key(key.name)
                    || self.inherited(key).iter().any(is_set)
            })
            .map(|key| {
                let value = value_of(key).map(|value| value.to_text());
                let value = value.filter(|_| !key.is_sensitive());
                let mut synonyms = Vec::new();
                if overrides.contains_key(key.name) {
                    let name = key.name.to_owned();
                    let value = value.clone();
                    synonyms.push(EntrySynonym {
                        name,
                        value,
                        source,
                    });
                }
                synonyms.extend(self.inherited(key));
                ConfigEntry {
                    name: key.name.to_owned(),
                    value,
                    source: synonyms
                        .first()
                        .map_or(ConfigSource::Default, |first| first.source),
                    read_only: false,
                    sensitive: key.is_sensitive(),
                    synonyms,
                    kind: Some(key.kind),
                    documentation: key.documentation,
                }
            })
            .collect()
    }

    /// The values that a topic's or group's key has without its own configuration: the broker key and its synonyms.
    fn inherited(&self, key: &Key) -> Vec<EntrySynonym> {
        match (key.synonyms.first(), key.scope) {
            (Some(first), _) => self.broker_synonyms(first.name, key.is_sensitive()),
            (None, Scope::Group) => {
                let default = key.default_text();
                let synonym = |value| EntrySynonym {
                    name: key.name.to_owned(),
                    value: Some(value),
                    source: ConfigSource::Default,
                };
                default.into_iter().map(synonym).collect()
            }
            (None, _) => Vec::new(),
        }
    }

    /// The keys of a topic for the answer of CreateTopics. The values are not checked, and there are no synonyms.
    pub fn effective_topic(&self, overrides: &BTreeMap<String, String>) -> Vec<ConfigEntry> {
        let visible = |key: &&Key| !key.internal || overrides.contains_key(key.name);
        keys(Scope::Topic)
            .iter()
            .filter(visible)
            .map(|key| self.effective_entry(key, overrides))
            .collect()
    }

    fn effective_entry(&self, key: &Key, overrides: &BTreeMap<String, String>) -> ConfigEntry {
        let layers = [
            (&self.dynamic_broker, ConfigSource::DynamicBroker),
            (&self.dynamic_default, ConfigSource::DynamicDefaultBroker),
            (&self.fixed.originals, ConfigSource::StaticBroker),
        ];
        let broker = layers.into_iter().find_map(|(layer, source)| {
            let synonym = key
                .synonyms
                .iter()
                .find(|synonym| layer.contains_key(synonym.name))?;
            let text = layer.get(synonym.name)?;
            let number = text
                .trim()
                .parse::<i64>()
                .ok()
                .filter(|_| synonym.factor != 1);
            let scaled = number.map(|number| number.saturating_mul(synonym.factor).to_string());
            Some((Some(scaled.unwrap_or_else(|| text.clone())), source))
        });
        let overrides = overrides
            .get(key.name)
            .map(|text| (Some(text.clone()), ConfigSource::DynamicTopic));
        let (value, source) = overrides
            .or(broker)
            .unwrap_or_else(|| (key.default_text(), ConfigSource::Default));
        ConfigEntry {
            name: key.name.to_owned(),
            value: value.filter(|_| !key.is_sensitive()),
            source,
            read_only: false,
            sensitive: key.is_sensitive(),
            synonyms: Vec::new(),
            kind: Some(key.kind),
            documentation: key.documentation,
        }
    }
}

/// The names that can set a broker key, the strongest first. A key for one listener
/// (`listener.name.internal.max.connections`) falls back to the key without the prefix.
pub(crate) fn synonym_names(name: &str) -> Vec<&str> {
    match keys(Scope::Broker).get(name) {
        Some(key) if !key.synonyms.is_empty() => key.synonyms.iter().map(|s| s.name).collect(),
        _ => match listener_base(name) {
            Some(base) => vec![name, base],
            None => vec![name],
        },
    }
}

/// The key in `listener.name.{name}.{key}`, without the prefix of a SASL mechanism.
pub(crate) fn listener_base(name: &str) -> Option<&str> {
    const BY_MECHANISM: [&str; 5] = [
        "sasl.jaas.config",
        "sasl.login.callback.handler.class",
        "sasl.login.class",
        "sasl.server.callback.handler.class",
        "connections.max.reauth.ms",
    ];
    let (_, base) = name.strip_prefix("listener.name.")?.split_once('.')?;
    let by_mechanism = BY_MECHANISM.into_iter().find(|key| base.ends_with(key));
    Some(by_mechanism.map_or(base, |key| &base[base.len() - key.len()..]))
}

/// The row of the table for this name, also if it has a listener prefix.
pub fn broker_key(name: &str) -> Option<&'static Key> {
    if authorizer::reads(name) {
        return None;
    }
    let table = keys(Scope::Broker);
    table.get(name).or_else(|| table.get(listener_base(name)?))
}
