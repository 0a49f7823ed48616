//! Parses the start position and the filters of a record search.

use std::collections::BTreeMap;
use std::str::FromStr;

use milena_base::UtcTime;
use milena_client::consumer::ConsumerRecord;
use milena_client::now_millis;

use super::integers::IntegerParts;
use super::render::Format;
use super::search_text::SearchText;
use crate::page::PageContext;
use crate::page_error::PageError;

pub const START_POSITIONS: [(&str, &str); 5] = [
    ("newest", "Newest"),
    ("oldest", "Oldest"),
    ("offset", "Offset"),
    ("time", "Time"),
    ("live", "Live"),
];
const DAY_MS: i64 = 86_400_000;

/// Where a search begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartPosition {
    /// Backwards from the end.
    Newest,
    Oldest,
    Offset(i64),
    /// Offsets of single partitions. The others are not read.
    Offsets(BTreeMap<i32, i64>),
    /// Milliseconds since 1970.
    Time(i64),
    /// From the end, until the page is closed.
    Live,
}

impl StartPosition {
    /// Whether it comes from the field for an offset or a time.
    pub fn is_entered(&self) -> bool {
        matches!(self, Self::Offset(_) | Self::Offsets(_) | Self::Time(_))
    }
}

/// The search criteria. An empty text matches everything.
#[derive(Clone, Debug)]
pub struct RecordFilter {
    pub start: StartPosition,
    /// Where a continued search resumes. A partition that had no leader so far is missing, and begins at `start`.
    pub positions: BTreeMap<i32, i64>,
    pub partition: Option<i32>,
    key: SearchText,
    is_key_exact: bool,
    value: SearchText,
    header: SearchText,
    pub integers: IntegerParts,
}

impl RecordFilter {
    pub fn from_page(ctx: &PageContext) -> Result<RecordFilter, PageError> {
        let partition = parse_partition(ctx.field("partition"))?;
        let format = Format::from_name(ctx.field("as"));
        let text = |name| SearchText::new(ctx.field(name), format);
        // The positions of a continued search are no field of the form, so a new search does not inherit them.
        let positions = match ctx.field("positions") {
            "" => BTreeMap::new(),
            pairs => parse_partition_offsets(pairs)?,
        };
        Ok(RecordFilter {
            start: parse_start(ctx.field("from"), ctx.field("at"), now_millis())?,
            positions,
            partition,
            key: text("key"),
            is_key_exact: !ctx.field("exact-key").is_empty(),
            value: text("value"),
            header: SearchText::new(ctx.field("header"), Format::Auto),
            integers: IntegerParts::from_page(ctx),
        })
    }

    /// All records of a partition from an offset on, as they are stored.
    pub fn starting_at(partition: i32, offset: i64) -> RecordFilter {
        RecordFilter {
            start: StartPosition::Offset(offset),
            positions: BTreeMap::new(),
            partition: Some(partition),
            key: SearchText::default(),
            is_key_exact: false,
            value: SearchText::default(),
            header: SearchText::default(),
            integers: IntegerParts::default(),
        }
    }

    pub fn matches(&self, record: &ConsumerRecord) -> bool {
        let key = record.key.as_deref().unwrap_or_default();
        let matches_key = if self.is_key_exact {
            self.key.equals(key)
        } else {
            self.key.is_in(key)
        };
        let mut headers = record.headers.iter();
        matches_key
            && self
                .value
                .is_in(record.value.as_deref().unwrap_or_default())
            && (self.header.is_empty() || headers.any(|it| self.header.is_in_header(it)))
    }

    pub fn has_search_text(&self) -> bool {
        [&self.key, &self.value, &self.header]
            .iter()
            .any(|text| !text.is_empty())
    }
}

/// `None` if the field is empty.
pub fn parse_partition(text: &str) -> Result<Option<i32>, PageError> {
    let partition = (!text.is_empty()).then(|| text.parse()).transpose();
    partition.map_err(|_| PageError::bad_request(format!("{text} is not a partition number.")))
}

pub fn parse_number<T: FromStr>(text: &str, name: &str) -> Result<T, PageError> {
    text.parse()
        .map_err(|_| PageError::bad_request(format!("{text:?} is not a valid {name}.")))
}

fn parse_start(from: &str, at: &str, now: i64) -> Result<StartPosition, PageError> {
    Ok(match from {
        "oldest" => StartPosition::Oldest,
        "live" => StartPosition::Live,
        "offset" if at.contains(':') => StartPosition::Offsets(parse_partition_offsets(at)?),
        "offset" => StartPosition::Offset(parse_number(at, "offset")?),
        "time" => StartPosition::Time(parse_time(at, now)?),
        _ => StartPosition::Newest,
    })
}

/// `0:17,1:25`: partitions with their offsets.
pub fn parse_partition_offsets(text: &str) -> Result<BTreeMap<i32, i64>, PageError> {
    let pair = |pair: &str| {
        let (partition, offset) = pair.split_once(':')?;
        Some((partition.parse().ok()?, offset.parse().ok()?))
    };
    let pairs: Option<BTreeMap<_, _>> = text.split(',').map(pair).collect();
    pairs.ok_or_else(|| {
        PageError::bad_request(format!("{text:?} is not a list of partition:offset pairs."))
    })
}

