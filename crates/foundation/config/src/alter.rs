//! Changes of the configurations in the metadata: the new values of a resource, and whether they are allowed, with
//! Kafka's error codes and texts. The controller calls this for each resource. For its own resource, a broker calls
//! [`Layers::check_broker_change`](crate::Layers::check_broker_change) before.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use milena_base::demotion_keys::{DEMOTED_BROKERS, DEMOTION_STATE};
use milena_base::{ApiError, ErrorCode, TOPIC_NAME_LENGTH_MAX};

use crate::client_metrics;
use crate::group;
use crate::java;
use crate::key::{Scope, Type, keys};
use crate::node::NodeConfig;
use crate::topic::{self, TopicSettings};
use crate::value::Invalid;
use crate::{dynamic, startup_only, topic_policy};

/// The longest value of a key, in UTF-16 units, as Java counts.
pub const VALUE_LENGTH_MAX: usize = 32_767;

/// The type of a configured resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum ResourceType {
    Unknown = 0,
    Topic = 2,
    Broker = 4,
    BrokerLogger = 8,
    ClientMetrics = 16,
    Group = 32,
}

impl ResourceType {
    /// All types that a request can name.
    pub const ALL: [ResourceType; 5] = [
        ResourceType::Topic,
        ResourceType::Broker,
        ResourceType::BrokerLogger,
        ResourceType::ClientMetrics,
        ResourceType::Group,
    ];

    /// The type with this number; `Unknown` if there is none.
    pub fn from_id(id: i8) -> ResourceType {
        let known = ResourceType::ALL.into_iter().find(|kind| kind.id() == id);
        known.unwrap_or(ResourceType::Unknown)
    }

    /// The number in requests and metadata records.
    pub fn id(self) -> i8 {
        self as i8
    }

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            ResourceType::Unknown => "UNKNOWN",
            ResourceType::Topic => "TOPIC",
            ResourceType::Broker => "BROKER",
            ResourceType::BrokerLogger => "BROKER_LOGGER",
            ResourceType::ClientMetrics => "CLIENT_METRICS",
            ResourceType::Group => "GROUP",
        }
    }

    /// The table with the keys of this resource type.
    pub fn scope(self) -> Option<Scope> {
        match self {
            ResourceType::Topic => Some(Scope::Topic),
            ResourceType::Broker => Some(Scope::Broker),
            ResourceType::ClientMetrics => Some(Scope::ClientMetrics),
            ResourceType::Group => Some(Scope::Group),
            ResourceType::Unknown | ResourceType::BrokerLogger => None,
        }
    }
}

/// An operation of IncrementalAlterConfigs on one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i8)]
pub enum AlterOp {
    Set = 0,
    Delete = 1,
    Append = 2,
    Subtract = 3,
}

impl AlterOp {
    /// The operation of this number.
    pub fn from_id(id: i8) -> Option<AlterOp> {
        [
            AlterOp::Set,
            AlterOp::Delete,
            AlterOp::Append,
            AlterOp::Subtract,
        ]
        .into_iter()
        .find(|op| *op as i8 == id)
    }

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        match self {
            AlterOp::Set => "SET",
            AlterOp::Delete => "DELETE",
            AlterOp::Append => "APPEND",
            AlterOp::Subtract => "SUBTRACT",
        }
    }
}

/// Why a change is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterError {
    pub code: ErrorCode,
    pub message: String,
}

impl From<AlterError> for ApiError {
    fn from(error: AlterError) -> ApiError {
        ApiError::new(error.code, error.message)
    }
}

impl AlterError {
    pub(crate) fn config(message: impl Into<String>) -> AlterError {
        AlterError {
            code: ErrorCode::InvalidConfig,
            message: message.into(),
        }
    }

    pub(crate) fn request(message: impl Into<String>) -> AlterError {
        AlterError {
            code: ErrorCode::InvalidRequest,
            message: message.into(),
        }
    }
}

impl From<Invalid> for AlterError {
    fn from(invalid: Invalid) -> AlterError {
        AlterError::config(invalid.0)
    }
}

