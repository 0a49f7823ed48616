//! Milena-specific configuration keys for groups and topics. Apache Kafka's controllers reject any change to a group or
//! topic that has an unknown key, so these keys are stored in the cluster-wide broker config, as `KEY:GROUP` and
//! `KEY:TOPIC-ID`. Unlike its name, a topic's id is never reused, so a recreated topic does not inherit the keys.

use crate::key::Type;
use crate::mirror::{
    MIRROR_CONFIGS, MIRROR_GAPS, MIRROR_PROMOTED, MIRROR_SETTINGS, MIRROR_SOURCE, MIRROR_STARTED,
    MirrorSource,
};
use crate::value::Invalid;

/// What a key belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    Group,
    Topic,
}

/// The values that a key can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValueType {
    Millis,
    Factor,
    Switch,
    MirrorSource,
    Text,
}

/// A key with its default and documentation.
#[derive(Debug)]
pub struct ExtensionKey {
    pub name: &'static str,
    pub owner: Owner,
    value_type: ValueType,
    pub default: &'static str,
    pub documentation: &'static str,
}

pub(crate) const DELAY: &str = "share.release.delay.ms";
pub(crate) const MULTIPLIER: &str = "share.release.delay.multiplier";
pub(crate) const DELAY_MAX: &str = "share.release.delay.max.ms";
pub(crate) const NOT_BEFORE_MAX: &str = "share.not.before.max.ms";
/// Whether a topic's oldest segments are deleted when the disk is full.
pub const RETENTION_ON_FULL: &str = "retention.on.full";
/// Whether Milena's schema registry keeps its schemas in a topic.
pub const REGISTRY_OWNED: &str = "schema.registry.owned";

static KEYS: [ExtensionKey; 12] = [
    ExtensionKey {
        name: DELAY,
        owner: Owner::Group,
        value_type: ValueType::Millis,
        default: "0",
        documentation: "The delay before a released record is redelivered; 0 disables the delay.",
    },
    ExtensionKey {
        name: MULTIPLIER,
        owner: Owner::Group,
        value_type: ValueType::Factor,
        default: "1",
        documentation: "The factor by which the delay grows with each further delivery.",
    },
    ExtensionKey {
        name: DELAY_MAX,
        owner: Owner::Group,
        value_type: ValueType::Millis,
        default: "3600000",
        documentation: "The maximum delay before a released record is redelivered.",
    },
    ExtensionKey {
        name: NOT_BEFORE_MAX,
        owner: Owner::Group,
        value_type: ValueType::Millis,
        default: "0",
        documentation: "The maximum delay that a record can request with its not-before header; 0 ignores the header.",
    },
    ExtensionKey {
        name: RETENTION_ON_FULL,
        owner: Owner::Topic,
        value_type: ValueType::Switch,
        default: "false",
        documentation: "Whether the oldest segments are deleted when the disk is full. Otherwise, writes are rejected.",
    },
    ExtensionKey {
        name: REGISTRY_OWNED,
        owner: Owner::Topic,
        value_type: ValueType::Switch,
        default: "false",
        documentation: "Set by the schema registry on its topic, which is then flushed, and cannot be deleted before the others.",
    },
    ExtensionKey {
        name: MIRROR_SOURCE,
        owner: Owner::Topic,
        value_type: ValueType::MirrorSource,
        default: "",
        documentation: "The topic that milena mirror copies into this one. Until the promotion, producers are rejected.",
    },
    ExtensionKey {
        name: MIRROR_STARTED,
        owner: Owner::Topic,
        value_type: ValueType::Switch,
        default: "false",
        documentation: "Whether milena mirror has found the topic empty and may write to it. This is permanent.",
    },
    ExtensionKey {
        name: MIRROR_PROMOTED,
        owner: Owner::Topic,
        value_type: ValueType::Switch,
        default: "false",
        documentation: "Whether the mirrored topic is writable and no longer copied. This is permanent.",
    },
    ExtensionKey {
        name: MIRROR_SETTINGS,
        owner: Owner::Topic,
        value_type: ValueType::Text,
        default: "",
        documentation: "The mode and the selection that milena mirror has stored for this topic.",
    },
    ExtensionKey {
        name: MIRROR_CONFIGS,
        owner: Owner::Topic,
        value_type: ValueType::Text,
        default: "",
        documentation: "The configs of this topic that milena mirror has set. It keeps all others.",
    },
    ExtensionKey {
        name: MIRROR_GAPS,
        owner: Owner::Topic,
        value_type: ValueType::Text,
        default: "",
        documentation: "The offsets that the source deleted before milena mirror had copied them.",
    },
];

