//! Turns the topic configs of other Kafka-compatible brokers into Apache Kafka's.
//!
//! Such a source can omit a key, or report a value that Kafka rejects, such as Redpanda's `delete.retention.ms=-1`.
//! Falling back to the target's default could delete records that the source keeps. So if a value that controls
//! deletion is missing or not understood, it is replaced by one that keeps everything.

use crate::configs::{
    CLEANUP_POLICY, COMPACTION_LAG_MS, DELETE_RETENTION_MS, RETENTION_BYTES, RETENTION_MS,
    TopicConfigs, Value, has_policy,
};

/// For keys without a value for "forever". A cleaner adds them to the current time, which must not overflow.
const CENTURY_MS: &str = "3153600000000";
const UNLIMITED: &str = "-1";
const COMPRESSION_TYPE: &str = "compression.type";

fn set(configs: &mut TopicConfigs, key: &str, text: &str) {
    let value = Value {
        text: text.into(),
        is_set_on_topic: true,
        inherited: None,
    };
    configs.insert(key.into(), value);
}

/// Returns a warning for each value that was guessed.
pub(crate) fn translate(configs: &mut TopicConfigs) -> Vec<String> {
    let mut warnings = Vec::new();
    let policy = configs.get(CLEANUP_POLICY).map(|value| value.text.clone());
    let is_known = |item: &str| ["compact", "delete", ""].contains(&item.trim());
    if !policy
        .as_ref()
        .is_some_and(|policy| policy.split(',').all(is_known))
    {
        set(configs, CLEANUP_POLICY, "delete");
        set(configs, RETENTION_MS, UNLIMITED);
        set(configs, RETENTION_BYTES, UNLIMITED);
        warnings.push(format!(
            "its cleanup.policy in the source is {}, so the target gets unlimited retention. Set its configs there",
            policy.as_deref().unwrap_or("unknown")
        ));
    }

    // A negative limit means "forever", and is translated without a warning.
    let is_compacted = policy.is_some_and(|policy| has_policy(&policy, "compact"));
    for (key, forever, is_required) in [
        (RETENTION_MS, UNLIMITED, true),
        (RETENTION_BYTES, UNLIMITED, true),
        (DELETE_RETENTION_MS, CENTURY_MS, is_compacted),
        (COMPACTION_LAG_MS, CENTURY_MS, false),
    ] {
        let text = configs.get(key).map(|value| value.text.trim().to_owned());
        match text.as_deref().map(str::parse::<i64>) {
            Some(Ok(0..)) => continue,
            None if !is_required => continue,
            Some(Ok(-1)) if forever == UNLIMITED => continue,
            Some(Ok(_)) => {}
            _ => warnings.push(format!(
                "its {key} in the source is {}, so the target gets {forever}",
                text.as_deref().unwrap_or("unknown")
            )),
        }
        set(configs, key, forever);
    }

    if let Some(value) = configs
        .get_mut(COMPRESSION_TYPE)
        .filter(|value| value.text == "none")
    {
        value.text = "uncompressed".into();
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values in the order of their keys, and the number of warnings.
    fn translated(text: &str) -> (String, usize) {
        let mut configs = TopicConfigs::new();
        for (key, value) in text.split(' ').filter_map(|pair| pair.split_once('=')) {
            set(&mut configs, key, value);
        }
        let warnings = translate(&mut configs).len();
        let values: Vec<&str> = configs.values().map(|value| &value.text[..]).collect();
        (values.join(" "), warnings)
    }

    #[test]
    fn a_value_that_is_not_understood_never_shortens_retention() {
        let redpanda = "cleanup.policy=compact compression.type=none delete.retention.ms=-1 retention.bytes=-1 retention.ms=5";
        assert_eq!(
            translated(redpanda),
            (format!("compact uncompressed {CENTURY_MS} -1 5"), 0)
        );
        assert_eq!(translated(""), ("delete -1 -1".into(), 1));
        assert_eq!(
            translated("cleanup.policy=none retention.ms=5"),
            ("delete -1 -1".into(), 1)
        );
        assert_eq!(
            translated("cleanup.policy=delete retention.ms=7d"),
            ("delete -1 -1".into(), 2)
        );
    }
}
