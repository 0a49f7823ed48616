//! Numbers and times as people read them.

use maud::{Markup, html};

/// `1.5 GiB`.
pub fn bytes(bytes: i64) -> String {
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
pub fn count(number: i64) -> String {
    let digits = number.unsigned_abs().to_string();
    let mut text = String::from(if number < 0 { "−" } else { "" });
    for (at, digit) in digits.char_indices() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// `1 topic`, `2 topics`.
pub fn many(number: usize, one: &str) -> String {
    let ending = if number == 1 { "" } else { "s" };
    format!("{} {one}{ending}", count(number as i64))
}

/// A span of time by its largest unit: `3 minutes`.
pub fn span(millis: i64) -> String {
    const UNITS: [(i64, &str); 4] = [
        (86_400_000, "day"),
        (3_600_000, "hour"),
        (60_000, "minute"),
        (1000, "second"),
    ];
    let unit = UNITS.iter().find(|(unit, _)| millis >= *unit);
    unit.map_or("less than a second".into(), |(unit, name)| {
        many((millis / unit) as usize, name)
    })
}

/// The first names of a list, and how many more there are.
pub fn names(names: &[String]) -> String {
    const SHOWN: usize = 3;
    match names.len() {
        0..=SHOWN => names.join(", "),
        all => format!(
            "{} and {} more",
            names[..SHOWN].join(", "),
            count((all - SHOWN) as i64)
        ),
    }
}

/// A time in milliseconds since 1970, in UTC; the page's script turns it into the reader's own.
pub fn time(millis: i64) -> Markup {
    let text = utc(millis);
    html! { time datetime=(text) { (text.replace('T', " ").replace('Z', " UTC")) } }
}

/// `2026-12-20T23:48:28.123Z`.
pub fn utc(millis: i64) -> String {
    let (days, rest) = (millis.div_euclid(86_400_000), millis.rem_euclid(86_400_000));
    let (year, month, day) = civil(days);
    let (hours, minutes) = (rest / 3_600_000, rest / 60_000 % 60);
    let (seconds, millis) = (rest / 1000 % 60, rest % 1000);
    format!("{year:04}-{month:02}-{day:02}T{hours:02}:{minutes:02}:{seconds:02}.{millis:03}Z")
}

/// Days since 1970 as a date. Inside, years begin in March, so that a leap day is the last one.
fn civil(days: i64) -> (i64, i64, i64) {
    let days = days + 719_468;
    let (era, day) = (days.div_euclid(146_097), days.rem_euclid(146_097));
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let date = day - (153 * month + 2) / 5 + 1;
    let month = if month < 10 { month + 3 } else { month - 9 };
    (era * 400 + year + i64::from(month <= 2), month, date)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_short() {
        let said = [0, 999, 1000, 1_500_000, 20 << 30, i64::MAX].map(bytes);
        assert_eq!(
            said,
            ["0 B", "999 B", "1.0 KiB", "1.4 MiB", "20 GiB", "8192 PiB"]
        );
        assert_eq!(
            [0, 999, 1000, -1_234_567].map(count),
            ["0", "999", "1,000", "−1,234,567"]
        );
        assert_eq!(
            (many(1, "topic"), many(0, "topic")),
            ("1 topic".into(), "0 topics".into())
        );
        assert_eq!(
            [0, 59_999, 60_000, 90_000_000].map(span),
            ["less than a second", "59 seconds", "1 minute", "1 day"]
        );
        let list: Vec<String> = ["a", "b", "c", "d", "e"].map(str::to_owned).into();
        assert_eq!(
            (names(&list[..3]), names(&list)),
            ("a, b, c".into(), "a, b, c and 2 more".into())
        );
    }

    #[test]
    fn dates_are_the_calendars() {
        assert_eq!(utc(951_782_400_123), "2000-02-29T00:00:00.123Z");
        assert_eq!(utc(-1), "1969-12-31T23:59:59.999Z");
    }
}
