//! Conversion between timestamps and the Gregorian calendar, in UTC.

use ::time::{Date, Duration, Month, UtcDateTime};

use crate::Timestamp;

/// The calendar repeats every 400 years. Crate `time` ends at the year 9999, but a record can have any timestamp, so
/// whole cycles are counted separately.
const CYCLE_YEARS: i64 = 400;
const CYCLE_MS: i64 = 146_097 * 86_400_000;

/// A timestamp as a date and a time of day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UtcTime {
    pub year: i64,
    /// From 1 to 12.
    pub month: u8,
    pub day: u8,
    /// Days since Monday.
    pub weekday: u8,
    pub hour: u8,
    pub minute: u8,
    pub second: u8,
    pub millisecond: u16,
}

impl UtcTime {
    pub fn from_timestamp(timestamp: Timestamp) -> UtcTime {
        let time =
            UtcDateTime::UNIX_EPOCH + Duration::milliseconds(timestamp.0.rem_euclid(CYCLE_MS));
        UtcTime {
            year: i64::from(time.year()) + timestamp.0.div_euclid(CYCLE_MS) * CYCLE_YEARS,
            month: time.month().into(),
            day: time.day(),
            weekday: time.weekday().number_days_from_monday(),
            hour: time.hour(),
            minute: time.minute(),
            second: time.second(),
            millisecond: time.millisecond(),
        }
    }

    /// The date as `2026-12-20`.
    pub fn date(self) -> String {
        format!("{:04}-{:02}-{:02}", self.year, self.month, self.day)
    }

    /// The time of day as `23:48:28`.
    pub fn clock(self) -> String {
        format!("{:02}:{:02}:{:02}", self.hour, self.minute, self.second)
    }

    /// The start of a day, or `None` if there is no such date.
    pub fn midnight(year: i64, month: i64, day: i64) -> Option<Timestamp> {
        let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
        let date = Date::from_calendar_date(
            year.rem_euclid(CYCLE_YEARS) as i32,
            month,
            day.try_into().ok()?,
        )
        .ok()?;
        let cycles_ms = year.div_euclid(CYCLE_YEARS).checked_mul(CYCLE_MS)?;
        cycles_ms
            .checked_add(date.midnight().as_utc().unix_timestamp() * 1000)
            .map(Timestamp)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_timestamp_has_a_date() {
        let text = |millis| {
            let time = UtcTime::from_timestamp(Timestamp(millis));
            format!("{} {}.{:03}", time.date(), time.clock(), time.millisecond)
        };
        assert_eq!(text(951_782_405_123), "2000-02-29 00:00:05.123");
        assert_eq!(text(-1), "1969-12-31 23:59:59.999");
        assert_eq!(text(i64::MAX), "292278994-08-17 07:12:55.807");
    }

    #[test]
    fn only_existing_dates_have_a_timestamp() {
        assert_eq!(
            UtcTime::midnight(2000, 2, 29),
            Some(Timestamp(951_782_400_000))
        );
        for (year, month, day) in [
            (2100, 2, 29),
            (2026, 13, 1),
            (2026, 4, 31),
            (i64::MAX, 1, 1),
        ] {
            assert_eq!(UtcTime::midnight(year, month, day), None);
        }
    }
}
