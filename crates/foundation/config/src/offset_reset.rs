//! `share.auto.offset.reset`: where a share group begins a partition.

use std::time::Duration;

use crate::duration::iso_duration_nanos;

/// Where a share group begins a partition that it has not read yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Latest,
    Earliest,
    /// At the first record that is not older than this.
    Ago(Duration),
}

impl OffsetReset {
    /// Parses a validated value. An invalid value gives `Latest`.
    pub fn parse(text: &str) -> OffsetReset {
        match (text, OffsetReset::by_duration(text)) {
            (_, Some(duration)) => OffsetReset::Ago(duration),
            ("earliest", None) => OffsetReset::Earliest,
            _ => OffsetReset::Latest,
        }
    }

    /// The duration in `by_duration:PT1H`. `None` if it is invalid or negative.
    pub fn by_duration(text: &str) -> Option<Duration> {
        let nanos = u128::try_from(iso_duration_nanos(text.strip_prefix("by_duration:")?)?).ok()?;
        Some(Duration::from_nanos_u128(
            nanos.min(Duration::MAX.as_nanos()),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_days_hours_minutes_and_seconds() {
        for (text, ms) in [
            ("PT0S", 0),
            ("P1DT2H3M4.5S", 93_784_500),
            ("pt90m", 5_400_000),
            ("+P1DT-1H0,5S", 82_800_500),
        ] {
            let reset = OffsetReset::parse(&format!("by_duration:{text}"));
            assert_eq!(reset, OffsetReset::Ago(Duration::from_millis(ms)));
        }
        assert_eq!(OffsetReset::parse("earliest"), OffsetReset::Earliest);
        assert_eq!(OffsetReset::parse("latest"), OffsetReset::Latest);
    }

    #[test]
    fn stored_durations_that_java_rejects_keep_their_meaning() {
        for (text, duration) in [
            ("PT.5S", Duration::from_millis(500)),
            ("PT1.0000000001S", Duration::from_secs(1)),
            (&format!("P{}D", "9".repeat(50)), Duration::MAX),
        ] {
            assert_eq!(
                OffsetReset::by_duration(&format!("by_duration:{text}")),
                Some(duration)
            );
        }
        assert_eq!(
            OffsetReset::by_duration("by_duration:-PT0.000000001S"),
            None
        );
    }
}
