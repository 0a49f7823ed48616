//! The value of a config, followed by its meaning: `604800000` is `7 days`.

use maud::{Html, html};

use super::{format_byte_rate, format_bytes, pluralize};

const UNLIMITED: &str = "unlimited";
/// `Long.MAX_VALUE` and `Double.MAX_VALUE`, which Kafka uses for the absence of a limit.
const LARGEST_VALUES: [&str; 2] = ["9223372036854775807", "1.7976931348623157E308"];
const DURATION_UNITS: [(i64, &str); 5] = [
    (86_400_000, "day"),
    (3_600_000, "hour"),
    (60_000, "minute"),
    (1000, "second"),
    (1, "millisecond"),
];

pub fn config_value(key: &str, value: &str) -> Html {
    html! {
        code { (value) }
        @if let Some(meaning) = config_meaning(key, value) { " " span.meaning { (meaning) } }
    }
}

/// `None` if the value needs no explanation, or the name of its key has no unit.
pub fn config_meaning(key: &str, value: &str) -> Option<String> {
    let value = value.trim();
    if LARGEST_VALUES.contains(&value) {
        return Some(UNLIMITED.into());
    }
    let number: i64 = value.parse().ok()?;
    if number < 0 {
        return special_meaning(key, number);
    }
    let words = Vec::from_iter(key.split(['.', '_']));
    match words[..] {
        [.., "bytes", "per", "second"] | [.., "byte", "rate"] | [.., "throttled", "rate"] => {
            (number >= 1024).then(|| format_byte_rate(number))
        }
        [.., "ms"] | [.., "ms", "min" | "max"] => duration(number, 1),
        [.., "seconds" | "secs"] => duration(number, 1000),
        [.., "minutes"] => duration(number, 60_000),
        [.., "hours"] => duration(number, 3_600_000),
        [.., "buffer" | "receive", "size"] => (number >= 1024).then(|| format_bytes(number)),
        _ => (words.contains(&"bytes") && number >= 1024).then(|| format_bytes(number)),
    }
}

/// What a negative value means differs between keys. For some it selects a default.
fn special_meaning(key: &str, number: i64) -> Option<String> {
    let words = Vec::from_iter(key.split('.'));
    match (&words[..], number) {
        ([.., "local", "retention", _], -2) => {
            Some(format!("same as {}", key.replace("local.", "")))
        }
        ([.., "retention", _] | ["log", "dir", "max", "bytes"], -1) => Some(UNLIMITED.into()),
        _ => None,
    }
}

/// A duration in its two largest units, unless the key's own unit is the largest.
fn duration(number: i64, unit_ms: i64) -> Option<String> {
    let mut rest = number.checked_mul(unit_ms)?;
    let largest = DURATION_UNITS
        .iter()
        .position(|(ms, _)| rest >= *ms && *ms > unit_ms)?;
    let mut parts = Vec::new();
    for (ms, name) in DURATION_UNITS.iter().skip(largest).take(2) {
        if rest >= *ms {
            parts.push(pluralize((rest / ms) as usize, name));
        }
        rest %= ms;
    }
    let qualifier = if rest > 0 { "about " } else { "" };
    Some(format!("{qualifier}{}", parts.join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_explained_by_the_unit_of_their_key() {
        for (key, value, meaning) in [
            ("retention.ms", "604800000", "7 days"),
            ("retention.ms", "129600000", "1 day 12 hours"),
            ("retention.ms", "86400001", "about 1 day"),
            ("retention.ms", "-1", "unlimited"),
            ("log.retention.hours", "168", "7 days"),
            ("offsets.retention.minutes", "90", "1 hour 30 minutes"),
            ("topic.policy.retention.ms.max", "60000", "1 minute"),
            ("local.retention.bytes", "-2", "same as retention.bytes"),
            ("flush.messages", "9223372036854775807", "unlimited"),
            ("segment.bytes", "1073741824", "1.0 GiB"),
            ("producer_byte_rate", "1048576", "1.0 MiB/s"),
            ("log.retention.hours", "5", ""),
            ("log.retention.hours", "9223372036854775806", ""),
            ("segment.jitter.ms", "0", ""),
            ("group.max.size", "2147483647", ""),
            ("socket.send.buffer.bytes", "-1", ""),
            ("remote.copy.lag.ms", "-1", ""),
        ] {
            let found = config_meaning(key, value).unwrap_or_default();
            assert_eq!(found, meaning, "{key}={value}");
        }
    }
}
