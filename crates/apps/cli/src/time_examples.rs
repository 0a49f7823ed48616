//! Examples for refused times and durations.
//!
//! Kafka's errors, such as `Not a number of type LONG`, name neither the unit nor the format. Scripts match them, and
//! brokers of either kind send them, so they stay as they are. [`crate::output::err`] follows them with an example.

use milena_config::iso_duration_ms;
use milena_config::units::{Quantity, parse_amount};

/// Parts of the errors about a format, each with its example.
const FORMATS: [(&str, &str); 6] = [
    (
        "Invalid interval value. ",
        "--interval is a number of milliseconds, such as --interval 30000 for 30 seconds.",
    ),
    ("Unparseable date: ", DATETIME),
    ("Error parsing timestamp. ", DATETIME),
    (
        "Text cannot be parsed to a Duration",
        "A duration has the form of ISO 8601, such as PT90M for 90 minutes, or P3D for 3 days.",
    ),
    (
        "of the format 'by_duration:",
        "A duration has the form of ISO 8601, such as by_duration:PT90M for 90 minutes, or by_duration:P3D for 3 days.",
    ),
    (
        "Malformed time argument ",
        "A time is in milliseconds since 1970, such as 1769860800000 for 2026-01-31 12:00 UTC.",
    ),
];
const DATETIME: &str = "A time needs a T and milliseconds, such as 2026-01-31T12:00:00.000 in UTC, or \
    2026-01-31T12:00:00.000+01:00 in another zone.";

/// The example for an error message, if it refuses a time or a duration.
pub fn example_for(message: &str) -> Option<String> {
    if let Some((_, example)) = FORMATS.iter().find(|(error, _)| message.contains(error)) {
        return Some((*example).to_owned());
    }
    if let Some((value, key)) = fields(
        message,
        ["Invalid value ", " for configuration ", ": Not a number"],
    ) {
        return number_example(key, '=', key.rsplit('.').next()?, value);
    }
    // A node's file has its own form of the error.
    if let Some((before, _)) = message.split_once(": expected a whole number") {
        let (before, value) = before.rsplit_once('=')?;
        let key = before.split_whitespace().next_back()?;
        return number_example(key, '=', key.rsplit('.').next()?, value);
    }
    let (value, flag) = fields(message, ["Cannot parse argument '", "' of option ", "\n"])
        .or_else(|| {
            let (flag, value) = fields(message, ["argument --", ": could not convert '", "'"])?;
            Some((value, flag))
        })?;
    number_example(&format!("--{flag}"), ' ', flag_unit(flag)?, value)
}

/// The two texts between three markers.
fn fields<'a>(message: &'a str, [start, middle, end]: [&str; 3]) -> Option<(&'a str, &'a str)> {
    let (first, rest) = message.split_once(start)?.1.split_once(middle)?;
    Some((first, rest.split_once(end)?.0))
}

fn flag_unit(flag: &str) -> Option<&'static str> {
    let endings = [
        "-ms",
        "timeout",
        "interval",
        "time-period",
        "duration-filter",
    ];
    match flag {
        "max-transaction-timeout" => Some("minutes"),
        _ => endings
            .iter()
            .any(|ending| flag.ends_with(ending))
            .then_some("ms"),
    }
}

/// Converts the refused value if its meaning is clear.
fn number_example(name: &str, separator: char, unit: &str, value: &str) -> Option<String> {
    let (unit, unit_ms) = match unit {
        "ms" => ("milliseconds", 1),
        "seconds" | "secs" => ("seconds", 1_000),
        "minutes" => ("minutes", 60_000),
        "hours" => ("hours", 3_600_000),
        _ => return None,
    };
    // A capital M can mean months.
    let has_unit = value.ends_with(char::is_alphabetic) && !value.contains('M');
    let millis = iso_duration_ms(value)
        .or_else(|| parse_amount(value, Quantity::Duration(1)).filter(|_| has_unit));
    let is_whole = |millis: &i64| *millis > 0 && millis % unit_ms == 0;
    let (millis, meaning) = match millis.filter(is_whole) {
        Some(millis) => (millis, value),
        None => (3_600_000, "one hour"),
    };
    let number = millis / unit_ms;
    Some(format!(
        "{name} is a number of {unit}, such as {name}{separator}{number} for {meaning}."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_in_a_nodes_file_gets_an_example() {
        let example = example_for("a: is required\nlog.retention.ms=3d: expected a whole number");
        assert!(example.is_some_and(|it| it.contains("log.retention.ms=259200000")));
    }

    #[test]
    fn a_number_gets_an_example_in_its_unit() {
        for (key, value, expected) in [
            ("retention.ms", "3d", Some("retention.ms=259200000 for 3d.")),
            (
                "log.retention.hours",
                "2 weeks",
                Some("log.retention.hours=336 for 2 weeks."),
            ),
            (
                "log.retention.minutes",
                "PT2H",
                Some("log.retention.minutes=120 for PT2H."),
            ),
            (
                "log.retention.hours",
                "90m",
                Some("log.retention.hours=1 for one hour."),
            ),
            (
                "segment.ms",
                "999999999999999w",
                Some("segment.ms=3600000 for one hour."),
            ),
            ("segment.bytes", "1G", None),
            ("log.scan.max.bytes.per.second", "1G", None),
            ("topic.policy.partitions.min", "few", None),
        ] {
            let error =
                format!("Invalid value {value} for configuration {key}: Not a number of type LONG");
            let example = example_for(&error);
            assert_eq!(
                example
                    .as_deref()
                    .and_then(|it| it.split("such as ").nth(1)),
                expected
            );
        }
    }
}
