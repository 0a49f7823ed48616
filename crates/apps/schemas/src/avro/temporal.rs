//! Converts dates, times and timestamps between ISO 8601 text and a count of units since 1970 or since midnight.

use milena_base::{DateTimeParts, Timestamp, UtcTime};

const SECOND_NANOS: i128 = 1_000_000_000;
const DAY_NANOS: i128 = 86_400 * SECOND_NANOS;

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
        let nanos = i128::from(value) * self.unit_nanos();
        let utc = UtcTime::from_timestamp(Timestamp(nanos.div_euclid(1_000_000).try_into().ok()?));
        let date = || (0..=9999).contains(&utc.year).then(|| utc.date());
        let time = |digits: u32| match nanos.rem_euclid(SECOND_NANOS) / self.unit_nanos() {
            0 => utc.clock(),
            fraction => format!(
                "{}.{fraction:0width$}",
                utc.clock(),
                width = digits as usize
            ),
        };
        match self {
            Temporal::Date => date(),
            Temporal::Time(digits) => (0..DAY_NANOS).contains(&nanos).then(|| time(digits)),
            Temporal::Timestamp(digits) => Some(format!("{}T{}Z", date()?, time(digits))),
            Temporal::LocalTimestamp(digits) => Some(format!("{}T{}", date()?, time(digits))),
        }
    }

    /// `None` if the text is invalid, or more precise than the type.
    pub fn parse(self, text: &str) -> Option<i64> {
        // The parser would drop the digits after the ninth.
        let is_exact = text
            .split(|c: char| !c.is_ascii_digit())
            .all(|digits| digits.len() <= 9);
        let parts = DateTimeParts::parse(text).filter(|_| is_exact && !text.starts_with('-'))?;
        let has_its_parts = matches!(
            (self, parts.date, parts.time, parts.offset),
            (Temporal::Date, Some(_), None, None)
                | (Temporal::Time(_), None, Some(_), None)
                | (Temporal::Timestamp(_), Some(_), Some(_), Some(_))
                | (Temporal::LocalTimestamp(_), Some(_), Some(_), None)
        );
        let nanos = parts.nanos();
        let value = i64::try_from(nanos / self.unit_nanos()).ok();
        value.filter(|_| has_its_parts && nanos % self.unit_nanos() == 0)
    }

    fn unit_nanos(self) -> i128 {
        match self {
            Temporal::Date => DAY_NANOS,
            Temporal::Time(digits)
            | Temporal::Timestamp(digits)
            | Temporal::LocalTimestamp(digits) => SECOND_NANOS / 10i128.pow(digits),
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