impl fmt::Display for AlterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

impl std::error::Error for AlterError {}

/// A resource's configs.
pub type ConfigValues = BTreeMap<String, String>;

/// New values by key; `None` deletes the value.
pub type ConfigChanges = Vec<(String, Option<String>)>;

/// The changes of an IncrementalAlterConfigs request, one for each key and in the order of the request. Unchanged
/// values are left out, except for brokers, which reload files when they get the same value again.
///
/// # Errors
/// `INVALID_CONFIG` for an append or subtraction on a key that is not a list.
pub fn incremental(
    kind: ResourceType,
    current: &ConfigValues,
    ops: &[(String, AlterOp, Option<String>)],
) -> Result<ConfigChanges, AlterError> {
    let numbered = ops.iter().enumerate();
    let last_positions =
        BTreeMap::from_iter(numbered.map(|(position, (key, _, _))| (key, position)));
    let mut changes = Vec::with_capacity(ops.len());
    for (position, (key, op, argument)) in ops.iter().enumerate() {
        // Controllers accept a repeated key, whose last operation applies. Each earlier one would copy the whole list.
        let copies_list = matches!(op, AlterOp::Append | AlterOp::Subtract);
        if copies_list && last_positions[&key] != position {
            continue;
        }

        let old = current.get(key);
        let new = match op {
            AlterOp::Set => argument.clone(),
            AlterOp::Delete => None,
            AlterOp::Append | AlterOp::Subtract => Some(list_change(
                kind,
                key,
                old,
                *op,
                argument.as_deref().unwrap_or_default(),
            )?),
        };
        if old != new.as_ref() || kind == ResourceType::Broker {
            changes.push((key.clone(), new));
        }
    }
    Ok(changes)
}

/// Appends to a list or subtracts from it. The list is the current value, or the default. The argument is split at
/// commas, and not trimmed.
fn list_change(
    kind: ResourceType,
    key: &str,
    old: Option<&String>,
    op: AlterOp,
    argument: &str,
) -> Result<String, AlterError> {
    let splittable = matches!(kind, ResourceType::Topic | ResourceType::Broker);
    let row = kind
        .scope()
        .filter(|_| splittable)
        .and_then(|scope| keys(scope).get(key));
    let Some(row) = row.filter(|row| row.kind == Type::List) else {
        let op = op.name();
        return Err(AlterError::config(format!(
            "Can't {op} to key {key} because its type is not LIST."
        )));
    };
    let start = old
        .cloned()
        .or_else(|| row.default_text())
        .unwrap_or_default();
    let mut items: Vec<&str> = start.split(',').filter(|item| !item.is_empty()).collect();
    let arguments = java::split_plain(argument);
    if op == AlterOp::Append {
        let mut known: BTreeSet<&str> = items.iter().copied().collect();
        items.extend(arguments.into_iter().filter(|item| known.insert(item)));
    } else {
        // Each argument removes the first occurrence that is left.
        let mut removals: BTreeMap<&str, usize> = BTreeMap::new();
        for item in arguments {
            *removals.entry(item).or_default() += 1;
        }
        items.retain(|item| match removals.get_mut(item) {
            Some(remaining) if *remaining > 0 => {
                *remaining -= 1;
                false
            }
            _ => true,
        });
    }
    Ok(items.join(","))
}

/// The changes of an AlterConfigs request: the named keys are set, and all others are deleted.
pub fn replace(
    kind: ResourceType,
    current: &ConfigValues,
    new: &[(String, Option<String>)],
) -> ConfigChanges {
    let mut changes: ConfigChanges = new
        .iter()
        .filter(|(key, value)| current.get(key) != value.as_ref() || kind == ResourceType::Broker)
        .cloned()
        .collect();
    let named: BTreeSet<&String> = new.iter().map(|(key, _)| key).collect();
    let dropped = current.keys().filter(|key| !named.contains(key));
    changes.extend(dropped.map(|key| (key.clone(), None)));
    changes
}

