//! The settings of consumer, share and streams groups, within the bounds of the broker.

use std::collections::{BTreeMap, BTreeSet};

use crate::alter::{AlterError, check_topic_name};
use crate::java;
use crate::key::Scope;
use crate::keys;
use crate::node::NodeConfig;
use crate::typed_key::{BrokerKey, GroupKey, ValueType};
use crate::value::{Invalid, Value};

/// All settings of a group.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupSettings {
    values: BTreeMap<&'static str, Option<Value>>,
}

type Bound = Option<BrokerKey<i32>>;

/// Group keys with bounds: the key, and the broker keys of its lower and its upper bound.
const BOUNDS: &[(GroupKey<i32>, Bound, Bound)] = &[
    (
        keys::group::CONSUMER_HEARTBEAT_INTERVAL_MS,
        Some(keys::GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS),
        Some(keys::GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS),
    ),
    (
        keys::group::CONSUMER_SESSION_TIMEOUT_MS,
        Some(keys::GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS),
        Some(keys::GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS),
    ),
    (
        keys::group::CONSUMER_ASSIGNMENT_INTERVAL_MS,
        Some(keys::GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS),
        Some(keys::GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS),
    ),
    (
        keys::group::SHARE_HEARTBEAT_INTERVAL_MS,
        Some(keys::GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS),
        Some(keys::GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS),
    ),
    (
        keys::group::SHARE_SESSION_TIMEOUT_MS,
        Some(keys::GROUP_SHARE_MIN_SESSION_TIMEOUT_MS),
        Some(keys::GROUP_SHARE_MAX_SESSION_TIMEOUT_MS),
    ),
    (
        keys::group::SHARE_RECORD_LOCK_DURATION_MS,
        Some(keys::GROUP_SHARE_MIN_RECORD_LOCK_DURATION_MS),
        Some(keys::GROUP_SHARE_MAX_RECORD_LOCK_DURATION_MS),
    ),
    (
        keys::group::SHARE_DELIVERY_COUNT_LIMIT,
        Some(keys::GROUP_SHARE_MIN_DELIVERY_COUNT_LIMIT),
        Some(keys::GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT),
    ),
    (
        keys::group::SHARE_PARTITION_MAX_RECORD_LOCKS,
        Some(keys::GROUP_SHARE_MIN_PARTITION_MAX_RECORD_LOCKS),
        Some(keys::GROUP_SHARE_MAX_PARTITION_MAX_RECORD_LOCKS),
    ),
    (
        keys::group::SHARE_ASSIGNMENT_INTERVAL_MS,
        Some(keys::GROUP_SHARE_MIN_ASSIGNMENT_INTERVAL_MS),
        Some(keys::GROUP_SHARE_MAX_ASSIGNMENT_INTERVAL_MS),
    ),
    (
        keys::group::STREAMS_HEARTBEAT_INTERVAL_MS,
        Some(keys::GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS),
        Some(keys::GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS),
    ),
    (
        keys::group::STREAMS_SESSION_TIMEOUT_MS,
        Some(keys::GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS),
        Some(keys::GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS),
    ),
    (
        keys::group::STREAMS_NUM_STANDBY_REPLICAS,
        None,
        Some(keys::GROUP_STREAMS_MAX_STANDBY_REPLICAS),
    ),
    (
        keys::group::STREAMS_ASSIGNMENT_INTERVAL_MS,
        Some(keys::GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS),
        Some(keys::GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS),
    ),
    (
        keys::group::STREAMS_TASK_OFFSET_INTERVAL_MS,
        Some(keys::GROUP_STREAMS_MIN_TASK_OFFSET_INTERVAL_MS),
        None,
    ),
    (
        keys::group::STREAMS_NUM_WARMUP_REPLICAS,
        None,
        Some(keys::GROUP_STREAMS_MAX_WARMUP_REPLICAS),
    ),
];

/// A group key, and the broker key that gives its default.
type Inherited = (GroupKey<i32>, BrokerKey<i32>);

