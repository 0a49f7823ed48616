//! Formats numbers and times for display.

use maud::{Html, html};
use milena_base::{BrokerId, Timestamp, plural_suffix};
pub use milena_search::times::format_utc;

/// `1.5 GiB`.
pub fn format_bytes(bytes: i64) -> String {
    const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let mut amount = bytes.max(0) as f64;
    let mut unit = 0;
    while amount >= 1000.0 && unit + 1 < UNITS.len() {
        amount /= 1024.0;
        unit += 1;
    }
    match unit {
        0 => format!("{bytes} B"),
        _ if amount < 10.0 => format!("{amount:.1} {}", UNITS[unit]),
        _ => format!("{amount:.0} {}", UNITS[unit]),
    }
}

/// `1,234,567`.
pub fn format_count(number: i64) -> String {
    let digits = number.unsigned_abs().to_string();
    let mut text = String::from(if number < 0 { "−" } else { "" });
    for (index, digit) in digits.char_indices() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// `about 1.2 million records`.
pub fn format_approximate(number: i64, singular: &str) -> String {
    let units = [(1e9, "billion"), (1e6, "million")];
    match units.iter().find(|(size, _)| number as f64 >= *size) {
        Some((size, name)) => format!("about {:.1} {name} {singular}s", number as f64 / size),
        None => format!("about {}", pluralize(number as usize, singular)),
    }
}

/// `1, 2, 3`.
pub fn format_ids(ids: &[BrokerId]) -> String {
    Vec::from_iter(ids.iter().map(BrokerId::to_string)).join(", ")
}

/// `1 topic`, `2 topics`.
pub fn pluralize(number: usize, singular: &str) -> String {
    let suffix = plural_suffix(number);
    format!("{} {singular}{suffix}", format_count(number as i64))
}

/// A duration in its largest unit: `3 minutes`.
pub fn format_duration(millis: i64) -> String {
    const UNITS: [(i64, &str); 4] = [
        (86_400_000, "day"),
        (3_600_000, "hour"),
        (60_000, "minute"),
        (1000, "second"),
    ];
    let unit = UNITS.iter().find(|(unit, _)| millis >= *unit);
    unit.map_or("less than a second".into(), |(unit, name)| {
        pluralize((millis / unit) as usize, name)
    })
}

/// A time in milliseconds since 1970, in UTC; the page's script converts it to the browser's zone.
pub fn time_element(millis: i64) -> Html {
    if Timestamp(millis) == Timestamp::NONE {
        return html! { "no timestamp" };
    }
    let text = format_utc(millis);
    html! { time datetime=(text) { (text.replace('T', " ").replace('Z', " UTC")) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_timestamp_has_no_date() {
        assert_eq!(time_element(-1).into_string(), "no timestamp");
        assert!(time_element(-2).into_string().contains("1969-12-31"));
    }

    #[test]
    fn amounts_are_abbreviated() {
        let formatted = [0, 999, 1000, 1_500_000, 20 << 30, i64::MAX].map(format_bytes);
        assert_eq!(
            formatted,
            ["0 B", "999 B", "1.0 KiB", "1.4 MiB", "20 GiB", "8192 PiB"]
        );
        assert_eq!(
            [0, 999, 1000, -1_234_567].map(format_count),
            ["0", "999", "1,000", "−1,234,567"]
        );
        assert_eq!(
            (pluralize(1, "topic"), pluralize(0, "topic")),
            ("1 topic".into(), "0 topics".into())
        );
        assert_eq!(
            format_approximate(1_234_567, "record"),
            "about 1.2 million records"
        );
        assert_eq!(
            [0, 59_999, 60_000, 90_000_000].map(format_duration),
            ["less than a second", "59 seconds", "1 minute", "1 day"]
        );
    }

    #[test]
    fn dates_follow_the_calendar() {
        assert_eq!(format_utc(951_782_400_123), "2000-02-29T00:00:00.123Z");
        assert_eq!(format_utc(-1), "1969-12-31T23:59:59.999Z");
    }
}