/// The configuration of a resource after some changes.
pub fn apply(current: &ConfigValues, changes: &[(String, Option<String>)]) -> ConfigValues {
    let mut configs = current.clone();
    for (key, value) in changes {
        match value {
            Some(value) => drop(configs.insert(key.clone(), value.clone())),
            None => drop(configs.remove(key)),
        }
    }
    configs
}

/// What the controller has to know besides the configuration of a resource.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The controller's effective configuration, with the defaults of topics and the bounds of groups.
    pub config: &'a NodeConfig,
    /// Whether `eligible.leader.replicas.version` is at least 1.
    pub elr_enabled: bool,
    /// Whether `metadata.version` is at least 4.3-IV0.
    pub cordoned_log_dirs_supported: bool,
    /// Whether a broker has forwarded the request, after its own checks.
    pub forwarded: bool,
}

/// Checks whether the changes of one resource are allowed. The caller checks afterwards that the resource exists.
///
/// # Errors
/// `INVALID_CONFIG`, `INVALID_REQUEST` or `INVALID_TOPIC_EXCEPTION`, with Kafka's message.
pub fn check(
    context: &Context<'_>,
    kind: ResourceType,
    name: &str,
    current: &ConfigValues,
    changes: &[(String, Option<String>)],
) -> Result<(), AlterError> {
    for (key, value) in changes {
        if kind == ResourceType::Broker {
            check_broker_record(context, name, current, key, value.as_deref())?;
        }
        let length = value
            .as_ref()
            .map_or(0, |value| value.encode_utf16().count());
        if length > VALUE_LENGTH_MAX {
            return Err(AlterError::config(
                "The configuration value cannot be added because it exceeds the maximum value size \
                 of 32767 bytes.",
            ));
        }
    }
    let new = apply(current, changes);
    match kind {
        ResourceType::Topic => {
            check_topic_name(name)?;
            check_topic(context.config, current, &new)
        }
        ResourceType::Broker => {
            topic_policy::check_change(!name.is_empty(), &new, changes)?;
            check_broker_name(name)
        }
        ResourceType::ClientMetrics => client_metrics::check(name, &new),
        ResourceType::Group => {
            check_group_name(name)?;
            group::check(context.config, &new)?;
            group::check_new_dead_letter_topic(changes)
        }
        ResourceType::Unknown | ResourceType::BrokerLogger => Err(AlterError::request(format!(
            "Unknown resource type {}",
            kind.name()
        ))),
    }
}

/// Checks the configuration of a new topic.
///
/// # Errors
/// As [`check`], and `INVALID_CONFIG` for a null value.
pub fn check_new_topic(
    context: &Context<'_>,
    name: &str,
    configs: &[(String, Option<String>)],
) -> Result<ConfigValues, AlterError> {
    let nulls: Vec<&str> = configs
        .iter()
        .filter(|(_, v)| v.is_none())
        .map(|(key, _)| key.as_str())
        .collect();
    if !nulls.is_empty() {
        let nulls = nulls.join(",");
        return Err(AlterError::config(format!(
            "Null value not supported for topic configs: {nulls}"
        )));
    }
    check(
        context,
        ResourceType::Topic,
        name,
        &ConfigValues::new(),
        configs,
    )?;
    Ok(apply(&ConfigValues::new(), configs))
}