/// The session timeout and heartbeat interval of each group type.
const SESSIONS: [[Inherited; 2]; 3] = [
    [
        (
            keys::group::CONSUMER_SESSION_TIMEOUT_MS,
            keys::GROUP_CONSUMER_SESSION_TIMEOUT_MS,
        ),
        (
            keys::group::CONSUMER_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS,
        ),
    ],
    [
        (
            keys::group::SHARE_SESSION_TIMEOUT_MS,
            keys::GROUP_SHARE_SESSION_TIMEOUT_MS,
        ),
        (
            keys::group::SHARE_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_SHARE_HEARTBEAT_INTERVAL_MS,
        ),
    ],
    [
        (
            keys::group::STREAMS_SESSION_TIMEOUT_MS,
            keys::GROUP_STREAMS_SESSION_TIMEOUT_MS,
        ),
        (
            keys::group::STREAMS_HEARTBEAT_INTERVAL_MS,
            keys::GROUP_STREAMS_HEARTBEAT_INTERVAL_MS,
        ),
    ],
];

impl GroupSettings {
    /// The settings of a group with these values of its own, limited to the broker's bounds.
    ///
    /// # Errors
    /// The first value that cannot be parsed. Unknown keys are ignored.
    pub fn resolve(
        config: &NodeConfig,
        overrides: &BTreeMap<String, String>,
    ) -> Result<GroupSettings, Invalid> {
        let mut values = broker_values(config);
        for (name, text) in overrides {
            if let Some(key) = keys(Scope::Group).get(name) {
                let value = key.parse(text)?;
                values.insert(key.name, Some(clamped(config, key.name, value)));
            }
        }
        Ok(GroupSettings { values })
    }

    /// One of a group's own values, limited to the broker's bounds. Returns `None` if it cannot be parsed.
    pub fn resolve_int(config: &NodeConfig, key: GroupKey<i32>, text: &str) -> Option<i32> {
        let value = keys(Scope::Group).get(key.name())?.parse(text).ok()?;
        Some(key.read(Some(&clamped(config, key.name(), value))))
    }

    pub fn get<T: ValueType>(&self, key: GroupKey<T>) -> T::Borrowed<'_> {
        key.read(self.values.get(key.name()).and_then(Option::as_ref))
    }

    pub(crate) fn into_values(self) -> BTreeMap<&'static str, Option<Value>> {
        self.values
    }
}

/// The value of each group key that follows from the broker's configuration.
fn broker_values(config: &NodeConfig) -> BTreeMap<&'static str, Option<Value>> {
    let value = |key: &crate::key::Key| match key.synonyms.first() {
        // The broker has a list of assignors. A group uses the first one.
        Some(_) if key.name == keys::group::STREAMS_ASSIGNOR_NAME.name() => config
            .get(keys::GROUP_STREAMS_ASSIGNORS)
            .first()
            .map(|name| Value::String(name.clone())),
        Some(synonym) => config.value(synonym.name).cloned(),
        None => key.default.clone(),
    };
    keys(Scope::Group)
        .iter()
        .map(|key| (key.name, value(key)))
        .collect()
}

fn bounds(config: &NodeConfig, key: &str) -> Option<(Option<i64>, Option<i64>)> {
    let (_, min, max) = BOUNDS
        .iter()
        .find(|(bounded, _, _)| bounded.name() == key)?;
    Some((
        min.map(|key| config.get(key).into()),
        max.map(|key| config.get(key).into()),
    ))
}

fn clamped(config: &NodeConfig, key: &str, value: Value) -> Value {
    match (&value, bounds(config, key)) {
        (Value::Int(number), Some((min, max))) => {
            let number = i64::from(*number);
            let clamped = number
                .max(min.unwrap_or(number))
                .min(max.unwrap_or(i64::MAX));
            Value::Int(i32::try_from(clamped).unwrap_or(i32::MAX))
        }
        _ => value,
    }
}