impl ExtensionKey {
    /// Looks up a Milena-specific group or topic key by name.
    pub fn find(owner: Owner, name: &str) -> Option<&'static ExtensionKey> {
        let mut keys = ExtensionKey::all(owner);
        keys.find(|key| key.name == name)
    }

    /// All Milena-specific keys of groups or of topics.
    pub fn all(owner: Owner) -> impl Iterator<Item = &'static ExtensionKey> {
        KEYS.iter().filter(move |key| key.owner == owner)
    }

    /// Splits a stored name into the key and the group or topic id.
    pub fn parse_stored(stored: &str) -> Option<(&'static ExtensionKey, &str)> {
        let (name, resource) = stored.split_once(':')?;
        let key = KEYS.iter().find(|key| key.name == name)?;
        Some((key, resource))
    }

    /// The name under which the key is stored for a group or topic id.
    pub fn stored(&self, resource: &str) -> String {
        format!("{}:{resource}", self.name)
    }

    pub fn kind(&self) -> Type {
        match self.value_type {
            ValueType::Millis => Type::Long,
            ValueType::Factor => Type::Double,
            ValueType::Switch => Type::Boolean,
            ValueType::MirrorSource | ValueType::Text => Type::String,
        }
    }

    /// # Errors
    /// If the value is invalid for this key.
    pub fn check(&self, value: &str) -> Result<(), Invalid> {
        let (is_valid, expected) = match self.value_type {
            ValueType::Millis => (
                millis(value).is_some(),
                "must be a non-negative number of milliseconds",
            ),
            ValueType::Factor => (
                number(value).is_some_and(|factor| (1.0..=1000.0).contains(&factor)),
                "must be a number from 1 to 1000",
            ),
            ValueType::Switch => (switch(value).is_some(), "must be true or false"),
            ValueType::Text => return Ok(()),
            ValueType::MirrorSource => (
                MirrorSource::parse(value).is_some(),
                "must be [v2:PARTITIONS:]CLUSTER-ID/TOPIC/TOPIC-ID",
            ),
        };
        if is_valid {
            Ok(())
        } else {
            Err(Invalid(format!(
                "Invalid value {value} for configuration {}: {expected}",
                self.name
            )))
        }
    }
}

pub(crate) fn millis(value: &str) -> Option<u64> {
    let millis = value.trim().parse::<u64>().ok()?;
    (millis <= i64::MAX as u64 / 1_000_000).then_some(millis)
}

pub(crate) fn number(value: &str) -> Option<f64> {
    let number: f64 = value.trim().parse().ok()?;
    number.is_finite().then_some(number)
}

/// Parses a boolean as Kafka does.
pub fn switch(value: &str) -> Option<bool> {
    let value = value.trim().to_ascii_lowercase();
    value.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_may_have_any_name() {
        let delay = ExtensionKey::find(Owner::Group, DELAY).expect("it is ours");
        let stored = delay.stored("a:b c");
        let (key, group) = ExtensionKey::parse_stored(&stored).expect("it is ours");
        assert_eq!((key.name, group), (DELAY, "a:b c"));
        assert!(ExtensionKey::parse_stored("log.retention.ms:g").is_none());
        assert!(ExtensionKey::find(Owner::Topic, DELAY).is_none());
    }

    #[test]
    fn invalid_values_are_rejected() {
        for (name, invalid) in [
            (DELAY, "-1"),
            (DELAY, "1s"),
            (MULTIPLIER, "0.5"),
            (MULTIPLIER, "NaN"),
            (RETENTION_ON_FULL, "yes"),
        ] {
            let key = KEYS.iter().find(|key| key.name == name).expect("ours");
            assert!(key.check(invalid).is_err(), "{name}={invalid}");
            assert!(key.check(key.default).is_ok(), "{name}");
        }
    }
}
