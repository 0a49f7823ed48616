//! Parses the times that users enter into milliseconds since 1970, and prints them. The default zone is UTC.

use milena_base::{DateTimeParts, Timestamp, UtcTime};
use milena_config::units::{Quantity, parse_amount};
use time::{OffsetDateTime, Time, UtcOffset};

/// As milliseconds, a smaller number would be before 1974. As seconds, a larger one would be after the year 5000.
const EPOCH_SECONDS_END: i64 = 100_000_000_000;
/// A smaller number would be before 1973. It is an age without its unit, or a date or time without its separators.
const EPOCH_SECONDS_MIN: i64 = 100_000_000;

/// Parses `15m`, `2 hours`, `2026-12-24 18:00:05.250 +09:00`, or seconds or milliseconds since 1970. The error is a sentence.
pub fn parse(text: &str, now_ms: i64) -> Result<i64, String> {
    parse_on(text, now_ms, None).map(millis)
}

/// Like [`parse`], but a time of day needs no date. That of `since` is today, and that of `until` has the date and the
/// zone of `since`.
pub fn parse_range(
    since: Option<&str>,
    until: Option<&str>,
    now_ms: i64,
) -> Result<[Option<i64>; 2], String> {
    let today = from_millis(now_ms);
    let since = since
        .map(|text| parse_on(text, now_ms, today))
        .transpose()?;
    let until = until
        .map(|text| parse_on(text, now_ms, since.or(today)))
        .transpose()?;
    Ok([since, until].map(|time| time.map(millis)))
}

fn parse_on(
    text: &str,
    now_ms: i64,
    day: Option<OffsetDateTime>,
) -> Result<OffsetDateTime, String> {
    let number = epoch_millis(text).or_else(|| now_ms.checked_sub(age_millis(text)?));
    let time = number.map_or_else(|| calendar_time(text, day), from_millis);
    time.ok_or_else(|| {
        format!("{text:?} is not a valid time. Enter an age such as 15m, 2h or 3d, or a date such as 2026-12-24 18:00 +01:00.")
    })
}

fn epoch_millis(text: &str) -> Option<i64> {
    let is_plausible = |number: &i64| *number == 0 || *number >= EPOCH_SECONDS_MIN;
    let number = text.parse().ok().filter(is_plausible)?;
    number.checked_mul(if number < EPOCH_SECONDS_END { 1000 } else { 1 })
}

fn age_millis(text: &str) -> Option<i64> {
    // Other tools write an age as -15m. A time in the future would skip every record.
    let age = text.strip_prefix('-').unwrap_or(text);
    parse_amount(age, Quantity::Duration(1)).filter(|_| age.ends_with(char::is_alphabetic))
}

/// Whether a date or a time of day names its zone. `None` for an age or a number, which needs none.
pub fn names_zone(text: &str) -> Option<bool> {
    DateTimeParts::parse(text).map(|parts| parts.offset.is_some())
}

fn calendar_time(text: &str, day: Option<OffsetDateTime>) -> Option<OffsetDateTime> {
    let parts = DateTimeParts::parse(text)?;
    let zone = parts
        .offset
        .or(day.map(OffsetDateTime::offset))
        .unwrap_or(UtcOffset::UTC);
    let date = match parts.date {
        Some(date) => date,
        None => day?.checked_to_offset(zone)?.date(),
    };
    Some(OffsetDateTime::new_in_offset(
        date,
        parts.time.unwrap_or(Time::MIDNIGHT),
        zone,
    ))
}

/// `2026-12-20T23:48:28.123Z`, which [`parse`] accepts.
pub fn format_utc(millis: i64) -> String {
    UtcTime::from_timestamp(Timestamp(millis)).rfc3339()
}

fn from_millis(millis: i64) -> Option<OffsetDateTime> {
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(millis) * 1_000_000).ok()
}

fn millis(time: OffsetDateTime) -> i64 {
    time.unix_timestamp() * 1000 + i64::from(time.millisecond())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;

    #[test]
    fn a_time_of_day_ends_a_range_on_the_day_and_in_the_zone_of_its_start() {
        let now = 9 * DAY_MS + 5;
        let hours = |since, until| {
            let range = parse_range(since, Some(until), now).unwrap();
            range.map(|time| time.map(|millis| millis / 3_600_000))
        };
        assert_eq!(
            hours(Some("1970-01-02 11:00"), "12:00"),
            [Some(35), Some(36)]
        );
        assert_eq!(
            hours(Some("1970-01-02 01:00 +09:00"), "2:00"),
            [Some(16), Some(17)]
        );
        assert_eq!(hours(Some("1:00"), "2:00"), [Some(217), Some(218)]);
        assert_eq!(hours(None, "1970-01-01 03:00"), [None, Some(3)]);
    }

    #[test]
    fn ages_and_dates_are_parsed() {
        let now = 1_000_000_000_000;
        for (text, millis) in [
            ("15m", now - 900_000),
            ("-15m", now - 900_000),
            ("1 day 12 hours", now - 3 * DAY_MS / 2),
            ("2d", now - 2 * DAY_MS),
            ("951782400123", 951_782_400_123),
            ("0", 0),
            ("951782400", 951_782_400_000),
            ("2000-2-29 0:00", 951_782_400_000),
            ("2000-02-29 00:00:05", 951_782_405_000),
            ("2000-02-29T00:00:05.123Z", 951_782_405_123),
            ("2000-02-29 00:00:05.1239 UTC", 951_782_405_123),
            ("2000-02-29 09:00:05.5 +09:00", 951_782_405_500),
            ("2000-02-28T20:30-0330", 951_782_400_000),
            ("1970-01-02 +02", DAY_MS - 7_200_000),
            ("1970-01-02", DAY_MS),
        ] {
            assert_eq!(parse(text, now).ok(), Some(millis), "{text}");
        }
        for invalid in [
            "",
            "soon",
            "2",
            "-15",
            "1200",
            "20270109",
            "12:00",
            "2000-13-01",
            "2000-01-01 25:00",
            "9999999999999999999d",
            "1-2",
            "2000-01-01 12:00 JST",
            "2000-01-01 12:00:00.000 JST",
            "2000-01-01 12:00 +9:00",
            "2000-01-01 12:00 +24:00",
            "2000-01-01 9223372036854775807:00",
        ] {
            assert_eq!(parse(invalid, now).ok(), None, "{invalid}");
        }
    }
}