fn check_broker_record(
    context: &Context<'_>,
    name: &str,
    current: &ConfigValues,
    key: &str,
    value: Option<&str>,
) -> Result<(), AlterError> {
    // A client that is connected to a controller bypasses the checks of the brokers.
    if !context.forwarded
        && startup_only::is_new_value(current, key, value)
        && dynamic::is_never_applied(context.config, key)
    {
        return Err(startup_only::rejection(key));
    }
    let reject = |message: &str| Err(AlterError::config(message));
    match key {
        "min.insync.replicas" if context.elr_enabled && !name.is_empty() => {
            reject("Broker-level min.insync.replicas cannot be altered while ELR is enabled.")
        }
        "min.insync.replicas" if context.elr_enabled && value.is_none() => {
            reject("Cluster-level min.insync.replicas cannot be removed while ELR is enabled.")
        }
        DEMOTION_STATE if startup_only::is_new_value(current, key, value) => {
            reject("Only the controller sets broker.demotion.state. Use milena demote instead.")
        }
        DEMOTED_BROKERS if !name.is_empty() && value.is_some() => {
            reject("demoted.brokers can only be set for the whole cluster, with --entity-default.")
        }
        DEMOTED_BROKERS => {
            let ids = java::split_list(value.unwrap_or_default());
            let is_id = |id: &str| id.is_empty() || id.parse::<i32>().is_ok_and(|id| id >= 0);
            if ids.iter().all(|id| is_id(id)) {
                return Ok(());
            }
            reject("demoted.brokers must be a list of broker ids.")
        }
        "cordoned.log.dirs" if !context.cordoned_log_dirs_supported => reject(
            "The cordoned.log.dirs configuration value cannot be set because it requires \
             metadata.version >= 4.3-IV0",
        ),
        "cordoned.log.dirs" if !context.forwarded => {
            let old = java::split_list(current.get(key).map_or("", String::as_str));
            let old: BTreeSet<_> = old.into_iter().collect();
            let new = java::split_list(value.unwrap_or_default());
            if new.iter().all(|dir| old.contains(dir)) {
                return Ok(());
            }
            reject(
                "When updating cordoned.log.dirs via controllers,  the new value must be a subset \
                 of the current configuration value.",
            )
        }
        _ => Ok(()),
    }
}

/// Checks the name of a topic.
///
/// # Errors
/// `INVALID_TOPIC_EXCEPTION`, or `INVALID_REQUEST` for an empty name, which would stand for all topics.
pub fn check_topic_name(name: &str) -> Result<(), AlterError> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let reason = match name {
        "" => {
            return Err(AlterError::request(
                "Default topic resources are not allowed.",
            ));
        }
        "." | ".." => format!("'{name}' is not allowed"),
        _ if name.encode_utf16().count() > TOPIC_NAME_LENGTH_MAX => {
            format!(
                "the length of '{name}' is longer than the max allowed length {TOPIC_NAME_LENGTH_MAX}"
            )
        }
        _ if !name.bytes().all(legal) => format!(
            "'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and \
             '-'"
        ),
        _ => return Ok(()),
    };
    let message = format!("Topic name is invalid: {reason}");
    Err(AlterError {
        code: ErrorCode::InvalidTopicException,
        message,
    })
}

fn check_broker_name(name: &str) -> Result<(), AlterError> {
    match name.parse::<i32>() {
        _ if name.is_empty() => Ok(()),
        Ok(id) if id < 0 => Err(AlterError::request("Invalid negative broker ID.")),
        Ok(_) => Ok(()),
        Err(_) => Err(AlterError::request(
            "Unable to parse broker name as a base 10 number.",
        )),
    }
}

fn check_group_name(name: &str) -> Result<(), AlterError> {
    if name.is_empty() {
        return Err(AlterError::request(
            "Default group resources are not allowed.",
        ));
    }
    Ok(())
}

