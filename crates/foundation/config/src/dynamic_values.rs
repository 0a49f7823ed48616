//! Applies the dynamic broker configs from the metadata on top of the properties file.
//!
//! A stored value can be invalid, or conflict with a file that was edited since. Only such values are ignored, because
//! the others may be all that protects the records. The value that applies in place of an ignored one was not chosen
//! by anyone, so nothing is deleted by it.

use std::collections::BTreeSet;
use std::fmt;

use crate::alter::ConfigValues;
use crate::describe::{Layers, listener_base, synonym_names};
use crate::dynamic::{check_type, is_per_broker, is_read_only};
use crate::keys;
use crate::node::{ConfigError, NodeConfig, Warning};
use crate::properties::Properties;
use crate::topic::TopicSettings;

/// Changes a topic's settings so that a key deletes nothing.
type Suspension = fn(&mut TopicSettings);

/// The broker keys that decide retention or compaction, each with the topic key that overrides it.
const REMOVAL_KEYS: [(&str, &str, Suspension); 9] = [
    ("log.retention.ms", "retention.ms", |it| {
        it.retention_ms = None
    }),
    ("log.retention.bytes", "retention.bytes", |it| {
        it.retention_bytes = None
    }),
    ("log.local.retention.ms", "local.retention.ms", |it| {
        it.local_retention_ms = -1
    }),
    ("log.local.retention.bytes", "local.retention.bytes", |it| {
        it.local_retention_bytes = -1
    }),
    ("log.cleanup.policy", "cleanup.policy", suspend_cleanup),
    (
        "log.cleaner.delete.retention.ms",
        "delete.retention.ms",
        suspend_compaction,
    ),
    (
        "log.cleaner.min.compaction.lag.ms",
        "min.compaction.lag.ms",
        suspend_compaction,
    ),
    (
        "log.cleaner.max.compaction.lag.ms",
        "max.compaction.lag.ms",
        suspend_compaction,
    ),
    (
        "log.cleaner.min.cleanable.ratio",
        "min.cleanable.dirty.ratio",
        suspend_compaction,
    ),
];

/// The keys that decide whether and when objects are deleted from remote storage.
const REMOTE_REMOVAL_KEYS: [&str; 3] = [
    keys::REMOTE_STORAGE_DELETION_DELAY_MS.name(),
    keys::REMOTE_STORAGE_DELETION_ENABLE.name(),
    keys::REMOTE_STORAGE_READ_ONLY.name(),
];

/// The policy itself stays, because it also decides which records are accepted and whether a log may have gaps.
fn suspend_compaction(settings: &mut TopicSettings) {
    settings.min_compaction_lag_ms = i64::MAX;
}

fn suspend_cleanup(settings: &mut TopicSettings) {
    settings.retention_ms = None;
    settings.retention_bytes = None;
    suspend_compaction(settings);
}

/// A stored value that is invalid, or that conflicts with another value of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IgnoredValue {
    pub name: String,
    /// Whether it is set for this broker, rather than for all.
    pub per_broker: bool,
    pub reason: String,
    /// Whether it would decide a deletion of records, which is therefore suspended.
    pub suspends_deletion: bool,
}

impl fmt::Display for IgnoredValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "dynamic config {} ignored: {}", self.name, self.reason)?;
        if self.suspends_deletion {
            f.write_str("; nothing is deleted by this key until it is corrected")?;
        }
        Ok(())
    }
}

/// A stored value. The order is that of precedence, the weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry<'a> {
    per_broker: bool,
    name: &'a str,
    value: &'a str,
}

impl Entry<'_> {
    fn ignored(&self, reason: String) -> IgnoredValue {
        IgnoredValue {
            name: self.name.to_owned(),
            per_broker: self.per_broker,
            reason,
            suspends_deletion: false,
        }
    }
}

fn entries(values: &ConfigValues, per_broker: bool) -> impl Iterator<Item = Entry<'_>> {
    values.iter().map(move |(name, value)| Entry {
        per_broker,
        name,
        value,
    })
}

/// The dynamic values that are consistent with the file and with each other.
pub(crate) struct Selection<'a> {
    fixed: &'a NodeConfig,
    accepted: BTreeSet<Entry<'a>>,
    /// The file with the accepted values.
    pub config: NodeConfig,
    rejected: Vec<(Entry<'a>, ConfigError)>,
}

