//! Converts dates, times and timestamps between ISO 8601 text and a count of units since 1970 or since midnight.

use time::{Date, Month};

const EPOCH_JULIAN_DAY: i32 = 2_440_588;
const SECONDS_PER_DAY: i64 = 86_400;

/// Each number is the count of fractional digits of a second: 3, 6 or 9.
#[derive(Debug, Clone, Copy)]
pub enum Temporal {
    Date,
    Time(u32),
    Timestamp(u32),
    LocalTimestamp(u32),
}

impl Temporal {
    /// `None` if the value is outside the years 0 to 9999, or is not a time of day.
    pub fn format(self, value: i64) -> Option<String> {
        match self {
            Temporal::Date => format_date(value),
            Temporal::Time(digits) => format_time(value, digits),
            Temporal::Timestamp(digits) => {
                Some(Temporal::LocalTimestamp(digits).format(value)? + "Z")
            }
            Temporal::LocalTimestamp(digits) => {
                let day = SECONDS_PER_DAY * 10i64.pow(digits);
                let date = format_date(value.div_euclid(day))?;
                let time = format_time(value.rem_euclid(day), digits)?;
                Some(format!("{date}T{time}"))
            }
        }
    }

    /// `None` if the text is invalid, or more precise than the type.
    pub fn parse(self, text: &str) -> Option<i64> {
        match self {
            Temporal::Date => parse_date(text),
            Temporal::Time(digits) => parse_time(text, digits),
            Temporal::Timestamp(digits) => {
                let (local, offset_seconds) = split_offset(text)?;
                parse_timestamp(local, offset_seconds, digits)
            }
            Temporal::LocalTimestamp(digits) => parse_timestamp(text, 0, digits),
        }
    }

    /// A description with an example, for error messages.
    pub fn description(self) -> String {
        let (kind, example, digits) = match self {
            Temporal::Date => return "a date such as \"2024-03-01\"".into(),
            Temporal::Time(digits) => ("a time", "14:30:00", digits),
            Temporal::Timestamp(digits) => {
                ("a timestamp with a zone", "2024-03-01T14:30:00Z", digits)
            }
            Temporal::LocalTimestamp(digits) => {
                ("a timestamp without a zone", "2024-03-01T14:30:00", digits)
            }
        };
        format!("{kind} such as \"{example}\", with at most {digits} decimal places")
    }
}

fn format_date(days: i64) -> Option<String> {
    let julian_day = i32::try_from(days).ok()?.checked_add(EPOCH_JULIAN_DAY)?;
    let (year, month, day) = Date::from_julian_day(julian_day).ok()?.to_calendar_date();
    (0..=9999)
        .contains(&year)
        .then(|| format!("{year:04}-{:02}-{day:02}", u8::from(month)))
}

fn format_time(units: i64, digits: u32) -> Option<String> {
    let per_second = 10i64.pow(digits);
    let seconds = units.div_euclid(per_second);
    let fraction = units.rem_euclid(per_second);
    let hour = seconds / 3600;
    let minute = seconds / 60 % 60;
    let second = seconds % 60;
    let mut text = format!("{hour:02}:{minute:02}:{second:02}");
    if fraction != 0 {
        text += &format!(".{fraction:0width$}", width = digits as usize);
    }
    (0..SECONDS_PER_DAY).contains(&seconds).then_some(text)
}

/// Parses exactly `width` digits that form a number below `end`.
fn number(text: &str, width: usize, end: i64) -> Option<i64> {
    let is_valid = text.len() == width && text.bytes().all(|it| it.is_ascii_digit());
    text.parse().ok().filter(|value| is_valid && *value < end)
}

fn parse_date(text: &str) -> Option<i64> {
    let (year, rest) = text.split_once('-')?;
    let (month, day) = rest.split_once('-')?;
    let month = Month::try_from(number(month, 2, 13)? as u8).ok()?;
    let year = number(year, 4, 10_000)?;
    let day = number(day, 2, 32)?;
    let date = Date::from_calendar_date(year as i32, month, day as u8).ok()?;
    Some((date.to_julian_day() - EPOCH_JULIAN_DAY).into())
}

/// The seconds and their fraction are optional.
fn parse_time(text: &str, digits: u32) -> Option<i64> {
    let (hour, rest) = text.split_once(':')?;
    let (minute, rest) = rest.split_once(':').unwrap_or((rest, "00"));
    let (second, fraction) = rest.split_once('.').unwrap_or((rest, ""));
    let width = digits as usize;
    let per_second = 10i64.pow(digits);
    let fraction = format!("{:0<width$}", fraction.trim_end_matches('0'));
    let seconds =
        number(hour, 2, 24)? * 3600 + number(minute, 2, 60)? * 60 + number(second, 2, 60)?;
    Some(seconds * per_second + number(&fraction, width, per_second)?)
}

/// Splits off `Z` or an offset such as `+02:00` or `-0330`, and returns the offset in seconds.
fn split_offset(text: &str) -> Option<(&str, i64)> {
    if let Some(local) = text.strip_suffix(['Z', 'z']) {
        return Some((local, 0));
    }
    let (local, offset) = text.split_at(text.rfind(['+', '-'])?);
    let (hours, minutes) = offset[1..].split_at_checked(2)?;
    let minutes = match minutes {
        "" => 0,
        _ => number(minutes.strip_prefix(':').unwrap_or(minutes), 2, 60)?,
    };
    let sign = if offset.starts_with('-') { -1 } else { 1 };
    Some((local, sign * (number(hours, 2, 24)? * 3600 + minutes * 60)))
}

fn parse_timestamp(text: &str, offset_seconds: i64, digits: u32) -> Option<i64> {
    let (date, time) = text.split_once(['T', 't', ' '])?;
    let midnight = i128::from(parse_date(date)? * SECONDS_PER_DAY - offset_seconds);
    i64::try_from(midnight * 10i128.pow(digits) + i128::from(parse_time(time, digits)?)).ok()
}
