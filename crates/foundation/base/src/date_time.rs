//! The one parser of dates and times: `2026-12-24 18:00:05.250 +09:00`, and the usual forms of ISO 8601. Each caller
//! decides which parts it requires.

use ::time::format_description::BorrowedFormatItem;
use ::time::macros::format_description;
use ::time::parsing::Parsed;
use ::time::{Date, OffsetDateTime, Time, UtcOffset};

use crate::Timestamp;

type Description = &'static [BorrowedFormatItem<'static>];

const DATE: Description = format_description!(
    version = 2,
    "[year]-[month padding:none]-[day padding:none]"
);
const TIME: Description = format_description!(
    version = 2,
    "[hour padding:none]:[minute padding:none][optional [:[second padding:none][optional [[first [.][,]][subsecond]]]]][optional [ ]]"
);
const OFFSET: Description = format_description!(
    version = 2,
    "[offset_hour sign:mandatory][optional [[optional [:]][offset_minute]]]"
);

/// The parts that a text has. It has at least a date or a time of day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DateTimeParts {
    pub date: Option<Date>,
    pub time: Option<Time>,
    pub offset: Option<UtcOffset>,
}

/// Leaves `rest` unchanged if it does not begin with such a part.
fn parse_part(rest: &mut &[u8], description: Description) -> Option<Parsed> {
    let mut parsed = Parsed::new();
    *rest = parsed.parse_items(rest, description).ok()?;
    Some(parsed)
}

/// Skips what follows a date: a space, or a `T` before a time.
fn skip_separator(rest: &mut &[u8]) -> bool {
    let is_separated = matches!(rest, [b' ', ..] | [b'T' | b't', b'0'..=b'9', ..]);
    *rest = &rest[usize::from(is_separated)..];
    is_separated
}

impl DateTimeParts {
    pub fn parse(text: &str) -> Option<DateTimeParts> {
        let mut rest = text.as_bytes();
        let date = parse_part(&mut rest, DATE);
        let is_separated = date.is_none() || skip_separator(&mut rest);
        let time = is_separated.then(|| parse_part(&mut rest, TIME)).flatten();
        let offset = parse_part(&mut rest, OFFSET);
        let offset = match (offset, rest) {
            (Some(offset), b"") => Some(
                UtcOffset::try_from(offset)
                    .ok()
                    .filter(|it| it.whole_hours().abs() < 24)?,
            ),
            (None, b"Z" | b"z" | b"UTC") => Some(UtcOffset::UTC),
            (None, b"") => None,
            _ => return None,
        };
        date.or(time)?;
        Some(DateTimeParts {
            date: date.map(Date::try_from).transpose().ok()?,
            time: time.map(Time::try_from).transpose().ok()?,
            offset,
        })
    }

    /// Nanoseconds since 1970. The defaults for missing parts are 1970-01-01, midnight and UTC.
    pub fn nanos(self) -> i128 {
        let epoch = OffsetDateTime::UNIX_EPOCH;
        let date = self.date.unwrap_or(epoch.date());
        let time = self.time.unwrap_or(epoch.time());
        OffsetDateTime::new_in_offset(date, time, self.offset.unwrap_or(epoch.offset()))
            .unix_timestamp_nanos()
    }

    /// Like [`DateTimeParts::nanos`], rounded down to milliseconds.
    pub fn timestamp(self) -> Timestamp {
        Timestamp(self.nanos().div_euclid(1_000_000) as i64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_separator_stands_only_between_two_parts() {
        for text in ["2020-01-11T2:00Z", "2020-01-11 2:00", "2020-01-11", "2:00"] {
            assert!(DateTimeParts::parse(text).is_some(), "{text}");
        }
        for text in ["2020-01-112:00Z", "2020-01-11T"] {
            assert_eq!(DateTimeParts::parse(text), None, "{text}");
        }
    }
}
