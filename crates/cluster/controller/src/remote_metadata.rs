//! Protects the internal topic `__remote_log_metadata` against an operator's mistakes.
//!
//! A *tiered* topic keeps its older segments in an object store, and this internal topic records which segments exist.
//! Without its records, they cannot be read. So while any topic is tiered, the controller refuses to delete the
//! internal topic, to shorten its retention, or to compact it.

use milena_base::{ApiError, ErrorCode};
use milena_config::alter::{ConfigChanges, ConfigValues};
use milena_metadata::{ConfigResource, Image};

const TOPIC: &str = "__remote_log_metadata";

/// Refuses the deletion of the topic.
pub(crate) fn check_deletion(image: &Image, topic: &str) -> Result<(), ApiError> {
    match dependent_topic(image, topic) {
        None => Ok(()),
        Some(tiered) => Err(ApiError::new(
            ErrorCode::PolicyViolation,
            format!(
                "{TOPIC} cannot be deleted, because it records the remote segments of tiered topics such as {tiered}."
            ),
        )),
    }
}

/// Refuses a change that shortens the topic's retention. The current values stay valid, whatever they are.
pub(crate) fn check_configs(
    image: &Image,
    resource: &ConfigResource,
    current: &ConfigValues,
    changes: &ConfigChanges,
) -> Result<(), ApiError> {
    if resource.kind != ConfigResource::TOPIC {
        return Ok(());
    }
    let Some(tiered) = dependent_topic(image, &resource.name) else {
        return Ok(());
    };
    let mut changes = changes.iter();
    match changes.find(|(key, new)| can_lose_records(key, current.get(key), new.as_ref())) {
        None => Ok(()),
        Some((key, _)) => Err(ApiError::new(
            ErrorCode::InvalidConfig,
            format!(
                "This value of {key} would let {TOPIC} lose records, which tiered topics such as {tiered} need to \
                 find their remote segments."
            ),
        )),
    }
}

/// A tiered topic, if `topic` is the one that records its segments.
fn dependent_topic<'a>(image: &'a Image, topic: &str) -> Option<&'a str> {
    if topic != TOPIC {
        return None;
    }
    let mut names = image.topics.by_name().map(|topic| topic.name.as_str());
    names.find(|name| image.configs.is_tiered(name))
}

/// Whether this change of a config could remove records sooner. Deleting a value counts as such a change, because the
/// brokers' default would apply, which the controller does not know.
fn can_lose_records(key: &str, old: Option<&String>, new: Option<&String>) -> bool {
    let limit = |value: Option<&String>| {
        let limit = value?.trim().parse::<i64>().ok()?;
        Some(if limit < 0 { i64::MAX } else { limit })
    };
    match key {
        _ if old == new => false,
        // A negative limit is unlimited. `None` sorts lowest, so a deleted value counts as shorter, and a missing old
        // one counts as unlimited.
        "retention.ms" | "retention.bytes" => limit(new) < limit(old).or(Some(i64::MAX)),
        "cleanup.policy" => new.is_none_or(|policy| policy.contains("compact")),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_can_only_stay_or_grow() {
        for (key, old, new, is_refused) in [
            ("retention.ms", Some("-1"), Some("1"), true),
            ("retention.ms", Some("-1"), None, true),
            ("retention.ms", None, Some("1000"), true),
            ("retention.ms", Some("1000"), Some("999"), true),
            ("retention.ms", Some("1000"), Some("1000"), false),
            ("retention.ms", Some("1000"), Some("2000"), false),
            ("retention.bytes", Some("1000"), Some("-1"), false),
            ("retention.bytes", None, None, false),
            (
                "cleanup.policy",
                Some("delete"),
                Some("compact,delete"),
                true,
            ),
            ("segment.ms", None, Some("1"), false),
        ] {
            let old = old.map(str::to_owned);
            let new = new.map(str::to_owned);
            let found = can_lose_records(key, old.as_ref(), new.as_ref());
            assert_eq!(found, is_refused, "{key}: {old:?} to {new:?}");
        }
    }
}
