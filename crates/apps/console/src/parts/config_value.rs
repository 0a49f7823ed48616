//! The value of a config, followed by its meaning: `604800000` is `7 days`.

use maud::{Html, html};

use super::{Quantity, format_byte_rate, format_bytes, parse_amount, pluralize};
use crate::page_error::PageError;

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
    match quantity_of(key)? {
        Quantity::BytesPerSecond => (number >= 1024).then(|| format_byte_rate(number)),
        Quantity::Bytes => (number >= 1024).then(|| format_bytes(number)),
        Quantity::Duration(unit_ms) => duration(number, unit_ms),
    }
}

/// The unit of a key, by its name.
pub fn quantity_of(key: &str) -> Option<Quantity> {
    let words = Vec::from_iter(key.split(['.', '_']));
    Some(match words[..] {
        [.., "bytes", "per", "second"] | [.., "byte", "rate"] | [.., "throttled", "rate"] => {
            Quantity::BytesPerSecond
        }
        [.., "ms"] | [.., "ms", "min" | "max"] => Quantity::Duration(1),
        [.., "seconds" | "secs"] => Quantity::Duration(1000),
        [.., "minutes"] => Quantity::Duration(60_000),
        [.., "hours"] => Quantity::Duration(3_600_000),
        [.., "buffer" | "receive", "size"] => Quantity::Bytes,
        _ if words.contains(&"bytes") => Quantity::Bytes,
        _ => return None,
    })
}

/// Converts what the user has entered, such as `7 days`, to the value of a key.
pub fn parse_config_value(key: &str, text: &str) -> Result<String, PageError> {
    let means =
        |value: &str, meaning: &str| config_meaning(key, value).is_some_and(|it| it == meaning);
    // A value can be copied together with its meaning.
    let copied = text
        .split_once(' ')
        .map(|(value, meaning)| (value.replace(',', ""), meaning));
    if let Some((value, _)) = copied.filter(|(value, meaning)| means(value, meaning)) {
        return Ok(value);
    }
    let Some(quantity) = quantity_of(key).filter(|_| text.parse::<i64>().is_err()) else {
        return Ok(text.to_owned());
    };
    if let Some(special) = ["-1", "-2", LARGEST_VALUES[0]]
        .into_iter()
        .find(|value| means(value, text))
    {
        return Ok(special.to_owned());
    }
    let amount = parse_amount(text.trim_start_matches("about "), quantity);
    amount.map(|amount| amount.to_string()).ok_or_else(|| {
        PageError::bad_request(format!(
            "{text:?} is not a valid value of {key}. Enter a number or an amount, such as {}.",
            quantity.examples()
        ))
    })
}

/// `7 ms` or `1 day 12 hours`.
pub fn format_exact_duration(millis: i64) -> String {
    duration(millis, 1).unwrap_or_else(|| format!("{millis} ms"))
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
            let copied = parse_config_value(key, format!("{value} {meaning}").trim());
            assert_eq!(copied.as_deref(), Ok(value));
            if quantity_of(key).is_some() && !meaning.is_empty() && !meaning.starts_with("about") {
                assert_eq!(parse_config_value(key, meaning).as_deref(), Ok(value));
            }
        }
    }
}
