//! The table of configuration keys, from `keys/*.tsv`.
//!
//! The columns are: name, type, default (`(required)`, `(null)` and `(empty)` have a special meaning), allowed values,
//! importance, `internal`, how the key can change, synonyms, support, documentation.
//!
//! The synonyms of a broker key are all keys that set it, the strongest first and with the key itself. Those of a
//! topic's or group's key are the broker keys that give its default. `*n` means that the number is multiplied.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::check::Allowed;
use crate::value::{Value, parse_type};

/// The kind of resource that a key belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    Broker,
    Topic,
    Group,
    ClientMetrics,
}

/// The type of a value, with the numbers of DescribeConfigs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum Type {
    Boolean = 1,
    String = 2,
    Int = 3,
    Short = 4,
    Long = 5,
    Double = 6,
    List = 7,
    Class = 8,
    Password = 9,
}

impl Type {
    /// Kafka's name, as in error messages.
    pub fn name(self) -> &'static str {
        match self {
            Type::Boolean => "BOOLEAN",
            Type::String => "STRING",
            Type::Int => "INT",
            Type::Short => "SHORT",
            Type::Long => "LONG",
            Type::Double => "DOUBLE",
            Type::List => "LIST",
            Type::Class => "CLASS",
            Type::Password => "PASSWORD",
        }
    }

    fn from_name(name: &str) -> Option<Type> {
        use Type::*;
        [
            Boolean, String, Int, Short, Long, Double, List, Class, Password,
        ]
        .into_iter()
        .find(|kind| kind.name() == name)
    }
}

/// The importance of a key, as Kafka ranks it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Importance {
    High,
    Medium,
    Low,
}

/// How a key can change while the node is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Update {
    /// Can be set only in the properties file.
    ReadOnly,
    /// For a single broker.
    PerBroker,
    /// For a single broker, or for all brokers.
    ClusterWide,
    /// For a single broker or for all brokers, but not in the properties file.
    DynamicOnly,
    /// With the topic, group or client metrics subscription that it belongs to.
    Resource,
}

/// Whether a key has an effect on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Support {
    /// The key has its effect.
    Served,
    /// Any value is accepted, and has no effect. The key belongs to a part that this node does not have, or to a
    /// feature that is off.
    Inert,
    /// Only the default is accepted in a properties file, since the feature does not exist yet.
    NotYet,
}

/// A key that can set another one. Its value is multiplied by a factor (3,600,000 for hours to milliseconds).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Synonym {
    pub name: &'static str,
    pub factor: i64,
}

/// A row of the table.
#[derive(Debug)]
pub struct Key {
    pub scope: Scope,
    pub name: &'static str,
    pub kind: Type,
    /// Whether a node cannot start without this key.
    pub required: bool,
    /// The default; `None` if it is null, or if there is none.
    pub default: Option<Value>,
    pub allowed: Allowed,
    pub importance: Importance,
    /// Whether DescribeConfigs shows the key only if it is set.
    pub internal: bool,
    pub update: Update,
    /// See the module's documentation.
    pub synonyms: Vec<Synonym>,
    pub support: Support,
    /// One sentence for DescribeConfigs and the manual.
    pub documentation: Option<&'static str>,
}

impl Key {
    /// Whether the value must not be shown. Kafka hides passwords only.
    pub fn is_sensitive(&self) -> bool {
        self.kind == Type::Password
    }

    /// A description of valid values, for the error text about another one.
    pub fn expectation(&self) -> String {
        if !self.allowed.is_any() && matches!(self.kind, Type::String | Type::List) {
            return self.allowed.to_string();
        }
        let kind = match self.kind {
            Type::Boolean => "true or false",
            Type::Int | Type::Short | Type::Long => "a whole number",
            Type::Double => "a number",
            Type::List => "a comma-separated list",
            Type::String | Type::Class | Type::Password => "text",
        };
        if self.allowed.is_any() {
            kind.into()
        } else {
            format!("{kind}, {}", self.allowed)
        }
    }

    /// Whether the key can change while the node is running.
    pub fn is_dynamic(&self) -> bool {
        self.update != Update::ReadOnly
    }

    /// The default as text; `None` if it is null.
    pub fn default_text(&self) -> Option<String> {
        self.default.as_ref().map(Value::to_text)
    }
}

/// All keys of one kind of resource, by name.
#[derive(Debug)]
pub struct Keys {
    rows: Vec<Key>,
    by_name: BTreeMap<&'static str, usize>,
}

impl Keys {
    /// The row with this name.
    pub fn get(&self, name: &str) -> Option<&Key> {
        self.by_name.get(name).map(|&index| &self.rows[index])
    }

    /// The position in [`Keys::iter`] of the row with this name.
    pub(crate) fn index(&self, name: &str) -> Option<usize> {
        self.by_name.get(name).copied()
    }

    /// All rows, ordered by name.
    pub fn iter(&self) -> std::slice::Iter<'_, Key> {
        self.rows.iter()
    }

    fn parse(scope: Scope, text: &'static str) -> Keys {
        let rows: Vec<Key> = text.lines().skip(1).map(|line| row(scope, line)).collect();
        let by_name = rows
            .iter()
            .enumerate()
            .map(|(at, key)| (key.name, at))
            .collect();
        Keys { rows, by_name }
    }
}