/// Parses `15m`, `2026-12-24 18:00:05.250 +09:00` or a timestamp into milliseconds since 1970. The default zone is UTC.
pub fn parse_time(text: &str, now: i64) -> Result<i64, PageError> {
    try_parse_time(text, now).ok_or_else(|| {
        PageError::bad_request(format!("{text:?} is not a valid time. Enter an age such as 15m, 2h or 3d, or a date such as 2026-12-24 18:00 +01:00."))
    })
}

fn try_parse_time(text: &str, now: i64) -> Option<i64> {
    if let Ok(millis) = text.parse() {
        return Some(millis);
    }
    let units = [("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", DAY_MS)];
    for (unit, ms) in units {
        if let Some(Ok(number)) = text.strip_suffix(unit).map(str::parse::<i64>) {
            // Other tools write an age as -15m. A time in the future would skip every record.
            return now.checked_sub(number.checked_abs()?.checked_mul(ms)?);
        }
    }
    let (text, zone_minutes) = split_zone(text)?;
    let (date, time_of_day) = text.split_once([' ', 'T']).unwrap_or((text, "0:0"));
    let (time_of_day, fraction) = time_of_day.split_once('.').unwrap_or((time_of_day, ""));
    if !fraction.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let millis: i64 = format!("{fraction:0<3.3}").parse().ok()?;
    let numbers = |text: &str, separator| {
        text.split(separator)
            .map(|n| n.parse::<i64>().ok())
            .collect::<Option<Vec<_>>>()
    };
    let [year, month, day] = numbers(date, '-')?[..] else {
        return None;
    };
    let time_of_day = numbers(time_of_day, ':')?;
    let hour = *time_of_day.first()?;
    let minute = *time_of_day.get(1)?;
    let second = time_of_day.get(2).copied().unwrap_or(0);
    let is_valid = (1970..=9999).contains(&year)
        && (0..24).contains(&hour)
        && (0..60).contains(&minute)
        && (0..=60).contains(&second);
    if !is_valid {
        return None;
    }
    let seconds = (hour * 60 + minute - zone_minutes) * 60 + second;
    Some(UtcTime::midnight(year, month, day)?.0 + seconds * 1000 + millis)
}

/// Splits off a zone such as `Z`, `UTC`, `+09:00`, `-0330` or `+02`, and returns its distance from UTC in minutes.
fn split_zone(text: &str) -> Option<(&str, i64)> {
    if let Some(rest) = text.strip_suffix('Z').or(text.strip_suffix("UTC")) {
        return Some((rest.trim_end(), 0));
    }
    // The date has two hyphens of its own.
    let Some((at, sign)) = text.match_indices(['+', '-']).nth(2) else {
        return Some((text, 0));
    };
    let digits = text[at + 1..].replacen(':', "", 1);
    let is_valid = [2, 4].contains(&digits.len()) && digits.bytes().all(|it| it.is_ascii_digit());
    let zone: i64 = format!("{digits:0<4}").parse().ok()?;
    let hours = zone / 100;
    let minutes = zone % 100;
    let sign = if sign == "-" { -1 } else { 1 };
    (is_valid && hours < 24 && minutes < 60)
        .then(|| (text[..at].trim_end(), sign * (hours * 60 + minutes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_and_dates_are_parsed() {
        let now = 1_000_000_000_000;
        for (text, millis) in [
            ("15m", now - 900_000),
            ("-15m", now - 900_000),
            ("2d", now - 2 * DAY_MS),
            ("951782400123", 951_782_400_123),
            ("2000-02-29 00:00:05", 951_782_405_000),
            ("2000-02-29T00:00:05.123Z", 951_782_405_123),
            ("2000-02-29 00:00:05.1239 UTC", 951_782_405_123),
            ("2000-02-29 09:00:05.5 +09:00", 951_782_405_500),
            ("2000-02-28T20:30-0330", 951_782_400_000),
            ("1970-01-02 +02", DAY_MS - 7_200_000),
            ("1970-01-02", DAY_MS),
        ] {
            assert_eq!(try_parse_time(text, now), Some(millis), "{text}");
        }
        for invalid in [
            "",
            "soon",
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
            assert_eq!(try_parse_time(invalid, now), None, "{invalid}");
        }
    }

    #[test]
    fn start_positions_are_parsed() {
        let read = |kind, at| parse_start(kind, at, 0).ok();
        assert_eq!(read("", ""), Some(StartPosition::Newest));
        assert_eq!(read("offset", "17"), Some(StartPosition::Offset(17)));
        assert_eq!(
            read("offset", "0:17,1:25"),
            Some(StartPosition::Offsets([(0, 17), (1, 25)].into()))
        );
        assert_eq!(read("newest", "2:00"), Some(StartPosition::Newest));
        assert_eq!((read("offset", "x"), read("offset", "0:x")), (None, None));
    }
}
