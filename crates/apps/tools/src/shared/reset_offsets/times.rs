//! Parses the times of the reset flags: `2020-01-31T12:00:00.000`, and ISO 8601 durations.

use milena_base::UtcTime;
use regex_lite::Regex;

/// Parses `YYYY-MM-DDThh:mm:ss.sss`, in UTC or with a zone suffix (`Z`, `+hh`, `+hh:mm`), to milliseconds since the
/// epoch. Error messages match Kafka's.
pub fn datetime(text: &str) -> Result<i64, String> {
    let Some((_, time)) = text.split_once('T') else {
        return Err(
            "Error parsing timestamp. It does not contain a 'T' according to ISO8601 format".into(),
        );
    };
    let zoned = time.contains(['+', '-', 'Z']);
    let text = format!("{text}{}", if zoned { "" } else { "Z" });
    parse_datetime(&text).ok_or_else(|| format!("Unparseable date: \"{text}\""))
}

fn parse_datetime(text: &str) -> Option<i64> {
    let pattern =
        Regex::new(r"^(\d+)-(\d+)-(\d+)T(\d+):(\d+):(\d+)\.(\d+)(?:Z|([+-])(\d\d)(?::(\d\d))?)")
            .expect("it is well formed");
    let found = pattern.captures(text)?;
    let number = |at: usize| -> Option<i64> { found.get(at)?.as_str().parse().ok() };
    let year = number(1)?;
    let month = number(2)?;
    let day = number(3)?;
    let hours = number(4)?;
    let minutes = number(5)?;
    let seconds = number(6)?;
    let millis = number(7)?;
    let is_valid_time = hours < 24 && minutes < 60 && seconds < 60 && millis < 1000;
    if !is_valid_time || !(1..=9_999_999).contains(&year) {
        return None;
    }
    let offset = number(9).unwrap_or(0) * 60 + number(10).unwrap_or(0);
    let is_east = found.get(8).is_none_or(|sign| sign.as_str() == "+");
    let offset_ms = offset * 60_000 * if is_east { 1 } else { -1 };
    let time_of_day_ms = ((hours * 60 + minutes) * 60 + seconds) * 1000 + millis;
    Some(UtcTime::midnight(year, month, day)?.0 + time_of_day_ms - offset_ms)
}

/// Parses an ISO 8601 duration to milliseconds. Error messages match Kafka's.
pub fn duration(text: &str) -> Result<i64, String> {
    milena_config::iso_duration_ms(text).ok_or_else(|| "Text cannot be parsed to a Duration".into())
}