/// Checks the whole configuration of a group: names, types and the broker's bounds.
pub(crate) fn check(config: &NodeConfig, new: &BTreeMap<String, String>) -> Result<(), AlterError> {
    if let Some(name) = new
        .keys()
        .find(|name| keys(Scope::Group).get(name).is_none())
    {
        return Err(AlterError::config(format!(
            "Unknown group config name: {name}"
        )));
    }
    check_tags(new)?;
    let mut parsed = BTreeMap::new();
    for key in keys(Scope::Group).iter() {
        if let Some(text) = new.get(key.name) {
            parsed.insert(key.name, key.parse(text)?);
        }
    }
    for (key, _, _) in BOUNDS {
        if let Some(number) = parsed.get(key.name()).and_then(Value::integer) {
            check_bounds(config, key.name(), number)?;
        }
    }
    if let Some(Value::String(name)) = parsed.get(keys::group::STREAMS_ASSIGNOR_NAME.name()) {
        check_assignor(config, name)?;
    }
    for [session, heartbeat] in SESSIONS {
        check_session(config, &parsed, session, heartbeat)?;
    }
    match parsed.get(keys::group::ERRORS_DEADLETTERQUEUE_TOPIC_NAME.name()) {
        Some(Value::String(topic)) if topic.starts_with("__") => Err(AlterError::config(
            "errors.deadletterqueue.topic.name: DLQ topic name must not start with '__'",
        )),
        _ => Ok(()),
    }
}

/// Rejects a dead-letter topic that can never exist. A stored name is not checked, so it blocks no other change.
pub(crate) fn check_new_dead_letter_topic(
    changes: &[(String, Option<String>)],
) -> Result<(), AlterError> {
    let key = keys::group::ERRORS_DEADLETTERQUEUE_TOPIC_NAME.name();
    let change = changes.iter().find(|(name, _)| name == key);
    match change
        .and_then(|(_, value)| value.as_deref())
        .map(str::trim)
    {
        None | Some("") => Ok(()),
        Some(topic) => check_topic_name(topic)
            .map_err(|error| AlterError::config(format!("{key}: {}", error.message))),
    }
}

fn check_tags(new: &BTreeMap<String, String>) -> Result<(), AlterError> {
    let tags = java::split_list(
        new.get(keys::group::STREAMS_RACK_AWARE_ASSIGNMENT_TAGS.name())
            .map_or("", |v| v),
    );
    if tags.iter().collect::<BTreeSet<_>>().len() < tags.len() {
        return Err(AlterError::config(
            "streams.rack.aware.assignment.tags must not contain duplicate tag keys.",
        ));
    }
    Ok(())
}

fn check_bounds(config: &NodeConfig, key: &str, number: i64) -> Result<(), AlterError> {
    let message = match bounds(config, key) {
        Some((Some(min), Some(max))) if number < min || number > max => {
            format!("{key} must be in the range {min} to {max} inclusive.")
        }
        Some((None, Some(max))) if number > max => {
            format!("{key} must be less than or equal to {max}")
        }
        Some((Some(min), None)) if number < min => {
            format!("{key} must be greater than or equal to {min}")
        }
        _ => return Ok(()),
    };
    Err(AlterError::config(message))
}

fn check_assignor(config: &NodeConfig, name: &str) -> Result<(), AlterError> {
    let known = config.get(keys::GROUP_STREAMS_ASSIGNORS);
    if known.iter().any(|known| known == name) {
        return Ok(());
    }
    let known = java::list_text(known);
    Err(AlterError::config(format!(
        "streams.assignor.name '{name}' is not a registered task assignor. Registered assignors \
         are: {known}."
    )))
}

/// Checks that the session timeout is longer than the heartbeat interval. If the group does not set one, the broker's
/// value counts.
fn check_session(
    config: &NodeConfig,
    parsed: &BTreeMap<&str, Value>,
    (session_key, session_default): Inherited,
    (heartbeat_key, heartbeat_default): Inherited,
) -> Result<(), AlterError> {
    let group_value = |key: GroupKey<i32>| parsed.get(key.name()).and_then(Value::integer);
    let session = group_value(session_key);
    let heartbeat = group_value(heartbeat_key);
    if session.is_none() && heartbeat.is_none() {
        return Ok(());
    }
    let session = session.unwrap_or(config.get(session_default).into());
    let heartbeat = heartbeat.unwrap_or(config.get(heartbeat_default).into());
    if session <= heartbeat {
        return Err(AlterError::config(format!(
            "{session_key} must be greater than {heartbeat_key}"
        )));
    }
    Ok(())
}