static BROKER: LazyLock<Keys> =
    LazyLock::new(|| Keys::parse(Scope::Broker, include_str!("../keys/broker.tsv")));
static TOPIC: LazyLock<Keys> =
    LazyLock::new(|| Keys::parse(Scope::Topic, include_str!("../keys/topic.tsv")));
static GROUP: LazyLock<Keys> =
    LazyLock::new(|| Keys::parse(Scope::Group, include_str!("../keys/group.tsv")));
static CLIENT_METRICS: LazyLock<Keys> = LazyLock::new(|| {
    Keys::parse(
        Scope::ClientMetrics,
        include_str!("../keys/client-metrics.tsv"),
    )
});

/// The keys of one kind of resource.
pub fn keys(scope: Scope) -> &'static Keys {
    match scope {
        Scope::Broker => &BROKER,
        Scope::Topic => &TOPIC,
        Scope::Group => &GROUP,
        Scope::ClientMetrics => &CLIENT_METRICS,
    }
}

/// Parses a row of our own table. A mistake in `keys/` panics with the line.
fn row(scope: Scope, line: &'static str) -> Key {
    let columns: Vec<&'static str> = line.split('\t').collect();
    let [
        name,
        kind,
        default,
        allowed,
        importance,
        internal,
        update,
        synonyms,
        support,
        text,
    ] = columns[..]
    else {
        panic!("config table: not ten columns: {line}");
    };
    let kind = Type::from_name(kind).unwrap_or_else(|| panic!("config table: type: {line}"));
    let default_value = match default {
        "(required)" | "(null)" => None,
        "(empty)" => Some(""),
        text => Some(text),
    }
    .map(|text| {
        parse_type(name, text, kind).unwrap_or_else(|error| panic!("config table: {error}: {line}"))
    });
    Key {
        scope,
        name,
        kind,
        required: default == "(required)",
        default: default_value,
        allowed: Allowed::parse(allowed).unwrap_or_else(|| panic!("config table: allowed: {line}")),
        importance: match importance {
            "high" => Importance::High,
            "medium" => Importance::Medium,
            "low" => Importance::Low,
            _ => panic!("config table: importance: {line}"),
        },
        internal: internal == "internal",
        update: update_of(update).unwrap_or_else(|| panic!("config table: update: {line}")),
        synonyms: synonyms
            .split(',')
            .filter(|text| !text.is_empty())
            .map(synonym)
            .collect(),
        support: match support {
            "served" => Support::Served,
            "inert" => Support::Inert,
            "not-yet" => Support::NotYet,
            _ => panic!("config table: support: {line}"),
        },
        documentation: (!text.is_empty()).then_some(text),
    }
}

fn update_of(text: &str) -> Option<Update> {
    Some(match text {
        "read-only" => Update::ReadOnly,
        "per-broker" => Update::PerBroker,
        "cluster-wide" => Update::ClusterWide,
        "cluster-wide-only" => Update::DynamicOnly,
        "per-topic" | "per-group" | "per-subscription" => Update::Resource,
        _ => return None,
    })
}

fn synonym(text: &'static str) -> Synonym {
    match text.split_once('*') {
        None => Synonym {
            name: text,
            factor: 1,
        },
        Some((name, factor)) => Synonym {
            name,
            factor: factor
                .parse()
                .unwrap_or_else(|_| panic!("config table: factor: {text}")),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_parses_and_its_default_is_allowed() {
        for (scope, count) in [
            (Scope::Broker, 450),
            (Scope::Topic, 38),
            (Scope::Group, 27),
            (Scope::ClientMetrics, 3),
        ] {
            assert_eq!(keys(scope).iter().count(), count, "{scope:?}");
            for key in keys(scope).iter() {
                if let Some(value) = &key.default {
                    key.allowed.check(key.name, value).unwrap();
                }
            }
        }
    }

    #[test]
    fn keys_are_sorted_and_found_by_name() {
        for scope in [
            Scope::Broker,
            Scope::Topic,
            Scope::Group,
            Scope::ClientMetrics,
        ] {
            let names: Vec<_> = keys(scope).iter().map(|key| key.name).collect();
            assert!(names.is_sorted(), "{scope:?}");
            for name in names {
                assert_eq!(keys(scope).get(name).unwrap().name, name);
            }
        }
        assert!(keys(Scope::Topic).get("no.such").is_none());
    }

    #[test]
    fn all_synonyms_are_broker_keys() {
        for scope in [Scope::Broker, Scope::Topic, Scope::Group] {
            for key in keys(scope).iter() {
                for synonym in &key.synonyms {
                    assert!(
                        keys(Scope::Broker).get(synonym.name).is_some(),
                        "{}",
                        synonym.name
                    );
                }
            }
        }
        let retention = keys(Scope::Topic).get("retention.ms").unwrap();
        assert_eq!(retention.synonyms[2].factor, 3_600_000);
    }
}