impl<'a> Selection<'a> {
    /// Accepts values until none of the others can be added. A value can depend on a later one, as a minimum does on a
    /// raised maximum, so the rejected ones are tried again.
    pub(crate) fn new(
        fixed: &'a NodeConfig,
        default: &'a ConfigValues,
        broker: &'a ConfigValues,
    ) -> Selection<'a> {
        let mut selection = Selection {
            fixed,
            accepted: BTreeSet::new(),
            config: fixed.clone(),
            rejected: Vec::new(),
        };
        let mut pending = Vec::from_iter(entries(default, false).chain(entries(broker, true)));
        loop {
            selection.add(&pending);
            if selection.rejected.is_empty() || selection.rejected.len() == pending.len() {
                return selection;
            }
            pending = Vec::from_iter(selection.rejected.drain(..).map(|(entry, _)| entry));
        }
    }

    /// Each attempt validates the whole configuration, and Milena's keys of topics can make thousands of values. A group
    /// that fails is therefore halved.
    fn add(&mut self, group: &[Entry<'a>]) {
        let mut all = self.accepted.clone();
        all.extend(group);
        match (overlay(self.fixed, &all), group) {
            (Ok(config), _) => {
                self.accepted = all;
                self.config = config;
            }
            (Err(_), []) => {}
            (Err(error), [entry]) => self.rejected.push((*entry, error)),
            (Err(_), _) => {
                let (first, second) = group.split_at(group.len() / 2);
                self.add(first);
                self.add(second);
            }
        }
    }

    pub(crate) fn conflicts(&self) -> impl Iterator<Item = IgnoredValue> {
        let rejected = self.rejected.iter();
        rejected.map(|(entry, error)| entry.ignored(error.to_string()))
    }

    fn suspends_deletion(&self, ignored: &IgnoredValue) -> bool {
        let name = ignored.name.as_str();
        let decides_removal = REMOVAL_KEYS.iter().any(|(key, ..)| *key == name)
            || REMOTE_REMOVAL_KEYS.contains(&name);
        let overrides = |entry: &Entry<'_>| entry.per_broker && entry.name == name;
        decides_removal && !self.accepted.iter().any(overrides)
    }

    fn disable_remote_deletion(&mut self) {
        let name = keys::REMOTE_STORAGE_DELETION_ENABLE.name();
        self.accepted.retain(|entry| entry.name != name);
        self.add(&[Entry {
            per_broker: true,
            name,
            value: "false",
        }]);
    }
}

impl Layers {
    /// The configuration with the current dynamic values from the metadata, and warnings about the keys that never
    /// apply. The result does not depend on earlier values, so it is the same after a restart.
    pub fn with_dynamic(
        &self,
        default: &ConfigValues,
        broker: &ConfigValues,
    ) -> (Layers, Vec<Warning>) {
        let mut warnings = Vec::new();
        let mut ignored = Vec::new();
        let dynamic_default = self.usable(entries(default, false), &mut warnings, &mut ignored);
        let dynamic_broker = self.usable(entries(broker, true), &mut warnings, &mut ignored);

        let mut selection = Selection::new(&self.fixed, &dynamic_default, &dynamic_broker);
        ignored.extend(selection.conflicts());
        for value in &mut ignored {
            value.suspends_deletion = selection.suspends_deletion(value);
        }
        let is_remote = |value: &IgnoredValue| REMOTE_REMOVAL_KEYS.contains(&value.name.as_str());
        if ignored
            .iter()
            .any(|it| it.suspends_deletion && is_remote(it))
        {
            selection.disable_remote_deletion();
        }

        let layers = Layers {
            fixed: self.fixed.clone(),
            current: selection.config,
            dynamic_default,
            dynamic_broker,
            ignored,
        };
        (layers, warnings)
    }

    /// The stored values that this node cannot apply.
    pub fn ignored_values(&self) -> &[IgnoredValue] {
        &self.ignored
    }

    /// Suspends the retention or compaction that an ignored value would decide for a topic with these values of its own.
    pub fn suspend_deletions(&self, settings: &mut TopicSettings, overrides: &ConfigValues) {
        for ignored in self.ignored.iter().filter(|it| it.suspends_deletion) {
            for (broker_key, topic_key, suspend) in REMOVAL_KEYS {
                if broker_key == ignored.name && !overrides.contains_key(topic_key) {
                    suspend(settings);
                }
            }
        }
    }

    /// The values that are allowed at their level and have their key's type.
    fn usable<'a>(
        &self,
        entries: impl Iterator<Item = Entry<'a>>,
        warnings: &mut Vec<Warning>,
        ignored: &mut Vec<IgnoredValue>,
    ) -> ConfigValues {
        let mut usable = ConfigValues::new();
        for entry in entries {
            let name = entry.name;
            let mut warn = |text| warnings.push(Warning(format!("dynamic config {name} {text}")));
            if is_read_only(self, name) {
                warn("ignored: it is not a dynamic config");
            } else if !entry.per_broker && is_per_broker(name) {
                warn("ignored: it must be set per broker");
            } else if let Err(error) = check_type(name, entry.value) {
                ignored.push(entry.ignored(error.message));
            } else {
                // The value is still described, because `kafka-configs` deletes only what it can see.
                if self.fixed.reads_only_at_startup(name) {
                    warn(
                        "has no effect: set it in the properties file, and delete it with kafka-configs",
                    );
                }
                usable.insert(name.to_owned(), entry.value.to_owned());
            }
        }
        usable
    }
}

/// Replaces values of a configuration by dynamic ones. A dynamic value also replaces the synonyms of its key.
fn overlay(fixed: &NodeConfig, entries: &BTreeSet<Entry<'_>>) -> Result<NodeConfig, ConfigError> {
    let mut values = fixed.originals.clone();
    for entry in entries {
        // A per-listener value does not affect the other listeners.
        if listener_base(entry.name).is_none() {
            for synonym in synonym_names(entry.name) {
                values.remove(synonym);
            }
        }
        values.insert(entry.name.to_owned(), entry.value.to_owned());
    }
    let properties: Properties = values.into_iter().collect();
    let config = NodeConfig::with_dynamic_values(&properties)?;
    Ok(config.with_system_properties(fixed.system_properties.clone()))
}
