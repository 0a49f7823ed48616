//! Converts timestamps to the Gregorian calendar, in UTC.

use ::time::{Duration, UtcDateTime};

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

    /// `2026-12-20T23:48:28.123Z`.
    pub fn rfc3339(self) -> String {
        format!("{}T{}.{:03}Z", self.date(), self.clock(), self.millisecond)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_timestamp_has_a_date() {
        let text = |millis| UtcTime::from_timestamp(Timestamp(millis)).rfc3339();
        assert_eq!(text(951_782_405_123), "2000-02-29T00:00:05.123Z");
        assert_eq!(text(-1), "1969-12-31T23:59:59.999Z");
        assert_eq!(text(i64::MAX), "292278994-08-17T07:12:55.807Z");
    }
}