/// Checks the new values of a topic: names, types and the rules between keys. Old values are not checked. They may come
/// from an older version with other keys and other bounds, and must not prevent other changes.
fn check_topic(
    config: &NodeConfig,
    old: &ConfigValues,
    new: &ConfigValues,
) -> Result<(), AlterError> {
    let changed = new
        .iter()
        .filter(|(key, value)| old.get(*key) != Some(*value));
    let changed: ConfigValues = changed.map(|(k, v)| (k.clone(), v.clone())).collect();
    if let Some(name) = changed
        .keys()
        .find(|name| keys(Scope::Topic).get(name).is_none())
    {
        return Err(AlterError::config(format!(
            "Unknown topic config name: {name}"
        )));
    }
    TopicSettings::resolve(config, &changed)?;
    let (settings, _) = TopicSettings::resolve_lenient(config, new);
    topic::check_rules(config, old, &settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configs(pairs: &[(&str, &str)]) -> ConfigValues {
        pairs
            .iter()
            .map(|(key, value)| (key.to_string(), value.to_string()))
            .collect()
    }

    fn ops(list: &[(&str, AlterOp, Option<&str>)]) -> Vec<(String, AlterOp, Option<String>)> {
        list.iter()
            .map(|(key, op, v)| (key.to_string(), *op, v.map(str::to_owned)))
            .collect()
    }

    #[test]
    fn unchanged_values_are_left_out_except_for_brokers() {
        let current = configs(&[("retention.ms", "5")]);
        let same = ops(&[
            ("retention.ms", AlterOp::Set, Some("5")),
            ("flush.ms", AlterOp::Delete, None),
        ]);
        assert_eq!(
            incremental(ResourceType::Topic, &current, &same),
            Ok(vec![])
        );
        assert_eq!(
            incremental(ResourceType::Broker, &current, &same)
                .unwrap()
                .len(),
            2
        );
    }

    #[test]
    fn an_unset_list_is_changed_from_its_default() {
        let change = |current: &[(&str, &str)], op, argument| {
            let ops = ops(&[("cleanup.policy", op, Some(argument))]);
            let changes = incremental(ResourceType::Topic, &configs(current), &ops).unwrap();
            changes.into_iter().next().map(|(_, value)| value.unwrap())
        };
        assert_eq!(
            change(&[], AlterOp::Append, "compact").unwrap(),
            "delete,compact"
        );
        assert_eq!(change(&[], AlterOp::Subtract, "delete").unwrap(), "");
        let both = &[("cleanup.policy", "compact,delete")];
        assert_eq!(change(both, AlterOp::Append, "delete"), None);
        assert_eq!(
            change(both, AlterOp::Subtract, "delete,compact").unwrap(),
            ""
        );
        assert_eq!(
            change(both, AlterOp::Append, " compact").unwrap(),
            "compact,delete, compact"
        );
    }

    #[test]
    fn only_lists_allow_appends() {
        let rejection = |kind, key| {
            let ops = ops(&[(key, AlterOp::Append, Some("a"))]);
            incremental(kind, &ConfigValues::new(), &ops)
                .unwrap_err()
                .to_string()
        };
        assert_eq!(
            rejection(ResourceType::Topic, "retention.ms"),
            "INVALID_CONFIG: Can't APPEND to key retention.ms because its type is not LIST."
        );
        rejection(ResourceType::ClientMetrics, "metrics");
        rejection(ResourceType::Topic, "no.such");
    }

    /// `message.format.version` was removed in 4.0, and `segment.bytes` had a lower bound of 14.
    #[test]
    fn values_from_an_older_version_do_not_prevent_changes_of_a_topic() {
        let properties = crate::Properties::from_iter([
            ("process.roles", "broker,controller"),
            ("node.id", "1"),
            ("controller.listener.names", "C"),
            ("listeners", "PLAINTEXT://localhost:9092,C://localhost:9093"),
            ("controller.quorum.voters", "1@localhost:9093"),
        ]);
        let (config, _) = NodeConfig::from_properties(&properties).expect("good");
        let old = configs(&[("message.format.version", "3.0"), ("segment.bytes", "100")]);
        let altered = |key: &str, value: &str| {
            let change = [(key.to_owned(), Some(value.to_owned()))];
            check_topic(&config, &old, &apply(&old, &change)).map_err(|error| error.message)
        };
        assert_eq!(altered("retention.ms", "5"), Ok(()));
        let unknown = "Unknown topic config name: message.format.version";
        assert_eq!(
            altered("message.format.version", "2.0"),
            Err(unknown.into())
        );
        assert!(altered("segment.bytes", "101").is_err());
    }

    #[test]
    fn alter_configs_deletes_the_keys_that_it_does_not_name() {
        let current = configs(&[("a", "1"), ("b", "2")]);
        let new = [("b".to_owned(), Some("3".to_owned()))];
        assert_eq!(
            replace(ResourceType::Topic, &current, &new),
            vec![("b".into(), Some("3".into())), ("a".into(), None)]
        );
    }
}
