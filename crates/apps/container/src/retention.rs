//! Applies the variables that keep data longer, even if the rules of the image would ignore them. The rules are a
//! guess, and deleted records cannot be brought back.

use milena_config::{Scope, Value};

use crate::variables::{Environment, Image, Keys, kafka_variables, overrides};

/// The keys of one setting with the factors of their units. An earlier key overrides a later one.
type Setting = &'static [(&'static str, i64)];

const SETTINGS: &[Setting] = &[
    &[
        ("log.retention.ms", 1),
        ("log.retention.minutes", 60_000),
        ("log.retention.hours", 3_600_000),
    ],
    &[("log.retention.bytes", 1)],
    &[("log.retention.check.interval.ms", 1)],
    &[("log.initial.task.delay.ms", 1)],
    &[("log.roll.ms", 1), ("log.roll.hours", 3_600_000)],
    &[("log.cleanup.policy", 1)],
    &[("log.cleaner.enable", 1)],
    &[("log.cleaner.delete.retention.ms", 1)],
    &[("log.cleaner.min.compaction.lag.ms", 1)],
    &[("log.cleaner.max.compaction.lag.ms", 1)],
    &[("offsets.retention.minutes", 1)],
    &[("producer.id.expiration.ms", 1)],
    &[("transactional.id.expiration.ms", 1)],
    &[("delete.topic.enable", 1)],
];

/// An ignored variable that applies nevertheless.
pub struct Applied {
    pub variable: String,
    pub warning: String,
}

/// `keys` are the user's under the rules of the image. An `--override` argument is never replaced.
pub fn apply_longest(keys: &mut Keys, environment: &Environment) -> Vec<Applied> {
    let overrides = overrides(environment);
    let is_free = |setting: &&Setting| setting.iter().all(|(key, _)| !overrides.contains_key(*key));
    let settings = SETTINGS.iter().filter(is_free);
    settings
        .filter_map(|setting| apply(setting, keys, environment))
        .collect()
}

fn apply(setting: Setting, keys: &mut Keys, environment: &Environment) -> Option<Applied> {
    let ignored = kafka_variables(environment).filter_map(|(variable, name, value)| {
        let key = Image::Bitnami
            .key(name)
            .or_else(|| Image::Apache.key(name))?;
        let (key, factor) = setting.iter().find(|(known, _)| *known == key)?;
        let is_ignored = keys.get(*key).is_none_or(|used| used != value);
        is_ignored.then_some((rank(key, value, *factor)?, variable, *key, value))
    });
    let (longest, variable, key, value) = ignored.max()?;
    if longest <= current_rank(setting, keys)? {
        return None;
    }
    let replaced = setting
        .iter()
        .filter_map(|(key, _)| Some(format!("{key}={}", keys.remove(*key)?)));
    let replaced = replaced.reduce(|all, next| format!("{all} and {next}"));
    keys.insert(key.into(), value.into());
    Some(Applied {
        variable: variable.into(),
        warning: format!(
            "{variable} sets {key}, because it keeps data longer than {}",
            replaced.as_deref().unwrap_or("the default")
        ),
    })
}

/// Returns `None` for an invalid value, which is left for the server to report.
fn current_rank(setting: Setting, keys: &Keys) -> Option<i64> {
    let configured =
        |(key, factor): &(&'static str, i64)| Some((*key, keys.get(*key)?.clone(), *factor));
    let default = |(key, factor): &(&'static str, i64)| {
        let text = milena_config::keys(Scope::Broker)
            .get(key)?
            .default_text()?;
        Some((*key, text, *factor))
    };
    let found = setting.iter().find_map(configured);
    let (key, value, factor) = found.or_else(|| setting.iter().find_map(default))?;
    rank(key, &value, factor)
}

/// A value that keeps data longer has a higher rank. An invalid value has none.
fn rank(key: &str, text: &str, factor: i64) -> Option<i64> {
    Some(
        match milena_config::keys(Scope::Broker)
            .get(key)?
            .parse(text)
            .ok()?
        {
            Value::Boolean(deletes) => (!deletes).into(),
            Value::List(policies) => policies.iter().all(|policy| policy != "delete").into(),
            number => match number.to_text().parse::<i64>().ok()? {
                ..0 => i64::MAX,
                number => number.saturating_mul(factor),
            },
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::pairs;

    #[test]
    fn an_ignored_variable_applies_only_if_it_keeps_data_longer() {
        use Image::{Apache, Bitnami};
        for (image, variables, expected) in [
            (Bitnami, "KAFKA_LOG_RETENTION_MS=-1", "log.retention.ms=-1"),
            (Bitnami, "KAFKA_LOG_RETENTION_MS=1000", ""),
            (Bitnami, "KAFKA_LOG_RETENTION_MS=long", ""),
            (
                Bitnami,
                "KAFKA_LOG_RETENTION_MINUTES=10081",
                "log.retention.minutes=10081",
            ),
            (
                Bitnami,
                "KAFKA_LOG_CLEANUP_POLICY=compact",
                "log.cleanup.policy=compact",
            ),
            (Bitnami, "KAFKA_LOG_CLEANUP_POLICY=compact,delete", ""),
            (
                Bitnami,
                "KAFKA_OFFSETS_RETENTION_MINUTES=20000",
                "offsets.retention.minutes=20000",
            ),
            (
                Bitnami,
                "KAFKA_CFG_LOG_RETENTION_BYTES=-1 KAFKA_LOG_RETENTION_BYTES=5",
                "log.retention.bytes=-1",
            ),
            (
                Apache,
                "KAFKA_CFG_LOG_RETENTION_HOURS=-1 KAFKA_LOG_RETENTION_MS=5",
                "log.retention.hours=-1",
            ),
            (
                Apache,
                "KAFKA_CFG_LOG_RETENTION_HOURS=1 KAFKA_LOG_RETENTION_MS=-1",
                "log.retention.ms=-1",
            ),
            (
                Apache,
                "KAFKA_CFG_DELETE_TOPIC_ENABLE=false",
                "delete.topic.enable=false",
            ),
            (
                Bitnami,
                "KAFKA_LOG_INITIAL_TASK_DELAY_MS=3600000",
                "log.initial.task.delay.ms=3600000",
            ),
            // Kafka's own precedence applies among the variables that the image reads.
            (
                Apache,
                "KAFKA_LOG_RETENTION_HOURS=-1 KAFKA_LOG_RETENTION_MS=5",
                "log.retention.hours=-1 log.retention.ms=5",
            ),
            (
                Bitnami,
                "KAFKA_LOG_RETENTION_MS=-1 MILENA_CONTAINER_OVERRIDE_log.retention.hours=1",
                "",
            ),
        ] {
            let environment = pairs(variables);
            let mut keys = image.keys(&environment);
            apply_longest(&mut keys, &environment);
            assert_eq!(keys, pairs(expected), "{variables}");
        }
    }

    #[test]
    fn every_setting_has_a_default() {
        for setting in SETTINGS {
            assert!(current_rank(setting, &Keys::new()).is_some(), "{setting:?}");
        }
    }
}
